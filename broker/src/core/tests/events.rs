//! Client events: what a worker reports about its connections, and how it publishes the events of a shard.

use rookery_base::ids::GroupId;
use rookery_shard::worker_api::{ClientEvent, EventBatch, EventsPublished, Happened, Report};
use serde_json::{Value, json};

use super::*;

const SHARD: GroupId = GroupId(3);

pub(super) fn watched(client: &str) -> Admitted {
    let rights = ["#".to_owned(), "$events/#".to_owned()];
    let acl = Arc::new(Acl::new(&rights, &rights, client).expect("an acl"));
    Admitted {
        acl,
        settings: Arc::new(Settings { client_events: true, ..Settings::default() }),
        ..World::admitted(client)
    }
}

fn event(client: &str, happened: Happened) -> ClientEvent {
    ClientEvent { client: client.into(), epoch: Epoch(7), node: NodeId(1), connection: Bytes::new(), happened }
}

/// Has the worker publish the events with these numbers. Each is about a client that is named after its number.
fn publish(w: &mut World, numbers: impl Iterator<Item = u64>) -> Vec<Effect> {
    let events = numbers.map(|number| (number, event(&number.to_string(), Happened::NodeLost))).collect();
    w.step(Input::Events(&EventBatch { shard: SHARD, broker: B, events }))
}

fn answer(through: Option<u64>) -> [Effect; 1] {
    [Effect::EventsPublished(EventsPublished { shard: SHARD, broker: B, through })]
}

fn got(w: &mut World, conn: ConnKey) -> Vec<(String, Value)> {
    let event = |packet| match packet {
        Packet::Publish(it) => (it.topic, serde_json::from_slice(&it.payload).expect("JSON")),
        other => panic!("{other:?}"),
    };
    w.sent(conn, Version::V5).into_iter().map(event).collect()
}

fn clients(w: &mut World, conn: ConnKey) -> Vec<Value> {
    got(w, conn).into_iter().map(|(_, event)| event["client_id"].clone()).collect()
}

#[test]
fn p14_what_a_worker_reports_comes_back_in_the_events() {
    let (mut w, client) = (World::new(), "a/+#%\"b");
    w.step(Input::Tick);
    let s = w.subscribed("s", "$events/clients/+", QoS::AtLeastOnce);
    let conn = w.open();
    w.packet(
        conn,
        Version::V311,
        &Packet::Connect(Box::new(Connect { keep_alive: 30, ..Connect::new(Version::V311, client) })),
    );
    let effects = w.step(Input::Authenticated { conn, result: Ok(watched(client)) });
    let [Effect::Claim(claim)] = &effects[..] else { panic!("{effects:?}") };
    let effects = w.grant(client, claim.nonce, 7);
    let [Effect::Report { report: began, .. }] = &effects[..] else { panic!("{effects:?}") };
    w.now = w.now + Duration::from_secs(2);
    let revoked = ClaimEvent::Revoked { broker: B, client: client.into(), nonce: claim.nonce, epoch: Epoch(7) };
    let effects = w.step(Input::Claim(revoked));
    let [Effect::Report { report: ended, .. }, Effect::Release { .. }, ..] = &effects[..] else {
        panic!("{effects:?}")
    };

    let connection = claim.watched.clone().expect("it asks for events");
    let of = |report: &Report| ClientEvent {
        connection: connection.clone(),
        ..event(client, Happened::Reported(report.clone()))
    };
    let batch = EventBatch { shard: SHARD, broker: B, events: vec![(1, of(began)), (2, of(ended))] };
    assert_eq!(w.step(Input::Events(&batch)), answer(Some(2)));
    let expected = [
        json!({"event": "connected", "time_ms": 1_000_000, "session_present": false, "session_expiry": 0}),
        json!({"event": "disconnected", "time_ms": 1_002_000, "reason": "taken_over", "reason_code": 0x8e, "detail": "session taken over"}),
    ];
    let acl = json!({"publish": ["#", "$events/#"], "subscribe": ["#", "$events/#"], "deny": []});
    let common = json!({
        "client_id": client, "epoch": 7, "node": "1", "address": "127.0.0.1:9", "transport": "mqtt", "protocol": "3.1.1",
        "credential": format!("jti-{client}"), "keep_alive": 30, "user": null,
        "permissions": {"acls": [acl], "bounds": [], "truncated": false},
    });
    let expected = expected.map(|mut event| {
        common.as_object().into_iter().flatten().for_each(|(name, value)| event[name] = value.clone());
        ("$events/clients/a%2F%2B%23%25\"b".to_owned(), event)
    });
    assert_eq!(got(&mut w, s), expected);
}

#[test]
fn p14_events_that_are_published_again_come_once_and_in_order() {
    let (mut leader, mut next) = (World::new(), World::at(2, 0));
    let s = next.subscribed("s", "$events/#", QoS::AtLeastOnce);
    leader.peer_wants("$events/#");
    assert_eq!(publish(&mut leader, 1..=2), []);
    assert_eq!(publish(&mut leader, 1..=2), answer(None), "the first try is under way");
    let [Effect::Send { batch, .. }] = &leader.flush()[..] else { panic!("one batch") };
    let origin = origin(leader.core.incarnation, WorkerId(0));
    next.step(Input::Forwarded { origin, via: Via::Worker, runs: &batch.runs });
    assert_eq!(leader.step(Input::Accepted { from: PEER, through: 1 }), answer(Some(2)));
    assert_eq!(publish(&mut next, 1..=3), answer(Some(3)));
    next.step(Input::Forwarded { origin, via: Via::Worker, runs: &batch.runs });
    assert_eq!(clients(&mut next, s), ["1", "2", "3"]);
}

#[test]
fn p14_events_that_a_dead_node_did_not_accept_are_published_again() {
    let mut w = World::new();
    w.peer_wants("$share/g/$events/clients/+");
    assert_eq!(publish(&mut w, 1..=2), []);
    w.flush();
    assert_eq!(w.step(Input::Expired { holder: PEER }), answer(None));
    w.step(Input::Interest { token: 1, changes: &[InterestChange::Clear { holder: PEER }] });
    assert_eq!(publish(&mut w, 1..=2), answer(Some(2)));

    w.peer_wants("other");
    w.step(Input::Interest { token: 2, changes: &[InterestChange::Clear { holder: PEER }] });
    assert_eq!(publish(&mut w, 3..=3), answer(Some(3)));
    w.view.serving_until = w.now;
    assert_eq!(publish(&mut w, 4..=4), answer(None));
}

#[test]
fn no_client_can_forge_an_event() {
    let mut w = World::new();
    let (conn, nonce) = w.claiming_as(watched("p"), Connect::new(Version::V5, "p"));
    w.grant("p", nonce, 1);
    w.sent(conn, Version::V5);
    w.publish(conn, "$events/clients/x", Some(1));
    assert_eq!(w.sent(conn, Version::V5), [Packet::Puback(Ack::new(id(1), ReasonCode::NOT_AUTHORIZED))]);
}

#[test]
fn p14_a_session_whose_node_has_died_gets_each_event_once() {
    let mut w = World::new();
    sessions::subscriber(&mut w, "$events/#");
    w.fail_over();
    for last in [2, 3] {
        assert_eq!(publish(&mut w, 1..=last), [], "the shard has yet to commit them");
        assert_eq!(w.settle(Vec::new()), answer(Some(last)));
    }
    let (_, sent) = sessions::resume(&mut w);
    assert_eq!(sent.len(), 3, "{sent:?}");
}
