//! The state of a shard, and the part of it that drivers see.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use rookery_base::ids::{BrokerId, Epoch, Incarnation, IncarnationNumber, NodeId, QueueId, Sequence, SessionId};
use rookery_base::level::Level;
use rookery_storage::messages::Ranges;
use serde::{Deserialize, Serialize};

use super::notes::Notes;
use super::queues::Queues;
use super::tick::Timer;
use super::{ClaimKey, Claimant, Command, Effect, GONE_MEMORY, Outcome, Queue, Refusal, SWEEP_STEP, Tally};
use crate::claims::events::{Events, Unpublished};
use crate::claims::wills::DueWill;
use crate::queues::filters::{FilterCounts, QueuedFilters};
use crate::queues::queued::Queued;
use crate::queues::subscribers::Subscribers;
use crate::sessions::durable::{Attached, Sessions};
use crate::sessions::identities::Identities;
use crate::sessions::restrictions::Restrictions;
use crate::transfer::Transfers;
use crate::worker_api::Owner;

/// The state of one shard. Apply each committed command in log order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardState {
    /// The cluster's level, as far as the shard was told. Behaviour of later levels is off.
    pub(super) level: Level,
    /// The last epoch given to a claim. The shard has one counter, so that a client's epochs rise even if its record
    /// was removed in between. (The log index does not serve: one entry carries many commands.)
    pub(super) last_epoch: Epoch,
    /// Shard time, milliseconds: the sum of what committed ticks added.
    pub(super) time: u64,
    /// The node whose clock the last tick read, and the reading.
    pub(super) ticker: Option<(Incarnation, u64)>,
    /// The last incarnation of each node that has ended. Claims of these and earlier incarnations count as free (R3).
    pub(super) expired: OrdMap<NodeId, IncarnationNumber>,
    /// The last number taken from each incarnation that proposes (R13). It is forgotten when the incarnation ends: from
    /// then on every proposal of it is refused.
    pub(super) streams: BTreeMap<Incarnation, Sequence>,
    /// The claim on each client that is served. Boxed, because a B-tree leaves up to half of its places empty.
    pub(super) records: BTreeMap<ClaimKey, Box<Record>>,
    /// The wills and sessions of claimants that have one.
    pub(super) attached: BTreeMap<Claimant, Attached>,
    /// Every session that outlives its connections, served or not.
    pub(super) sessions: Sessions,
    /// The read rights of sessions whose filters exceed them.
    pub(super) restrictions: Restrictions,
    /// What the identities of each broker have in this shard. Derived from `sessions` and `restrictions`.
    pub(super) identities: BTreeMap<BrokerId, Identities>,
    /// What features have stored with sessions and connections.
    pub(super) notes: Notes,
    /// The brokers that move to or from this shard.
    pub(super) transfers: Transfers,
    /// See [`ShardView::arriving`]. Derived from `transfers`.
    pub(super) arriving: Ranges<QueueId>,
    /// The queues of sessions and shared subscriptions.
    pub(super) queues: Queues,
    /// Their subscriptions, by topic. Derived from `sessions`.
    pub(super) subscribers: Subscribers,
    /// The filters whose messages go into queues. Derived from `sessions`.
    pub(super) filter_counts: FilterCounts,
    /// IDs of all sessions. Derived from `sessions`.
    pub(super) names: OrdSet<SessionId>,
    /// Wills that wait for their delay.
    pub(super) due_wills: BTreeMap<ClaimKey, DueWill>,
    /// Shard time at which each of them is due. Derived from `due_wills`.
    pub(super) due: BTreeSet<(u64, ClaimKey)>,
    /// Wills that are being published, until that is confirmed. The key has the epoch of the connection that left the
    /// will.
    pub(super) firing: OrdMap<(ClaimKey, Epoch), Bytes>,
    /// Hybrid times of these wills, where the message is retained and a worker has chosen its time.
    pub(super) will_times: OrdMap<(ClaimKey, Epoch), u64>,
    /// Clients whose new connection waits for one of these wills. Derived from `firing` and `records`.
    pub(super) awaited_wills: OrdSet<ClaimKey>,
    /// The watched connections, and their events.
    pub(super) events: Events,
    /// Shard time at which sessions without a connection expire. Derived from `sessions`.
    pub(super) ending: BTreeSet<(u64, ClaimKey)>,
    /// What each broker has in this shard. Derived from `sessions`, `records` and the wills.
    pub(super) tallies: OrdMap<BrokerId, Tally>,
    /// Timers that have not started yet: the shard time at which each would be due, and its number. See
    /// [`ShardState::tick`].
    pub(super) unstarted: BTreeMap<(u64, Timer), u64>,
    /// Number of timers that were ever set.
    pub(super) timers_set: u64,
    /// Takeover allowances that are partly used.
    pub(super) buckets: BTreeMap<ClaimKey, Bucket>,
    /// Position of the sweep that removes claims of ended incarnations.
    pub(super) sweep: Option<Sweep>,
    /// Claims to be revoked, because another claimant waits. Derived from `records`.
    pub(super) pending: OrdMap<ClaimKey, Revocation>,
    /// Number of claims, held or waiting, of each incarnation; each of its streams counts as one more. Derived from
    /// `records`, `streams` and `queues`.
    pub(super) incarnations: OrdMap<Incarnation, u64>,
}

