//! Translates the names by which a broker's state refers to sessions and shared queues, mostly of other shards. Both kinds
//! take their IDs from one counter, so a [`SessionName`] stands for either.

use std::collections::{BTreeMap, BTreeSet};

use rookery_base::ids::{BrokerId, QueueId, SessionName};

use super::{Transfer, TransferOutcome};
use crate::{ClaimKey, Handshake, ShardState};

/// Names in one answer.
const NAMES: usize = 16_384;

impl Transfer {
    pub(super) fn look_up(&self, names: &[SessionName]) -> Vec<(SessionName, QueueId)> {
        let found = |name: &SessionName| Some((*name, self.staged.get(&name.shard)?.queues.get(&name.id.into())?.id));
        names.iter().filter_map(found).collect()
    }
}

impl ShardState {
    /// Includes the references of what is in use here, because in a move within the cell some of that stays.
    pub(super) fn references(&self, broker: BrokerId, after: Option<SessionName>) -> TransferOutcome {
        let (mut all, mut is_complete) = (BTreeSet::new(), true);
        for staging in self.transfers.get(&broker).into_iter().flat_map(|transfer| transfer.staged.values()) {
            all.extend(staging.handshakes.keys().map(|handshake| handshake.session));
            for queue in staging.queues.values() {
                all.extend(queue.references.iter().copied());
                is_complete &= queue.held.count() == queue.waiting;
            }
        }
        all.extend(self.queues.open_handshakes(broker, None, usize::MAX).into_iter().map(|(it, _)| it.session));
        all.extend(self.queues_of(broker).into_iter().filter_map(|id| self.queue(id)).flat_map(|it| it.assigners()));
        for key in self.shared_keys(broker) {
            all.extend(self.queues.shared[&key].sessions());
        }
        let mut rest = all.into_iter().filter(|name| Some(*name) > after);
        let names = rest.by_ref().take(NAMES).collect();
        TransferOutcome::References { names, has_more: rest.next().is_some(), is_complete }
    }

    /// Names that are not in `names` stay.
    pub(super) fn rename(&mut self, broker: BrokerId, names: &BTreeMap<SessionName, Option<SessionName>>) {
        if names.is_empty() {
            return;
        }
        let new_name = |name: SessionName| names.get(&name).copied().unwrap_or(Some(name));
        let ended = names.iter().filter(|(_, new)| new.is_none()).map(|(old, _)| *old).collect();
        for key in self.shared_keys(broker) {
            self.end_members(&key, &ended);
            let Some(shared) = self.queues.shared.get_mut(&key) else { continue };
            for name in shared.members.values_mut().chain(shared.assigned.values_mut().map(|it| &mut it.to)) {
                *name = new_name(*name).unwrap_or(*name);
            }
        }
        for id in self.queues_of(broker) {
            if let Some(queue) = self.queues.by_id.get_mut(&id) {
                queue.rename_assigners(new_name);
            }
        }
        let handshakes = &mut self.queues.brokers.entry(broker).or_default().moved_handshakes;
        let old = std::mem::take(handshakes).into_iter();
        handshakes.extend(old.filter_map(|(it, ids)| Some((Handshake { session: new_name(it.session)?, ..it }, ids))));
    }

    fn shared_keys(&self, broker: BrokerId) -> Vec<ClaimKey> {
        let from = self.queues.shared.range(ClaimKey { broker, client: "".into() }..).map(|(key, _)| key);
        from.take_while(|key| key.broker == broker).cloned().collect()
    }
}
