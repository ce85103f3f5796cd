//! R1: one lease per node guards all its claims.

use super::*;

/// A shard that cannot commit grants nothing new; what it granted goes on under the lease.
#[test]
fn r01_a_shard_without_a_quorum_keeps_what_it_granted() {
    scene(|s| {
        let ann = s.subscribed("ann", A, "t");
        s.hang(Writer::Shards, &[A, B, C]);
        s.run(1000);
        let (bob, message) = (s.connect("bob", B, Terms::CLEAN), s.publish(ann, "t", AtLeastOnce));
        s.must("served", 500, || s.got(ann) == [message]);
        s.must("refused", 13_000, || s.phase(bob) == Phase::Refused(ReasonCode::SERVER_UNAVAILABLE));
        assert!(s.is_served(ann));
        s.end();
    });
}

/// Without group 0 no lease is renewed: every node closes its clients before anybody could take them over.
#[test]
#[ignore = "cluster: a further scenario"]
fn r01_without_group_0_all_leases_run_out() {
    scene(|s| {
        let all = [s.up("ann", A), s.up("bob", B), s.up("cid", C)];
        [A, B].into_iter().for_each(|node| s.isolate(node));
        s.must("closed", 5000, || all.iter().all(|conn| s.phase(*conn) == Phase::Closed));
        assert!(![A, B, C].into_iter().any(|node| s.is_ready(node)));
        s.end();
    });
}

/// One node is the same program.
#[test]
#[ignore = "cluster: a further scenario"]
fn r01_one_node_alone() {
    scene_of(
        |shape| shape.nodes = 1,
        |s| {
            let ann = s.subscribed("ann", A, "t/#");
            let message = s.publish(ann, "t/1", AtLeastOnce);
            s.must("answered", 100, || s.accepted(&[message]));
            s.end();
        },
    );
}
