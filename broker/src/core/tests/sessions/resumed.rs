//! Resumptions that fail, and those that find unfinished work of earlier connections.

use std::assert_matches;
use std::num::{NonZeroU16, NonZeroU32};

use rookery_base::ids::SessionId;
use rookery_base::limits::CLAIM_TIMEOUT;
use rookery_shard::worker_api::{QueueState, SessionGrant};
use rookery_storage::retained::Page;

use super::super::retained::{three, world};
use super::*;

fn reads(effects: &[Effect]) -> Vec<&str> {
    let mut filters = Vec::new();
    for effect in effects {
        if let Effect::ReadRetained { filter, .. } = effect {
            filters.push(filter.as_ref());
        }
    }
    filters
}

/// A connection that has its claim, and waits for its session.
fn loading(w: &mut World) -> (ConnKey, Nonce) {
    let (conn, nonce) = w.claiming_by(durable(false));
    let session = Some(SessionGrant { id: SessionId(1), present: true, home: None });
    let granted = ClaimEvent::Granted { broker: B, client: "s".into(), nonce, epoch: Epoch(2), session };
    assert_eq!(w.step(Input::Claim(granted)), [Effect::Recall { broker: B, client: "s".into(), nonce }]);
    (conn, nonce)
}

/// The shard answers with one subscription. Returns the token of its barrier.
fn loaded(w: &mut World, nonce: Nonce, filter: &str) -> u64 {
    let resumed = ClaimEvent::Resumed {
        nonce,
        subscriptions: vec![(filter.into(), 1)],
        queue: QueueState::default().into(),
        is_announced: true,
    };
    let effects = w.step(Input::Claim(resumed));
    let [Effect::Subscribe { token, .. }] = effects[..] else { panic!("{effects:?}") };
    token
}

#[test]
fn p8_connack_waits_until_all_nodes_know_the_subscriptions() {
    let mut w = World::new();
    let (conn, nonce) = loading(&mut w);
    let token = loaded(&mut w, nonce, "$share/g/t");
    publish(&mut w, AtLeastOnce, "meanwhile");
    assert_eq!(got(&mut w, conn), NOTHING);
    w.step(Input::Barrier { token, seen: true });
    assert_eq!(got(&mut w, conn), ["session present", "meanwhile"]);
}

#[test]
fn a_resumption_that_fails_leaves_the_session_as_it_is() {
    let failures: [fn(&mut World, Nonce) -> Input<'static>; 4] = [
        |_, nonce| Input::Claim(ClaimEvent::Recalled { nonce, subscriptions: None }),
        |w, nonce| Input::Barrier { token: loaded(w, nonce, "t"), seen: false },
        |w, _| {
            w.now = w.now + 2 * CLAIM_TIMEOUT;
            Input::Tick
        },
        |w, _| {
            w.view.revoked.insert("jti-s".into());
            Input::Recheck { broker: None }
        },
    ];
    for failure in failures {
        let mut w = World::new();
        let (conn, nonce) = loading(&mut w);
        let input = failure(&mut w, nonce);
        let effects = w.step(input);
        assert_matches!(effects[..], [Effect::Release { leave: Leave::NEVER_SERVED, .. }, .., Effect::Close { .. }]);
        assert_eq!(got(&mut w, conn), ["refused 0x88"]);
        assert_eq!(w.core.tenants.len(), 0);
        let settings = Arc::new(Settings { connections: 1, ..Settings::default() });
        let other = Admitted { settings, ..World::admitted("other") };
        assert!(w.core.tenants.take_connection(&other), "the connection does not count any more");
    }
}

#[test]
fn a_client_that_leaves_before_its_connack_loses_nothing() {
    let mut w = World::new();
    away(&mut w, "t");
    publish(&mut w, AtLeastOnce, "a");
    let (conn, claim) = w.until_claim(World::admitted("s"), durable(false));
    let mut effects = vec![Effect::Claim(claim)];
    effects.extend(w.step(Input::Closed { conn }));
    w.settle(effects);
    assert_eq!(resume(&mut w).1, ["a"]);
}

#[test]
fn what_was_not_acknowledged_is_sent_again_in_its_order_before_what_waits() {
    let mut w = World::new();
    let conn = subscriber(&mut w, "t");
    for (qos, payload) in [(AtLeastOnce, "1"), (ExactlyOnce, "2"), (AtLeastOnce, "3"), (ExactlyOnce, "4")] {
        publish(&mut w, qos, payload);
    }
    w.send(conn, &Packet::Pubrec(ack(2)));
    w.run(Input::Closed { conn });
    publish(&mut w, AtLeastOnce, "5");
    publish(&mut w, AtLeastOnce, "6");
    let mut connect = durable(false);
    connect.properties.receive_maximum = NonZeroU16::new(2);
    let (conn, sent) = resume_as(&mut w, World::admitted("s"), connect);
    assert_eq!(sent, ["pubrel 2", "1 dup"]);
    w.send(conn, &Packet::Pubcomp(ack(2)));
    w.send(conn, &Packet::Puback(ack(1)));
    assert_eq!(got(&mut w, conn), ["3 dup", "4 dup"]);
    w.send(conn, &Packet::Pubrec(ack(4)));
    w.send(conn, &Packet::Puback(ack(3)));
    assert_eq!(got(&mut w, conn), ["pubrel 4", "5"]);
}

