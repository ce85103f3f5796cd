//! A connection's part of a queue that is in a shard: the messages that have arrived,
//! and what the shard has yet to hear.
//!
//! The packet identifier of a message follows from its position, so every connection gives it the same one. An
//! identifier is used again only when the shard has committed the end of its last use.

mod credit;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::ids::{GroupId, SessionId};
use rookery_base::shrink::Shrink;
use rookery_shard::worker_api::{FeedOrder, OpenPublishes, QueueState};
use rookery_shard::{Progress, SEND_WINDOW, SERVED_SLACK, Stop};
use rookery_storage::messages::Positions;

use self::credit::Credit;
pub use self::credit::CreditTerms;
use super::message::Kept;
use super::unacknowledged::{Stage, Unacknowledged};
use super::{Handshakes, StoredCopies};
use crate::mqtt::codec::{PacketId, QoS};

/// Most steps in a report, so that it fits into a command even if no two positions are adjacent. So many steps do not wait
/// for the timed report, and neither do messages with [`Credit::report_bytes`].
const REPORT_STEPS: usize = 1000;
/// The steps and bytes that do not wait under a small ceiling, where finished messages take the room of new ones.
const EARLY_REPORT_STEPS: usize = 32;
const EARLY_REPORT_BYTES: u64 = 16 << 10;
/// A feed gets no credit while the shard has yet to commit acknowledgements that would fill so many reports.
/// With fewer, the subscribers of a busy shard would fall behind those of other shards.
const MOST_UNCOMMITTED: u64 = 4;
// A queue has room for those, and for the credit that was given before.
const _: () = assert!((MOST_UNCOMMITTED + 1) * credit::MOST < SERVED_SLACK.bytes);
/// Limits the reports in flight that [`Feed::report_retained_queued`] adds, because a SUBSCRIBE may have many filters.
const RETAINED_REPORTS: usize = 8;

/// The state of one connection's feed.
#[derive(Debug)]
pub struct Feed {
    shard: GroupId,
    /// The positions to ask for, until the feed is opened. They stay if they have gaps, for [`Feed::rewind`].
    wants: Positions,
    /// The position of a message that was put back, until it has come again.
    rewound_to: Option<u64>,
    pause: Option<Pause>,
    /// Messages that have arrived and are not sent, and the credit that they take.
    arrived: VecDeque<Arrived>,
    arrived_cost: u64,
    credit: Credit,
    /// The messages before this position were queued before the connection began.
    backlog_end: u64,
    /// Whether the feed gets less credit because commits are late. Throttling ends when the feed reaches `backlog_end`.
    /// Otherwise a subscriber of new messages would fall behind its publishers.
    is_throttled: bool,
    /// How many of its messages are [`Unacknowledged`].
    in_flight: usize,
    /// The positions and bytes of the birth messages that were sent after one of those. [`SEND_WINDOW`] bounds them.
    births: VecDeque<(u64, u32)>,
    /// Since when the next message has waited for the client to free its packet identifier.
    pub(super) stuck_since: Option<Moment>,
    /// This connection has sent nothing from this position on.
    next: u64,
    /// See [`QueueState::sent`], [`QueueState::maybe_sent`] and [`QueueState::unclear_before`].
    pub(super) sent_before: u64,
    maybe_sent_before: u64,
    unclear_before: u64,
    /// See [`QueueState::first_ids`].
    pub(super) first_ids: Box<[PacketId]>,
    /// The unclear identifiers whose PUBREL has no answer, and whether the client has answered any.
    clearing: BTreeSet<PacketId>,
    can_clear: bool,
    /// The client's own QoS 2 publishes.
    pub(super) handshakes: Handshakes,
    /// Whether each message names its position, see [`POSITION`](super::POSITION).
    pub(super) names_positions: bool,
    /// See [`QueueState::original_id`].
    pub original_id: Option<SessionId>,
    /// Set if the client is a link: the lowest QoS with which it gets messages, see [`LINK`](super::LINK).
    pub link_qos: Option<QoS>,
    /// The retained messages for its new subscriptions.
    pub copies: StoredCopies,
    /// All messages before this position are finished, and the shard has committed that.
    committed: u64,
    /// What the shard was not told yet, and the bytes of those messages.
    steps: Vec<(u64, Step)>,
    step_bytes: u64,
    /// Whether a PUBREL waits for one of these steps.
    has_received: bool,
    reports: VecDeque<Report>,
    /// The number of reports that are answered.
    answered: u32,
    /// How long the last of those took.
    last_commit: Duration,
}

