//! The stream of proposals from this node to one shard (R13): what it sends, and when.
//!
//! [`Outbox`] numbers the proposals, and keeps each until it has an outcome. [`Stream`] decides when they are sent. An
//! urgent proposal waits until everything sent before has its outcome, and then for the next [flush](super::flush).
//! Proposals that are queued in the meantime are sent with it.
//!
//! Between distant nodes, that wait would add up to two round trips. There, batches overlap while the shard keeps up.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use rookery_base::clock::Moment;
use rookery_base::consensus::ProposeError;
use rookery_base::ids::{BrokerId, Epoch, Incarnation, Sequence};
use rookery_base::limits::{CLAIM_RESEND, MAX_COMMAND_BYTES, MAX_ENTRY_COMMANDS, PROPOSE_TOGETHER_BYTES};
use rookery_shard::{Bounded, ClaimKey, Command, Outbox, Outcome, Proposal, Round, Sending, ShardLimits, Ticket};

use super::flush::FLUSH_EVERY;
use super::sizes::{PROPOSAL_OVERHEAD, bytes_of};

/// Pause after a failure, before everything without an outcome is sent again.
const RETRY: Duration = Duration::from_millis(50);
/// Longest time that a proposal waits for an urgent one if it is not urgent itself.
pub const LINGER: Duration = Duration::from_millis(10);
const _: () = assert!(FLUSH_EVERY.as_millis() < LINGER.as_millis());
const _: () = assert!(LINGER.as_millis() * 10 < CLAIM_RESEND.as_millis());
/// From this round trip on, saving one is worth further messages and commits.
pub const FAR: Duration = Duration::from_millis(10);
/// How often a stream may send overlapping batches in one round trip.
const SENDS_PER_ROUND_TRIP: u32 = 8;
/// A commit takes up to two round trips. After this many, the shard is overloaded or has no leader, and overlapping
/// batches would only add work.
const SLOW_ROUND_TRIPS: u32 = 4;

/// The outcome of a proposal, or why there is none.
pub type Answer = Result<Outcome, ProposeError>;

/// How soon a proposal must be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// At the next flush: somebody waits for the outcome.
    Now,
    /// With the next urgent proposal, or after [`LINGER`].
    CanWait,
}

/// The next step of a stream's driver.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    /// Propose this batch, and call [`Stream::next`] again without waiting for the outcomes. When they come, call
    /// [`Stream::batch_ended`].
    Propose(Batch),
    /// Add the stream to [`Flushes`](super::flush::Flushes), and call [`Stream::flush`] when it is due.
    AwaitFlush,
    /// Call [`Stream::next`] again at this moment, or when something has changed.
    Sleep(Moment),
    /// Call [`Stream::next`] again when something has changed.
    Wait,
}

/// What the driver must do after it has queued a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Wake {
    /// Nothing: the stream is busy, and continues by itself.
    No,
    /// The same as for [`Next::AwaitFlush`].
    AtFlush,
    /// Call [`Stream::next`].
    Now,
}

/// Proposals that are committed together.
#[derive(Debug, PartialEq, Eq)]
pub struct Batch {
    /// The round in which they are sent.
    pub round: Round,
    /// Their numbers.
    pub numbers: Vec<Sequence>,
    /// The commands, in the same order.
    pub commands: Vec<Bytes>,
}

/// A stream. `W` waits for an outcome.
#[derive(Debug)]
pub struct Stream<W> {
    outbox: Outbox<W>,
    /// The first round of this incarnation. In earlier rounds the same numbers belonged to other proposals.
    first_round: Round,
    phase: Phase,
    queued: Queued,
    /// The brokers that have queued proposals since the stream last sent all of them.
    brokers: BTreeSet<BrokerId>,
    /// When each unanswered batch of this round was sent, by its first number.
    in_flight: BTreeMap<Sequence, Moment>,
    /// How long the last batch was in flight.
    last_latency: Duration,
    /// See [`Stream::set_round_trip`].
    round_trip: Duration,
    /// The last epoch in an outcome from this shard.
    heard: Epoch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Nothing is in flight.
    Idle,
    /// Sends at the next flush.
    AwaitsFlush,
    /// Sends until the queue is empty or the window is full.
    Sending,
    /// Waits for the outcomes of everything that was sent up to this moment.
    AwaitsOutcomes(Moment),
    /// A batch failed. Everything without an outcome is sent again at this moment.
    Paused(Moment),
}

