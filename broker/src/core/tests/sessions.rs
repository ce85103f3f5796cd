//! Sessions that outlive their connections: their shard queues for them until they are resumed or end.

use std::assert_matches;

use rookery_base::limits::WhenFull;
use rookery_shard::ClaimKey;
use rookery_shard::worker_api::{SeenClient, SubscriptionChanges};

use super::*;
use crate::mqtt::codec::QoS::{AtLeastOnce, AtMostOnce, ExactlyOnce};
use crate::mqtt::codec::Will;

mod backlogs;
mod births;
mod dropped;
mod imported;
mod repeated;
mod resumed;
mod shared;

const NOTHING: [&str; 0] = [];

/// The CONNECT of the client `s`, whose session lasts for 100 seconds.
pub(super) fn durable(clean_start: bool) -> Connect {
    let mut connect = Connect::new(Version::V5, "s");
    connect.clean_start = clean_start;
    connect.properties.session_expiry = Some(100);
    connect
}

/// The first connection of the session.
pub(super) fn first(w: &mut World) -> (ConnKey, Nonce) {
    let (conn, nonce) = w.connecting_as(World::admitted("s"), durable(false));
    assert_eq!(got(w, conn), ["new session"]);
    (conn, nonce)
}

/// The first connection of the session, subscribed to `filter` at QoS 2.
pub(super) fn subscriber(w: &mut World, filter: &str) -> ConnKey {
    let (conn, _) = first(w);
    subscribe(w, conn, filter, ExactlyOnce);
    conn
}

/// Makes a session that is subscribed to `filter`, and has no connection.
fn away(w: &mut World, filter: &str) {
    let conn = subscriber(w, filter);
    w.run(Input::Closed { conn });
}

/// A further connection of the session, and what it gets after its CONNACK.
pub(super) fn resume(w: &mut World) -> (ConnKey, Vec<String>) {
    resume_as(w, World::admitted("s"), durable(false))
}

pub(super) fn resume_as(w: &mut World, admitted: Admitted, connect: Connect) -> (ConnKey, Vec<String>) {
    let (conn, _) = w.connecting_as(admitted, connect);
    w.settle(Vec::new());
    let mut sent = got(w, conn);
    assert_eq!(sent.remove(0), "session present");
    (conn, sent)
}

/// The client `s`, with a token that allows only the topic `news`.
fn only_news() -> Admitted {
    Admitted { acl: Arc::new(Acl::new(&[], &["news".into()], "s").expect("an acl")), ..World::admitted("s") }
}

pub(super) fn in_shard(w: &World, client: &str) -> Option<SeenClient> {
    w.shard.state().describe_session(&ClaimKey { broker: B, client: client.into() }, (NodeId(1), w.view.wall))
}

fn subscribe(w: &mut World, conn: ConnKey, filter: &str, qos: QoS) {
    let effects = w.subscribe(conn, filter, qos);
    w.perform(effects);
    assert_eq!(got(w, conn), ["suback"]);
}

fn unsubscribe(w: &mut World, conn: ConnKey, filter: &str) {
    w.send(
        conn,
        &Packet::Unsubscribe(Unsubscribe {
            packet_id: id(2),
            filters: vec![filter.into()],
            user_properties: Vec::new(),
        }),
    );
    assert_eq!(got(w, conn), ["unsuback"]);
}

/// A message on the topic `t`.
fn message(qos: QoS, payload: &str) -> Publish {
    let packet_id = (qos != AtMostOnce).then(|| id(5));
    Publish { topic: "t".into(), qos, packet_id, payload: payload.to_owned().into(), ..Publish::default() }
}

/// Another client connects, publishes and leaves. Returns the answer that it got.
fn post(w: &mut World, message: Publish) -> Vec<String> {
    let (conn, _) = w.connect(Version::V5, "p");
    w.send(conn, &Packet::Publish(Box::new(message)));
    let answer = got(w, conn);
    w.run(Input::Closed { conn });
    answer
}

pub(super) fn publish(w: &mut World, qos: QoS, payload: &str) -> Vec<String> {
    post(w, message(qos, payload))
}

