//! Runs a link while the link is assigned to this node. Ends the sessions of a deleted link.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::backoff::Backoff;
use rookery_base::clock::Moment;
use rookery_base::conditions::ENDED;
use rookery_base::ids::{BrokerId, LinkId};
use rookery_broker::mqtt::codec::Packet;
use rookery_edge::local::runner;
use rookery_metadata::{Link, State};
use rookery_query::status::LinkProgress;
use tokio::time::sleep;

use super::carry::{Failure, carry};
use super::dial::{Dialer, Opened, broker_at, text};
use super::lag::Lag;
use super::splice::{self, History, Splice};
use super::topics::{Side, Topics};

/// Pauses between attempts to connect.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));
/// Connections that last this long have worked, even if no message has passed.
const STEADY: Duration = Duration::from_secs(30);
/// How often a paused or disconnected link renews its local sessions to keep them from expiring.
const RENEW_EVERY: Duration = Duration::from_secs(3600);
/// How often the waiting messages are counted, unless the link is idle.
const COUNT_EVERY: Duration = Duration::from_secs(1);
/// An idle link is counted at each such turn: its destination may have fallen silent.
const IDLE_TURNS: u64 = 10;
/// Most characters of an error. Its text may come from any server.
const ERROR_CHARS: usize = 512;

/// The links that this node runs.
pub type Running = Mutex<BTreeMap<(BrokerId, LinkId), Arc<Mutex<Status>>>>;

#[derive(Default)]
pub struct Status {
    pub progress: LinkProgress,
    /// See [`History::dequeued`].
    dequeued: [u64; 2],
}

/// Runs until the link is deleted. `is_new`: it was created just now.
pub async fn run(dialer: Arc<Dialer>, running: Arc<Running>, mut link: Arc<Link>, is_new: bool) {
    let (mut views, key) = (dialer.context.metadata.watch(), (link.broker, link.id));
    let is_chosen = |state: &State| runner(state, key.0, key.1.0) == Some(dialer.context.node);
    let orders = |state: &State| Some((state.link(key.0, key.1)?.clone(), is_chosen(state)));
    let (mut history, mut lags) = (History { is_new, ..History::default() }, <[Lag; 2]>::default());
    loop {
        let current = orders(&views.borrow_and_update());
        let Some((newest, runs)) = current.clone() else { break };
        link = newest;
        let serve = async {
            if !runs {
                running.lock().remove(&key);
                (history, lags) = <_>::default();
                return std::future::pending().await;
            }
            let status = running.lock().entry(key).or_default().clone();
            let it = Runner { dialer: &dialer, link: &link, topics: Topics::of(&link.traffic), status };
            tokio::join!(it.keep_going(&mut history), it.keep_counting(&mut lags)).0
        };
        let changed = async { views.wait_for(|state| orders(state) != current).await.is_ok() };
        tokio::select! {
            goes_on = changed => if !goes_on {
                return;
            },
            never = serve => match never {},
        }
    }
    // A paused link may be the restored copy of one that runs in another cluster.
    let has_remote_session = running.lock().remove(&key).is_some() && link.server().is_some() && !link.paused;
    for side in Side::BOTH {
        dialer.local.end_unused_session(|| dialer.admitted(&link, side)).await;
    }
    let is_replaced = dialer.context.metadata.view().links_of(link.broker).any(|it| it.has_remote_session_of(&link));
    if has_remote_session
        && !is_replaced
        && let Err(error) = dialer.end_remote_session(&link).await
    {
        tracing::warn!(broker = %link.broker, link = %link.name, error, "the session of a deleted bridge stays at its server until it expires");
    }
}

/// One version of a link at the chosen node.
struct Runner<'a> {
    dialer: &'a Dialer,
    link: &'a Link,
    topics: Topics,
    status: Arc<Mutex<Status>>,
}

