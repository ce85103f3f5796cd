//! What a broker's clients can make a worker hold and do (P12).

use super::*;

const OTHER: BrokerId = BrokerId(10);

/// The filter whose levels are `+` where `shape` has a bit.
fn shaped(shape: u128, levels: u32) -> String {
    (0..levels).map(|bit| if shape >> bit & 1 == 1 { "+/" } else { "a/" }).chain(["end"]).collect()
}

fn suback(w: &mut World, conn: ConnKey, filter: &str) -> ReasonCode {
    if let [Effect::Subscribe { token, .. }] = w.subscribe(conn, filter, QoS::AtMostOnce)[..] {
        w.step(Input::Barrier { token, seen: true });
    }
    let [Packet::Suback(answer)] = &w.sent(conn, Version::V5)[..] else { panic!("no suback") };
    answer.reasons[0]
}

#[test]
fn the_shapes_of_a_brokers_filters_are_bounded() {
    let mut w = World::new();
    let (conn, other) = (w.connect(Version::V5, "c").0, w.connect_to(OTHER, Version::V5, "o").0);
    let refused = (0..100).find(|shape| suback(&mut w, conn, &shaped(*shape, 126)) == ReasonCode::QUOTA_EXCEEDED);
    let refused = shaped(refused.expect("one is refused"), 126);
    assert_eq!(suback(&mut w, conn, &format!("$share/g/{refused}")), ReasonCode::QUOTA_EXCEEDED);
    for fits in [shaped(1, 126).replace('a', "b"), format!("{}+", "a/".repeat(150))] {
        assert_eq!(suback(&mut w, conn, &fits), ReasonCode::SUCCESS);
    }
    assert_eq!(suback(&mut w, other, &refused), ReasonCode::SUCCESS);
}

#[test]
fn costly_topics_make_the_publishers_of_their_own_broker_wait() {
    let mut w = World::new();
    (0..1024).for_each(|shape| w.peer_wants(&shaped(shape, 10)));
    let (conn, other) = (w.connect(Version::V5, "c").0, w.connect_to(OTHER, Version::V5, "o").0);
    for n in 0..100 {
        w.publish(conn, &format!("{}{n}", "a/".repeat(10)), None);
    }
    let before = w.core.stats.publishes_received;
    assert!(before < 100 && !w.core.wants_read(conn), "{before}");
    w.publish(other, "a", None);
    assert_eq!(w.core.stats.publishes_received, before + 1);
    for _ in 0..10 {
        w.step(Input::Tick);
    }
    assert_eq!((w.core.stats.publishes_received, w.core.wants_read(conn)), (101, true));
}

#[test]
fn usual_topics_never_wait() {
    let mut w = World::new();
    (0..16).for_each(|shape| w.peer_wants(&shaped(shape, 4)));
    let (conn, _) = w.connect(Version::V5, "c");
    for n in 0..5000 {
        w.publish(conn, &format!("a/a/a/a/{n}"), None);
    }
    assert_eq!(w.core.stats.publishes_received, 5000);
}

#[test]
fn aliases_and_the_properties_of_a_connect_are_held_for_the_connection() {
    let mut w = World::new();
    let mut connect = Connect::new(Version::V5, "c");
    connect.properties.user_properties = vec![Default::default(); 1000];
    let (conn, nonce) = w.claiming_by(connect);
    let held = |w: &World| w.core.holding(conn).expect("open").bytes;
    assert!(held(&w) > 1000 * size_of::<(String, String)>());
    w.grant("c", nonce, 1);
    assert_eq!(w.core.holding(conn), Some(Holding { broker: Some(B), bytes: 0 }));
    for alias in [1, 2, 3, 3] {
        let topic = format!("{alias}{}", "x".repeat(9999));
        let publish = Publish { topic, topic_alias: Some(alias), ..Publish::default() };
        w.packet(conn, Version::V5, &Packet::Publish(Box::new(publish)));
    }
    assert_eq!(held(&w) / 10_000, 4, "three aliases, and the last topic");
}
