//! R21: admission control, and work that is slow but not dead.

use super::*;

/// Every sync takes up to 800 ms. Without admission control, all 6 MB would be in flight at once.
#[test]
fn r21_a_flood_on_slow_disks_is_slowed_down_named_and_delivered() {
    scene(|s| {
        let ann = s.subscribes(s.kept("ann", A), "t", AtLeastOnce);
        let bob = s.up("bob", B);
        s.members().into_iter().for_each(|node| s.machine(node).sync_time.set([ms(1), ms(800), ms(1)]));
        let messages = Vec::from_iter((0..400).map(|_| s.publish_sized(bob, "t", 16_000, false)));
        s.must("the overload is reported", 10_000, || {
            s.cluster_status(A).warnings.iter().any(|it| it.contains("publishes"))
        });
        assert_eq!(s.metric(B, "rookery_overloaded{"), 1);
        assert!(s.metric(B, "rookery_publishes_received_total") < 400);

        s.members().into_iter().for_each(|node| s.machine(node).sync_time.set([ms(1); 3]));
        s.must("all are delivered", 10_000, || s.accepted(&messages) && s.got(ann) == messages);
        s.must("the warning ends", 10_000, || s.cluster_status(A).warnings.is_empty());
        assert!(s.is_up(bob));
        s.end();
    });
}

fn pause(s: &Scene, node: Node, millis: u64) {
    s.machine(node).pause(true);
    s.run(millis);
    s.machine(node).pause(false);
}

#[test]
fn r21_a_single_node_keeps_its_clients_through_a_pause() {
    scene_of(
        |shape| shape.nodes = 1,
        |s| {
            let (ann, bob) = (s.subscribes(s.kept("ann", A), "t", AtLeastOnce), s.up("bob", A));
            let messages = s.many(bob, 3);
            s.run_micros(500);
            assert!(!s.accepted(&messages));
            pause(&s, A, 60_000);
            s.must("the messages arrive", 3000, || s.accepted(&messages) && s.got(ann) == messages);
            s.run(10_000);
            assert!(s.is_up(ann) && s.is_up(bob));
            assert_eq!(s.metric(A, "rookery_lease_lapsed_total"), 0);
            s.end();
        },
    );
}

#[test]
fn r21_a_single_node_whose_worker_hangs_loses_its_lease_and_starts_again() {
    scene_of(
        |shape| shape.nodes = 1,
        |s| {
            let workers = s.machine(A).workers();
            workers[0].stall(true);
            s.must("it is not ready", 15_000, || !s.is_ready(A));
            workers[0].stall(false);
            s.must("it is ready again", 15_000, || s.is_ready(A));
            s.end();
        },
    );
}

/// The exception for a single node ends as soon as there is another.
#[test]
#[ignore = "cluster: a further scenario"]
fn r21_a_node_that_was_alone_loses_its_lease_in_a_pause_after_others_have_joined() {
    scene_of(
        |shape| shape.nodes = 1,
        |s| {
            let old = s.up("ann", A);
            for node in [s.add_machine(), s.add_machine()] {
                s.start(node);
                s.must("it joins", 60_000, || s.is_ready(node));
                s.set_member(node, true);
            }
            assert_eq!(s.settle(), Ok(()));
            s.machine(A).pause(true);
            let new = s.connect("ann", B, Terms::CLEAN);
            s.must("taken over", 15_000, || s.is_up(new));
            s.machine(A).pause(false);
            s.must("the old connection ends", 1000, || !s.is_up(old));
            s.end();
        },
    );
}
