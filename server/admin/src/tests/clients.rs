//! Lists, describes and disconnects clients. Node 1 knows `dev-7`, and node 2 does not answer.

use axum::http::Method;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, Epoch};
use rookery_proto::admin::clients_client::ClientsClient;
use rookery_shard::worker_api::{
    ClientsAsked, ClientsFound, EndedConnection, Kicked, KickedSession, SeenClient, SeenConnection, TracedStep,
};
use serde_json::{Value, json};

use super::rest::{ask, get};
use super::*;

const FROM: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 9);

/// What the nodes of the tests answer.
pub(super) fn answer(asked: &ClientsAsked) -> ClientsFound {
    let mut found = ClientsFound::default();
    match asked {
        ClientsAsked::List(wanted) => found.clients.extend(wanted.brokers.first().map(|broker| seen(*broker))),
        ClientsAsked::Describe((broker, client)) if &**client == "dev-7" => {
            found.clients.push(seen(*broker));
            let ended = |n| EndedConnection {
                node: NodeId(1),
                from: FROM,
                credential: "JTI".into(),
                user: String::new(),
                began: UnixMillis(n),
                ended: UnixMillis(n + 1),
                reason: None,
                why: "lost".into(),
            };
            found.ended.extend((0..10).rev().map(ended));
        }
        ClientsAsked::Kick { client: (_, client), session } => match &**client {
            "dev-7" => found.kicked = Kicked { disconnected: true, session: KickedSession::Kept },
            "away" if *session => found.kicked.session = KickedSession::Ended,
            "away" => found.kicked.session = KickedSession::Kept,
            "stuck" => found.kicked.session = KickedSession::Refused,
            _ => {}
        },
        ClientsAsked::Trace(wanted) => {
            let client = wanted.client.as_deref().unwrap_or("any").to_owned();
            found.steps.push(step(&client, wanted.filter.as_deref().unwrap_or("any")));
        }
        ClientsAsked::Receivers { topic, .. } => found.steps.push(step("dev-7", topic)),
        ClientsAsked::LookUp(_)
        | ClientsAsked::Describe(_)
        | ClientsAsked::Traffic(_)
        | ClientsAsked::Partitions(_) => {}
    }
    found
}

fn step(client: &str, topic: &str) -> TracedStep {
    let (at, node, message, detail) = (UnixMillis(1000), NodeId(1), String::new(), String::new());
    TracedStep { at, node, message, client: client.into(), topic: topic.into(), step: "sent".into(), detail }
}

fn seen(broker: BrokerId) -> SeenClient {
    let connection = SeenConnection { from: FROM, transport: "mqtts".into(), version: "5.0".into(), keep_alive: 60 };
    SeenClient {
        key: (broker, "dev-7".into()),
        node: NodeId(1),
        epoch: Epoch(1),
        connection: Some(connection),
        since: UnixMillis(1000),
        credential: "JTI".into(),
        session_expiry: 0,
        queued: 3,
        queued_bytes: 30,
        user: "ann".into(),
        owner: None,
        permissions: None,
        unacknowledged: 0,
        subscribed: 1,
        subscriptions: vec![("a/#".into(), 0b101)],
    }
}

#[tokio::test]
async fn clients_are_listed_and_described_even_if_a_node_is_silent() {
    let world = World::with_nodes(&["1", "2"]).await;
    let listed = world.done(get("/demo/brokers/hello/clients?limit=5&prefix=dev")).await;
    let client = &listed["clients"][0];
    assert_eq!((&client["client_id"], &client["broker"]), (&json!("dev-7"), &json!("hello")));
    assert_eq!((&client["state"], &client["node"]), (&json!("connected"), &json!("1")));
    assert_eq!((&listed["absent"], &listed["next"]), (&json!(["2"]), &json!("")));
    let client = world.done(get("/demo/brokers/hello/clients/dev-7")).await;
    assert_eq!(client["subscriptions"], json!([{"filter": "a/#", "qos": 1}]));
    let connects = client["connects"].as_array().unwrap();
    assert_eq!((connects.len(), &connects[0]["ended_on"]), (10, &Value::Null), "the open one counts");
    assert_eq!(connects[1]["reason"], "lost");
    let (status, unknown) = world.rest(get("/demo/brokers/hello/clients/dev%2F8")).await;
    assert_eq!(status, 404);
    let message = unknown["errors"][0]["message"].as_str().unwrap().to_owned();
    assert!(message.contains("\"dev/8\"") && message.contains("may be at 2"), "{message}");
}

#[tokio::test]
async fn a_disconnected_client_is_reported_as_it_is() {
    let world = World::with_nodes(&["1", "2"]).await;
    let kick = |rest: &str| ask(Method::DELETE, &format!("/demo/brokers/hello/clients/{rest}"), Value::Null);
    assert_eq!(world.done(kick("dev-7")).await, json!({"disconnected": true, "session_ended": false}));
    let ended = world.done(kick("away?session=true")).await;
    assert_eq!(ended, json!({"disconnected": false, "session_ended": true}));
    for (client, status) in [("away", 409), ("stuck", 503), ("nobody", 404)] {
        assert_eq!(world.rest(kick(client)).await.0, status, "{client}");
    }
}

#[tokio::test]
async fn an_account_sees_its_own_clients_only() {
    let world = World::with_nodes(&["1", "2"]).await;
    let mut clients = ClientsClient::new(world.channel.clone());
    let other = World::token_of(&world.metadata, Scope::Account(AccountId(2))).await;
    let own = World::token_of(&world.metadata, Scope::Account(AccountId(1))).await;
    let all = admin::ListClientsRequest::default;
    assert_eq!(clients.list(ask_as(&other, all())).await.unwrap().into_inner().clients, []);
    assert_eq!(clients.list(ask_as(&own, all())).await.unwrap().into_inner().clients.len(), 1);
    let (namespace, broker, client_id) = ("demo".to_owned(), "hello".to_owned(), "dev-7".to_owned());
    let kick = admin::KickClientRequest { namespace, broker, client_id, session: false };
    assert_eq!(clients.kick(ask_as(&other, kick)).await.unwrap_err().code(), Code::NotFound);
    let lone = admin::ListClientsRequest { broker: "hello".into(), ..all() };
    assert_eq!(clients.list(ask_as(&own, lone)).await.unwrap_err().code(), Code::InvalidArgument);
}

#[tokio::test]
async fn a_trace_goes_on_with_its_number() {
    let world = World::with_nodes(&["1", "2"]).await;
    let trace = |rest: &str| get(&format!("/demo/brokers/hello/trace{rest}"));
    let begun = world.done(trace("?client_id=dev-7&topic=a%2F%23")).await;
    let step = &begun["steps"][0];
    assert_eq!((&step["client_id"], &step["topic"], &begun["absent"]), (&json!("dev-7"), &json!("a/#"), &json!(["2"])));
    let number = begun["trace"].as_str().unwrap();
    assert_eq!(world.done(trace(&format!("?trace={number}"))).await["trace"], number);
    assert_eq!(world.done(trace("?publish=a")).await["steps"][0]["topic"], "a");
    for wrong in ["?topic=a%2F%23%2Fb", "?publish=%23", "?publish=a&topic=a", "?trace=x"] {
        assert_eq!(world.rest(trace(wrong)).await.0, 400, "{wrong}");
    }
}