/// The claim on one client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) held: Held,
    /// Boxed, because few records have one.
    pub(super) waiting: Option<Box<Claim>>,
    /// The epoch when the last numbered claim began to wait. A proposer that has not heard of it may not replace that
    /// claim.
    pub(super) asked: Epoch,
    /// Claimants that lost, oldest first.
    pub(super) gone: Box<[Claimant]>,
}

impl Record {
    /// The record of a client that was free.
    pub(super) fn new(claim: Claim, epoch: Epoch) -> Self {
        Self { held: Held { claim, epoch }, waiting: None, asked: Epoch(0), gone: Box::default() }
    }

    /// Remembers that `who` lost. Forgets the oldest beyond [`GONE_MEMORY`].
    pub(super) fn lost(&mut self, who: Claimant) {
        let kept = &self.gone[usize::from(self.gone.len() == GONE_MEMORY)..];
        self.gone = kept.iter().copied().chain([who]).collect();
    }
}

/// A granted claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// The claim as it was made.
    pub claim: Claim,
    /// The epoch of the grant.
    pub epoch: Epoch,
}

/// A claim as a connection made it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The connection.
    pub by: Claimant,
    /// CONNECT's Clean Start.
    pub clean_start: bool,
    /// Session expiry, seconds.
    pub session_expiry: u32,
    /// Who claims. Snapshots have it in a table of its own.
    #[serde(skip)]
    pub owner: Option<Owner>,
}

/// A client's takeover allowance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Bucket {
    pub(super) tokens: u32,
    /// Shard time up to which refills were added.
    pub(super) filled: u64,
}

/// A walk over all records, [`SWEEP_STEP`] with each command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sweep {
    /// The last record that was checked.
    pub(super) after: Option<ClaimKey>,
}

/// A holder that must release its claim. It is told again until it does (R4).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revocation {
    /// The holder.
    pub holder: Claimant,
    /// The epoch of its grant.
    pub epoch: Epoch,
    /// The claimant that waits.
    pub next: Claimant,
    /// Whether the holder has closed the connection. It releases the claim once other shards have its publishes.
    pub has_stopped: bool,
}

/// What drivers see of a shard, as of one log index. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardView {
    /// The cluster's level, as far as the shard was told.
    pub level: Level,
    /// Claims to be revoked.
    pub pending: OrdMap<ClaimKey, Revocation>,
    /// Incarnations that claims and streams belong to, with their number. An ended incarnation stays until its claims
    /// are removed.
    pub incarnations: OrdMap<Incarnation, u64>,
    /// The last incarnation of each node that has ended, as far as the shard knows.
    pub expired: OrdMap<NodeId, IncarnationNumber>,
    /// The last epoch given to a claim.
    pub epoch: Epoch,
    /// IDs of all sessions.
    pub sessions: OrdSet<SessionId>,
    /// The IDs that are reserved for sessions of moving brokers. Other shards may name them before they are installed.
    pub arriving: Ranges<QueueId>,
    /// Wills to be published, each with the epoch of the connection that left it.
    pub firing: OrdMap<(ClaimKey, Epoch), Bytes>,
    /// Hybrid times of these wills, where the message is retained and a worker has chosen its time.
    pub will_times: OrdMap<(ClaimKey, Epoch), u64>,
    /// Clients whose new connection waits for one of these wills.
    pub awaited_wills: OrdSet<ClaimKey>,
    /// Client events to be published.
    pub events: Unpublished,
    /// What each broker has in this shard.
    pub tallies: OrdMap<BrokerId, Tally>,
    /// Whether a takeover allowance or the sweep needs further ticks.
    pub wants_ticks: bool,
    /// Milliseconds of shard time until the leader must propose a tick, because a session expires, a will is due, or a
    /// timer has to start.
    pub next_due: Option<u64>,
    /// Number of timers that were ever set. A tick repeats the number that was current when its clock was read.
    pub timers_set: u64,
    /// The filters whose messages the shard queues. `None` until it has queues.
    pub filters: Option<QueuedFilters>,
    /// Counts the commands that have changed queues.
    pub queue_commands: u64,
}

