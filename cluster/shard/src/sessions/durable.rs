//! Sessions that outlive their connections: what a shard knows of them, and when they end (MQTT 5 §4.1).

use std::collections::BTreeMap;
use std::sync::Arc;

use rookery_base::ids::{Epoch, Incarnation, SessionId, WorkerId};
use rookery_base::level::Level;
use rookery_base::small_map::SmallMap;
use serde::{Deserialize, Serialize};

use super::bounds::filter_bytes;
use crate::claims::wills::{DueWill, Will};
use crate::news::Fate;
use crate::notes::{NoteId, Stage};
use crate::state::Claim;
use crate::tick::Timer;
use crate::worker_api::{Home, Keep, Leave, Owner, SessionGrant, Subscription};
use crate::{
    ClaimKey, Claimant, EXPIRY_STEP, Outcome, Queue, RECALL_BYTES, Refusal, Resumption, ShardLimits, ShardState,
    footprint,
};

/// Most bytes of filters that come with the answer to a claim. The answers to hundreds of claims share one message.
const RESUMED_WITH_CLAIM_BYTES: u64 = 8 << 10;

/// The sessions of a shard. They are boxed, because up to half of the places in a B-tree are empty.
pub(crate) type Sessions = BTreeMap<ClaimKey, Box<Session>>;

/// A client's session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Session {
    pub(crate) id: SessionId,
    /// Filters as the client sent them, with their options. The client's worker enforces the broker's limit on their
    /// number.
    pub(crate) subscriptions: SmallMap<Arc<str>, u64>,
    /// The worker that has its queue, as of its last release. Boxed, because a session with a queue in the shard has none.
    pub(crate) home: Option<Box<Home>>,
    /// Session expiry since it last lost its connection, seconds. `None`: it always had one.
    pub(crate) kept_for: Option<u32>,
    /// Shard time at which it expires. `None` while it is served, or if it never expires.
    pub(crate) ends: Option<u64>,
    /// The owner of its last claim. Snapshots have it in a table of its own.
    #[serde(skip)]
    pub(crate) owner: Option<Owner>,
    /// The size of the delayed will for which it [reserves memory](super::will_room). Snapshots have that in a table too.
    #[serde(skip)]
    pub(crate) will_room: u32,
}

impl Session {
    pub(crate) fn home(&self) -> Option<Home> {
        self.home.as_deref().copied()
    }

    /// Bytes of its filters, as they count against the broker's limit.
    pub(crate) fn filter_bytes(&self) -> u64 {
        self.subscriptions.keys().map(|filter| filter_bytes(filter)).sum()
    }

    /// The [`footprint`] of its room for a will.
    pub(crate) fn will_memory(&self) -> usize {
        footprint::of_delayed_will(self.will_room as usize)
    }

    /// Its [`footprint`] with its filters, but without that room.
    pub(crate) fn memory(&self, client: &str) -> usize {
        let filters: usize = self.subscriptions.keys().map(|filter| footprint::of_filter(filter)).sum();
        footprint::of_session(client) + filters
    }

    /// The subscriptions after `after`, as many as fit into an answer.
    pub(crate) fn page(&self, after: Option<&Arc<str>>) -> Outcome {
        let mut rest = self.subscriptions.after(after).peekable();
        let mut subscriptions: Vec<Subscription> = Vec::new();
        let mut bytes = 0;
        while let Some((filter, options)) = rest.next_if(|_| bytes < RECALL_BYTES) {
            bytes += filter.len();
            subscriptions.push((filter.clone(), *options));
        }
        Outcome::Subscriptions { subscriptions, more: rest.peek().is_some() }
    }
}