fn ack(n: u16) -> Ack {
    Ack::new(id(n), ReasonCode::SUCCESS)
}

/// What a client has got since the last call. A message is its payload.
pub(super) fn got(w: &mut World, conn: ConnKey) -> Vec<String> {
    let brief = |packet| match packet {
        Packet::Publish(it) => format!("{}{}", String::from_utf8_lossy(&it.payload), if it.dup { " dup" } else { "" }),
        Packet::Connack(it) if it.reason.is_error() => format!("refused {:#x}", it.reason.value()),
        Packet::Connack(it) if it.session_present => "session present".into(),
        Packet::Connack(_) => "new session".into(),
        Packet::Puback(it) | Packet::Pubrec(it) if it.reason.is_error() => format!("refused {:#x}", it.reason.value()),
        Packet::Puback(_) => "puback".into(),
        Packet::Pubrec(_) => "pubrec".into(),
        Packet::Pubrel(it) => format!("pubrel {}", it.packet_id),
        Packet::Pubcomp(_) => "pubcomp".into(),
        Packet::Suback(it) if !it.reasons[0].is_error() => "suback".into(),
        Packet::Unsuback(it) if it.reasons == [ReasonCode::SUCCESS] => "unsuback".into(),
        other => panic!("{other:?}"),
    };
    w.sent(conn, Version::V5).into_iter().map(brief).collect()
}

#[test]
fn a_session_queues_without_a_connection_and_goes_on_at_any_node() {
    for elsewhere in [false, true] {
        let mut w = World::new();
        let conn = subscriber(&mut w, "t");
        publish(&mut w, AtLeastOnce, "acknowledged");
        publish(&mut w, AtLeastOnce, "a");
        assert_eq!(got(&mut w, conn), ["acknowledged", "a"]);
        w.send(conn, &Packet::Puback(ack(1)));
        w.run(Input::Closed { conn });
        assert_eq!((w.core.clients.len(), w.core.clients.claims()), (0, 0), "the worker keeps nothing");
        if elsewhere {
            w.fail_over();
        }
        assert_eq!(publish(&mut w, AtLeastOnce, "b"), ["puback"]);
        publish(&mut w, AtMostOnce, "not queued");
        let (conn, sent) = resume(&mut w);
        assert_eq!(sent, ["a dup", "b"]);
        publish(&mut w, AtLeastOnce, "c");
        publish(&mut w, AtMostOnce, "d");
        assert_eq!(got(&mut w, conn), ["c", "d"]);
    }
}

#[test]
fn a_session_whose_node_dies_keeps_its_subscriptions_and_unacknowledged_messages() {
    let mut w = World::new();
    let conn = subscriber(&mut w, "t");
    publish(&mut w, AtLeastOnce, "acknowledged");
    publish(&mut w, ExactlyOnce, "received");
    publish(&mut w, ExactlyOnce, "a");
    w.send(conn, &Packet::Pubrec(ack(2)));
    w.send(conn, &Packet::Puback(ack(1)));
    w.pass(Duration::from_secs(1));
    w.fail_over();
    let (conn, sent) = resume(&mut w);
    assert_eq!(sent, ["pubrel 2", "a dup"]);
    publish(&mut w, AtLeastOnce, "b");
    assert_eq!(got(&mut w, conn), ["b"]);
}

#[test]
fn p3_a_takeover_goes_on_with_the_session() {
    let mut w = World::new();
    let old = subscriber(&mut w, "t");
    publish(&mut w, AtLeastOnce, "a");
    assert_eq!(got(&mut w, old), ["a"]);
    assert_eq!(resume(&mut w).1, ["a dup"]);
    assert_eq!(w.sent(old, Version::V5), [disconnect(ReasonCode::SESSION_TAKEN_OVER)]);
}