/// What was queued since the stream last sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Queued {
    Nothing,
    /// Only proposals that can wait, until this moment at the latest.
    CanWait(Moment),
    Urgent,
}

impl<W> Stream<W> {
    /// The stream of a node in `incarnation`. It has at most `window` proposals in flight, and refuses
    /// more than `max_waiting` in its queue.
    pub fn new(incarnation: Incarnation, window: usize, max_waiting: usize) -> Self {
        let outbox = Outbox::new(incarnation, window, max_waiting);
        let (first_round, phase, queued) = (outbox.round(), Phase::Idle, Queued::Nothing);
        Self {
            outbox,
            first_round,
            phase,
            queued,
            brokers: BTreeSet::new(),
            in_flight: BTreeMap::new(),
            last_latency: Duration::ZERO,
            round_trip: Duration::ZERO,
            heard: Epoch(0),
        }
    }

    /// From now on `incarnation` proposes. Returns those who waited for outcomes of an earlier incarnation, which
    /// nobody will know.
    ///
    /// # Errors
    /// A later incarnation proposes already.
    pub fn begin_incarnation(&mut self, incarnation: Incarnation) -> Result<Vec<W>, ProposeError> {
        if incarnation < self.outbox.incarnation() {
            return Err(ProposeError::Unavailable);
        }
        if incarnation == self.outbox.incarnation() {
            return Ok(Vec::new());
        }
        let waiters = self.outbox.give_up_all();
        self.outbox.renew(incarnation);
        self.first_round = self.outbox.round();
        self.in_flight.clear();
        self.queued = Queued::Nothing;
        if self.phase != Phase::AwaitsFlush {
            self.phase = Phase::Idle;
        }
        Ok(waiters)
    }

    /// The last epoch in an outcome from this shard.
    pub fn heard(&self) -> Epoch {
        self.heard
    }

    /// Sets the round trip to the farthest node, without waits in queues. Call [`Stream::next`] afterwards.
    pub fn set_round_trip(&mut self, round_trip: Duration) {
        self.round_trip = round_trip;
    }

    /// Queues a proposal. `applied` is the last epoch of the shard that this node has applied. A claim with the epoch 0 gets
    /// the last one that this node knows.
    ///
    /// # Errors
    /// The proposal is too large, or the queue is full. `waiter` is dropped.
    pub fn push(
        &mut self,
        now: Moment,
        applied: Epoch,
        mut proposal: Proposal,
        urgency: Urgency,
        waiter: W,
    ) -> Result<(Ticket, Wake), ProposeError> {
        if bytes_of(&proposal) > MAX_COMMAND_BYTES - PROPOSAL_OVERHEAD {
            return Err(ProposeError::TooLarge);
        }
        if let Some(heard) = proposal.heard_mut().filter(|heard| **heard == Epoch(0)) {
            *heard = self.heard.max(applied);
        }
        let broker = proposal.broker();
        let ticket = self.outbox.push(proposal, waiter).map_err(|_| ProposeError::Unavailable)?;
        // The stream may be waiting for the turn of a busy broker.
        let has_other_broker = broker.is_some_and(|it| self.brokers.insert(it)) && self.phase == Phase::AwaitsFlush;
        let wake = match urgency {
            Urgency::Now => self.send_soon(),
            Urgency::CanWait => self.send_later(now),
        };
        Ok((ticket, if has_other_broker { Wake::AtFlush } else { wake }))
    }

    /// Whether [`Stream::flush`] would let it send.
    pub fn awaits_flush(&self) -> bool {
        self.phase == Phase::AwaitsFlush
    }

