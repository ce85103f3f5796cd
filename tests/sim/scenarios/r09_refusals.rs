//! R9: no false acknowledgement, and none left open.

use super::*;

/// A live node that must have the message is out of reach: the publisher is closed with 0x89 after a time, so that
/// it sends again.
#[test]
fn r09_a_publish_that_a_live_node_does_not_take_closes_its_publisher() {
    scene(|s| {
        s.subscribed("ann", B, "t");
        let publisher = s.up("bob", A);
        s.cut_both(A, B);
        let message = s.publish(publisher, "t", AtLeastOnce);
        s.run(7500);
        assert!(s.is_up(publisher));
        s.must("closed", 1500, || s.phase(publisher) == Phase::Closed);
        assert_eq!((s.conn(publisher).told, s.answer(message)), (Some(ReasonCode::SERVER_BUSY), None));
        s.end();
    });
}

/// It is out of reach and its incarnation ends: nothing is owed to it any more.
#[test]
#[ignore = "cluster: a further scenario"]
fn r09_a_node_whose_incarnation_ended_is_owed_nothing() {
    scene(|s| {
        s.subscribed("ann", B, "t");
        let publisher = s.up("bob", A);
        s.kill(B);
        s.run(500);
        let message = s.publish(publisher, "t", AtLeastOnce);
        s.run(1000);
        assert_eq!(s.answer(message), None);
        s.must("answered", 4000, || s.accepted(&[message]));
        assert!(s.is_up(publisher));
        s.end();
    });
}

/// On the minority side no QoS 1 is acknowledged that a subscriber on the other side should have.
#[test]
#[ignore = "cluster: a further scenario"]
fn r09_a_minority_acknowledges_nothing_for_the_others() {
    scene(|s| {
        let (ann, publisher) = (s.subscribed("ann", B, "t"), s.up("bob", A));
        s.isolate(A);
        let message = s.publish(publisher, "t", AtLeastOnce);
        s.must("closed", 6000, || s.phase(publisher) == Phase::Closed);
        assert_eq!(s.answer(message), None);
        assert!(s.is_served(ann));
        s.end();
    });
}
