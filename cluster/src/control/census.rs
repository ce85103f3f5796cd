//! Counts the subscribers of filters on all other nodes, for brokers that limit their number.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_base::backoff::Backoff;
use rookery_base::ids::{BrokerId, Incarnation};
use rookery_base::limits::SUBACK_BARRIER;

use super::ports::until;
use super::{SharedControl, SharedMeta};

/// Pauses after attempts that failed at once.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(800));

/// Number of subscribers to each of `filters` on all other nodes. `own` is the incarnation that asks, and must have
/// counted its own subscribers before. An incarnation that ends meanwhile counts as 0. `None` if a live node does not
/// answer within `limits::SUBACK_BARRIER`.
pub async fn subscribers_elsewhere(
    own: Incarnation,
    meta: &SharedMeta,
    control: &SharedControl,
    broker: BrokerId,
    filters: Arc<[Arc<str>]>,
) -> Option<Vec<u32>> {
    let others = meta.live().into_iter().filter(|incarnation| incarnation.node != own.node);
    let all = join_all(others.map(|incarnation| one(own, meta, control, incarnation, broker, &filters)));
    let counts = tokio::time::timeout(SUBACK_BARRIER, all).await.ok()?;
    let sum = |at: usize| counts.iter().fold(0, |sum: u32, of| sum.saturating_add(of.get(at).copied().unwrap_or(0)));
    Some((0..filters.len()).map(sum).collect())
}

async fn one(
    own: Incarnation,
    meta: &SharedMeta,
    control: &SharedControl,
    incarnation: Incarnation,
    broker: BrokerId,
    filters: &Arc<[Arc<str>]>,
) -> Vec<u32> {
    let (backoff, mut failures) = (BACKOFF.with_jitter(own.node.0), 0);
    while !meta.has_ended(incarnation) {
        if let Ok(counts) = control.subscribers(incarnation.node, own, broker, filters.clone()).await {
            return counts;
        }
        tokio::time::sleep(backoff.fail(&mut failures)).await;
    }
    Vec::new()
}

/// Waits until this node knows the incarnation `by`, or knows that it has ended. From then on, this node also asks that
/// node for its counts. So if two clients subscribe at the same moment, at least one of their nodes counts both, even
/// if the other node has just joined.
pub(super) async fn knows(meta: &SharedMeta, by: Incarnation) {
    until(meta, |meta| meta.live().contains(&by) || meta.has_ended(by)).await;
}

#[cfg(test)]
mod tests {
    use rookery_base::ids::{GroupId, NodeId};

    use super::*;
    use crate::claims::testing::{BROKER, Node, World};

    #[tokio::test(start_paused = true)]
    async fn every_live_node_is_counted_or_nothing_is_known() {
        let world = World::new();
        let (one, _two) = (Node::start(&world, 1).await, Node::start(&world, 2).await);
        let _three = Node::start(&world, 3).await;
        let filters: Arc<[Arc<str>]> = ["a".into(), "a/#".into()].into();
        world.subscribers.lock().extend([
            (NodeId(1), vec![100, 100]),
            (NodeId(2), vec![1, 0]),
            (NodeId(3), vec![4, 2]),
        ]);
        let own = one.lease.incarnation().expect("an incarnation");
        let ask = || subscribers_elsewhere(own, &one.meta, &one.control, BROKER, filters.clone());
        assert_eq!(ask().await, Some(vec![5, 2]));
        world.cut(NodeId(3));
        world.set_leader(GroupId(0), None);
        assert_eq!(ask().await, None, "without a leader, the silent node cannot end");
        world.set_leader(GroupId(0), Some(NodeId(1)));
        assert_eq!(ask().await, Some(vec![1, 0]));
    }
}