    /// The brokers whose proposals wait for the flush.
    pub fn waiting_brokers(&self) -> impl Iterator<Item = BrokerId> {
        self.brokers.iter().copied()
    }

    /// Makes everything in the queue urgent.
    pub fn expedite(&mut self) -> Wake {
        if self.queued == Queued::Nothing { Wake::No } else { self.send_soon() }
    }

    /// Gives a proposal up: nobody waits for its outcome any more. True if it was sent already, and may take effect.
    pub fn give_up(&mut self, ticket: Ticket) -> bool {
        self.outbox.give_up(ticket)
    }

    /// Gives all proposals up, and returns their waiters.
    pub fn give_up_all(&mut self) -> Vec<W> {
        self.outbox.give_up_all()
    }

    /// The flush that the stream waits for has come. Returns whether it has something to send.
    pub fn flush(&mut self) -> bool {
        if self.phase == Phase::AwaitsFlush {
            self.phase = Phase::Sending;
        }
        self.phase == Phase::Sending && self.outbox.has_unsent()
    }

    /// The next step. `limits` gives what a client's broker may have in this shard.
    pub fn next(&mut self, now: Moment, limits: impl Fn(&ClaimKey) -> Option<ShardLimits>) -> Next {
        loop {
            self.phase = match self.phase {
                Phase::Idle => match self.queued {
                    Queued::Nothing => return Next::Wait,
                    Queued::CanWait(until) if now < until => return Next::Sleep(until),
                    Queued::CanWait(_) | Queued::Urgent => {
                        self.phase = Phase::AwaitsFlush;
                        return Next::AwaitFlush;
                    }
                },
                Phase::AwaitsFlush => return Next::Wait,
                Phase::Sending => match self.batch(now, &limits) {
                    Some(batch) => return Next::Propose(batch),
                    None => Phase::AwaitsOutcomes(now),
                },
                Phase::AwaitsOutcomes(_) if self.in_flight.is_empty() => Phase::Idle,
                Phase::AwaitsOutcomes(sent) if self.queued == Queued::Urgent && self.may_overlap(now) => {
                    let due = sent + self.round_trip / SENDS_PER_ROUND_TRIP;
                    if now < due {
                        return Next::Sleep(due);
                    }
                    self.phase = Phase::AwaitsFlush;
                    return Next::AwaitFlush;
                }
                Phase::AwaitsOutcomes(_) => return Next::Wait,
                Phase::Paused(until) if now < until => return Next::Sleep(until),
                Phase::Paused(_) => Phase::Sending,
            };
        }
    }

    /// Takes the outcomes of a batch, in the order of `numbers`, or the error. Returns what each waiter must be told.
    pub fn batch_ended(
        &mut self,
        now: Moment,
        round: Round,
        numbers: Vec<Sequence>,
        outcomes: Result<Vec<Bytes>, ProposeError>,
    ) -> Vec<(W, Answer)> {
        if round < self.first_round {
            return Vec::new();
        }
        if round == self.outbox.round()
            && let Some(sent) = numbers.first().and_then(|first| self.in_flight.remove(first))
        {
            self.last_latency = now.since(sent);
        }
        match outcomes.and_then(|outcomes| outcomes.iter().map(decoded).collect::<Result<Vec<_>, _>>()) {
            Ok(outcomes) => {
                let before = self.outbox.round();
                let mut answers = Vec::new();
                for (number, outcome) in numbers.into_iter().zip(outcomes) {
                    self.heard = self.heard.max(epoch_in(&outcome));
                    let answered = self.outbox.answered(round, number, outcome);
                    answers.extend(answered.map(|(waiter, outcome)| (waiter, Ok(outcome))));
                }
                if self.outbox.round() != before {
                    // The shard lacks a proposal that was sent before these.
                    self.begin_round(Phase::Sending);
                }
                answers
            }
            Err(why) => {
                if self.outbox.failed(round) {
                    self.begin_round(Phase::Paused(now + RETRY));
                }
                match why {
                    ProposeError::Unavailable | ProposeError::Unknown => Vec::new(),
                    ProposeError::TooLarge | ProposeError::Stopped(_) => {
                        self.outbox.give_up_all().into_iter().map(|waiter| (waiter, Err(why.clone()))).collect()
                    }
                }
            }
        }
    }