/// What a feed waits for after it has put messages back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pause {
    /// The client must take what it has got.
    Client,
    /// The node must have memory for the next messages.
    Room,
}

/// A message from the shard.
#[derive(Debug)]
pub(super) struct Arrived {
    pub position: u64,
    /// What it counts in the queue, and the credit that it takes.
    pub bytes: u32,
    pub cost: u32,
    /// `None` if it is damaged, or an outdated copy of a retained message.
    pub kept: Option<Kept>,
    /// Whether the client's credential allows its topic.
    pub is_allowed: bool,
    /// Whether it had expired when it arrived.
    pub is_expired: bool,
    /// Whether messages were traced when it arrived.
    pub is_traced: bool,
}

/// A report in flight.
#[derive(Debug)]
struct Report {
    /// What [`Feed::committed`] becomes with its answer.
    committed: u64,
    /// The bytes of its finished messages.
    bytes: u64,
    sent_at: Moment,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// A message of so many bytes was acknowledged or dropped.
    Finished(u32),
    /// The same, and its PUBREL must follow.
    Received(u32),
    /// PUBCOMP came.
    Completed,
}

/// Whether feeds use this identifier.
pub(super) fn is_of_feed(id: PacketId) -> bool {
    u64::from(id.get()) <= SEND_WINDOW
}

impl Feed {
    pub(super) fn new(shard: GroupId, queue: QueueState) -> Self {
        let QueueState { waiting: mut wants, next, sent, maybe_sent, releasing, unclear_before, first_ids, .. } = queue;
        wants.push(next..u64::MAX);
        let first = |positions: &Positions| positions.ranges().first().map_or(u64::MAX, |range| range.start);
        Self {
            shard,
            arrived: VecDeque::new(),
            arrived_cost: 0,
            credit: Credit::default(),
            backlog_end: next,
            is_throttled: false,
            in_flight: releasing.count() as usize,
            births: VecDeque::new(),
            stuck_since: None,
            next: first(&wants),
            sent_before: sent,
            maybe_sent_before: maybe_sent,
            unclear_before,
            first_ids: first_ids.into_iter().map(|id| PacketId::new(id).unwrap_or(PacketId::MIN)).collect(),
            clearing: BTreeSet::new(),
            can_clear: false,
            handshakes: Handshakes::default(),
            names_positions: false,
            original_id: queue.original_id,
            link_qos: None,
            copies: StoredCopies::default(),
            committed: first(&wants).min(first(&releasing)),
            steps: Vec::new(),
            step_bytes: 0,
            has_received: false,
            reports: VecDeque::new(),
            answered: 0,
            last_commit: Duration::ZERO,
            wants,
            rewound_to: None,
            pause: None,
        }
    }

    /// The shard that has the queue.
    pub fn shard(&self) -> GroupId {
        self.shard
    }

    /// The packet identifier of the message at `position`.
    pub(super) fn packet_id(&self, position: u64) -> PacketId {
        let imported = usize::try_from(position).ok().and_then(|at| self.first_ids.get(at).copied());
        imported.unwrap_or(PacketId::MIN.saturating_add((position % SEND_WINDOW) as u16))
    }

