//! The appends of one leader to one follower. Over a distance several are in flight, up to a window of bytes.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, Fuse, FuturesOrdered, Stream, StreamExt};
use openraft::errors::RPCError;
use openraft::raft::StreamAppendResult;
use tokio::sync::watch;

use super::commits;
use crate::types::{AppendRequest, AppendResponse, LogId, Types, command_bytes};

/// Bytes of entries that may be in flight to one follower. At a round trip of 150 ms, that is 28 MB a second.
const WINDOW_BYTES: usize = 4 << 20;
/// Requests that may be in flight to one follower.
const WINDOW_REQUESTS: usize = 64;

/// A result of a call to the follower.
pub(crate) type Sent<T> = Result<T, RPCError<Types>>;

/// How to send to a follower at the moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace {
    /// Whether a request may leave before the previous one is answered.
    pub(crate) pipelined: bool,
    /// Bytes of entries in one request. A single entry may have more.
    pub(crate) request_bytes: usize,
}

/// The way to a follower.
pub(crate) trait Follower: Send {
    fn pace(&self) -> Pace;
    /// Sends a request behind the earlier ones, and returns its answer to come.
    fn send(&self, request: &AppendRequest) -> BoxFuture<'static, Sent<AppendResponse>>;
}

/// Sends `requests`, and yields the answers in their order. `appended` has the index of the leader's last entry. A
/// request without entries waits for up to `linger`, see [`commits`].
pub(crate) fn send<'a>(
    follower: impl Follower + 'a,
    requests: impl Stream<Item = AppendRequest> + Send + Unpin + 'static,
    appended: watch::Receiver<u64>,
    linger: Duration,
) -> BoxStream<'a, Sent<StreamAppendResult<Types>>> {
    let empty = Arc::new(AtomicU64::new(0));
    let counter = empty.clone();
    let counted = requests.inspect(move |it| _ = counter.fetch_add(it.entries.is_empty().into(), Ordering::Relaxed));
    let appends = Appends {
        follower,
        requests: commits::merged(counted, |request| request.entries.is_empty(), linger).fuse(),
        appended,
        empty,
        unsent: VecDeque::new(),
        in_flight: FuturesOrdered::new(),
        bytes: 0,
        last_sent: 0,
    };
    stream::unfold(appends, async |mut appends| Some((appends.next_answer().await?, appends))).boxed()
}

struct Appends<F> {
    follower: F,
    requests: Fuse<BoxStream<'static, AppendRequest>>,
    appended: watch::Receiver<u64>,
    /// Counts the requests without entries that openraft has made.
    ///
    /// openraft takes an answer as proof that the follower followed when the *last* request up to that entry was made,
    /// and confirms reads with it. A request without entries ends at the same entry as the one before it. So the answer
    /// to an earlier request must not be passed on, once such a request exists.
    empty: Arc<AtomicU64>,
    unsent: VecDeque<AppendRequest>,
    in_flight: FuturesOrdered<BoxFuture<'static, (Request, Sent<AppendResponse>)>>,
    /// Bytes of the entries in flight.
    bytes: usize,
    /// Index of the last entry that was sent.
    last_sent: u64,
}

/// What is remembered of a request in flight.
struct Request {
    prev: Option<LogId>,
    last: Option<LogId>,
    bytes: usize,
    /// [`Appends::empty`] when it was sent.
    empty: u64,
}

impl<F: Follower> Appends<F> {
    async fn next_answer(&mut self) -> Option<Sent<StreamAppendResult<Types>>> {
        loop {
            let pace = self.follower.pace();
            while self.has_room(pace)
                && let Some(request) = self.unsent.pop_front()
            {
                self.send(&request);
            }
            let (is_idle, has_room, last_sent) = (self.in_flight.is_empty(), self.has_room(pace), self.last_sent);
            let next_request = async {
                // Asked any sooner, openraft would make a request without entries after each commit.
                if !is_idle {
                    self.appended.wait_for(|last| *last > last_sent).await.ok()?;
                }
                self.requests.next().await
            };
            tokio::select! {
                biased;
                Some((request, answer)) = self.in_flight.next(), if !is_idle => {
                    self.bytes -= request.bytes;
                    let result = answer.map(|answer| answer.into_stream_result(request.prev, request.last));
                    if request.empty == self.empty.load(Ordering::Relaxed) || !matches!(result, Ok(Ok(_))) {
                        return Some(result);
                    }
                }
                Some(request) = next_request, if has_room => self.unsent = split(request, pace.request_bytes),
                else => return None,
            }
        }
    }

    fn has_room(&self, pace: Pace) -> bool {
        let is_within_window = self.bytes < WINDOW_BYTES && self.in_flight.len() < WINDOW_REQUESTS;
        self.in_flight.is_empty() || pace.pipelined && is_within_window
    }

    fn send(&mut self, request: &AppendRequest) {
        let (prev, bytes) = (request.prev_log_id, request.entries.iter().map(command_bytes).sum());
        let last = request.entries.last().map(|entry| entry.log_id).or(prev);
        self.bytes += bytes;
        self.last_sent = last.map_or(0, |last| last.index());
        let sent = Request { prev, last, bytes, empty: self.empty.load(Ordering::Relaxed) };
        let answer = self.follower.send(request);
        self.in_flight.push_back(Box::pin(async move { (sent, answer.await) }));
    }
}

/// Requests with the same entries, each with at most `most` bytes or a single entry.
fn split(mut request: AppendRequest, most: usize) -> VecDeque<AppendRequest> {
    let (entries, mut bytes) = (std::mem::take(&mut request.entries), 0);
    let mut parts = VecDeque::new();
    for entry in entries {
        bytes += command_bytes(&entry);
        if let Some(last) = request.entries.last().filter(|_| bytes > most) {
            let next = AppendRequest { prev_log_id: Some(last.log_id), entries: Vec::new(), ..request };
            parts.push_back(std::mem::replace(&mut request, next));
            bytes = command_bytes(&entry);
        }
        request.entries.push(entry);
    }
    parts.push_back(request);
    parts
}

#[cfg(test)]
mod tests;