/// The session and the will of a claimant that serves or waits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attached {
    pub(crate) key: ClaimKey,
    /// The session expiry that it asked for, seconds.
    pub(crate) expiry: u32,
    /// Its session, and whether the client had that session before.
    pub(crate) session: Option<(SessionId, bool)>,
    pub(crate) will: Option<Will>,
    /// An earlier connection's will whose delay was interrupted by this claim. If the claim never serves, the delay
    /// goes on.
    pub(crate) forestalled: Option<DueWill>,
}

impl Attached {
    /// The [`footprint`] of its will. A delayed one counts for the session instead.
    pub(crate) fn memory(&self) -> usize {
        let will = self.will.as_ref().filter(|will| !will.is_delayed(self.expiry));
        will.map_or(0, |will| footprint::of_connected_will(will.message.len()))
    }
}

impl ShardState {
    /// Gives the new holder its session: the client's old one, or a new one.
    pub(crate) fn attach(&mut self, key: &ClaimKey, claim: &Claim, epoch: Epoch) -> Option<SessionGrant> {
        if claim.clean_start {
            self.end_session(key);
        }
        // Looking up a key takes most of the time here, so it is repeated only for a change.
        let facts = |session: &Session| (session.id, session.home(), session.owner, session.will_room > 0);
        let (mut found, mut forestalled) = (None, None);
        if let Some(session) = self.sessions.get_mut(key) {
            found = Some(facts(session));
            let ends = session.ends.take();
            self.unschedule(key, ends);
            forestalled = self.cancel_will(key);
        } else if claim.session_expiry > 0 {
            let session = Session {
                id: SessionId(epoch.0),
                subscriptions: SmallMap::default(),
                home: None,
                kept_for: None,
                ends: None,
                owner: None,
                will_room: 0,
            };
            found = Some(facts(&session));
            self.names.insert(session.id);
            self.add_queue(key, session.id);
            self.sessions.insert(key.clone(), Box::new(session));
            self.recount(key.broker, |tally| tally.sessions += 1);
            self.count_memory(key.broker, footprint::of_session(&key.client), 0);
        }
        // If an earlier session's will still waits for its delay, that session is over, and the will is due.
        self.fire_due(key);
        let has_other_owner = found.is_some_and(|(_, _, owner, _)| owner != claim.owner);
        let has_will_room = found.is_some_and(|(.., has_will_room)| has_will_room);
        let grant = found.map(|(id, home, ..)| {
            let home = home.filter(|home| !self.has_ended(home.incarnation));
            SessionGrant { id, present: id != SessionId(epoch.0), home }
        });
        if has_other_owner {
            self.set_owner(key, claim.owner);
        }
        if let Some(grant) = grant {
            self.change_queue(grant.id, Queue::connection_began);
            self.suspend_restriction(key, grant.id);
            self.clear_unseen(grant.id);
        }
        let entry = self.attached.get_mut(&claim.by);
        match (entry, grant) {
            (Some(entry), grant) => {
                entry.session = grant.map(|grant| (grant.id, grant.present));
                entry.forestalled = forestalled;
            }
            (None, Some(grant)) => {
                let session = Some((grant.id, grant.present));
                let entry =
                    Attached { key: key.clone(), expiry: claim.session_expiry, session, will: None, forestalled };
                self.attached.insert(claim.by, entry);
            }
            (None, None) => {}
        }
        if grant.is_some() {
            match self.attached.get(&claim.by).map_or(0, Attached::delayed_will_bytes) {
                0 if has_will_room => self.free_will_room(key),
                0 => {}
                bytes => self.reserve_will_room(key, bytes),
            }
        }
        grant
    }

    /// The session that `by` was granted, for a repeated answer.
    pub(crate) fn granted_session(&self, key: &ClaimKey, by: Claimant) -> Option<SessionGrant> {
        let (id, present) = self.attached.get(&by)?.session?;
        let session = self.sessions.get(key).filter(|session| session.id == id)?;
        let home = session.home().filter(|home| !self.has_ended(home.incarnation));
        Some(SessionGrant { id, present, home })
    }