    /// Everything without an outcome is sent again. Batches of the last round do not count as in flight any more.
    fn begin_round(&mut self, phase: Phase) {
        self.in_flight.clear();
        self.phase = phase;
    }

    /// Whether a batch may be sent before the earlier ones have their outcomes.
    fn may_overlap(&self, now: Moment) -> bool {
        let longest_wait = self.in_flight.values().next().map_or(Duration::ZERO, |sent| now.since(*sent));
        self.round_trip >= FAR && longest_wait.max(self.last_latency) < self.round_trip * SLOW_ROUND_TRIPS
    }

    fn send_soon(&mut self) -> Wake {
        let was_urgent = self.queued == Queued::Urgent;
        self.queued = Queued::Urgent;
        match self.phase {
            Phase::Idle => {
                self.phase = Phase::AwaitsFlush;
                Wake::AtFlush
            }
            Phase::AwaitsOutcomes(_) if !was_urgent && self.round_trip >= FAR => Wake::Now,
            _ => Wake::No,
        }
    }

    fn send_later(&mut self, now: Moment) -> Wake {
        if self.queued != Queued::Nothing {
            return Wake::No;
        }
        self.queued = Queued::CanWait(now + LINGER);
        if self.phase == Phase::Idle { Wake::Now } else { Wake::No }
    }

    /// The next batch. It fits into one entry of the shard's log.
    fn batch(&mut self, now: Moment, limits: impl Fn(&ClaimKey) -> Option<ShardLimits>) -> Option<Batch> {
        let mut batch = Batch { round: self.outbox.round(), numbers: Vec::new(), commands: Vec::new() };
        let mut bytes = 0;
        while batch.numbers.len() < MAX_ENTRY_COMMANDS && bytes <= PROPOSE_TOGETHER_BYTES {
            let Some(Sending { number, command, .. }) = self.outbox.send() else { break };
            let command = bounded(command, &limits).encode();
            bytes += command.len();
            batch.numbers.push(number);
            batch.commands.push(command);
        }
        let Some(&first) = batch.numbers.first() else {
            // Proposals that the window had no room for are sent as soon as it has.
            self.queued = if self.outbox.has_unsent() { Queued::Urgent } else { Queued::Nothing };
            if self.queued == Queued::Nothing {
                self.brokers.clear();
            }
            return None;
        };
        self.in_flight.insert(first, now);
        Some(batch)
    }
}

/// Adds the broker's limits to a command that begins a session, or adds subscriptions to one.
fn bounded(command: Command, limits: impl Fn(&ClaimKey) -> Option<ShardLimits>) -> Command {
    let Command::Numbered(numbered) = command else { return command };
    let limits = match &numbered.what {
        Proposal::Claim { key, session_expiry: 1.., .. }
        | Proposal::WatchedClaim { key, session_expiry: 1.., .. }
        | Proposal::OwnedClaim { key, session_expiry: 1.., .. }
        | Proposal::ClaimReplacingWill { key, session_expiry: 1.., .. }
        | Proposal::Restrict { key, .. }
        | Proposal::Subscribe { key, .. } => limits(key),
        _ => None,
    };
    match limits {
        Some(limits) => Command::Bounded(Bounded { numbered, limits }),
        None => Command::Numbered(numbered),
    }
}

fn decoded(outcome: &Bytes) -> Answer {
    Outcome::decode(outcome).map_err(|why| ProposeError::Stopped(why.to_string()))
}

/// The last epoch that the shard has given, if the outcome contains it.
fn epoch_in(outcome: &Outcome) -> Epoch {
    match outcome {
        Outcome::Granted { epoch, .. }
        | Outcome::GrantedSession { epoch, .. }
        | Outcome::GrantedResumed { epoch, .. }
        | Outcome::Outdated { epoch } => *epoch,
        _ => Epoch(0),
    }
}
