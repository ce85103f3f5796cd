//! Resumed sessions with unfinished work of their earlier connections.

use rookery_storage::retained::Page;

use super::super::retained::{three, world};
use super::*;
use crate::mqtt::codec::Unsubscribe;

fn reads(effects: &[Effect]) -> Vec<&str> {
    let mut filters = Vec::new();
    for effect in effects {
        if let Effect::ReadRetained { filter, .. } = effect {
            filters.push(filter.as_ref());
        }
    }
    filters
}

/// The connection ends after the first page of retained messages was requested, and before the SUBACK for another
/// filter.
#[test]
fn retained_messages_that_had_yet_to_come_come_over_the_next_connection() {
    let mut w = world(three());
    let (conn, nonce) = first(&mut w);
    subscribe(&mut w, conn, nonce, "t");
    assert_eq!(reads(&w.flush()), ["t"]);
    w.subscribe(conn, "u", QoS::AtLeastOnce);
    w.step(Input::Closed { conn });
    let Fetched::Described(filters) = ask(&mut w, &asked(false, 2)) else { panic!("it is kept") };
    let (conn, nonce) = w.claiming_by(durable(false));
    let home = Some(here(&w));
    w.step(granted(nonce, 2, true, home));
    assert!(connack(&mut w, conn));
    assert_eq!(reads(&w.flush()), ["t"], "one at a time");
    w.step(Input::Retained { conn, filter: "t", page: Page::default() });
    assert_eq!(reads(&w.flush()), ["u"]);

    let mut new = world(three());
    new.core.worker = WorkerId(1);
    let (conn, nonce) = new.claiming_by(durable(false));
    new.step(granted(nonce, 2, true, home));
    let effects = new.step(Input::Fetched { conn, reply: Fetched::Described(filters) });
    for effect in effects {
        let Effect::Subscribe { token, .. } = effect else { panic!("{effect:?}") };
        new.step(Input::Barrier { token, seen: true });
    }
    new.step(Input::Fetched { conn, reply: Fetched::Gone });
    assert!(connack(&mut new, conn));
    assert_eq!(reads(&new.flush()), ["t"], "also where the session moves to");
}

/// MQTT 3.1.1 has no Receive Maximum: if a client publishes too much, the core stops reading. Publishes of an earlier
/// connection are never acknowledged, and must not block the next connection for ever.
#[test]
fn a_publisher_goes_on_when_what_it_published_before_is_accepted() {
    let mut w = World::new();
    w.peer_wants("t");
    let connect = || Connect { version: Version::V311, ..durable(false) };
    let (conn, nonce) = w.claiming_by(connect());
    w.step(granted(nonce, 1, false, None));
    for n in 1..=Settings::default().receive_maximum {
        let publish =
            Publish { topic: "t".into(), qos: QoS::AtLeastOnce, packet_id: Some(id(n)), ..Publish::default() };
        w.packet(conn, Version::V311, &Packet::Publish(Box::new(publish)));
    }
    assert!(!w.core.wants_read(conn));
    let sent = batches(&w.flush());
    w.step(Input::Closed { conn });
    let (conn, nonce) = w.claiming_by(connect());
    let home = Some(here(&w));
    w.step(granted(nonce, 2, true, home));
    assert!(!w.core.wants_read(conn));
    let mut woken = Vec::new();
    w.core.take_dirty(&mut woken);
    woken.clear();
    w.step(Input::Accepted { from: PEER, through: sent.last().expect("a batch").0 });
    w.core.take_dirty(&mut woken);
    assert!(w.core.wants_read(conn) && woken.contains(&conn), "somebody must look at its socket again");
}

/// No connection waits for the barrier any more, but the subscription remains.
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
    assert!(matches!(effects[..], [Effect::Subscribe { .. }]), "{effects:?}");
    assert_eq!(w.sent(other, Version::V5), []);
}

#[test]
fn an_identifier_that_waits_for_its_answer_is_not_taken_again() {
    for unsubscribes in [false, true] {
        let mut w = World::new();
        let (conn, _) = w.connect(Version::V5, "c");
        assert!(matches!(w.subscribe(conn, "t", QoS::AtMostOnce)[..], [Effect::Subscribe { .. }]));
        let unsubscribe = Unsubscribe { packet_id: id(1), filters: vec!["u".into()], user_properties: Vec::new() };
        match unsubscribes {
            true => w.packet(conn, Version::V5, &Packet::Unsubscribe(unsubscribe)),
            false => w.subscribe(conn, "u", QoS::AtMostOnce),
        };
        assert_eq!(w.sent(conn, Version::V5), [disconnect(ReasonCode::PROTOCOL_ERROR)]);
    }
}

/// Without space for a copy, a lost answer would mean a lost queue.
#[test]
fn a_state_of_which_no_copy_can_be_kept_is_not_given() {
    let mut w = World::new();
    let (conn, nonce) = first(&mut w);
    subscribe(&mut w, conn, nonce, "t");
    w.step(Input::Closed { conn });
    w.core.moves.fill_given(w.now);
    assert_eq!(ask(&mut w, &asked(true, 2)), Fetched::Unreachable);
    assert!(matches!(ask(&mut w, &asked(false, 2)), Fetched::Described(_)), "it is still here");
    w.now = w.now + Duration::from_secs(31);
    assert!(matches!(ask(&mut w, &asked(true, 2)), Fetched::State(_)), "older copies have made room");
}
