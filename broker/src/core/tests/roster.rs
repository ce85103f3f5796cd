//! What administrators see of clients, and how they disconnect them.

use rookery_shard::worker_api::{ClientKey, ClientsWanted, Kicked, KickedSession, SeenClient};

use super::*;

fn key(client: &str) -> ClientKey {
    (B, client.into())
}

fn listed(w: &World, wanted: &ClientsWanted) -> (Vec<String>, Option<ClientKey>) {
    let found = w.core.list_clients(wanted);
    (found.clients.iter().map(|client| client.key.1.to_string()).collect(), found.up_to)
}

fn described(w: &World, client: &str) -> Option<SeenClient> {
    w.core.describe_client(&key(client)).clients.pop()
}

fn whys(w: &World, client: &str) -> Vec<(String, Option<u8>)> {
    let ended = w.core.describe_client(&key(client)).ended;
    ended.into_iter().map(|connection| (connection.why, connection.reason)).collect()
}

fn kick(w: &mut World, client: &str, session: bool) -> Vec<Effect> {
    w.step(Input::Kick { ticket: 8, client: &key(client), session })
}

/// A client with a session that outlives its connection.
fn durable(w: &mut World, client: &str) -> ConnKey {
    let mut connect = Connect::new(Version::V5, client);
    connect.properties.session_expiry = Some(100);
    let (conn, _) = w.connecting_as(World::admitted(client), connect);
    w.sent(conn, Version::V5);
    conn
}

#[test]
fn connected_clients_are_listed_in_parts() {
    let mut w = World::new();
    for client in ["b", "d", "a"] {
        w.connect(Version::V5, client);
    }
    durable(&mut w, "c");
    let away = durable(&mut w, "away");
    w.step(Input::Closed { conn: away });
    w.connect_to(BrokerId(10), Version::V311, "a");
    let part = |after, most| ClientsWanted { after, most, ..ClientsWanted::default() };
    let (first, up_to) = listed(&w, &part(None, 3));
    assert_eq!((first, up_to.clone()), (vec!["a".into(), "b".into(), "c".into()], Some(key("c"))));
    let (rest, _) = listed(&w, &part(up_to, 3));
    assert_eq!(rest, ["d", "a"]);
    let seen = described(&w, "c").unwrap();
    assert_eq!(seen.session_expiry, 100);
    let only = ClientsWanted { brokers: vec![BrokerId(10)], most: 9, ..ClientsWanted::default() };
    assert_eq!(listed(&w, &only), (vec!["a".into()], None));
}

#[test]
fn a_client_is_described_with_its_subscriptions_and_its_past() {
    let mut w = World::new();
    w.step(Input::Tick);
    let conn = w.subscribed("a", "t/+", QoS::AtLeastOnce);
    w.now = w.now + Duration::from_secs(5);
    w.packet(conn, Version::V5, &disconnect(ReasonCode::NORMAL_DISCONNECTION));
    w.step(Input::Closed { conn });
    let (conn, _) = w.connect(Version::V5, "a");
    w.step(Input::Closed { conn });
    let conn = w.subscribed("a", "t/+", QoS::AtLeastOnce);
    let seen = described(&w, "a").unwrap();
    let connection = seen.connection.unwrap();
    assert_eq!(
        (connection.from, &*connection.version, &*connection.transport),
        (([127, 0, 0, 1], 9).into(), "5.0", "mqtt")
    );
    assert_eq!((seen.since, &*seen.credential), (UnixMillis(1_005_000), "jti-a"));
    assert_eq!((seen.subscribed, seen.subscriptions), (1, vec![("t/+".into(), 1)]));
    let ended = w.core.describe_client(&key("a")).ended;
    assert_eq!((ended[1].began, ended[1].ended), (UnixMillis(1_000_000), UnixMillis(1_005_000)));
    w.step(Input::CloseAll { reason: ReasonCode::SERVER_SHUTTING_DOWN });
    w.step(Input::Closed { conn });
    assert_eq!(described(&w, "a"), None);
    let whys = whys(&w, "a");
    assert_eq!(whys[0], ("the node stops serving".to_owned(), Some(0x8b)));
    assert_eq!((whys[1].1, whys[2].clone()), (None, ("the client disconnected".to_owned(), Some(0))));
}

#[test]
fn a_kicked_client_is_told_so_and_keeps_its_session() {
    let mut w = World::new();
    assert_eq!(kick(&mut w, "a", false), [Effect::Kicked { ticket: 8, kicked: Kicked::default() }]);
    let conn = durable(&mut w, "a");
    let effects = kick(&mut w, "a", false);
    assert_eq!(w.sent(conn, Version::V5), [disconnect(ReasonCode::ADMINISTRATIVE_ACTION)]);
    let kept = effects.iter().any(|e| matches!(e, Effect::Release { leave: Leave { keep: Some(_), .. }, .. }));
    assert!(kept, "{effects:?}");
    let kicked = Kicked { disconnected: true, session: KickedSession::Kept };
    assert_eq!(effects.last(), Some(&Effect::Kicked { ticket: 8, kicked }));
    w.settle(effects);
    w.run(Input::Closed { conn });
    assert_eq!(
        kick(&mut w, "a", false),
        [Effect::Kicked { ticket: 8, kicked: Kicked::default() }],
        "it is away already"
    );
    assert!(sessions::in_shard(&w, "a").is_some());
    assert_eq!(whys(&w, "a")[0].1, Some(0x98));
}

#[test]
fn a_session_is_ended_with_its_connection() {
    let mut w = World::new();
    durable(&mut w, "a");
    let effects = kick(&mut w, "a", true);
    let ended = effects.iter().any(|e| matches!(e, Effect::Release { leave: Leave { keep: None, .. }, .. }));
    assert!(ended, "{effects:?}");
    let kicked = Kicked { disconnected: true, session: KickedSession::Ended };
    assert_eq!(effects.last(), Some(&Effect::Kicked { ticket: 8, kicked }));
    assert_eq!(described(&w, "a"), None);
}

#[test]
fn a_session_without_a_connection_ends_when_its_shard_agrees() {
    let mut w = World::new();
    let conn = durable(&mut w, "a");
    w.run(Input::Closed { conn });
    let answer = |session| [Effect::Kicked { ticket: 8, kicked: Kicked { disconnected: false, session } }];
    let effects = w.step(Input::Evict { ticket: 8, client: &key("a") });
    let [Effect::Claim(ClaimRequest { nonce, .. })] = effects[..] else { panic!("{effects:?}") };
    let refused = ClaimEvent::Refused { broker: B, client: "a".into(), nonce, why: ClaimRefusal::Unavailable };
    assert_eq!(w.run(Input::Claim(refused)), answer(KickedSession::Refused));
    assert!(sessions::in_shard(&w, "a").is_some());
    assert_eq!(w.run(Input::Evict { ticket: 8, client: &key("a") }), answer(KickedSession::Ended));
    assert_eq!(sessions::in_shard(&w, "a"), None);
    assert!(w.shard.state().is_empty(), "the claim is not kept");
}