impl Runner<'_> {
    fn now(&self) -> Moment {
        self.dialer.context.clock.now()
    }

    /// The sides whose messages wait in this cluster.
    fn queues(&self) -> impl Iterator<Item = (Side, BrokerId)> {
        Side::BOTH
            .into_iter()
            .filter_map(|side| self.topics.filter(side).and(Some((side, broker_at(self.link, side)?))))
    }

    async fn keep_going(&self, history: &mut History) -> Infallible {
        {
            let progress = &mut self.status.lock().progress;
            (progress.modified_on, progress.qos, progress.failures) = (self.link.modified_on, None, 0);
        }
        let (pauses, mut renew_at) = (PAUSES.with_jitter(self.link.id.0 as u64), self.now());
        loop {
            let Err((side, why)) = self.attempt(history, &mut renew_at).await;
            let error = self.note_error(&format!("{}: {why}", side.name()));
            let (pause, failures) = {
                let progress = &mut self.status.lock().progress;
                progress.qos = None;
                (pauses.fail(&mut progress.failures), progress.failures)
            };
            // The first failure is usual when a node has stopped.
            if failures > 1 {
                tracing::warn!(broker = %self.link.broker, link = %self.link.name, error, "a bridge is down; reconnecting");
            }
            sleep(pause).await;
        }
    }

    fn note_error(&self, error: &str) -> String {
        let error = String::from_iter(error.chars().take(ERROR_CHARS));
        self.status.lock().progress.error = Some((self.dialer.context.clock.wall(), error.clone()));
        error
    }

    async fn attempt(&self, history: &mut History, renew_at: &mut Moment) -> Result<Infallible, Failure> {
        while self.link.paused || self.now() >= *renew_at {
            sleep(renew_at.since(self.now())).await;
            for (side, _) in self.queues() {
                self.subscribe(side, history).await?;
            }
            *renew_at = self.now() + RENEW_EVERY;
        }
        if history.is_new && self.link.server().is_some() {
            self.dialer.end_remote_session(self.link).await.map_err(|why| (Side::Remote, why))?;
            history.is_new = false;
        }
        // Each broker may send as many unfinished messages as the other one takes.
        let remote = self.resume(Side::Remote, self.dialer.window(self.link, Side::Local), history).await?;
        let local = self.resume(Side::Local, remote.window, history).await?;
        if local.terms.name == remote.terms.name {
            return Err((Side::Remote, "it has the ID of the bridge's own broker".to_owned()));
        }
        let ends = [local, remote];
        history.is_stale.iter_mut().zip(&ends).for_each(|(is_stale, end)| *is_stale &= end.had_session);
        let (began, before) = (self.now(), history.counts);
        let show = |splice: &mut Splice<'_>| {
            self.show(splice, splice.history.counts != before || self.now().since(began) >= STEADY);
        };
        Err(carry(&self.topics, ends, history, show).await)
    }

    async fn resume(&self, side: Side, window: u16, history: &mut History) -> Result<Opened, Failure> {
        let opened = self.dialer.resume(self.link, side, window).await.map_err(|why| (side, why))?;
        history.is_stale[side.other() as usize] |= !opened.had_session;
        if !opened.had_session && history.dequeued[side as usize] > 0 {
            let error =
                self.note_error(&format!("{} has lost the bridge's session, and the messages in it", side.name()));
            tracing::warn!(broker = %self.link.broker, link = %self.link.name, error, "a bridge may have missed messages");
        }
        Ok(opened)
    }

    /// From now on, messages wait at `side` whether or not the other broker can be reached.
    async fn subscribe(&self, side: Side, history: &mut History) -> Result<(), Failure> {
        let mut connection = self.resume(side, 1, history).await?.connection;
        let subscribed = async {
            splice::subscribe(&self.topics, side).iter().try_for_each(|it| connection.send(it)).map_err(text)?;
            loop {
                if let Packet::Suback(answer) = connection.next().await.map_err(text)? {
                    return splice::granted(&answer).map(drop);
                }
            }
        };
        subscribed.await.map_err(|why| (side, why))
    }

    fn show(&self, splice: &mut Splice<'_>, has_worked: bool) {
        let (broker, link) = (self.link.broker, &self.link.name);
        if let Some(error) = splice.history.refusal.take().map(|error| self.note_error(&error)) {
            tracing::warn!(%broker, %link, error, "a bridge has dropped a message");
        }
        let Status { progress, dequeued } = &mut *self.status.lock();
        (progress.qos, progress.messages) = (splice.qos().map(|qos| qos as u8), splice.history.counts);
        *dequeued = splice.history.dequeued;
        if has_worked && std::mem::take(&mut progress.failures) > 1 {
            tracing::info!(target: ENDED, %broker, %link, "a bridge is connected again");
        }
    }

    async fn keep_counting(&self, lags: &mut [Lag; 2]) {
        let mut counted = [0; 2];
        for turn in 0_u64.. {
            let (dequeued, is_idle) = {
                let Status { progress, dequeued } = &*self.status.lock();
                (*dequeued, progress.qos.is_some() && progress.backlog == 0 && *dequeued == counted)
            };
            if (!is_idle || turn % IDLE_TURNS == 0)
                && let Some(figures) = self.count(lags, dequeued).await
            {
                let progress = &mut self.status.lock().progress;
                ((progress.backlog, progress.lag), counted) = (figures, dequeued);
            }
            sleep(COUNT_EVERY).await;
        }
    }

    /// The backlog and the lag. `None` if a node does not answer.
    async fn count(&self, lags: &mut [Lag; 2], dequeued: [u64; 2]) -> Option<(u64, Duration)> {
        let (mut backlog, mut lag) = (0, Duration::ZERO);
        for (side, broker) in self.queues() {
            let found = self.dialer.local.describe((broker, self.link.client_id())).await?;
            let waiting = found.clients.first().map_or(0, |it| u64::from(it.queued) + u64::from(it.unacknowledged));
            backlog += waiting;
            lag = lag.max(lags[side as usize].count(self.now(), dequeued[side as usize], waiting));
        }
        Some((backlog, lag))
    }
}
