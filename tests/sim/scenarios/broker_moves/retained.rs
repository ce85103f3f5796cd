//! Retained messages of a broker that changes its cell (P9).

use rookery_storage::retained::store::Write;

use super::*;

#[track_caller]
fn retain(s: &Scene, topic: &str, expiry: Option<u32>) -> Message {
    let message = s.publish_with(s.up("ann", A), topic, AtLeastOnce, |publish| {
        publish.retain = true;
        publish.properties.message_expiry = expiry;
    });
    s.must_accept(&[message]);
    message
}

#[track_caller]
fn all_nodes_have(s: &Scene, messages: &[Message]) {
    assert_eq!(s.settle(), Ok(()));
    for node in [A, B, C] {
        let reader = s.subscribed("cid", node, "r/#");
        s.must("the retained messages come", 5000, || s.got(reader).len() >= messages.len());
        s.run(100);
        assert_eq!(s.got(reader), messages, "at node {node}");
        s.disconnect(reader);
    }
}

#[test]
#[ignore = "long: a further scenario"]
fn cells_with_different_times_keep_lifetimes_and_the_order_of_writes() {
    scene_of(one_region, |s| {
        // The new home takes its time from these clocks, while the cluster keeps its own.
        [A, B, C].into_iter().for_each(|node| s.machine(node).clock.set_ahead(3_600_000));
        let expiring = retain(&s, "r/a", Some(30));
        let expired = s.now() + ms(30_500);
        let mut last = retain(&s, "r/b", None);
        for target in [HOME, NO_HOME] {
            s.moves_to(target);
            all_nodes_have(&s, &[expiring, last]);
            last = retain(&s, "r/b", None);
        }
        s.must("its lifetime passes", 31_000, || s.now() > expired);
        all_nodes_have(&s, &[last]);
    });
}

#[test]
#[ignore = "long: a further scenario"]
fn qos_0_messages_that_only_one_node_has_are_moved() {
    scene_of(one_region, |s| {
        let messages = [(A, "r/a"), (B, "r/b"), (C, "r/c")].map(|(node, topic)| {
            let broker = s.broker(node);
            let store = s.machine(node).look(|parts| Some(parts.stores.as_ref()?.retained.clone())).expect("it runs");
            let message = retain(&s, topic, None);
            let mut record = store.record(broker, topic).expect("the disk works").expect("it is stored");
            retain(&s, topic, None);
            // As if the first message was published again, and lost on its way to the other nodes.
            record.stamp.time = store.next_time();
            store.copy(&[Write { broker, topic: topic.into(), record }]);
            message
        });
        s.moves_to(HOME);
        all_nodes_have(&s, &messages);
    });
}

/// Each time, the node has missed a publish and a deletion.
#[test]
#[ignore = "long: a slow scenario"]
fn a_node_that_starts_during_a_move_gets_exactly_the_current_messages() {
    scene_of(one_region, |s| {
        s.moves_to(HOME);
        for phase in [Copying, Pausing, Switching] {
            for target in [NO_HOME, HOME] {
                retain(&s, "r/deleted", None);
                s.ended(B);
                let deletion = s.delete(s.up("ann", A), "r/deleted");
                s.must("it is deleted", 8000, || s.accepted(&[deletion]));
                let last = retain(&s, "r/kept", None);
                s.starts_move(target);
                s.reaches(phase);
                s.start(B);
                assert_eq!(s.move_ends(), Done);
                all_nodes_have(&s, &[last]);
            }
        }
        s.end_moves();
    });
}

/// The broker has enough topics for several searches, and they change after the first pass.
#[test]
#[ignore = "long: a slow scenario"]
fn many_messages_and_deletions_survive_a_power_loss_at_the_switch() {
    scene_of(one_region, |s| {
        let publisher = s.up("ann", A);
        let mut kept = Vec::new();
        for tens in 0..60 {
            kept.extend((0..10).map(|ones| s.publish_sized(publisher, &format!("r/{tens:02}{ones}"), 0, true)));
            s.must_accept(&kept);
        }
        s.starts_move(HOME);
        let staged =
            || s.machine(A).look(|parts| Some(parts.stores.as_ref()?.home_retained.lock().as_ref()?.totals().messages));
        s.step_until("the first pass", || staged() == Some(600));
        let deletions = [599, 300, 0].map(|n| {
            kept.remove(n);
            s.delete(publisher, &format!("r/{n:03}"))
        });
        s.must_accept(&deletions);
        s.reaches(Switching);
        [A, B, C].into_iter().for_each(|node| s.cut_power(node));
        [A, B, C].into_iter().for_each(|node| s.start(node));
        assert_eq!(s.move_ends(), Done);
        all_nodes_have(&s, &kept);
    });
}
