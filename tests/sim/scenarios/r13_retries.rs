//! R13: what is sent again after a reconnect is known by who had it.

use super::*;

/// The publisher's connection is gone in every moment of its handshakes, and each time it comes back at another node.
#[test]
fn r13_a_publish_that_is_sent_again_at_another_node_is_delivered_once() {
    scene(|s| {
        let (to, mut kay) = (s.subscribes(s.kept("lou", C), "t", ExactlyOnce), s.kept("kay", A));
        let mut messages = Vec::new();
        for (round, node) in (0..24).zip([B, C, A].into_iter().cycle()) {
            messages.extend((0..3).map(|_| s.publish(kay, "t", ExactlyOnce)));
            s.run_micros(round * 150);
            kay = s.kept("kay", node);
            assert!(s.present(kay));
        }
        s.must("all handshakes end", 2000, || s.conn(kay).session.borrow().unfinished.is_empty());
        s.must("all delivered", 2000, || s.got(to) == messages);
        s.end();
    });
}

/// The subscriber's connection is gone in every moment of its handshakes.
#[test]
#[ignore = "cluster: a further scenario"]
fn r13_a_delivery_that_is_sent_again_from_another_node_is_one() {
    scene(|s| {
        let (publisher, exact) = (s.up("bob", C), s.kept("lou", B));
        s.subscribes(s.kept("kay", A), "t", ExactlyOnce);
        let mut messages = Vec::new();
        for (round, node) in (0..24).zip([B, C, A].into_iter().cycle()) {
            messages.extend([s.publish(exact, "t", ExactlyOnce), s.publish(publisher, "t", AtLeastOnce)]);
            s.run_micros(round * 150);
            assert!(s.present(s.kept("kay", node)));
        }
        s.must("all delivered", 2000, || s.got_by("kay") == messages);
        s.end();
    });
}

/// The publisher comes back elsewhere while the subscriber's node has not accepted what it sent: its PUBREC must not come
/// before that.
#[test]
#[ignore = "cluster: a further scenario"]
fn r13_a_publish_that_moved_is_not_acknowledged_before_it_is_accepted() {
    scene(|s| {
        let (to, kay) = (s.subscribed("ann", B, "t"), s.kept("kay", A));
        s.stall(B, 1500);
        let message = s.publish(kay, "t", ExactlyOnce);
        s.run(50);
        s.connect("kay", C, Terms::KEEP);
        s.run(1400);
        assert_eq!(s.answer(message), None, "nobody has it");
        s.must("delivered", 4000, || s.got(to) == [message] && s.accepted(&[message]));
        s.end();
    });
}
