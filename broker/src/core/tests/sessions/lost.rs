//! Sessions whose state was lost with their node.

use super::*;

/// A client returns. Only these subscriptions are left, in the session's shard.
fn back_to(w: &mut World, subscriptions: &[(&str, u64)]) -> (ConnKey, Vec<Effect>) {
    let (conn, nonce) = w.claiming_by(durable(false));
    w.step(granted(nonce, 2, true, Some(ELSEWHERE)));
    w.step(Input::Fetched { conn, reply: Fetched::Gone });
    let subscriptions = subscriptions.iter().map(|(filter, options)| ((*filter).into(), *options)).collect();
    (conn, w.step(Input::Claim(ClaimEvent::Recalled { nonce, subscriptions: Some(subscriptions) })))
}

#[test]
fn where_identifiers_of_qos_2_may_be_in_use_it_begins_anew() {
    let mut w = World::new();
    let (conn, effects) = back_to(&mut w, &[("a", 1), ("b", 2)]);
    let [Effect::Persist(changes)] = &effects[..] else { panic!("{effects:?}") };
    assert_eq!(
        changes.changes,
        [("a".into(), None), ("b".into(), None)],
        "its shard forgets what the client will not know"
    );
    assert!(!connack(&mut w, conn));
    // It published, and subscribed to nothing.
    let (conn, effects) = back_to(&mut World::new(), &[]);
    assert_eq!(effects, [], "{conn:?}");
}

#[test]
fn what_may_have_been_delivered_before_is_not_delivered_twice() {
    let mut w = World::new();
    let (conn, effects) = back_to(&mut w, &[("t", 1)]);
    let [Effect::Subscribe { token, .. }] = effects[..] else { panic!("{effects:?}") };
    w.step(Input::Barrier { token, seen: true });
    assert!(connack(&mut w, conn));
    let mut send = |n, dup| {
        let publish =
            Publish { dup, topic: "x".into(), qos: QoS::ExactlyOnce, packet_id: Some(id(n)), ..Publish::default() };
        w.packet(conn, Version::V5, &Packet::Publish(Box::new(publish)));
        match &w.sent(conn, Version::V5)[..] {
            [Packet::Pubrec(ack)] => ack.reason,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(send(5, true), ReasonCode::UNSPECIFIED_ERROR, "nobody knows");
    assert_eq!(send(6, false), ReasonCode::NO_MATCHING_SUBSCRIBERS);
    assert_eq!(send(6, true), ReasonCode::SUCCESS, "it is known");
    assert_eq!(send(7, true), ReasonCode::NO_MATCHING_SUBSCRIBERS, "its first try has not come");
}
