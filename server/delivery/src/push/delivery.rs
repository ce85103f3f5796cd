//! One connection of a push subscription to its session: takes messages, has them sent, and acknowledges them.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::conditions::ENDED;
use rookery_base::ids::LogIndex;
use rookery_broker::core::Settings;
use rookery_broker::mqtt::codec::{Publish, QoS, ReasonCode};
use rookery_edge::local::{Durable, Refused};
use rookery_metadata::{Push, State};
use rookery_query::status::PushProgress;
use tokio::task::JoinSet;

use super::Parts;
use super::backlog::{Backlog, Next};
use super::encode::{self, Taken};
use super::send::{self, Sent};
use super::stats::{Fate, Listed};

/// How often the messages in the session are counted, while some wait.
const COUNT_EVERY: Duration = Duration::from_secs(1);

/// The connection, and the messages that came over it.
pub(super) struct Delivery<'a> {
    parts: &'a Arc<Parts>,
    /// The subscription as it was when the last request began.
    push: Arc<Push>,
    session: Durable,
    /// See [`queue_of`].
    queue: (usize, usize, QoS),
    listed: &'a Listed,
    backlog: Backlog<Taken>,
    /// At most one task. It ends with the connection.
    sending: JoinSet<Sent>,
    /// Why the last request failed.
    failure: String,
    /// How many messages waited in the session when they were last counted.
    behind: u64,
    count_at: Moment,
}

impl<'a> Delivery<'a> {
    pub(super) fn new(
        parts: &'a Arc<Parts>,
        push: &Push,
        settings: &Settings,
        session: Durable,
        listed: &'a Listed,
    ) -> Self {
        let (push, (backlog, sending, failure, behind, count_at)) = (Arc::new(push.clone()), Default::default());
        Self { parts, push, session, queue: queue_of(settings), listed, backlog, sending, failure, behind, count_at }
    }

    /// Returns why the connection has ended. The session has the unacknowledged messages for the next one.
    pub(super) async fn run(mut self) -> Refused {
        self.listed.status.lock().progress.subscribed = true;
        let Err(why) = self.serve().await;
        why
    }

    async fn serve(&mut self) -> Result<Infallible, Refused> {
        let (mut views, mut applied) = (self.parts.state.clone(), LogIndex(0));
        loop {
            // What has arrived shares the next request.
            while self.backlog.has_room()
                && let Some(message) = self.session.next().now_or_never()
            {
                self.take(message?);
            }
            let waits = self.backlog.messages().len() > 0;
            if waits && self.parts.clock.now() >= self.count_at {
                self.count().await?;
            }
            let state = views.borrow_and_update().clone();
            if std::mem::replace(&mut applied, state.applied()) != state.applied() {
                self.check_queue(&state)?;
            }
            let retry_at = if self.sending.is_empty() { self.begin(state)? } else { None };
            self.show();
            let wake_at = retry_at.map_or(self.count_at, |at| at.min(self.count_at));
            tokio::select! {
                message = self.session.next(), if self.backlog.has_room() => self.take(message?),
                Some(sent) = self.sending.join_next() => {
                    self.sent(sent.map_err(|error| Refused::with(ReasonCode::UNSPECIFIED_ERROR, error.to_string()))?).await?;
                }
                Ok(()) = views.changed() => {}
                () = tokio::time::sleep(wake_at.since(self.parts.clock.now())), if waits => {}
            }
        }
    }

    /// Ends the connection if the broker has other limits for queues, or another QoS. The next connection has them.
    fn check_queue(&self, state: &State) -> Result<(), Refused> {
        match state.broker(self.push.broker).map(|broker| queue_of(&(self.parts.settings)(state, broker))) {
            Some(queue) if queue != self.queue => {
                let what = "the broker's limits for queues or its max_qos were changed";
                Err(Refused::with(ReasonCode::ADMINISTRATIVE_ACTION, what))
            }
            _ => Ok(()),
        }
    }

    fn take(&mut self, message: Publish) {
        let (at, bytes) = (self.parts.clock.now(), encode::size(&message));
        if self.backlog.messages().len() == 0 {
            (self.behind, self.count_at) = (0, at + COUNT_EVERY);
        }
        self.behind = self.behind.saturating_sub(1);
        self.backlog.add(Taken { message, at, on: self.parts.clock.wall() }, bytes);
    }