#[test]
fn what_has_become_too_large_is_counted_and_released() {
    let mut w = World::new();
    let conn = subscriber(&mut w, "t");
    let large = "x".repeat(200);
    publish(&mut w, ExactlyOnce, &large);
    publish(&mut w, ExactlyOnce, "small");
    w.run(Input::Closed { conn });
    publish(&mut w, ExactlyOnce, &large);
    let mut connect = durable(false);
    connect.properties.maximum_packet_size = NonZeroU32::new(100);
    assert_eq!(resume_as(&mut w, World::admitted("s"), connect).1, ["small dup", "pubrel 1"]);
    assert_eq!(w.core.stats.dropped[&DropReason::Subscriber(Dropped::TooLarge)], 2);
}

/// The messages were queued while the old token allowed them.
#[test]
fn a_session_is_given_nothing_that_its_new_token_does_not_allow() {
    let mut w = World::new();
    let conn = subscriber(&mut w, "t");
    subscribe(&mut w, conn, "news", AtLeastOnce);
    publish(&mut w, AtLeastOnce, "sent before");
    publish(&mut w, ExactlyOnce, "needs a release");
    w.run(Input::Closed { conn });
    publish(&mut w, AtLeastOnce, "waits");
    post(&mut w, Publish { topic: "news".into(), ..message(AtLeastOnce, "for it") });
    assert_eq!(resume_as(&mut w, only_news(), durable(false)).1, ["for it", "pubrel 2"]);
    assert_eq!(w.core.stats.dropped[&DropReason::Subscriber(Dropped::Forbidden)], 3);
    assert_eq!(in_shard(&w, "s").expect("it is kept").subscriptions, [("news".into(), 1)]);
}

/// The connection ends after the first page of retained messages was requested, and before the SUBACK for another
/// filter.
#[test]
fn retained_messages_that_had_yet_to_come_come_over_the_next_connection() {
    let mut w = world(three());
    let conn = subscriber(&mut w, "t");
    assert_eq!(reads(&w.flush()), ["t"]);
    let mut effects = w.subscribe(conn, "u", AtLeastOnce);
    effects.extend(w.step(Input::Closed { conn }));
    w.settle(effects);
    let (conn, _) = w.connecting_as(World::admitted("s"), durable(false));
    assert_eq!(reads(&w.flush()), ["t"], "one at a time");
    assert_eq!(reads(&w.run(Input::Retained { conn, filter: "t", page: Page::default() })), ["u"]);
    w.connecting_as(World::admitted("s"), durable(false));
    assert_eq!(reads(&w.flush()), ["u"], "the first filter is done");
}

#[test]
fn p6_a_publish_that_was_not_released_is_known_at_the_next_connection() {
    let mut w = World::new();
    w.peer_wants("t");
    let (conn, _) = first(&mut w);
    let publish = |dup| Packet::Publish(Box::new(Publish { dup, ..message(ExactlyOnce, "x") }));
    assert_eq!(batches(&w.send(conn, &publish(false))), [(1, 1)]);
    w.run(Input::Closed { conn });
    let (conn, _) = w.connecting_as(World::admitted("s"), durable(false));
    assert_eq!(got(&mut w, conn), NOTHING, "the peer has yet to accept the message");
    w.run(Input::Accepted { from: PEER, through: 1 });
    assert_eq!(w.send(conn, &publish(true)), []);
    assert_eq!(got(&mut w, conn), ["session present", "pubrec"]);
}

#[test]
fn p6_a_publish_that_is_repeated_after_its_node_has_died_is_queued_once() {
    let mut w = World::new();
    away(&mut w, "t");
    let connect = Connect { client_id: "q".into(), ..durable(false) };
    let publish = |payload, dup| Packet::Publish(Box::new(Publish { dup, ..message(ExactlyOnce, payload) }));
    let (conn, _) = w.connecting_as(World::admitted("q"), connect.clone());
    w.send(conn, &publish("a", false));
    w.fail_over();
    let (conn, _) = resume_as(&mut w, World::admitted("q"), connect);
    w.send(conn, &publish("a", true));
    w.send(conn, &Packet::Pubrel(ack(5)));
    w.send(conn, &publish("b", false));
    assert_eq!(got(&mut w, conn), ["pubrec", "pubcomp", "pubrec"]);
    assert_eq!(resume(&mut w).1, ["a", "b"]);
}

