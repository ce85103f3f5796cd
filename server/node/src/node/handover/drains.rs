//! Lets the sessions that move at one time share their drains (R14). A drain asks every node, so thousands of them at
//! once would time out.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use parking_lot::Mutex;
use rookery_base::ids::BrokerId;
use rookery_shard::worker_api::Home;
use tokio::sync::oneshot;

/// What a drain is for: the messages of a broker that are on their way to a worker.
pub(super) type Target = (BrokerId, Home);

/// The CONNECTs that wait for the next drain, for each target that has a drain running. A drain covers only messages
/// sent before its start, so a later CONNECT needs the next drain.
#[derive(Default)]
pub(in crate::node) struct Drains(Mutex<BTreeMap<Target, Vec<oneshot::Sender<bool>>>>);

impl Drains {
    /// Adds somebody who waits. If this returns true, the caller must run drains until [`Drains::next`] returns nothing.
    pub(super) fn join(&self, target: Target, waiter: oneshot::Sender<bool>) -> bool {
        let mut all = self.0.lock();
        let first = !all.contains_key(&target);
        all.entry(target).or_default().push(waiter);
        first
    }

    /// Those who get the result of a drain that begins now.
    pub(super) fn next(&self, target: Target) -> Option<Vec<oneshot::Sender<bool>>> {
        match self.0.lock().entry(target) {
            Entry::Occupied(waiting) if waiting.get().is_empty() => {
                waiting.remove();
                None
            }
            Entry::Occupied(mut waiting) => Some(std::mem::take(waiting.get_mut())),
            Entry::Vacant(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use rookery_base::ids::{Incarnation, IncarnationNumber, NodeId, WorkerId};

    use super::*;

    #[test]
    fn r14_sessions_share_a_drain_only_if_it_begins_after_they_asked() {
        let incarnation = Incarnation { node: NodeId(1), number: IncarnationNumber(1) };
        let target = |worker| (BrokerId(1), Home { incarnation, worker: WorkerId(worker) });
        let drains = Drains::default();
        let join = |worker| drains.join(target(worker), oneshot::channel().0);
        let next = || drains.next(target(0)).map(|waiters| waiters.len());
        assert_eq!([join(0), join(0), join(1)], [true, false, true]);
        assert_eq!(next(), Some(2));
        assert!(!join(0), "a fence runs, and the next one follows by itself");
        assert_eq!([next(), next()], [Some(1), None]);
        assert!(join(0));
    }
}
