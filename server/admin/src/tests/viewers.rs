//! A viewer sees no path of any URL.

use std::fmt::Debug;

use rookery_base::clock::UnixMillis;
use rookery_metadata::{LoginFrom, Role, RulesChange};

use super::*;
use crate::resources::ingest::actions as ingests;
use crate::resources::{brokers, hubs, logins};

pub(super) const SECRET: &str = "s3cret";

fn has_secret(reply: &impl Debug) -> bool {
    format!("{reply:?}").contains(SECRET)
}

/// What the nodes say about the refused connections of any hub.
pub(super) fn refusals() -> Bytes {
    let reason = format!("the connect handler has answered with status 404: Cannot POST /{SECRET}");
    let (from, connection, user) = (([127, 0, 0, 1], 1).into(), String::new(), String::new());
    let refusal = rookery_hubs::Refusal { at: UnixMillis(0), node: NodeId(1), from, connection, user, reason };
    rookery_hubs::report_of(refusal)
}

#[tokio::test]
async fn however_the_url_of_a_hook_is_written() {
    let world = World::with_broker().await;
    let viewer = world.with_role(Role::Viewer, Scope::All, None).await;
    for url in [r"https://hook.example\s3cret", r"https://hook.example\a@s3cret", "https://hook.example/a@s3cret"] {
        let (namespace, broker, on_publish_url) = ("demo".into(), "hello".into(), Some(url.into()));
        let update = admin::UpdateBrokerRequest { namespace, broker, on_publish_url, ..<_>::default() };
        world.brokers().update(world.ask(update)).await.unwrap();
        let describe = admin::DescribeBrokerRequest { namespace: "demo".into(), broker: "hello".into() };
        let seen = world.call(&viewer).run(brokers::actions::describe, describe).await.unwrap();
        assert_eq!(seen.on_publish_url, "https://hook.example/...");
    }
}

#[tokio::test]
async fn in_an_ingest_and_its_errors() {
    let world = World::with_nodes(&["a"]).await;
    let viewer = world.with_role(Role::Viewer, Scope::All, None).await;
    let destination = Some(ingest::Destination {
        url: format!("s3://bucket/{SECRET}"),
        endpoint: format!("https://store.example/{SECRET}"),
        access_key_id: "id".into(),
        secret_access_key: "key".into(),
        ..<_>::default()
    });
    let create = ingest::ChangeIngestRequest { destination, ..new_ingest("i", "") };
    world.call(&world.token).run(ingests::create, create).await.unwrap();
    for (token, may_see) in [(&world.token, true), (&viewer, false)] {
        let one = world.call(token).run(ingests::describe, ingest_named("i")).await.unwrap();
        let all = world.call(token).run(ingests::list, ingest_named("")).await.unwrap();
        assert_eq!([has_secret(&one), has_secret(&one.nodes), has_secret(&all)], [may_see; 3]);
    }
}

#[tokio::test]
async fn in_a_login_and_in_the_answer_of_an_event_handler() {
    let world = World::with_nodes(&["1"]).await;
    let viewer = world.with_role(Role::Viewer, Scope::All, None).await;
    let (namespace, broker) = ("demo".to_owned(), "hello".to_owned());
    let describe = admin::DescribeLoginRequest { namespace: namespace.clone(), broker: broker.clone() };
    let keys = world.call(&viewer).run(
        resources::keys::actions::public_keys,
        admin::PublicKeysRequest { namespace: namespace.clone(), broker: broker.clone() },
    );
    let keys = view::View::value(&keys.await.unwrap()).to_string();
    let (issuer, audience) = (format!("https://id.example/{SECRET}"), "fleet".to_owned());
    let login = admin::SetLoginRequest { namespace, broker, keys, issuer, audience, ..<_>::default() };
    world.call(&world.token).run(logins::actions::set, login).await.unwrap();
    // The same rules, as if the keys had been fetched.
    let state = world.metadata.view();
    let broker = state.find_broker("demo", "hello").unwrap().id;
    let mut rules = state.login(broker).unwrap().rules.clone();
    let LoginFrom::Tokens(tokens) = &mut rules.from else { panic!("no key set") };
    tokens.url = Some(format!("https:/id.example/{SECRET}?a://b"));
    let set = CommandBody::Rules(RulesChange::SetLogin { broker, rules: Some(rules) });
    world.metadata.propose(set).await.unwrap().1.into_result().unwrap();
    let seen = world.call(&viewer).run(logins::actions::describe, describe).await.unwrap();
    assert_eq!(
        [seen.keys_url, seen.issuer, seen.audience],
        ["https://id.example/...", "https://id.example/...", "fleet"]
    );

    world.call(&world.token).run(hubs::actions::create, hub_named("chat")).await.unwrap();
    assert!(has_secret(&world.call(&world.token).run(hubs::actions::refusals, hub_named("chat")).await));
    let seen = world.call(&viewer).run(hubs::actions::refusals, hub_named("chat")).await;
    assert!(!has_secret(&seen) && format!("{seen:?}").contains("status 404"), "{seen:?}");
}
