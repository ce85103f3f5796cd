//! Shares a broker's limits of retained messages between its identities. [`Holdings`] has the rule.

use rookery_base::ids::BrokerId;
use rookery_base::quota::Holdings;

use super::{Bounds, Table};
use crate::retained::publisher::{Identity, Publisher};
use crate::retained::slot::Slot;

/// What each identity of a broker has retained.
#[derive(Clone, Debug, Default)]
pub(super) struct Identities {
    pub messages: Holdings<Identity>,
    pub bytes: Holdings<Identity>,
}

impl Identities {
    /// Counts the change of a topic's slot.
    pub fn replace(&mut self, topic: &str, old: Option<Slot>, new: Option<Slot>) {
        let held = |slot: Option<Slot>| {
            let body = *slot?.body()?;
            Some((body.identity?, (topic.len() + body.len) as u64))
        };
        match (held(old), held(new)) {
            (Some((former, old)), Some((identity, new))) if former == identity => self.bytes.resize(identity, old, new),
            (old, new) => {
                if let Some((identity, bytes)) = old {
                    self.messages.resize(identity, 1, 0);
                    self.bytes.resize(identity, bytes, 0);
                }
                if let Some((identity, bytes)) = new {
                    self.messages.resize(identity, 0, 1);
                    self.bytes.resize(identity, 0, bytes);
                }
            }
        }
    }
}

impl Table {
    /// The broker's `bounds` as they apply to the publisher of a message in its stored form.
    pub(in crate::retained) fn bounds_for(&self, broker: BrokerId, message: &[u8], bounds: Bounds) -> Bounds {
        let Some(topics) = self.brokers.get(&broker) else { return bounds };
        let identity = Publisher::identity_in(message);
        let limit = |held: &Holdings<Identity>, limit: usize| held.limit_for(identity, limit as u64) as usize;
        let Identities { messages, bytes } = &topics.identities;
        let leaves_reserve = identity.is_some() && [messages.largest(), bytes.largest()].contains(&identity);
        Bounds {
            messages: limit(messages, bounds.messages).min(bounds.messages_ceiling),
            bytes: limit(bytes, bounds.bytes).min(bounds.bytes_ceiling),
            leaves_reserve,
            ..bounds
        }
    }
}
