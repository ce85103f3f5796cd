//! Decides which nodes count towards the majority for retained messages (P9). A node that was replaced stops counting,
//! and counts again once it has returned and caught up.

use std::collections::BTreeSet;
use std::time::Duration;

use rookery_base::ids::{CellId, Incarnation, NodeId};
use rookery_base::names::named;
use rookery_metadata::{CommandBody, Lease, Level, Maintenance, Metadata, Outcome, State};
use tracing::{debug, info};

use crate::forward::Forward;

/// How often a node looks whether enough nodes have all messages, while a change waits for that.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A change of the nodes that count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    StopCounting(Incarnation),
    CountAgain(Incarnation),
}

/// The change that `own` wants in its cell.
fn wanted(view: &State, cell: CellId, own: Incarnation) -> Option<Change> {
    if view.level() < Level::RETAINED_WITHOUT_DEAD {
        return None;
    }
    let leases = view.leases(cell);
    if leases.node(own.node)?.is_uncounted {
        return Some(Change::CountAgain(own));
    }
    let mut ended = leases.nodes().filter(|node| node.lease == Lease::Expired && !node.is_uncounted);
    ended.find(|node| view.is_replaced(node.id, cell)).map(|node| Change::StopCounting(node.incarnation()))
}

/// Whether a majority still has every acknowledged message after the change. `stored` are the incarnations that have all
/// messages on disk. A message that three of five nodes have, the dead one among them, would be on only two of four.
fn is_safe(change: Change, view: &State, cell: CellId, stored: &BTreeSet<Incarnation>) -> bool {
    let live = view.leases(cell).live_set();
    let has_all =
        |node: NodeId| live.get(&node).is_some_and(|number| stored.contains(&Incarnation { node, number: *number }));
    match change {
        Change::CountAgain(own) => has_all(own.node),
        Change::StopCounting(dead) => {
            let mut rest = view.counted_nodes(cell);
            rest.remove(&dead.node);
            2 * rest.iter().filter(|node| has_all(**node)).count() > rest.len()
        }
    }
}