    /// Handles the session and the will of `by`, which no longer serves under `epoch`.
    pub(crate) fn detach(&mut self, key: &ClaimKey, by: Claimant, epoch: Epoch, leave: Option<Leave>) {
        let Some(Attached { expiry, session, will, forestalled, .. }) = self.take_attached(by) else { return };
        let leave = leave.unwrap_or_else(|| self.lost(key, by.incarnation, expiry));
        if let (Some(Keep { expiry: None, .. }), false, Some(earlier)) = (leave.keep, leave.fire_will, forestalled) {
            self.put_due(key, earlier);
        }
        let mine = session.is_some_and(|(id, _)| self.sessions.get(key).is_some_and(|s| s.id == id));
        let has_served = leave.fire_will || leave.keep.is_none_or(|keep| keep.expiry.is_some());
        if let Some((id, _)) = session {
            self.settle_restriction(key, id, has_served);
            self.change_queue(id, |queue| queue.connection_ended(has_served));
        }
        let goes_on = mine && self.keep(key, leave.keep);
        if mine && !goes_on {
            self.end_session(key);
        }
        if let Some(will) = will.filter(|_| leave.fire_will) {
            let delay = if goes_on { u64::from(will.delay) * 1000 } else { 0 };
            self.schedule_will(key, epoch, will.message, delay);
        }
    }

    pub(crate) fn take_attached(&mut self, by: Claimant) -> Option<Attached> {
        let attached = self.attached.remove(&by)?;
        self.count_memory(attached.key.broker, 0, attached.memory());
        Some(attached)
    }

    /// What a claimant leaves when its node's incarnation ends: the same as a lost connection.
    fn lost(&self, key: &ClaimKey, incarnation: Incarnation, expiry: u32) -> Leave {
        let mut home = self.sessions.get(key).and_then(|session| session.home());
        if (Level::SESSION_HANDOVER..Level::QUEUES_IN_USE).contains(&self.level) {
            // A home that is alive may still have the queue, because it has not handed it over. Otherwise the ended
            // incarnation had it, and may have left it on its disk.
            let served_there = Home { incarnation, worker: WorkerId(0) };
            home = home.filter(|home| !self.has_ended(home.incarnation)).or(Some(served_there));
        }
        Leave { keep: (expiry > 0).then_some(Keep { expiry: Some(expiry), home }), fire_will: true }
    }

    /// Keeps the session without a connection. False if it does not outlive the connection.
    pub(crate) fn keep(&mut self, key: &ClaimKey, keep: Option<Keep>) -> bool {
        let (Some(keep), Some(session)) = (keep, self.sessions.get_mut(key)) else { return false };
        let Some(expiry) = keep.expiry.or(session.kept_for) else { return false };
        // A release that names no home leaves the session where it was.
        session.home = keep.home.or(session.home()).map(Box::new);
        session.kept_for = Some(expiry);
        let ends = (expiry != u32::MAX).then(|| self.time.saturating_add(u64::from(expiry) * 1000));
        self.schedule_end(key, ends);
        true
    }

    /// Gives an offline session a shorter expiry. The time that it has been offline counts, if the shard has measured it.
    pub(crate) fn shorten_session(&mut self, key: &ClaimKey, expiry: u32) {
        let Some(session) = self.sessions.get_mut(key) else { return };
        let old = session.kept_for.replace(expiry).map_or(0, |old| u64::from(old) * 1000);
        let left = session.ends.map_or(old, |ends| ends.saturating_sub(self.time));
        let left = (u64::from(expiry) * 1000).saturating_sub(old.saturating_sub(left));
        self.schedule_end(key, Some(self.time.saturating_add(left)));
    }