    async fn count(&mut self) -> Result<(), Refused> {
        if let Some(unacknowledged) = self.session.count().await? {
            let held = self.backlog.messages().filter(|taken| taken.message.packet_id.is_some()).count();
            self.behind = unacknowledged.saturating_sub(held as u64);
        }
        self.count_at = self.parts.clock.now() + COUNT_EVERY;
        Ok(())
    }

    /// Begins to send what is due. Returns when the retry delay ends.
    fn begin(&mut self, state: Arc<State>) -> Result<Option<Moment>, Refused> {
        // After a deletion, the task of the subscription drops this connection.
        let Some(push) = state.push(self.push.broker, self.push.id).cloned() else { return Ok(None) };
        if push.modified_on != self.push.modified_on {
            self.backlog.begin_again();
            self.push = push.clone();
        }
        let next = if push.paused { Next::Nothing } else { self.backlog.next(self.parts.clock.now()) };
        let count = match next {
            Next::Send(count) | Next::DeadLetter(count) => count,
            Next::Wait(until) => return Ok(Some(until)),
            Next::Nothing => return Ok(None),
        };
        self.session.check()?;
        let messages: Vec<Taken> = self.backlog.messages().take(count).cloned().collect();
        let (parts, failure) = (self.parts.clone(), self.failure.clone());
        self.sending.spawn(async move {
            match next {
                Next::DeadLetter(_) => send::to_dead_letters(&parts, &state, &push, messages, &failure).await,
                _ => send::to_url(&parts, &state, &push, &messages).await,
            }
        });
        Ok(None)
    }

    async fn sent(&mut self, sent: Sent) -> Result<(), Refused> {
        let (now, wall, push) = (self.parts.clock.now(), self.parts.clock.wall(), self.push.clone());
        let (broker, subscription, target) = (push.broker, &push.name, &push.target);
        let done = match sent {
            Sent::Delivered(count) => {
                let progress = &mut self.listed.status.lock().progress;
                progress.delivered_on = Some(wall);
                if std::mem::take(&mut progress.failures) > 0 {
                    tracing::info!(target: ENDED, %broker, %subscription, "the URL of a push subscription accepts messages again");
                }
                self.backlog.done(count)
            }
            Sent::Failed(why, error) => {
                tracing::warn!(%broker, %subscription, error, "a request of a push subscription failed");
                self.backlog.failed(now, why, target.dead_letter_topic.as_ref().map(|_| target.attempts));
                self.note(wall, &error, 1);
                self.failure = error;
                Vec::new()
            }
            Sent::Withdrawn => Vec::new(),
            Sent::DeadLetters(settled, error) => {
                let done = self.backlog.done_with(&settled);
                if let Some(error) = error {
                    tracing::warn!(%broker, %subscription, error, "a push subscription keeps its dead letters and tries again");
                    self.backlog.keep_dead_letters(now);
                    self.note(wall, &error, 0);
                }
                done
            }
        };
        self.session.acknowledge(done.iter().filter_map(|taken| taken.message.packet_id).collect()).await
    }

    fn note(&self, wall: UnixMillis, error: &str, failures: u32) {
        let progress = &mut self.listed.status.lock().progress;
        progress.failures = progress.failures.saturating_add(failures);
        progress.error = Some((wall, error.to_owned()));
    }

    fn show(&self) {
        let (mut status, held) = (self.listed.status.lock(), self.backlog.messages().len() as u64);
        status.oldest = self.backlog.messages().next().map(|taken| taken.at);
        status.progress.backlog = if held == 0 { 0 } else { held + self.behind };
    }
}

/// What a session reads only when a connection begins: the messages and bytes that its queue may hold, and the QoS of
/// its subscription.
pub(super) fn queue_of(settings: &Settings) -> (usize, usize, QoS) {
    (settings.queue_messages, settings.queue_bytes, settings.qos().min(QoS::AtLeastOnce))
}

impl Drop for Delivery<'_> {
    fn drop(&mut self) {
        let unkept = self.backlog.messages().filter(|taken| taken.message.packet_id.is_none());
        self.parts.stats.count(Fate::Dropped, unkept.count());
        let mut status = self.listed.status.lock();
        status.oldest = None;
        status.progress = PushProgress { subscribed: false, backlog: 0, ..status.progress.clone() };
    }
}