#[test]
fn a_clean_start_and_its_expiry_end_a_session() {
    for clean_start in [true, false] {
        let mut w = World::new();
        away(&mut w, "t");
        publish(&mut w, AtLeastOnce, "a");
        w.pass(Duration::from_secs(99));
        assert_eq!(in_shard(&w, "s").expect("it is kept").queued, 1);
        if !clean_start {
            w.pass(Duration::from_secs(1));
        }
        let (conn, _) = w.connecting_as(World::admitted("s"), durable(clean_start));
        publish(&mut w, AtLeastOnce, "b");
        assert_eq!(got(&mut w, conn), ["new session"]);
    }
}

#[test]
fn after_an_unsubscribe_nothing_new_is_queued_and_begun_deliveries_go_on() {
    let mut w = World::new();
    let conn = subscriber(&mut w, "t");
    publish(&mut w, AtLeastOnce, "a");
    assert_eq!(got(&mut w, conn), ["a"]);
    unsubscribe(&mut w, conn, "t");
    w.run(Input::Closed { conn });
    publish(&mut w, AtLeastOnce, "b");
    assert_eq!(resume(&mut w).1, ["a dup"]);
}

#[test]
fn a_full_queue_drops_or_refuses_as_its_broker_says() {
    for (when_full, answer, queued) in [
        (WhenFull::DropNewest, "puback", ["a", "b"]),
        (WhenFull::DropOldest, "puback", ["b", "c"]),
        (WhenFull::Refuse, "refused 0x97", ["a", "b"]),
    ] {
        let mut w = World::new();
        w.shard.limits.most.messages = 2;
        w.shard.limits.when_full = when_full;
        away(&mut w, "t");
        publish(&mut w, AtLeastOnce, "a");
        publish(&mut w, AtLeastOnce, "b");
        assert_eq!(publish(&mut w, AtLeastOnce, "c"), [answer]);
        assert_eq!(resume(&mut w).1, queued);
        assert_eq!(w.core.stats.dropped.values().sum::<u64>(), u64::from(answer == "puback"));
    }
}

#[test]
fn suback_waits_for_the_shard() {
    let mut w = World::new();
    let (conn, _) = first(&mut w);
    let mut effects = w.subscribe(conn, "t", AtLeastOnce);
    let persist = effects.split_off(1);
    w.settle(effects);
    assert_eq!(got(&mut w, conn), NOTHING);
    w.settle(persist);
    assert_eq!(got(&mut w, conn), ["suback"]);
}

#[test]
fn what_the_shard_does_not_store_is_not_held() {
    let refused = |why, (nonce, token)| match why {
        ReasonCode::QUOTA_EXCEEDED => ClaimEvent::OverQuota { nonce, token },
        _ => ClaimEvent::Persisted { nonce, token, stored: false },
    };
    for why in [ReasonCode::QUOTA_EXCEEDED, ReasonCode::IMPLEMENTATION_SPECIFIC] {
        let mut w = World::new();
        let (conn, nonce) = first(&mut w);
        let effects = w.subscribe(conn, "t", QoS::ExactlyOnce);
        let [Effect::Subscribe { token: barrier, .. }, Effect::Persist(SubscriptionChanges { token, .. })] =
            effects[..]
        else {
            panic!("{effects:?}")
        };
        w.step(Input::Barrier { token: barrier, seen: true });
        let effects = w.step(Input::Claim(refused(why, (nonce, token))));
        let [Effect::Unsubscribe { .. }, Effect::Persist(SubscriptionChanges { changes, .. })] = &effects[..] else {
            panic!("{effects:?}")
        };
        assert_eq!(changes[..], [("t".into(), None)]);
        let sent = w.sent(conn, Version::V5);
        assert_matches!(&sent[..], [Packet::Suback(suback)] if suback.reasons == [why]);
    }
}

#[test]
fn a_filter_that_the_shard_cannot_store_is_refused_at_once() {
    let mut w = World::new();
    let (conn, _) = first(&mut w);
    assert_eq!(w.subscribe(conn, &"x".repeat(40_961), QoS::AtLeastOnce), []);
    let sent = w.sent(conn, Version::V5);
    assert_matches!(&sent[..], [Packet::Suback(suback)] if suback.reasons == [ReasonCode::TOPIC_FILTER_INVALID]);
}

