//! The appends of one leader to one follower. Over a distance several are in flight, up to a window of bytes.

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, Fuse, FuturesOrdered, Stream, StreamExt};
use openraft::errors::RPCError;
use rookery_base::clock::Moment;

use super::pause::{Confirmed, Pause};
use super::window::Window;
use crate::store::Progress;
use crate::types::{AppendRequest, AppendResponse, AppendResult, LogId, Types, command_bytes};

/// Requests that may be in flight to one follower.
const WINDOW_REQUESTS: usize = 64;

/// A result of a call to the follower.
pub(crate) type Sent<T> = Result<T, RPCError<Types>>;

/// How to send to a follower at the moment.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Pace {
    /// Within the [`Window`], a request need not wait for the answers to earlier ones.
    Pipelined,
    /// One request at a time, with at most so many bytes or a single entry.
    OneAtATime(usize),
}

/// Sends appends to one follower.
pub(crate) trait Follower: Send {
    fn now(&self) -> Moment;
    fn pace(&self) -> Pace;
    /// Sends a request behind the earlier ones, and returns its answer to come.
    fn send(&self, request: &AppendRequest) -> BoxFuture<'static, Sent<AppendResponse>>;
}

/// Sends `requests`, and yields the answers in their order. `may_pause`: see [`Pause`].
pub(crate) fn send<'a>(
    follower: impl Follower + 'a,
    requests: impl Stream<Item = AppendRequest> + Send + Unpin + 'static,
    log: Progress,
    may_pause: bool,
) -> BoxStream<'a, Sent<AppendResult>> {
    let appends = Appends {
        follower,
        requests: requests.boxed().fuse(),
        log,
        may_pause,
        pause: None,
        window: Window::default(),
        unsent: None,
        in_flight: FuturesOrdered::new(),
        bytes: 0,
        last_sent: 0,
        was_last_empty: false,
    };
    stream::unfold(appends, async |mut appends| Some((appends.next_answer().await?, appends))).boxed()
}

struct Appends<F> {
    follower: F,
    requests: Fuse<BoxStream<'static, AppendRequest>>,
    log: Progress,
    may_pause: bool,
    pause: Option<Pause>,
    window: Window,
    unsent: Option<AppendRequest>,
    in_flight: FuturesOrdered<BoxFuture<'static, (Request, Sent<AppendResponse>)>>,
    /// Bytes of the entries in flight.
    bytes: usize,
    /// Index of the last entry that was sent.
    last_sent: u64,
    /// Whether the last request had no entries.
    was_last_empty: bool,
}

/// What is remembered of a request in flight.
struct Request {
    prev: Option<LogId>,
    last: Option<LogId>,
    bytes: usize,
    at: Moment,
}

impl<F: Follower> Appends<F> {
    async fn next_answer(&mut self) -> Option<Sent<AppendResult>> {
        let pause = self.pause.take();
        if let Some(pause) = pause {
            pause.wait(&mut self.log).await;
        }
        loop {
            let pace = self.follower.pace();
            while self.has_room(pace)
                && let Some(mut request) = self.unsent.take()
            {
                let most = if let Pace::OneAtATime(most) = pace { most } else { self.window.request_bytes() };
                self.unsent = split_off(&mut request, most);
                self.send(&request);
            }
            let (is_idle, has_room, last_sent) = (self.in_flight.is_empty(), self.has_room(pace), self.last_sent);
            let next_request = async {
                // Asked any sooner, openraft would make a request without entries after each commit.
                if !is_idle {
                    self.log.appended.wait_for(|last| *last > last_sent).await.ok()?;
                }
                self.requests.next().await
            };
            tokio::select! {
                biased;
                Some((request, answer)) = self.in_flight.next(), if !is_idle => {
                    let took = self.follower.now().since(request.at);
                    self.window.answered(request.bytes, took, self.bytes);
                    self.bytes -= request.bytes;
                    let result = answer.and_then(|answer| answer.result(request.prev, request.last));
                    if request.bytes > 0 && matches!(result, Ok(Ok(_))) {
                        let (delay, is_near) = (self.window.delay(took), matches!(pace, Pace::OneAtATime(_)));
                        self.plan_pause(Confirmed { last: self.last_sent, bytes: request.bytes, took, delay, is_near });
                    }
                    // openraft reads the answers of a closed stream to their end, but the rest need not be sent.
                    self.unsent.take_if(|_| !matches!(result, Ok(Ok(_))));
                    return Some(result);
                }
                Some(request) = next_request, if has_room => {
                    // openraft may not have seen the entry that has ended the pause. Its request has the same news.
                    let is_outdated = request.entries.is_empty() && *self.log.appended.borrow() > last_sent;
                    self.unsent = (pause.is_none() || !is_outdated).then_some(request);
                }
                else => return None,
            }
        }
    }

    fn plan_pause(&mut self, request: Confirmed) {
        if self.may_pause && self.in_flight.is_empty() && self.unsent.is_none() {
            self.pause = Some(Pause::after(self.follower.now(), request, *self.log.committed.borrow()));
        }
    }

    fn has_room(&self, pace: Pace) -> bool {
        let is_within_window = self.bytes < self.window.bytes() && self.in_flight.len() < WINDOW_REQUESTS;
        // Nobody waits for the news of a commit, so it must not delay an entry.
        let is_only_news = self.may_pause && self.was_last_empty && self.in_flight.len() == 1;
        self.in_flight.is_empty() || is_only_news || matches!(pace, Pace::Pipelined) && is_within_window
    }

    fn send(&mut self, request: &AppendRequest) {
        let (prev, bytes) = (request.prev_log_id, request.entries.iter().map(command_bytes).sum());
        let last = request.last_log_id();
        self.bytes += bytes;
        self.was_last_empty = request.entries.is_empty();
        self.last_sent = last.map_or(0, |last| last.index());
        let sent = Request { prev, last, bytes, at: self.follower.now() };
        let answer = self.follower.send(request);
        self.in_flight.push_back(Box::pin(async move { (sent, answer.await) }));
    }
}

/// Shortens a request to `most` bytes or a single entry. Returns a request with the other entries, if there are any.
fn split_off(request: &mut AppendRequest, most: usize) -> Option<AppendRequest> {
    let mut bytes = 0;
    let fitting = request.entries.iter().take_while(|entry| {
        bytes += command_bytes(entry);
        bytes <= most
    });
    let kept = Some(fitting.count().max(1)).filter(|kept| *kept < request.entries.len())?;
    let (prev_log_id, entries) = (Some(request.entries[kept - 1].log_id), request.entries.split_off(kept));
    Some(AppendRequest { prev_log_id, entries, ..*request })
}

#[cfg(test)]
mod tests;
