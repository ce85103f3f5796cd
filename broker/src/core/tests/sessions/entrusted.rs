//! Sessions that a worker begins to keep without having served them.

use rookery_shard::worker_api::{SavedSession, SessionOffer};

use super::*;
use crate::core::{CopyCursor, Entrusted, Whereabouts};

fn session() -> KeptSession {
    KeptSession { broker: B, client: "s".into(), session: ID }
}

/// A saved session with one message in its queue.
fn saved() -> SavedSession {
    let mut w = World::at(2, 1);
    let (conn, nonce) = first(&mut w);
    subscribe(&mut w, conn, nonce, "t");
    w.step(Input::Closed { conn });
    let (from, _) = w.connect(Version::V5, "p");
    publish(&mut w, from, "queued", 1);
    let saved = w.core.save(None, 1 << 20);
    assert_eq!(w.core.save(Some(&(B, "s".into())), 1 << 20), []);
    let [saved] = &saved[..] else { panic!("{saved:?}") };
    assert_eq!((&*saved.client, saved.session, &saved.subscriptions[..]), ("s", ID, &[("t".into(), 2)][..]));
    saved.clone()
}

fn entrust(w: &mut World, state: Whereabouts) -> Vec<Effect> {
    let (subscriptions, admitted) = (vec![("t".into(), 2)], World::admitted("s"));
    let effects = w.step(Input::Entrust {
        ticket: 7,
        entrusted: Entrusted { session: session(), admitted, subscriptions, state },
    });
    let [Effect::Subscribe { token, .. }] = &effects[..] else { panic!("{effects:?}") };
    w.step(Input::Barrier { token: *token, seen: true })
}

const KEPT: Effect = Effect::Entrusted { ticket: 7, kept: true };

/// The packets for the returning client, beginning with CONNACK.
fn back(w: &mut World, epoch: u64) -> Vec<(String, bool)> {
    let (conn, nonce) = w.claiming_by(durable(false));
    let home = Some(here(w));
    w.step(granted(nonce, epoch, true, home));
    payloads(w, conn)
}

#[test]
fn a_session_from_disk_has_its_queue_and_goes_on_queueing() {
    let mut w = World::new();
    let state = Whereabouts::Here(saved().state, Duration::from_secs(60));
    assert_eq!(entrust(&mut w, state), [KEPT]);
    assert_eq!((w.core.connections(), w.core.parked()), (0, 1));
    assert_eq!(w.step(Input::Home { session: &session(), epoch: Some(Epoch(5)) }), []);
    let (from, _) = w.connect(Version::V5, "p");
    publish(&mut w, from, "new", 1);
    assert_eq!(back(&mut w, 6), [("queued".into(), false), ("new".into(), false)]);
}

#[test]
fn what_a_worker_is_not_the_home_of_it_lets_go() {
    let mut w = World::new();
    for state in [Whereabouts::Lost(None), Whereabouts::At(ELSEWHERE)] {
        assert_eq!(entrust(&mut w, state), [KEPT]);
        let left = w.step(Input::Home { session: &session(), epoch: None });
        assert!(matches!(&left[..], [Effect::Unsubscribe { .. }]), "{left:?}");
        assert_eq!((w.core.parked(), w.core.awaited(B, &"s".into())), (0, None));
    }
    // Nor does it keep a session if a live node does not know all of its subscriptions.
    let (subscriptions, admitted) = (vec![("t".into(), 2)], World::admitted("s"));
    let entrusted = Entrusted { session: session(), admitted, subscriptions, state: Whereabouts::Lost(None) };
    let effects = w.step(Input::Entrust { ticket: 7, entrusted });
    let [Effect::Subscribe { token, .. }] = &effects[..] else { panic!("{effects:?}") };
    let left = w.step(Input::Barrier { token: *token, seen: false });
    assert!(left.contains(&Effect::Entrusted { ticket: 7, kept: false }), "{left:?}");
    assert_eq!((w.core.connections(), w.core.parked()), (0, 0));
}

/// A stopping node still has the state. No client can resume the session before the state has arrived. Then come the
/// messages that arrived in the meantime.
#[test]
fn the_state_of_a_node_that_stops_is_asked_for_once_this_is_the_home() {
    let mut w = World::new();
    assert_eq!(entrust(&mut w, Whereabouts::At(ELSEWHERE)), [KEPT]);
    assert_eq!(ask(&mut w, &asked(false, 6)), Fetched::Awaits(ELSEWHERE));
    let effects = w.step(Input::Home { session: &session(), epoch: Some(Epoch(5)) });
    let [Effect::Fetch { conn, home: ELSEWHERE, asked }] = &effects[..] else { panic!("{effects:?}") };
    assert_eq!((asked.take, asked.epoch), (true, Epoch(5)));
    let (from, _) = w.connect(Version::V5, "p");
    publish(&mut w, from, "new", 1);
    w.step(Input::Fetched { conn: *conn, reply: Fetched::State(saved().state) });
    assert_eq!(back(&mut w, 6), [("queued".into(), false), ("new".into(), false)]);
}