#[test]
fn p3_a_grant_that_comes_after_its_revocation_serves_nobody() {
    let mut w = World::new();
    let (conn, nonce) = w.claiming_by(durable(false));
    w.step(Input::Claim(ClaimEvent::Revoked { broker: B, client: "s".into(), nonce, epoch: Epoch(1) }));
    w.grant("s", nonce, 1);
    let sent = w.sent(conn, Version::V5);
    assert_matches!(&sent[..], [Packet::Connack(c)] if c.reason.is_error());
}

fn kept(expiry: u32) -> Leave {
    Leave { keep: Some(Keep { expiry: Some(expiry), home: None }), fire_will: true }
}

#[test]
fn disconnect_may_change_the_expiry_and_says_whether_the_will_is_due() {
    for (reason, expiry, expected) in [
        (0x00, None, Leave { fire_will: false, ..kept(100) }),
        (0x04, Some(7), kept(7)),
        (0x00, Some(0), Leave { keep: None, fire_will: false }),
    ] {
        let mut w = World::new();
        let (conn, _) = first(&mut w);
        let mut goodbye = Disconnect::new(ReasonCode::from_u8(reason).expect("known"));
        goodbye.properties.session_expiry = expiry;
        let effects = w.packet(conn, Version::V5, &Packet::Disconnect(goodbye));
        let [.., Effect::Release { leave, .. }, Effect::Close { .. }] = effects[..] else { panic!("{effects:?}") };
        assert_eq!(leave, expected);
        w.settle(effects);
        assert_eq!(in_shard(&w, "s").map(|it| it.session_expiry), expected.keep.and_then(|keep| keep.expiry));
    }
    let mut w = World::new();
    let (conn, _) = w.connect(Version::V5, "s");
    let mut goodbye = Disconnect::new(ReasonCode::SUCCESS);
    goodbye.properties.session_expiry = Some(5);
    w.packet(conn, Version::V5, &Packet::Disconnect(goodbye));
    assert_eq!(w.sent(conn, Version::V5), [disconnect(ReasonCode::PROTOCOL_ERROR)]);
}

#[test]
fn a_delayed_will_is_published_unless_its_client_returns() {
    for returns in [false, true] {
        let mut w = World::new();
        let watcher = w.subscribed("w", "t", AtLeastOnce);
        let will = Will {
            topic: "t".into(),
            payload: "gone".into(),
            qos: AtLeastOnce,
            retain: false,
            delay: Some(10),
            properties: MessageProperties::default(),
        };
        let (conn, _) = w.connecting_as(World::admitted("s"), Connect { will: Some(will), ..durable(false) });
        w.run(Input::Closed { conn });
        w.pass(Duration::from_secs(9));
        assert_eq!(got(&mut w, watcher), NOTHING);
        if returns {
            resume(&mut w);
        }
        w.pass(Duration::from_secs(1));
        assert_eq!(got(&mut w, watcher).len(), usize::from(!returns));
    }
}

/// At QoS 1 the session has the first copy in its queue. At QoS 0 it has missed that, and gets the second one.
#[test]
fn r16_a_will_that_is_published_again_comes_once_to_a_session_that_resumes_in_between() {
    for qos in [AtMostOnce, AtLeastOnce] {
        let mut w = World::new();
        let stays = w.subscribed("a", "t", qos);
        away(&mut w, "t");
        let will = wills::will(qos, false);
        w.run(Input::Will { token: 1, broker: B, will: &will });
        let (conn, mut sent) = resume(&mut w);
        for token in [2, 3] {
            w.run(Input::Will { token, broker: B, will: &will });
        }
        sent.extend(got(&mut w, conn));
        assert_eq!(sent, ["gone"]);
        assert_eq!(got(&mut w, stays), ["gone"]);
    }
}

#[test]
fn no_will_is_published_without_a_lease() {
    let mut w = World::new();
    w.view.serving_until = w.now;
    let will = wills::will(AtLeastOnce, false);
    assert_eq!(w.step(Input::Will { token: 3, broker: B, will: &will }), [Effect::WillRefused { token: 3 }]);
}