/// Proposes the changes for `cell`, while the incarnation `own` lasts. Every node does, and a repeated one has no effect.
pub async fn keep_counting(cell: CellId, own: Incarnation, metadata: Metadata, forward: Forward) {
    let (mut views, leases) = (metadata.watch(), metadata.leases(cell));
    loop {
        let view = views.borrow_and_update().clone();
        let Some(change) = wanted(&view, cell, own) else {
            if views.changed().await.is_err() {
                return;
            }
            continue;
        };
        if is_safe(change, &view, cell, &forward.with_all_retained()) {
            raise_level(&leases, &view, cell).await;
            propose(&leases, change).await;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// The lease group of a home stays at the first level until it needs a later one.
async fn raise_level(leases: &Metadata, view: &State, cell: CellId) {
    if view.leases(cell).level() >= Level::RETAINED_WITHOUT_DEAD {
        return;
    }
    // That group keeps removed nodes, whose last release would hold its level down.
    for node in view.leases(cell).nodes().map(|node| node.id).filter(|node| view.was_removed(*node)) {
        let removed = leases.propose(CommandBody::RemoveNode { node }).await;
        debug!(?removed, "removing a former node from a home");
    }
    let raised = leases.propose(CommandBody::RaiseLevel { to: Level::RETAINED_WITHOUT_DEAD }).await;
    debug!(?raised, "raising the level of a home");
}

async fn propose(leases: &Metadata, change: Change) {
    let (command, peer, counts) = match change {
        Change::StopCounting(it) => (Maintenance::StopCounting(it), it.node, "no longer counts"),
        Change::CountAgain(it) => (Maintenance::CountAgain(it), it.node, "counts again"),
    };
    match leases.propose(CommandBody::Maintenance(command)).await {
        Ok((_, Outcome::Done)) => {
            info!(%peer, "node {} {counts} towards the majority for retained messages", named(peer))
        }
        answer => debug!(%peer, ?answer, "the nodes that count for retained messages have not changed"),
    }
}

#[cfg(test)]
mod tests {
    use rookery_base::clock::UnixMillis;
    use rookery_base::ids::{GroupId, IncarnationNumber, LogIndex, RequestId};
    use rookery_metadata::{Command, HomeChange, NodeCard, apply};

    use super::*;

    const CELL: CellId = CellId::CLUSTER;

    fn life(node: u64, number: u64) -> Incarnation {
        Incarnation { node: NodeId(node), number: IncarnationNumber(number) }
    }

    fn is_applied(state: &mut State, body: CommandBody) -> bool {
        let index = LogIndex(state.applied().0 + 1);
        let command = Command { request_id: RequestId(index.0.into()), at: UnixMillis(1), body };
        apply(state, index, &command).into_result().is_ok()
    }

    fn register(Incarnation { node, number }: Incarnation) -> CommandBody {
        CommandBody::RegisterIncarnation { node, incarnation: number, card: NodeCard::default() }
    }

    fn place(nodes: [u64; 3]) -> CommandBody {
        CommandBody::SetReplicas { groups: vec![(GroupId::METADATA, nodes.map(NodeId).to_vec())] }
    }

    /// Five nodes. Node 5 is dead, and still has a replica.
    fn five(level: Level) -> State {
        let mut state = State::default();
        let added = (1..=5).flat_map(|n: u8| {
            let name = format!("n{n}");
            let add = CommandBody::AddNode { name, key_hash: [n; 32], join_token: None, voter_eligible: true };
            [add, register(life(n.into(), 1))]
        });
        let death = [
            CommandBody::RaiseLevel { to: level },
            place([1, 2, 5]),
            CommandBody::ExpireLease { incarnation: life(5, 1) },
            CommandBody::Maintenance(Maintenance::DeclareDead(life(5, 1))),
        ];
        added.chain(death).for_each(|body| assert!(is_applied(&mut state, body)));
        state
    }

    #[test]
    fn p9_a_replaced_node_stops_counting_once_a_majority_of_the_rest_has_everything() {
        let mut state = five(Level::LATEST);
        assert_eq!(wanted(&state, CELL, life(1, 1)), None, "it is not replaced yet");
        assert!(is_applied(&mut state, place([1, 2, 3])));
        let change = Change::StopCounting(life(5, 1));
        assert_eq!(wanted(&state, CELL, life(1, 1)), Some(change));
        let stored = BTreeSet::from([life(1, 1), life(2, 1), life(3, 1)]);
        assert!(is_safe(change, &state, CELL, &stored));
        assert!(is_applied(&mut state, register(life(3, 2))));
        assert!(!is_safe(change, &state, CELL, &stored), "node 3 has missed messages between its incarnations");
    }

    #[test]
    fn p9_a_replaced_node_counts_again_only_after_it_has_caught_up() {
        let mut state = five(Level::LATEST);
        let stop = || CommandBody::Maintenance(Maintenance::StopCounting(life(5, 1)));
        let again = |number| CommandBody::Maintenance(Maintenance::CountAgain(life(5, number)));
        for body in [stop(), register(life(5, 2)), register(life(5, 3))] {
            assert!(is_applied(&mut state, body));
        }
        assert!(!is_applied(&mut state, again(2)));
        assert_eq!((state.counted_nodes(CELL).len(), state.served_in(CELL).len()), (4, 5));
        let change = wanted(&state, CELL, life(5, 3)).unwrap();
        assert!(!is_safe(change, &state, CELL, &[life(1, 1)].into()));
        assert!(is_safe(change, &state, CELL, &[life(5, 3)].into()));
        assert!(is_applied(&mut state, again(3)));
        assert!(!is_applied(&mut state, stop()));
        assert_eq!(state.counted_nodes(CELL).len(), 5);
    }

    #[test]
    fn every_node_counts_while_nodes_of_0_2_0_may_run() {
        let mut state = five(Level::QUEUES_IN_USE);
        assert!(is_applied(&mut state, place([1, 2, 3])));
        assert_eq!(wanted(&state, CELL, life(1, 1)), None);
        assert!(!is_applied(&mut state, CommandBody::Maintenance(Maintenance::StopCounting(life(5, 1)))));
    }

    #[test]
    fn the_lease_group_of_a_home_keeps_the_mark_in_its_snapshot() {
        let mut state = State::default();
        let enrolled = (1..=2).flat_map(|n| [CommandBody::Home(HomeChange::Enrol(NodeId(n))), register(life(n, 1))]);
        let death = [
            CommandBody::ExpireLease { incarnation: life(2, 1) },
            CommandBody::RaiseLevel { to: Level::RETAINED_WITHOUT_DEAD },
            CommandBody::Maintenance(Maintenance::StopCounting(life(2, 1))),
        ];
        enrolled.chain(death).for_each(|body| assert!(is_applied(&mut state, body)));
        let restored = State::from_snapshot(&state.snapshot()).unwrap();
        assert!(restored.node(NodeId(2)).unwrap().is_uncounted);
    }
}