    /// Whether an earlier connection may have sent a message with this identifier that this one has yet to repeat.
    pub(super) fn may_resend(&self, id: PacketId) -> bool {
        let imported = self.first_ids.iter().position(|first| *first == id).map(|at| at as u64);
        let ahead = (u64::from(id.get() - 1) + SEND_WINDOW - self.next % SEND_WINDOW) % SEND_WINDOW;
        let mut positions = imported.into_iter().chain(self.next.checked_add(ahead));
        positions
            .any(|position| (self.next..self.maybe_sent_before).contains(&position) && self.packet_id(position) == id)
    }

    /// From now on, each message names its position. Returns that of the next message.
    pub fn name_positions(&mut self) -> u64 {
        self.names_positions = true;
        self.next
    }

    /// The first order to the shard's leader.
    pub fn open(&mut self) -> FeedOrder {
        let wants = if self.wants.ranges().len() > 1 { self.wants.clone() } else { std::mem::take(&mut self.wants) };
        FeedOrder::Open { wants, credit: self.credit.size() as i64 }
    }

    /// Whether the messages from position `first` on are the next ones. They are not if they were on their way at a rewind.
    pub fn expects(&mut self, first: u64) -> bool {
        self.rewound_to.take_if(|position| *position == first);
        self.rewound_to.is_none()
    }

    /// Puts back the messages that have just come, from position `first` on. The leader sends nothing until [`Feed::resume`].
    pub fn rewind(&mut self, first: u64, pause: Pause) -> FeedOrder {
        if self.wants.is_empty() {
            self.wants.push(first..u64::MAX);
        }
        self.wants.remove_before(first);
        self.rewound_to = Some(first);
        self.pause = Some(pause);
        FeedOrder::Open { wants: self.wants.clone(), credit: 0 }
    }

    /// Asks again for the messages that were put back, if the feed has this `pause`.
    pub fn resume(&mut self, pause: Pause) -> Option<FeedOrder> {
        self.pause.take_if(|own| *own == pause)?;
        self.credit = Credit::default();
        Some(FeedOrder::Open {
            wants: self.wants.clone(),
            credit: self.credit.size() as i64 - self.arrived_cost as i64,
        })
    }

    /// Whether [`Feed::take_credit`], [`Feed::resume`] or [`Session::take_report`](super::Session::take_report) has something that cannot wait.
    pub fn is_due(&self) -> bool {
        self.is_credit_due() || self.must_report() || self.pause == Some(Pause::Client)
    }

    /// Whether the shard has yet to be told of anything.
    pub fn has_unreported(&self) -> bool {
        !self.steps.is_empty()
    }

    /// More credit for the leader, if that is due.
    pub fn take_credit(&mut self, terms: impl FnOnce() -> CreditTerms) -> Option<FeedOrder> {
        if !self.is_credit_due() || self.pause.is_some() {
            return None;
        }
        let mut terms = terms();
        self.is_throttled = self.next < self.backlog_end && self.commit_delay(terms.now) > terms.commit_target;
        if self.is_throttled {
            // Every round is then late, so the credit shrinks.
            terms.target = Duration::ZERO;
        }
        let more = u32::try_from(self.credit.renew(terms, self.arrived.is_empty())).unwrap_or(u32::MAX);
        (more > 0).then_some(FeedOrder::Credit(more))
    }

    /// How long the last answered report took, or the age of the oldest unanswered one if that is greater.
    fn commit_delay(&self, now: Moment) -> Duration {
        let age = self.reports.front().map_or(Duration::ZERO, |report| now.since(report.sent_at));
        age.max(self.last_commit)
    }

    /// Credit also waits for commits. Otherwise a feed whose leader is on this node could use all CPU time and never see
    /// a delay.
    fn is_credit_due(&self) -> bool {
        let uncommitted = || self.step_bytes + self.reports.iter().map(|report| report.bytes).sum::<u64>();
        let most_reports = if self.is_throttled { 1 } else { MOST_UNCOMMITTED };
        self.credit.is_due() && uncommitted() < most_reports * self.credit.report_bytes()
    }

