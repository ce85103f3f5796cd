//! `Terms`: the limits of a broker that also apply to what already waits, and the limits of single sessions.

use std::num::NonZeroU32;

use rookery_base::ids::{BrokerId, QueueId, is_link_client_id, is_push_client_id};
use serde::{Deserialize, Serialize};

use super::identities::ShortOwner;
use crate::notes::NoteId;
use crate::worker_api::ANONYMOUS;
use crate::{ClaimKey, Outcome, Queue, QueueLimits, ShardState, WhenFull};

/// What the shard's leader has last told it about a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerTerms {
    /// How long a message may wait, seconds.
    pub age: Option<NonZeroU32>,
    /// How long a session may be offline, seconds.
    pub session_expiry: Option<u32>,
    /// Whether its queues in all shards together have reached their limit.
    pub is_full: bool,
    /// The identity whose queues hold at least half of that limit, while all other queues together still have room.
    pub filled_by: Option<ShortOwner>,
    /// Whether the queues of anonymous sessions have reached their own limit.
    pub is_full_for_anonymous: bool,
    /// Set to the limits of each queue when all queues of a full identity must refuse publishes now. Without it, each queue
    /// starts to refuse after its next message. That is cheaper, because a large fleet has many filters to announce.
    pub refuses_at_once: Option<QueueLimits>,
}

impl BrokerTerms {
    /// Whether `identity` has reached a limit that other identities have not.
    pub(super) fn is_full_only_for(self, identity: Option<ShortOwner>) -> bool {
        let has_filled_broker = self.is_full && self.filled_by.is_some() && self.filled_by == identity;
        has_filled_broker || self.is_full_for_anonymous && identity == Some(ANONYMOUS.into())
    }
}

/// The limits of one session's queue. `None`: that of its broker applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionTerms {
    /// Its size, for any number of messages.
    pub bytes: Option<u64>,
    /// What happens when it is full.
    pub when_full: Option<WhenFull>,
}

fn is_lower<T: Ord>(new: Option<T>, old: Option<T>) -> bool {
    new.is_some_and(|new| old.is_none_or(|old| new < old))
}

impl ShardState {
    /// The terms of a broker.
    pub fn terms(&self, broker: BrokerId) -> BrokerTerms {
        self.queues.brokers.get(&broker).map(|extras| extras.terms).unwrap_or_default()
    }

    /// The brokers that have queues in this shard.
    pub fn brokers_with_queues(&self) -> impl Iterator<Item = BrokerId> {
        self.tallies.iter().filter(|(_, tally)| tally.has_queues()).map(|(broker, _)| *broker)
    }

    pub(crate) fn set_terms(&mut self, broker: BrokerId, terms: BrokerTerms) -> Outcome {
        if !self.has_work_queues() || !self.tally(broker).has_queues() {
            return Outcome::Done;
        }
        let old = std::mem::replace(&mut self.queues.brokers.entry(broker).or_default().terms, terms);
        if is_lower(terms.age, old.age) {
            for id in self.queues_of(broker) {
                self.queues.change(id, Queue::look_for_expired);
            }
        }
        if let Some(most) = terms.session_expiry
            && is_lower(terms.session_expiry, old.session_expiry)
        {
            self.shorten_sessions(broker, most);
        }
        if old.is_full && !terms.is_full {
            self.forget_excess(broker);
        }
        if (old.is_full || old.is_full_for_anonymous) && terms != old {
            for id in self.full_queues_of(broker) {
                self.admit_if_room(id);
            }
        }
        if let Some(limits) = terms.refuses_at_once {
            self.queues_of(broker).into_iter().for_each(|id| self.announce_if_full(id, limits, false));
        }
        self.queues.note_command();
        Outcome::Done
    }

    /// The terms of a session. `None` if it is not in this shard.
    pub fn session_terms(&self, key: &ClaimKey) -> Option<SessionTerms> {
        let extras = self.queue(self.sessions.get(key)?.id)?.extras();
        Some(extras.map(|it| SessionTerms { bytes: it.most_bytes, when_full: it.when_full }).unwrap_or_default())
    }

    pub(crate) fn set_session_terms(&mut self, key: &ClaimKey, terms: SessionTerms) -> Outcome {
        if !self.has_work_queues() {
            return Outcome::Done;
        }
        let Some(id) = self.sessions.get(key).map(|session| QueueId::from(session.id)) else { return Outcome::Done };
        if terms.when_full == Some(WhenFull::Refuse) {
            self.queues.brokers.entry(key.broker).or_default().has_refusing_session = true;
        }
        let reached = self.announced(id).map(|(_, limits)| limits);
        self.stop_refusing(id);
        self.queues.change(id, |queue| {
            queue.change_extras(|extras| {
                extras.most_bytes = terms.bytes;
                extras.when_full = terms.when_full;
            });
        });
        if let Some(limits) = reached {
            self.announce_if_full(id, limits, false);
        }
        self.queues.note_command();
        Outcome::Done
    }

    /// The queues of a broker, without the logs of its partitions.
    pub(crate) fn queues_of(&self, broker: BrokerId) -> Vec<QueueId> {
        let first = ClaimKey { broker, client: "".into() };
        let sessions = self.sessions.range(&first..).take_while(|(key, _)| key.broker == broker);
        let shared = self.queues.shared.range(&first..).take_while(|(key, _)| key.broker == broker);
        let partitions = self.queues.partitions.range(&first..).take_while(|(key, _)| key.broker == broker);
        let mut all = Vec::from_iter(sessions.map(|(_, session)| session.id.into()));
        all.extend(shared.map(|(_, shared)| shared.id));
        all.extend(partitions.filter_map(|(_, partition)| partition.options.dead_letters));
        all
    }

    /// Lowers the expiry of the broker's offline sessions. Those of links, push subscriptions and reliable hub clients
    /// have an expiry of their own.
    fn shorten_sessions(&mut self, broker: BrokerId, most: u32) {
        let first = ClaimKey { broker, client: "".into() };
        let mut longer = Vec::new();
        for (key, session) in self.sessions.range(first..).take_while(|(key, _)| key.broker == broker) {
            let is_exempt = is_link_client_id(&key.client)
                || is_push_client_id(&key.client)
                || self.note(NoteId::Session(session.id)).is_some_and(|note| note.is_lossless);
            if !is_exempt && self.holder(key).is_none() && session.kept_for.is_some_and(|expiry| expiry > most) {
                longer.push(key.clone());
            }
        }
        for key in longer {
            self.shorten_session(&key, most);
        }
    }
}