    pub(crate) fn schedule_end(&mut self, key: &ClaimKey, ends: Option<u64>) {
        let Some(session) = self.sessions.get_mut(key) else { return };
        // A served session has no expiry, but a snapshot may say otherwise. A second entry in `ending` would never be
        // removed.
        let before = std::mem::replace(&mut session.ends, ends);
        self.unschedule(key, before);
        // This key shares the text of the client ID with the session's.
        if let Some((ends, key)) = ends.zip(self.sessions.get_key_value(key).map(|(key, _)| key.clone())) {
            self.ending.insert((ends, key.clone()));
            self.set_timer(ends, Timer::Session(key));
        }
    }

    /// Ends a session, whether it is served or not.
    pub(crate) fn end_session(&mut self, key: &ClaimKey) {
        if let Some(id) = self.sessions.get(key).map(|session| session.id) {
            self.end_queue(id.into(), Fate::SessionEnded);
            self.end_restriction(key, id);
            self.free_will_room(key);
            self.set_owner(key, None);
        }
        let Some(session) = self.sessions.remove(key) else { return };
        self.end_note(NoteId::Session(session.id), Stage::Ended, false);
        self.names.remove(&session.id);
        self.count_memory(key.broker, 0, session.memory(&key.client));
        self.unschedule(key, session.ends);
        let bytes = session.filter_bytes();
        self.recount(key.broker, |tally| {
            (tally.sessions, tally.filter_bytes) = (tally.sessions - 1, tally.filter_bytes - bytes);
        });
        for (filter, options) in session.subscriptions.iter() {
            self.note_subscription((key.broker, session.id), filter, (Some(*options), None));
        }
        self.forget_if_no_queues(key.broker);
        // A will that waits for its delay is due when the session ends (MQTT-3.1.2-8).
        self.fire_due(key);
    }

    fn unschedule(&mut self, key: &ClaimKey, ends: Option<u64>) {
        if let Some(ends) = ends {
            self.ending.remove(&(ends, key.clone()));
            self.unstarted.remove(&(ends, Timer::Session(key.clone())));
        }
    }

    /// Ends expired sessions. Each turn removes an entry of `ending`, even if no session belongs to it.
    pub(crate) fn end_overdue(&mut self) {
        // Replicas of 0.1.0 end all at once, and all replicas must decide alike.
        let mut left = if self.has_queues() { EXPIRY_STEP } else { usize::MAX };
        while left > 0
            && self.ending.first().is_some_and(|(ends, _)| *ends <= self.time)
            && let Some((ends, key)) = self.ending.pop_first()
        {
            left -= 1;
            if self.sessions.get(&key).is_some_and(|session| session.ends == Some(ends)) {
                match self.postponed(key.broker) {
                    Some(later) => self.schedule_end(&key, Some(later)),
                    None => self.end_session(&key),
                }
            }
        }
    }

    /// Treats the claimants of ended incarnations as lost connections.
    pub(crate) fn detach_ended(&mut self) {
        let ended: Vec<(Claimant, ClaimKey)> = self
            .attached
            .iter()
            .filter(|(by, _)| self.has_ended(by.incarnation))
            .map(|(by, entry)| (*by, entry.key.clone()))
            .collect();
        for (by, key) in ended {
            match self.records.get(&key).map(|record| record.held) {
                Some(held) if held.claim.by == by => self.detach(&key, by, held.epoch, None),
                _ => drop(self.take_attached(by)),
            }
        }
    }

    /// Changes the subscriptions of the session that `by` serves.
    pub(crate) fn subscribe(
        &mut self,
        key: &ClaimKey,
        by: Claimant,
        epoch: Epoch,
        changes: Vec<(Arc<str>, Option<u64>)>,
        limits: Option<ShardLimits>,
    ) -> Outcome {
        let serves = self.records.get(key).is_some_and(|r| r.held.claim.by == by && r.held.epoch == epoch);
        let Some(session) = self.sessions.get(key).filter(|_| serves) else {
            return Outcome::Refused(Refusal::Superseded);
        };
        if !self.has_room_to_subscribe(key, session, &changes, limits) {
            return Outcome::Refused(Refusal::QuotaExceeded);
        }
        self.change_subscriptions(key, &changes);
        self.filters_to_await(&changes).unwrap_or(Outcome::Done)
    }

