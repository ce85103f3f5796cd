//! Finds the retained messages that a server lacks. PURE.
//!
//! A copy from the server can be incomplete: mosquitto drops what exceeds its queue. So a topic that the copy did not
//! bring only counts as missing after a *lookup*, which is a brief subscription to this one topic.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use rookery_base::topics::name_hash;
use rookery_broker::mqtt::codec::{PacketId, Suback};

use super::conflicts::value_of;

/// Most lookups at a time. Their messages fit into the default queue of any version of mosquitto.
pub const BATCH: usize = 64;
/// Maximum size of the expected messages, and the size of one without its topics, in bytes. Further ones are not looked up.
const MAX_BYTES: usize = 32 << 20;
const ENTRY_BYTES: usize = 96;
/// Most topics in [`Deletions`].
const MAX_DELETIONS: usize = 1 << 16;
/// Lookups take their packet identifiers from here upwards, between those of repairs and those of subscriptions.
const FIRST_ID: PacketId = PacketId::MIN.saturating_add(61_000);

/// A retained message of the own broker that came from the server.
#[derive(Clone, Debug)]
pub struct Expected {
    pub local_topic: String,
    /// See [`value_of`].
    pub value: u64,
}

/// Topics have the names that they have at the server.
#[derive(Clone, Debug, Default)]
pub struct Lookups {
    /// What the server has not sent on this connection.
    missing: BTreeMap<String, Expected>,
    bytes: usize,
    /// The last topic that was looked up.
    last: String,
    /// The lookups that wait for their SUBACK.
    pending: BTreeMap<PacketId, String>,
    /// Batches alternate between two ranges of packet identifiers, because the last UNSUBACK comes after the next batch.
    id_offset: u16,
}

/// The hashes of topics whose retained messages were deleted, and not written since.
#[derive(Clone, Debug, Default)]
pub struct Deletions(BTreeSet<u64>);

impl Deletions {
    pub fn note(&mut self, topic: &str, payload: &[u8]) {
        if !payload.is_empty() {
            self.0.remove(&name_hash(topic));
            return;
        }
        if self.0.len() >= MAX_DELETIONS {
            self.0.pop_first();
        }
        self.0.insert(name_hash(topic));
    }

    pub fn contains(&self, topic: &str) -> bool {
        self.0.contains(&name_hash(topic))
    }
}

impl Lookups {
    /// The own broker has this message of the server.
    pub fn expect(&mut self, topic: &str, local_topic: &str, payload: &[u8]) {
        if self.bytes < MAX_BYTES {
            self.bytes += ENTRY_BYTES + topic.len() + local_topic.len();
            let expected = Expected { local_topic: local_topic.to_owned(), value: value_of(payload) };
            self.missing.insert(topic.to_owned(), expected);
        }
    }

    /// One of the brokers has sent a retained message for this topic, which replaces the expected one.
    pub fn on_written(&mut self, topic: &str) {
        self.missing.remove(topic);
    }

    /// The server has sent back a message of the own broker. Returns whether it is the expected one.
    pub fn on_returned(&mut self, topic: &str, payload: &[u8]) -> bool {
        let is_expected = self.missing.get(topic).is_some_and(|it| it.value == value_of(payload));
        if is_expected {
            self.missing.remove(topic);
        }
        is_expected
    }

    /// Stops expecting these topics.
    pub fn forget(&mut self, deleted: &Deletions) {
        self.missing.retain(|topic, _| !deleted.contains(topic));
    }

    pub fn has_missing(&self) -> bool {
        !self.missing.is_empty()
    }

    pub fn are_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// The topics to look up now. Each has a packet identifier for its SUBSCRIBE, and the next one for its UNSUBSCRIBE.
    pub fn next_batch(&mut self) -> Vec<(PacketId, String)> {
        if self.are_pending() {
            return Vec::new();
        }
        let rest = self.missing.range::<str, _>((Bound::Excluded(self.last.as_str()), Bound::Unbounded));
        self.id_offset = 2 * BATCH as u16 - self.id_offset;
        let ids = (self.id_offset..).step_by(2).map(|offset| FIRST_ID.saturating_add(offset));
        let batch = Vec::from_iter(ids.zip(rest.take(BATCH).map(|(topic, _)| topic.clone())));
        if let Some((_, last)) = batch.last() {
            self.last.clone_from(last);
        }
        self.pending.extend(batch.iter().cloned());
        batch
    }

    /// Returns whether this answers a lookup. A refused lookup proves no loss.
    pub fn on_answer(&mut self, answer: &Suback) -> bool {
        let Some(topic) = self.pending.remove(&answer.packet_id) else { return false };
        if answer.reasons.first().is_none_or(|reason| reason.is_error()) {
            self.missing.remove(&topic);
        }
        true
    }

    /// The messages that the server lacks, once no lookup is left.
    pub fn take_missing(&mut self) -> BTreeMap<String, Expected> {
        std::mem::take(&mut self.missing)
    }
}
