//! Remembers messages that may be published again, so that the shard queues each only once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use rookery_base::ids::{BrokerId, Epoch, GroupId, QueueId, SessionName};
use rookery_storage::messages::Ranges;
use serde::{Deserialize, Serialize};

use super::Queues;
use super::append::{Handshake, Once};
use super::open_handshakes::OpenHandshakes;
use crate::{ShardState, footprint};

/// Open handshakes of one broker. Further messages are queued without being remembered.
const HANDSHAKES: usize = 1 << 20;
/// The wills of one broker and shard that are remembered. A leader has at most a quarter as many under way.
const WILLS: usize = 4096;

/// A set of queues.
pub(crate) type QueueIds = Ranges<QueueId>;

/// Only of brokers that have queues in the shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Seen(BTreeMap<BrokerId, OfBroker>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct OfBroker {
    /// Until their release, or the end of the publisher's session.
    handshakes: OpenHandshakes,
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
                // Making room first keeps the capacity from doubling.
                last.drain(..(last.len() + usize::from(is_new)).saturating_sub(WILLS));
                last.extend(is_new.then_some(epoch));
                is_new
            }
            Once::Event(shard, number) => {
                let last = events.entry(shard).or_default();
                std::mem::replace(last, number.max(*last)) < number
            }
        }
    }

    pub(crate) fn forget(&mut self, broker: BrokerId) {
        self.0.remove(&broker);
    }
}

impl ShardState {
    /// Brings the broker's [`Tally::handshake_memory`](crate::Tally::handshake_memory) up to date.
    pub(crate) fn count_handshakes(&mut self, broker: BrokerId) {
        let own = self.queues.seen.0.get(&broker).map(|seen| &seen.handshakes);
        let (count, publishers) = own.map_or((0, 0), |own| (own.len(), own.publishers().len()));
        // Each of these takes about as much as a publisher.
        let moved = self.queues.brokers.get(&broker).map_or(0, |extras| extras.moved_handshakes.len());
        let memory = footprint::of_handshakes(count, publishers + moved);
        if self.tally(broker).handshake_memory != memory {
            self.recount(broker, |tally| tally.handshake_memory = memory);
        }
    }

    /// The same for all brokers.
    pub(crate) fn count_all_handshakes(&mut self) {
        for broker in Vec::from_iter(self.queues.seen.0.keys().chain(self.queues.brokers.keys()).copied()) {
            self.count_handshakes(broker);
        }
    }
}

impl Queues {
    /// The queues that had the message of this handshake when their broker moved.
    pub(crate) fn had_before_move(&self, broker: BrokerId, handshake: &Handshake) -> Option<&QueueIds> {
        self.brokers.get(&broker)?.moved_handshakes.get(handshake)
    }

    pub(crate) fn release(&mut self, broker: BrokerId, handshake: &Handshake) {
        if let Some(seen) = self.seen.0.get_mut(&broker) {
            seen.handshakes.remove(handshake);
        }
        if let Some(extras) = self.brokers.get_mut(&broker) {
            extras.moved_handshakes.remove(handshake);
        }
    }

    /// The sessions that have open handshakes. One may come several times.
    pub(crate) fn publishers(&self) -> impl Iterator<Item = SessionName> {
        let moved = self.brokers.values().flat_map(|extras| extras.moved_handshakes.keys());
        self.seen.0.values().flat_map(|seen| seen.handshakes.publishers()).chain(moved.map(|it| it.session))
    }

    /// These sessions have ended, so they release nothing any more.
    pub(crate) fn end_publishers(&mut self, ended: &BTreeSet<SessionName>) {
        for seen in self.seen.0.values_mut() {
            ended.iter().for_each(|session| seen.handshakes.remove_publisher(session));
        }
        for extras in self.brokers.values_mut() {
            extras.moved_handshakes.retain(|handshake, _| !ended.contains(&handshake.session));
        }
    }

    /// The broker's first open handshakes after `after`, each with the queues that must not get its message again.
    pub(crate) fn open_handshakes(
        &self,
        broker: BrokerId,
        after: Option<Handshake>,
        most: usize,
    ) -> Vec<(Handshake, QueueIds)> {
        let rest = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let mut found = BTreeMap::new();
        if let Some(extras) = self.brokers.get(&broker) {
            found.extend(extras.moved_handshakes.range(rest).take(most).map(|(it, ids)| (*it, ids.clone())));
        }
        if let Some(seen) = self.seen.0.get(&broker) {
            let all = QueueIds::from_iter([QueueId(0)..QueueId(u64::MAX)]);
            found.extend(seen.handshakes.after(after).take(most).map(|it| (it, all.clone())));
        }
        found.into_iter().take(most).collect()
    }

    /// The `arrived` queues have not got the messages of this shard's own handshakes. No queue has an ID above `last`.
    pub(crate) fn exempt_from_handshakes(&mut self, broker: BrokerId, arrived: &QueueIds, last: Epoch) {
        let Some(seen) = self.seen.0.get_mut(&broker) else { return };
        let others = QueueIds::from_iter([QueueId(0)..QueueId(last.0 + 1)]).without(arrived);
        let own = std::mem::take(&mut seen.handshakes);
        let moved = own.after(None).map(|handshake| (handshake, others.clone()));
        self.brokers.entry(broker).or_default().moved_handshakes.extend(moved);
    }
}