/// After 0x97 (Quota exceeded), the application would send the message again, as a new one.
#[test]
fn p6_a_repeated_publish_that_meets_a_full_queue_has_an_unknown_outcome_and_its_client_stays() {
    let mut w = World::new();
    w.shard.limits.most.messages = 1;
    w.shard.limits.when_full = WhenFull::Refuse;
    away(&mut w, "t");
    let connect = Connect { client_id: "q".into(), ..durable(false) };
    let publish = |payload, dup| Packet::Publish(Box::new(Publish { dup, ..message(ExactlyOnce, payload) }));
    let (conn, _) = w.connecting_as(World::admitted("q"), connect.clone());
    w.send(conn, &publish("a", false));
    w.fail_over();
    let (conn, _) = resume_as(&mut w, World::admitted("q"), connect);
    w.send(conn, &publish("a", true));
    assert_eq!(got(&mut w, conn), ["refused 0x80"]);
    w.send(conn, &publish("b", false));
    assert_eq!(got(&mut w, conn), ["refused 0x97"]);
    assert_eq!(resume(&mut w).1, ["a"]);
}

/// MQTT 3.1.1 has no Receive Maximum: if a client publishes too much, the core stops reading.
#[test]
fn what_an_earlier_connection_is_owed_neither_blocks_nor_ends_the_next_one() {
    let mut w = World::new();
    w.peer_wants("t");
    let connect = Connect { version: Version::V311, ..durable(false) };
    let (conn, _) = w.connecting_as(World::admitted("s"), connect.clone());
    for n in 1..=Settings::default().receive_maximum {
        let publish = Publish { packet_id: Some(id(n)), ..message(AtLeastOnce, "x") };
        w.packet(conn, Version::V311, &Packet::Publish(Box::new(publish)));
    }
    assert!(!w.core.wants_read(conn));
    w.run(Input::Closed { conn });
    let (conn, _) = w.connecting_as(World::admitted("s"), connect);
    w.pass(Duration::from_secs(1));
    w.pass(PUBLISH_TIMEOUT);
    w.run(Input::Accepted { from: PEER, through: 1 });
    assert_matches!(&w.sent(conn, Version::V311)[..], [Packet::Connack(it)] if it.session_present);
    assert!(w.core.wants_read(conn));
}

/// No connection waits for the barrier any more.
#[test]
fn whoever_subscribes_after_a_failed_barrier_has_the_others_told_again() {
    let mut w = World::new();
    let (conn, nonce) = first(&mut w);
    let effects = w.subscribe(conn, "t", QoS::ExactlyOnce);
    let [Effect::Subscribe { token: barrier, .. }, Effect::Persist(SubscriptionChanges { token, .. })] = effects[..]
    else {
        panic!("{effects:?}")
    };
    w.step(Input::Claim(ClaimEvent::Persisted { nonce, token, stored: true }));
    w.step(Input::Closed { conn });
    w.step(Input::Barrier { token: barrier, seen: false });
    let (other, _) = w.connect(Version::V5, "o");
    let effects = w.subscribe(other, "t", QoS::AtMostOnce);
    assert_matches!(effects[..], [Effect::Subscribe { .. }]);
    assert_eq!(w.sent(other, Version::V5), []);
}

#[test]
fn an_identifier_that_waits_for_its_answer_is_not_taken_again() {
    for unsubscribes in [false, true] {
        let mut w = World::new();
        let (conn, _) = w.connect(Version::V5, "c");
        assert_matches!(w.subscribe(conn, "t", QoS::AtMostOnce)[..], [Effect::Subscribe { .. }]);
        let unsubscribe = Unsubscribe { packet_id: id(1), filters: vec!["u".into()], user_properties: Vec::new() };
        match unsubscribes {
            true => w.packet(conn, Version::V5, &Packet::Unsubscribe(unsubscribe)),
            false => w.subscribe(conn, "u", QoS::AtMostOnce),
        };
        assert_eq!(w.sent(conn, Version::V5), [disconnect(ReasonCode::PROTOCOL_ERROR)]);
    }
}

/// A PUBREL would make the client forget the identifier, and take the repeated PUBLISH for a new message.
#[test]
fn p6_a_pubrec_that_comes_before_the_repeated_publish_is_not_answered() {
    for crashes in [false, true] {
        let mut w = World::new();
        subscriber(&mut w, "t");
        publish(&mut w, AtLeastOnce, "1");
        publish(&mut w, ExactlyOnce, "2");
        if crashes {
            w.fail_over();
        }
        let mut connect = durable(false);
        connect.properties.receive_maximum = NonZeroU16::new(1);
        let (conn, sent) = resume_as(&mut w, World::admitted("s"), connect);
        assert_eq!(sent, ["1 dup"]);
        w.send(conn, &Packet::Pubrec(ack(2)));
        w.send(conn, &Packet::Puback(ack(1)));
        assert_eq!(got(&mut w, conn), ["2 dup"]);
        w.send(conn, &Packet::Pubrec(ack(2)));
        w.send(conn, &Packet::Pubrec(ack(3)));
        assert_eq!(got(&mut w, conn), ["pubrel 2", "pubrel 3"], "an unknown identifier is still answered");
    }
}