    /// Adds, replaces and removes subscriptions of a session.
    pub(crate) fn change_subscriptions(&mut self, key: &ClaimKey, changes: &[(Arc<str>, Option<u64>)]) {
        let (mut more, mut less) = (0, 0);
        for (filter, options) in changes {
            let Some(session) = self.sessions.get_mut(key) else { return };
            let before = match options {
                Some(options) => session.subscriptions.insert(filter.clone(), *options),
                None => session.subscriptions.remove(filter).map(|(_, options)| options),
            };
            match (before, options) {
                (None, Some(_)) => more += filter_bytes(filter),
                (Some(_), None) => less += filter_bytes(filter),
                _ => {}
            }
            let session = (key.broker, session.id);
            self.note_subscription(session, filter, (before, *options));
            let memory = |options: Option<u64>| options.map_or(0, |_| footprint::of_filter(filter));
            self.count_memory(key.broker, memory(*options), memory(before));
        }
        self.resize_filters(key, less, more);
        if more > 0
            && let Some(limits) = self.terms(key.broker).refuses_at_once
            && let Some(session) = self.sessions.get(key)
        {
            self.announce_if_full(session.id.into(), limits, false);
        }
    }

    /// Subscriptions of the session that `by` serves: those after `after`, as many as fit into an answer.
    pub(crate) fn recall(&mut self, key: &ClaimKey, by: Claimant, after: Option<&Arc<str>>) -> Outcome {
        let serves = self.records.get(key).is_some_and(|r| r.held.claim.by == by);
        let Some(session) = self.sessions.get(key).filter(|_| serves) else {
            return Outcome::Refused(Refusal::Superseded);
        };
        match session.page(after) {
            Outcome::Subscriptions { subscriptions, more: false } if self.has_queues() => {
                Outcome::Resumed(self.resumption(key, session.id, session.home.is_some(), subscriptions))
            }
            page => page,
        }
    }

    /// The last answer to a claimant that reads the session `id`.
    fn resumption(
        &mut self,
        key: &ClaimKey,
        id: SessionId,
        has_home: bool,
        subscriptions: Vec<Subscription>,
    ) -> Box<Resumption> {
        // A session that still has a home is from a backup, or its home has ended before the import. Its client may
        // remember any identifiers.
        if has_home && let Some(session) = self.sessions.get_mut(key) {
            session.home = None;
            self.queues.change(id.into(), Queue::lose_identifiers);
        }
        let mut queue = self.queue(id).map(Queue::state).unwrap_or_default();
        queue.original_id = self.queues.original_ids.get(&id.into()).copied();
        let ended = self.expired.iter().map(|(node, number)| Incarnation { node: *node, number: *number });
        let filters_version = self.filters_version().filter(|_| self.level() >= Level::RESUMED_FILTERS_VERSION);
        Box::new(Resumption { subscriptions, queue, ended: ended.collect(), filters_version })
    }

    /// Adds the session to the `answer` to a claim, if it is granted and the session fits. That saves the claimant a commit.
    pub(crate) fn with_resumption(&mut self, key: &ClaimKey, answer: Outcome) -> Outcome {
        if let Outcome::GrantedSession { epoch, session: grant @ SessionGrant { present: true, home: None, .. } } =
            answer
            && self.has_queues()
            && let Some(session) = self.sessions.get(key).filter(|it| it.filter_bytes() <= RESUMED_WITH_CLAIM_BYTES)
            && let Outcome::Subscriptions { subscriptions, more: false } = session.page(None)
        {
            let resumption = self.resumption(key, session.id, session.home.is_some(), subscriptions);
            return Outcome::GrantedResumed { epoch, session: grant, resumption };
        }
        answer
    }
}
