//! Remembers messages that may be published again, so that the shard queues each only once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rookery_base::ids::{BrokerId, Epoch, GroupId, SessionName};
use serde::{Deserialize, Serialize};

use super::append::{Handshake, Once};

/// Open handshakes of one broker. Further messages are queued without being remembered.
const HANDSHAKES: usize = 1 << 20;
/// The wills of one broker and shard that are remembered. A leader has at most a quarter as many under way.
const WILLS: usize = 4096;

/// Only of brokers that have queues in the shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Seen(BTreeMap<BrokerId, OfBroker>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct OfBroker {
    /// Until their release, or the end of the publisher's session.
    handshakes: BTreeSet<Handshake>,
    /// The last wills of each shard, the oldest first.
    wills: BTreeMap<GroupId, VecDeque<Epoch>>,
    /// The last client event of each shard. Its events arrive in order, whoever publishes them.
    events: BTreeMap<GroupId, u64>,
}

impl Seen {
    /// Whether the message comes for the first time. Remembers it.
    pub(crate) fn is_new(&mut self, broker: BrokerId, once: Once) -> bool {
        let OfBroker { handshakes, wills, events } = self.0.entry(broker).or_default();
        match once {
            Once::Handshake(handshake) if handshakes.len() >= HANDSHAKES => !handshakes.contains(&handshake),
            Once::Handshake(handshake) => handshakes.insert(handshake),
            Once::Will(shard, epoch) => {
                let last = wills.entry(shard).or_default();
                let is_new = !last.contains(&epoch);
                last.extend(is_new.then_some(epoch));
                last.drain(..last.len().saturating_sub(WILLS));
                is_new
            }
            Once::Event(shard, number) => {
                let last = events.entry(shard).or_default();
                std::mem::replace(last, number.max(*last)) < number
            }
        }
    }

    pub(crate) fn release(&mut self, broker: BrokerId, handshake: &Handshake) {
        if let Some(seen) = self.0.get_mut(&broker) {
            seen.handshakes.remove(handshake);
        }
    }

    /// The sessions that have open handshakes. One may come several times.
    pub(crate) fn publishers(&self) -> impl Iterator<Item = SessionName> {
        self.0.values().flat_map(|seen| seen.handshakes.iter().map(|handshake| handshake.session))
    }

    /// These sessions have ended, so they release nothing any more.
    pub(crate) fn end_sessions(&mut self, ended: &BTreeSet<SessionName>) {
        self.0.values_mut().for_each(|seen| seen.handshakes.retain(|handshake| !ended.contains(&handshake.session)));
    }

    pub(crate) fn forget(&mut self, broker: BrokerId) {
        self.0.remove(&broker);
    }
}
