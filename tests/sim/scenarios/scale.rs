//! Which nodes an operation concerns, as docs/internals/scale.md computes with.

use super::*;

const NODES: Node = 6;

impl Scene {
    /// The batches of publishes, and the entries of the shard and of the metadata, that `action` causes.
    fn cost(&self, action: impl FnOnce()) -> [u64; 3] {
        let batches = |node| self.metric(node, "rookery_forward_total{what=\"batches_sent\"}");
        let entries = |group| self.status(self.leader(group).expect("a leader"), group).applied.0;
        let count = || [self.members().into_iter().map(batches).sum(), entries(SHARD), entries(META)];
        let before = count();
        action();
        self.run(100);
        let after = count();
        [0, 1, 2].map(|at| after[at] - before[at])
    }
}

#[test]
#[ignore = "cluster: a further scenario"]
fn an_operation_concerns_only_the_nodes_that_it_needs() {
    scene_of(
        |shape| (shape.nodes, shape.workers) = (NODES, 1),
        |s| {
            assert_eq!(s.cost(|| s.run(2900)), [0; 3], "leases are renewed without a log");
            let mut conns = Vec::new();
            assert_eq!(s.cost(|| conns = vec![s.up("ann", 1), s.up("bob", 1), s.up("cid", 2)]), [0, 3, 0]);

            for peer in 2..=NODES {
                let filter = format!("t/{peer}");
                s.stall(peer, 200);
                s.subscribe(conns[0], &filter, AtLeastOnce);
                s.run(150);
                assert_eq!(s.suback(conns[0], &filter), None, "a new filter goes to node {peer}");
                s.must("granted", 100, || s.suback(conns[0], &filter).is_some());
            }
            s.isolate(1);
            s.subscribe(conns[1], "t/2", AtLeastOnce);
            s.must("a filter that the node has goes nowhere", 20, || s.suback(conns[1], "t/2").is_some());
            s.heal_network();
            s.run(500);

            assert_eq!(
                s.cost(|| _ = s.publish(conns[2], "t/2", AtLeastOnce)),
                [1, 0, 0],
                "one batch to the subscribers' node"
            );
            assert!(conns[..2].iter().all(|conn| s.got(*conn).len() == 1));
            assert_eq!(s.cost(|| _ = s.publish(conns[2], "u", AtLeastOnce)), [0; 3], "a message without subscribers");
            s.end();
        },
    );
}