    /// Whether a broker with [small queues](super::Ceilings::has_small_queues) needs the timed report now.
    pub fn has_early_report(&self) -> bool {
        (self.steps.len() >= EARLY_REPORT_STEPS || self.step_bytes >= EARLY_REPORT_BYTES) && self.reports.is_empty()
    }

    fn must_report(&self) -> bool {
        let is_awaited = self.has_received || self.lacks_identifier();
        self.steps.len() >= REPORT_STEPS
            || self.step_bytes >= self.credit.report_bytes()
            || is_awaited && self.has_unreported() && self.reports.is_empty()
    }

    pub(super) fn take_report(&mut self, now: Moment, timed: bool, sent: &Unacknowledged) -> Option<Progress> {
        (self.must_report() || timed && self.has_unreported() && self.reports.is_empty())
            .then(|| self.report(now, sent))
    }

    pub(super) fn report_retained_queued(
        &mut self,
        now: Moment,
        filter: &str,
        sent: &Unacknowledged,
    ) -> Option<Progress> {
        let is_quiet = !self.has_unreported() && self.reports.len() < RETAINED_REPORTS;
        is_quiet.then(|| Progress { retained_queued: Some(filter.into()), ..self.report(now, sent) })
    }

    /// How the connection leaves the queue if it ends `at` this time.
    pub fn stop(&self, at: UnixMillis, publishes: OpenPublishes) -> Stop {
        Stop { position: self.next, at, publishes, cannot_clear: !self.clearing.is_empty() && !self.can_clear }
    }

    /// Whether a PUBREL must come before the new QoS 2 message at `position`. Its PUBCOMP is expected from now on.
    pub(super) fn must_clear(&mut self, position: u64) -> bool {
        position < self.unclear_before && self.clearing.insert(self.packet_id(position))
    }

    /// Whether a PUBCOMP answers such a PUBREL.
    pub(super) fn is_cleared(&mut self, id: PacketId) -> bool {
        let is_cleared = self.clearing.remove(&id);
        self.can_clear |= is_cleared;
        is_cleared
    }

    pub(super) fn last_reports(&mut self, now: Moment, stop: Stop, sent: &Unacknowledged) -> Vec<Progress> {
        let mut reports = Vec::new();
        while self.steps.len() > REPORT_STEPS {
            reports.push(self.report(now, sent));
        }
        reports.push(Progress { stop: Some(stop), ..self.report(now, sent) });
        reports
    }

    fn report(&mut self, now: Moment, sent: &Unacknowledged) -> Progress {
        let (mut finished, mut received, mut completed, mut bytes) = (Vec::new(), Vec::new(), Vec::new(), 0);
        for (position, step) in self.steps.drain(..self.steps.len().min(REPORT_STEPS)) {
            let one = || position..position + 1;
            match step {
                Step::Completed => completed.push(one()),
                Step::Finished(size) | Step::Received(size) => {
                    bytes += u64::from(size);
                    finished.push(one());
                    received.extend((step == Step::Received(size)).then(one));
                }
            }
        }
        (self.step_bytes, self.has_received) = (self.step_bytes - bytes, self.has_received && self.has_unreported());
        let open = sent.first_position().into_iter().chain(self.steps.iter().map(|(position, _)| *position));
        let committed = open.fold(self.arrived.front().map_or(self.next, |it| it.position), u64::min);
        self.reports.push_back(Report { committed, bytes, sent_at: now });
        Progress {
            finished: finished.into(),
            bytes,
            received: received.into(),
            completed: completed.into(),
            ..Progress::default()
        }
    }

    /// The shard has stored the oldest unanswered report. Returns its number, see [`Stage::Reporting`].
    pub(super) fn on_stored(&mut self, now: Moment) -> u32 {
        if let Some(report) = self.reports.pop_front() {
            self.committed = report.committed.max(self.committed);
            self.last_commit = now.since(report.sent_at);
        }
        self.answered = self.answered.wrapping_add(1);
        self.answered
    }

