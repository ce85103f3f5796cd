//! A viewer sees no path of any URL.

use rookery_cluster::clock::UnixMillis;
use rookery_cluster::metadata::Role;
use rookery_ingest::status::Progress;

use super::*;
use crate::api::action::{DestinationFields, Hidden, IngestAction, IngestFields};
use crate::api::logins::LoginView;
use crate::api::reply::{HubReply, IngestReply, RefusalView};
use crate::features::hubs::Refusal;

const SECRET: &str = "s3cret";

fn has_secret(reply: &Reply) -> bool {
    format!("{reply:?}").contains(SECRET)
}

#[tokio::test]
async fn however_the_url_of_a_hook_is_written() {
    let world = World::at_latest_level().await;
    let viewer = world.with_role(Role::Viewer, Scope::All, None).await;
    for url in [r"https://hook.example\s3cret", r"https://hook.example\a@s3cret", "https://hook.example/a@s3cret"] {
        let (namespace, broker, on_publish_url) = ("demo".into(), "hello".into(), Some(url.into()));
        let update = admin::UpdateBrokerRequest { namespace, broker, on_publish_url, ..<_>::default() };
        world.brokers().update(world.ask(update)).await.unwrap();
        let describe = Action::DescribeBroker { broker: BrokerRef::parse("demo", "hello").unwrap() };
        let Ok(Reply::Broker(seen)) = world.run_as(&viewer, describe).await else { panic!("no broker") };
        assert_eq!(seen.on_publish.unwrap(), "https://hook.example/...");
    }
}

#[tokio::test]
async fn in_an_ingest_and_its_errors() {
    let world = World::at_latest_level().await;
    let viewer = world.with_role(Role::Viewer, Scope::All, None).await;
    let broker = || BrokerRef::parse("demo", "hello").unwrap();
    let destination = Some(DestinationFields {
        url: format!("s3://bucket/{SECRET}"),
        endpoint: format!("https://store.example/{SECRET}"),
        access_key_id: "id".into(),
        secret_access_key: Hidden("key".into()),
        ..<_>::default()
    });
    let create = IngestAction::Create(Box::new(IngestFields { destination, ..<_>::default() }));
    let made = world.run_as(&world.token, create.on(broker(), "i").unwrap()).await.unwrap();
    for action in [IngestAction::Describe.on(broker(), "i").unwrap(), Action::ListIngests(broker())] {
        assert!(has_secret(&world.run_as(&world.token, action.clone()).await.unwrap()));
        assert!(!has_secret(&world.run_as(&viewer, action).await.unwrap()));
    }
    let Reply::Ingest(IngestReply::One { record, .. }) = made else { panic!("no ingest") };
    let failed = Progress { error: format!("cannot write {SECRET}/segments/1"), ..<_>::default() };
    let status = IngestReply::One { record, first_key: None, nodes: vec![("a".into(), Some(failed))] };
    assert!(!has_secret(&Reply::Ingest(status).for_viewers()));
}

#[test]
fn in_a_login_and_in_the_answer_of_an_event_handler() {
    let (issuer, audience) = (format!("https://id.example/{SECRET}"), "fleet".to_owned());
    let login = LoginView { keys_url: format!("https:/id.example/{SECRET}?a://b"), issuer, audience, ..<_>::default() };
    let Reply::Login(seen) = Reply::Login(login).for_viewers() else { panic!("no login") };
    assert_eq!(
        [seen.keys_url, seen.issuer, seen.audience],
        ["https://id.example/...", "https://id.example/...", "fleet"]
    );

    let refusal = Refusal {
        at: UnixMillis(0),
        node: NodeId(1),
        from: ([127, 0, 0, 1], 1).into(),
        connection: String::new(),
        user: String::new(),
        reason: format!("the connect handler has answered with status 404: Cannot POST /{SECRET}"),
    };
    let refusals = HubReply::Refusals(vec![RefusalView { refusal, node: "a".into() }], Vec::new());
    let seen = Reply::Hub(refusals).for_viewers();
    assert!(!has_secret(&seen) && format!("{seen:?}").contains("status 404"), "{seen:?}");
}