impl ShardView {
    /// Whether `incarnation` has ended, as far as the shard knows.
    pub fn has_ended(&self, incarnation: Incarnation) -> bool {
        self.expired.get(&incarnation.node).is_some_and(|last| incarnation.number <= *last)
    }

    /// Whether the shard's leader has something to do.
    pub fn waits(&self) -> bool {
        self.wants_ticks || self.next_due.is_some() || !self.pending.is_empty() || self.has_to_publish()
    }

    /// Whether wills or client events are to be published.
    pub fn has_to_publish(&self) -> bool {
        !self.firing.is_empty() || !self.events.is_empty()
    }

    /// Whether the session has ended. False for a session that may have begun after this view.
    pub fn is_over(&self, session: SessionId) -> bool {
        session.0 <= self.epoch.0 && !self.sessions.contains(&session) && !self.arriving.contains(session.into())
    }
}

impl ShardState {
    /// Applies one committed command that brings no messages, and appends its effects to `out`.
    pub fn apply(&mut self, command: Command, out: &mut Vec<Effect>) -> Outcome {
        self.apply_queueing(command, &mut Queued::default(), out)
    }

    /// Applies any committed command, and adds the messages that it brings to `queued`.
    pub(super) fn apply_queueing(&mut self, command: Command, queued: &mut Queued, out: &mut Vec<Effect>) -> Outcome {
        let outcome = match command {
            _ if self.is_gated(&command) => Outcome::Refused(Refusal::Moving),
            Command::Claim { key, by, clean_start, session_expiry } => {
                self.claim(key, Claim { by, clean_start, session_expiry, owner: None }, None, None, None, out)
            }
            Command::Release { key, by, epoch } => self.release(&key, by, Some(epoch), None, out),
            Command::Abandon { key, by } => self.release(&key, by, None, None, out),
            Command::Expire { incarnation } => self.expire(incarnation, out),
            Command::Tick { by, millis } => self.tick(by, millis, u64::MAX),
            Command::Numbered(numbered) => self.numbered(numbered, None, out),
            Command::Bounded(bounded) => self.bounded(bounded, out),
            Command::Forget { broker } => self.forget(broker, out),
            Command::TickAfter { by, millis, timers_set } => self.tick(by, millis, timers_set),
            Command::Level { to } => {
                let (had_queues, had_will_rooms) = (self.has_queues(), self.level >= Level::BOUNDED_WILLS);
                self.level = self.level.max(to);
                if !had_will_rooms {
                    self.reserve_for_stored_wills();
                }
                if self.has_queues() && !had_queues {
                    for (key, session) in &self.sessions {
                        self.queues.add(session.id.into(), key);
                        self.queues.set_owner(session.id, session.owner);
                        if session.home.is_none() {
                            self.queues.change(session.id.into(), Queue::lose_identifiers);
                        }
                    }
                    self.count_filters();
                }
                Outcome::Done
            }
            Command::Copy { .. } => Outcome::Done,
            Command::Restore { home, entries } => self.restore_entries(home, entries, queued),
            Command::EventsPublished { broker, through } => self.events.published(broker, through),
            Command::Trim(trims) => self.trim(trims),
            Command::Settle(settlements) => self.settle_all(settlements, Vec::new(), queued),
            Command::SettleWithFailures(settlements, failed) => self.settle_all(settlements, failed, queued),
            Command::PartitionWithOptions { key, terms, options, updates } => {
                self.update_partition(&key, terms, (options, updates))
            }
            Command::Move(from, messages) => self.move_messages(from, &messages, queued),
            Command::Terms(broker, terms) => self.set_terms(broker, terms),
            Command::SessionTerms(key, terms) => self.set_session_terms(&key, terms),
            Command::OwnerRights(change) => self.set_owner_rights(&change),
            Command::Stalled(queue, finished) => self.stall(queue, finished),
            Command::EndShared(key) => self.end_shared_if_unused(&key),
            Command::SessionsEnded(ended) => self.end_awaited(&ended),
            Command::QueueLimits(broker, limits) => self.change_limits(broker, limits),
            Command::Import(import) => self.import(import, queued, out),
            Command::Partition(key, terms) => self.set_partition(&key, terms),
            Command::EndPartition(key) => self.end_partition(&key),
            Command::Note(command) => self.apply_to_notes(*command).unwrap_or_else(Outcome::Refused),
            Command::Remove(removal) => self.remove_messages(&removal),
            Command::Transfer(command) => self.transfer(*command, queued).unwrap_or_else(Outcome::Refused),
        };
        self.sweep_step();
        outcome
    }

