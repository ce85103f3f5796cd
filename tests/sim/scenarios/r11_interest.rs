//! R11: interest, and the barrier that SUBACK waits for.

use super::*;

/// A peer whose streams come and go: SUBACK comes when it has truly seen the filter, and then its publishes arrive.
#[test]
fn r11_the_barrier_with_a_flapping_peer() {
    scene(|s| {
        let (ann, publisher) = (s.up("ann", A), s.up("bob", B));
        for filter in (0..5).map(|number| format!("t/{number}")) {
            s.break_streams(B);
            s.subscribe(ann, &filter, AtLeastOnce);
            s.run(20);
            s.break_streams(B);
            s.must("subscribed", 8000, || s.suback(ann, &filter) == Some(ReasonCode::GRANTED_QOS_1));
            let message = s.publish(publisher, &filter, AtLeastOnce);
            s.must("delivered", 5000, || s.got(ann).contains(&message));
        }
        s.end();
    });
}

/// A peer's workers stand still: SUBACK waits for them, not only for their node.
#[test]
#[ignore = "cluster: a further scenario"]
fn r11_the_barrier_waits_for_the_workers() {
    scene(|s| {
        let ann = s.up("ann", A);
        s.stall_one(B, 1, 1000);
        s.subscribe(ann, "t", AtLeastOnce);
        s.run(900);
        assert_eq!(s.suback(ann, "t"), None);
        s.must("granted", 300, || s.suback(ann, "t") == Some(ReasonCode::GRANTED_QOS_1));
        s.end();
    });
}

/// Sleeping workers get the filter without running, and use it for the first publish that they read.
#[test]
#[ignore = "cluster: a further scenario"]
fn r11_the_barrier_does_not_wake_sleeping_workers() {
    scene(|s| {
        let (ann, bob) = (s.up("ann", A), s.up("bob", B));
        (0..s.shape.workers as usize).for_each(|worker| s.stall_asleep(B, worker, 1000));
        s.subscribe(ann, "t", AtLeastOnce);
        s.must("granted", 300, || s.suback(ann, "t") == Some(ReasonCode::GRANTED_QOS_1));
        s.publish(bob, "t", AtLeastOnce);
        s.must("delivered", 1500, || s.got(ann).len() == 1);
        s.end();
    });
}

/// A live peer that is out of reach: the filter gets 0x83 at the barrier's timeout.
#[test]
#[ignore = "cluster: a further scenario"]
fn r11_the_barrier_ends_at_its_timeout() {
    scene(|s| {
        let ann = s.up("ann", A);
        s.cut_both(A, B);
        s.subscribe(ann, "t", AtLeastOnce);
        s.run(7500);
        assert_eq!(s.suback(ann, "t"), None);
        s.must("refused", 1000, || s.suback(ann, "t") == Some(ReasonCode::IMPLEMENTATION_SPECIFIC));
        s.end();
    });
}

/// A peer whose incarnation ends is waited for no longer.
#[test]
#[ignore = "cluster: a further scenario"]
fn r11_the_barrier_does_not_wait_for_the_dead() {
    scene(|s| {
        let ann = s.up("ann", A);
        s.kill(B);
        s.run(200);
        s.subscribe(ann, "t", AtLeastOnce);
        s.must("granted", 4600, || s.suback(ann, "t") == Some(ReasonCode::GRANTED_QOS_1));
        s.end();
    });
}

/// Restarts `B` while it does not reach `A`, and publishes there.
fn publish_at_a_node_without_a_snapshot(s: &Scene) -> (Conn, Message) {
    s.kill(B);
    s.cut_both(A, B);
    s.start(B);
    s.must("it serves again", 3000, || s.all_serve());
    let publisher = s.up("bob", B);
    (publisher, s.publish(publisher, "t", AtLeastOnce))
}

/// A starting node takes no publish before it has the snapshot of every live peer.
#[test]
#[ignore = "cluster: a further scenario"]
fn r11_no_publish_before_every_snapshot() {
    scene(|s| {
        let ann = s.subscribed("ann", A, "t");
        let (publisher, message) = publish_at_a_node_without_a_snapshot(&s);
        s.run(2000);
        assert!(s.answer(message).is_none() && s.is_up(publisher));
        s.heal_network();
        s.must("answered", 6000, || s.accepted(&[message]));
        assert_eq!(s.got(ann), [message]);
        s.end();
    });
}

/// As above, but the two do not reach each other for long: the publisher is told to go elsewhere, not left waiting.
#[test]
#[ignore = "cluster: a further scenario"]
fn r11_who_is_not_read_for_long_is_told() {
    scene(|s| {
        let (publisher, message) = publish_at_a_node_without_a_snapshot(&s);
        s.must("told", 9000, || !s.is_up(publisher));
        assert_eq!(s.answer(message), None);
        s.end();
    });
}

/// On a broken stream the last interest is kept: a publish waits for the stream, it is not taken for unwanted.
#[test]
#[ignore = "cluster: a further scenario"]
fn r11_a_broken_stream_keeps_the_last_interest() {
    scene(|s| {
        let (ann, publisher) = (s.subscribed("ann", A, "t"), s.up("bob", B));
        s.cut_both(A, B);
        s.net.lock().reset(|from, to| (from, to) == (A, B));
        s.run(1500);
        let message = s.publish(publisher, "t", AtLeastOnce);
        s.run(500);
        assert_eq!(s.answer(message), None);
        s.heal_network();
        s.must("delivered", 4500, || s.got(ann) == [message]);
        s.end();
    });
}