/// The client connects here while the old home stops and hands over its sessions. Its shard refuses to make this worker
/// the home again, because the client is served here.
#[test]
fn a_client_that_returns_during_the_handover_is_not_locked_out() {
    let mut w = World::new();
    let (conn, nonce) = w.claiming_by(durable(false));
    w.step(granted(nonce, 2, true, Some(ELSEWHERE)));
    assert_eq!(entrust(&mut w, Whereabouts::At(ELSEWHERE)), [KEPT]);
    let effects = w.step(Input::Fetched { conn, reply: Fetched::Described(vec![("t".into(), 2)]) });
    let token = effects.iter().find_map(|effect| match effect {
        Effect::Subscribe { token, .. } => Some(*token),
        _ => None,
    });
    w.step(Input::Barrier { token: token.expect("the connection subscribes"), seen: true });
    w.step(Input::Fetched { conn, reply: Fetched::State(saved().state) });
    w.step(Input::Home { session: &session(), epoch: None });
    assert_eq!(w.core.awaited(B, &"s".into()), None);
    w.step(Input::Closed { conn });
    back(&mut w, 6);
}

#[test]
fn no_publish_is_taken_before_the_sessions_of_this_node_have_a_home() {
    let mut w = World::new();
    w.core.interest_complete = false;
    w.step(Input::AwaitHomes(true));
    let (from, _) = w.connect(Version::V5, "p");
    w.step(Input::InterestComplete);
    assert!(!w.core.wants_read(from));
    w.step(Input::AwaitHomes(false));
    assert!(w.core.wants_read(from));
}

/// The old home returns with the state on its disk, while the session is kept here without its state.
#[test]
fn what_was_on_a_disk_is_taken_until_the_client_has_been_here() {
    for was_here in [false, true] {
        let mut w = World::new();
        assert_eq!(entrust(&mut w, Whereabouts::Lost(Some(ELSEWHERE))), [KEPT]);
        w.step(Input::Home { session: &session(), epoch: Some(Epoch(5)) });
        let (from, _) = w.connect(Version::V5, "p");
        publish(&mut w, from, "new", 1);
        if was_here {
            back(&mut w, 6);
        }
        let at = Home { worker: WorkerId(7), ..ELSEWHERE };
        let offer = SessionOffer { session: session(), at, from: ELSEWHERE, to: Some(WorkerId(0)) };
        let effects = w.step(Input::Offered { ticket: 7, offer: &offer });
        if was_here {
            assert_eq!(effects, [Effect::Entrusted { ticket: 7, kept: false }]);
            continue;
        }
        let [KEPT, Effect::Fetch { conn, home, .. }] = &effects[..] else { panic!("{effects:?}") };
        assert_eq!(*home, at);
        w.step(Input::Fetched { conn: *conn, reply: Fetched::State(saved().state) });
        assert_eq!(back(&mut w, 6), [("queued".into(), false), ("new".into(), false)]);
    }
}

/// The sessions that a worker gives to a backup.
fn copied(w: &World) -> Vec<SavedSession> {
    let (mut all, mut next) = (Vec::new(), Some(CopyCursor::START));
    while let Some(from) = next {
        let (some, after) = w.core.copy(from);
        all.extend(some);
        next = after;
    }
    all
}

/// The restored cluster sends the unacknowledged messages to the client, whether it was connected during the backup or
/// not.
#[test]
fn a_copy_of_a_session_has_its_queue() {
    let mut old = World::at(2, 1);
    let (conn, nonce) = first(&mut old);
    subscribe_at(&mut old, conn, nonce, "t", QoS::AtLeastOnce);
    let (from, _) = old.connect(Version::V5, "p");
    publish(&mut old, from, "sent", 1);
    let served = copied(&old);
    old.step(Input::Closed { conn });
    publish(&mut old, from, "queued", 2);
    let parked = copied(&old);
    for (copies, expected) in [(served, &["sent"][..]), (parked, &["sent", "queued"][..])] {
        let [copy] = &copies[..] else { panic!("{copies:?}") };
        assert_eq!(copy.subscriptions, [("t".into(), 1)]);
        let mut w = World::new();
        assert_eq!(entrust(&mut w, Whereabouts::Here(copy.state.clone(), Duration::ZERO)), [KEPT]);
        assert_eq!(w.step(Input::Home { session: &session(), epoch: Some(Epoch(5)) }), []);
        let came: Vec<String> = back(&mut w, 6).into_iter().map(|(payload, _)| payload).collect();
        assert_eq!(came, expected);
    }
}

/// The client uses more packet identifiers after the backup.
#[test]
fn a_session_with_a_subscription_of_qos_2_is_not_copied() {
    let mut old = World::at(2, 1);
    let (conn, nonce) = first(&mut old);
    subscribe(&mut old, conn, nonce, "t");
    assert_eq!(copied(&old), []);
}