    /// What drivers see of this state.
    pub fn view(&self) -> ShardView {
        ShardView {
            level: self.level,
            pending: self.pending.clone(),
            incarnations: self.incarnations.clone(),
            expired: self.expired.clone(),
            epoch: self.last_epoch,
            sessions: self.names.clone(),
            arriving: self.arriving.clone(),
            firing: self.firing.clone(),
            will_times: self.will_times.clone(),
            awaited_wills: self.awaited_wills.clone(),
            events: self.events.unpublished.clone(),
            tallies: self.tallies.clone(),
            next_due: self.wanted_within(),
            timers_set: self.timers_set,
            filters: self.queued_filters(),
            queue_commands: self.queues.commands,
            wants_ticks: !self.buckets.is_empty() || self.sweep.is_some(),
        }
    }

    /// The cluster's level, as far as the shard was told.
    pub fn level(&self) -> Level {
        self.level
    }

    /// The claim on a client, unless its holder's incarnation has ended.
    pub fn holder(&self, key: &ClaimKey) -> Option<Held> {
        self.records.get(key).map(|r| r.held).filter(|held| !self.has_ended(held.claim.by.incarnation))
    }

    /// Number of served clients. Claims of ended incarnations count until they are removed.
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Whether no client is served.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub(super) fn has_ended(&self, incarnation: Incarnation) -> bool {
        self.expired.get(&incarnation.node).is_some_and(|last| incarnation.number <= *last)
    }

    pub(super) fn next_epoch(&mut self) -> Epoch {
        self.queues.is_restoring = false;
        self.last_epoch = Epoch(self.last_epoch.0 + 1);
        self.last_epoch
    }

    pub(super) fn count(&mut self, incarnation: Incarnation) {
        *self.incarnations.entry(incarnation).or_insert(0) += 1;
    }

    pub(super) fn discount(&mut self, incarnation: Incarnation) {
        if let Some(left) = self.incarnations.get_mut(&incarnation) {
            *left -= 1;
            if *left == 0 {
                self.incarnations.remove(&incarnation);
            }
        }
    }

    /// Checks the next few records and removes claims of ended incarnations. This only frees memory: those claims count
    /// as free already.
    fn sweep_step(&mut self) {
        let Some(Sweep { after }) = self.sweep.take() else { return };
        let from = after.map_or(std::ops::Bound::Unbounded, std::ops::Bound::Excluded);
        let seen: Vec<ClaimKey> = self
            .records
            .range((from, std::ops::Bound::Unbounded))
            .take(SWEEP_STEP)
            .map(|(key, _)| key.clone())
            .collect();
        for key in &seen {
            let Some(incarnation) = self.records.get(key).map(|r| r.held.claim.by.incarnation) else { continue };
            if self.has_ended(incarnation) {
                self.forget_waiting(key);
                self.records.remove(key);
                self.note_awaited_wills(key);
                self.discount(incarnation);
            }
        }
        if seen.len() == SWEEP_STEP {
            self.sweep = Some(Sweep { after: seen.last().cloned() });
        }
    }
}
