//! Shared subscriptions that have a queue, because a member has a persistent session.

use super::*;

const SHARE: &str = "$share/g/t";

/// A further member, without a persistent session.
fn other_member(w: &mut World) -> ConnKey {
    let conn = w.subscribed("o", SHARE, ExactlyOnce);
    w.settle(Vec::new());
    conn
}

/// Acknowledges the messages that the client has got since the last call. Returns their number.
fn acknowledge_all(w: &mut World, conn: ConnKey) -> usize {
    let sent = w.sent(conn, Version::V5);
    for packet in &sent {
        let Packet::Publish(publish) = packet else { panic!("{packet:?}") };
        w.send(conn, &Packet::Puback(Ack::new(publish.packet_id.expect("qos 1"), ReasonCode::SUCCESS)));
    }
    sent.len()
}

#[test]
fn unacknowledged_messages_wait_for_the_next_member() {
    let mut w = World::new();
    let conn = subscriber(&mut w, SHARE);
    publish(&mut w, AtLeastOnce, "done");
    assert_eq!(acknowledge_all(&mut w, conn), 1);
    publish(&mut w, AtLeastOnce, "a");
    w.run(Input::Closed { conn });
    publish(&mut w, AtLeastOnce, "b");
    let other = other_member(&mut w);
    assert_eq!(got(&mut w, other), ["a", "b"]);
    let (conn, sent) = resume(&mut w);
    assert_eq!(sent, NOTHING);
    w.run(Input::Closed { conn: other });
    assert_eq!(got(&mut w, conn), ["b"], "two members have died with the first one, so it steps aside");
    w.pass(Duration::from_secs(1));
    assert_eq!(got(&mut w, conn), ["a"]);
    assert_eq!(w.core.stats.dropped, BTreeMap::new());
}

#[test]
fn what_a_member_leaves_goes_to_a_session_whose_connection_ends_with_it() {
    for crashes in [false, true] {
        let mut w = World::new();
        let other = other_member(&mut w);
        let conn = subscriber(&mut w, SHARE);
        publish(&mut w, AtLeastOnce, "1");
        publish(&mut w, AtLeastOnce, "2");
        assert_eq!([got(&mut w, other), got(&mut w, conn)], [["1"], ["2"]]);
        if !crashes {
            w.run(Input::CloseAll { reason: ReasonCode::SERVER_SHUTTING_DOWN });
        }
        w.fail_over();
        assert_eq!(resume(&mut w).1, ["1", "2"]);
    }
}

#[test]
fn what_waits_of_a_forbidden_group_is_another_members_or_counted() {
    for has_other in [false, true] {
        let mut w = World::new();
        away(&mut w, SHARE);
        publish(&mut w, AtLeastOnce, "for one");
        let other = has_other.then(|| w.subscribed("o", SHARE, AtLeastOnce));
        assert_eq!(resume_as(&mut w, only_news(), durable(false)).1, NOTHING);
        w.pass(Duration::from_secs(20));
        match other {
            Some(other) => assert_eq!(got(&mut w, other), ["for one"]),
            None => assert_eq!(w.core.stats.dropped, BTreeMap::from([(DropReason::NoShareMember, 1)])),
        }
    }
}

#[test]
fn qos_2_that_was_begun_waits_for_its_member() {
    for unsubscribes in [false, true] {
        let mut w = World::new();
        let conn = subscriber(&mut w, SHARE);
        publish(&mut w, ExactlyOnce, "a");
        assert_eq!(got(&mut w, conn), ["a"]);
        let other = other_member(&mut w);
        if unsubscribes {
            unsubscribe(&mut w, conn, SHARE);
        }
        w.run(Input::Closed { conn });
        assert_eq!(got(&mut w, other), NOTHING);
        assert_eq!(resume(&mut w).1, ["a dup"]);
    }
}

#[test]
fn qos_2_that_a_member_without_a_session_leaves_is_counted() {
    let mut w = World::new();
    away(&mut w, SHARE);
    let other = other_member(&mut w);
    publish(&mut w, ExactlyOnce, "a");
    assert_eq!(got(&mut w, other), ["a"]);
    w.run(Input::Closed { conn: other });
    assert_eq!(resume(&mut w).1, NOTHING);
    assert_eq!(w.core.stats.dropped, BTreeMap::from([(DropReason::ShareUnfinished, 1)]));
}

#[test]
fn a_member_that_unsubscribes_and_leaves_loses_no_unacknowledged_message() {
    let mut w = World::new();
    let conn = subscriber(&mut w, SHARE);
    publish(&mut w, AtLeastOnce, "done");
    assert_eq!(acknowledge_all(&mut w, conn), 1);
    publish(&mut w, AtLeastOnce, "a");
    publish(&mut w, AtLeastOnce, "b");
    assert_eq!(got(&mut w, conn), ["a", "b"]);
    let other = other_member(&mut w);
    unsubscribe(&mut w, conn, SHARE);
    w.send(conn, &disconnect(ReasonCode::NORMAL_DISCONNECTION));
    assert_eq!(got(&mut w, other), ["a", "b"]);
}