    pub(super) fn arrive(&mut self, message: Arrived) {
        self.arrived_cost += u64::from(message.cost);
        self.arrived.push_back(message);
    }

    fn may_send(&self, position: u64) -> bool {
        let imported = self.first_ids.len() as u64;
        let end = if self.committed < imported { imported } else { self.committed.saturating_add(SEND_WINDOW) };
        position < end || self.is_settled()
    }

    /// Whether the shard has committed the end of all earlier messages. The next one may be beyond a wide gap.
    fn is_settled(&self) -> bool {
        self.in_flight == 0 && self.awaits_no_report()
    }

    /// Whether the shard has committed all that the client has done.
    pub(super) fn awaits_no_report(&self) -> bool {
        self.steps.is_empty() && self.reports.is_empty()
    }

    /// Whether the next message waits until an earlier one has left the queue.
    pub(super) fn lacks_identifier(&self) -> bool {
        self.arrived.front().is_some_and(|next| !self.may_send(next.position))
    }

    /// The next message to send, and whether it needs DUP. Then call [`Feed::sent`] or [`Feed::skip`].
    pub(super) fn take_next(&mut self) -> Option<(Arrived, bool)> {
        self.arrived.front().filter(|next| self.may_send(next.position))?;
        let message = self.arrived.pop_front()?;
        self.stuck_since = None;
        if self.is_settled() {
            self.committed = message.position;
        }
        self.arrived_cost -= u64::from(message.cost);
        self.credit.free(message.cost.into());
        self.next = message.position + 1;
        let dup = message.position < self.maybe_sent_before;
        Some((message, dup))
    }

    /// The message is [`Unacknowledged`] until [`Feed::finish`].
    pub(super) fn sent(&mut self) {
        self.in_flight += 1;
    }

    /// A birth message was sent with QoS 0.
    pub(super) fn sent_birth(&mut self, position: u64, bytes: u32) {
        self.births.push_back((position, bytes));
    }

    /// See [`Session::finish_births`](super::Session::finish_births).
    pub(super) fn finish_births(&mut self, sent: &Unacknowledged) {
        while let Some(&(position, bytes)) = self.births.front()
            && sent.iter().find_map(|entry| entry.position()).is_none_or(|oldest| position < oldest)
        {
            self.births.pop_front();
            self.step(position, Step::Finished(bytes));
        }
    }

    /// The message is not sent.
    pub(super) fn skip(&mut self, position: u64, bytes: u32) {
        self.step(position, Step::Finished(bytes));
    }

    fn step(&mut self, position: u64, step: Step) {
        if let Step::Finished(bytes) | Step::Received(bytes) = step {
            self.step_bytes += u64::from(bytes);
        }
        self.steps.push((position, step));
    }

    /// PUBREC came. Returns the next stage.
    pub(super) fn receive(&mut self, position: u64, bytes: u32) -> Stage {
        let before = self.reports.len() + self.steps.len() / REPORT_STEPS;
        self.has_received = true;
        // A client that ignores the PUBREL before a message would have answered it by now.
        self.clearing.remove(&self.packet_id(position));
        self.step(position, Step::Received(bytes));
        Stage::Reporting(self.answered.wrapping_add(before as u32 + 1))
    }

    /// PUBACK or PUBCOMP came, or a PUBREC that refuses the message.
    pub(super) fn finish(&mut self, position: u64, bytes: u32, stage: Stage) {
        self.in_flight -= 1;
        self.step(position, if stage == Stage::Releasing { Step::Completed } else { Step::Finished(bytes) });
    }

    /// The number of messages that have arrived and are not sent, and about their bytes.
    pub(super) fn waiting(&self) -> (usize, usize) {
        (self.arrived.len(), self.arrived_cost as usize)
    }

    pub(super) fn shrink(&mut self) {
        self.arrived.shrink();
        self.births.shrink();
        self.steps.shrink();
        self.reports.shrink();
        self.handshakes.shrink();
    }
}

#[cfg(test)]
mod tests;
