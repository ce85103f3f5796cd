//! 100 nodes: the counts of messages that docs/internals/scale.md computes with. Raft's own messages are not simulated.

use std::collections::BTreeMap;

use super::*;

const NODES: u64 = 100;
const PEERS: u64 = NODES - 1;

impl Scene {
    /// The messages between nodes during `action` and the next 100 ms, by kind. Without those of the leases.
    fn count(&mut self, action: impl FnOnce(&mut Self)) -> BTreeMap<&'static str, u64> {
        self.0.net.sent.clear();
        action(self);
        self.run(100);
        self.0.net.sent.clone().into_iter().filter(|(kind, _)| !kind.starts_with("renew")).collect()
    }
}

#[test]
fn messages_among_100_nodes() {
    let mut s = Scene::of(NODES, Config { workers: 1, shards: 1, ..Config::calm(NODES) });
    let streams = NODES * PEERS * 2;
    s.must("a stream for interest, and one for each worker", 5000, |w| w.net.streams().len() as u64 == streams);
    s.run(1500);

    assert_eq!(s.count(|s| s.run(2900)), [].into(), "idle nodes only renew their leases");
    assert!((PEERS * 2..=PEERS * 4).contains(&s.0.net.sent["renew"]), "about one a second: {:?}", s.0.net.sent);

    let mut socks = Vec::new();
    let connects = s.count(|s| socks = vec![s.up("ann", ONE), s.up("bob", ONE), s.up("cy", TWO)]);
    assert_eq!(connects, [("propose", 3), ("answer", 3)].into(), "a connect concerns only its shard");

    let subscribe = |s: &mut Scene, id| s.0.subscribe(id, &[("t", QoS::AtLeastOnce)]);
    assert_eq!(s.count(|s| subscribe(s, socks[0])), [("interest", PEERS * 2)].into(), "a new filter, and its answers");
    assert_eq!(s.count(|s| subscribe(s, socks[1])), [].into(), "a filter that the node has already");

    let publish = |s: &mut Scene, topic| _ = s.0.publish(socks[2], topic, QoS::AtLeastOnce);
    assert_eq!(
        s.count(|s| publish(s, "t")),
        [("data", 2)].into(),
        "one batch to the subscribers' node, and its answer"
    );
    assert!(socks[..2].iter().all(|id| s.0.socks.get(*id).got.len() == 1));
    assert_eq!(s.count(|s| publish(s, "u")), [].into(), "a message without subscribers");

    // A third of the nodes is lost.
    (34..=66).for_each(|node| s.0.kill_node(NodeId(node)));
    s.must("their leases end", 12_000, |w| w.node(ONE).live().len() == 67);
    s.run(500);
    assert_eq!(s.count(|s| s.0.subscribe(socks[0], &[("v", QoS::AtLeastOnce)]))["interest"], 66 * 2);
    assert!(s.0.socks.get(socks[0]).subacks.contains_key("v"));
}
