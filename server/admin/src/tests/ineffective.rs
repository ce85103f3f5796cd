//! What would have no effect is refused.

use rookery_proto::admin::logins_client::LoginsClient;
use rookery_proto::admin::push_subscriptions_client::PushSubscriptionsClient;

use super::*;
use crate::resources::ingest::actions::keys::create_key;

async fn refusal_of_key(world: &World, scope: &str, filter: &str) -> String {
    let (scopes, topics) = (vec![scope.into()], vec![filter.into()]);
    let asked = ingest::CreateKeyRequest { ingest: Some(ingest_named("i")), scopes, topics, ..<_>::default() };
    world.call(&world.token).run(create_key, asked).await.unwrap_err().message
}

fn refused<T>(answer: Result<T, Status>, why: &str) {
    let Err(status) = answer else { panic!("accepted, instead of: {why}") };
    assert!(status.code() == Code::InvalidArgument && status.message().contains(why), "{status} instead of: {why}");
}

impl World {
    async fn issue_with_rights(&self, kind: &str, [both, publish, subscribe]: [&str; 3]) -> Result<(), Status> {
        let list = |filter: &str| filter.split_terminator(' ').map(str::to_owned).collect();
        let issue = admin::IssueRequest {
            namespace: "demo".into(),
            broker: "hello".into(),
            r#type: kind.into(),
            topic_acl: both.into(),
            publish: list(publish),
            subscribe: list(subscribe),
            ..<_>::default()
        };
        self.brokers().issue(self.ask(issue)).await.map(drop)
    }

    async fn update_hello(&self, update: admin::UpdateBrokerRequest) -> Result<(), Status> {
        let update = admin::UpdateBrokerRequest { namespace: "demo".into(), broker: "hello".into(), ..update };
        self.brokers().update(self.ask(update)).await.map(drop)
    }
}

#[tokio::test]
async fn rights_that_give_nothing() {
    let world = World::with_broker().await;
    for kind in ["TOKEN", "PASSWORD"] {
        refused(world.issue_with_rights(kind, ["", "a $SYS/#", ""]).await, "only the broker publishes");
        for filter in ["a/%u/#", "%c", "dev-%c/x", "a/{clientid}", "a/$clientid/#"] {
            for acl in [[filter, "", ""], ["", filter, ""], ["", "", filter]] {
                refused(world.issue_with_rights(kind, acl).await, "${clientid}");
            }
        }
        for acl in [["$SYS/#", "", ""], ["", "$SYSTEM/# a/${clientid} caf%c3%a9 100%", "$SYS/#"]] {
            world.issue_with_rights(kind, acl).await.unwrap();
        }
    }
    for (filter, why) in [("$SYS", "only the broker publishes"), ("a/%u", "${clientid}")] {
        let (namespace, broker, url) = ("demo".into(), "hello".into(), "http://127.0.0.1:1/".into());
        let login = admin::SetLoginRequest { namespace, broker, url, publish: vec![filter.into()], ..<_>::default() };
        refused(LoginsClient::new(world.channel.clone()).set(world.ask(login)).await, why);
        assert!(refusal_of_key(&world, "ingest", filter).await.contains(why));
    }
    assert!(refusal_of_key(&world, "metrics", "a/#").await.contains("scope ingest"));
}

#[tokio::test]
async fn filters_that_select_nothing() {
    let world = World::with_broker().await;
    for (filter, why) in [
        ("a/%u", "no variables"),
        ("a/${clientid}", "no variables"),
        ("$SYS/#", "only the broker publishes"),
        ("$share/g/a", "shared subscription"),
    ] {
        let update = admin::UpdateBrokerRequest { on_publish_topics: vec![filter.into()], ..<_>::default() };
        refused(world.update_hello(update).await, why);
    }
    let push = admin::CreatePushSubscriptionRequest {
        namespace: "demo".into(),
        broker: "hello".into(),
        name: "p".into(),
        filter: "a/%c".into(),
        url: "http://127.0.0.1:1/".into(),
        ..<_>::default()
    };
    refused(PushSubscriptionsClient::new(world.channel.clone()).create(world.ask(push)).await, "no variables");
}

#[tokio::test]
async fn a_revocation_list_among_authorities() {
    let world = World::with_broker().await;
    let own = admin::UpdateBrokerRequest { client_ca: "own".into(), ..<_>::default() };
    world.update_hello(own).await.unwrap();
    let state = world.metadata.view();
    let auth = state.client_auth(state.find_broker("demo", "hello").unwrap().id).unwrap();
    let authority = &auth.authority.as_ref().unwrap().certificates;
    let upload = |client_ca| world.update_hello(admin::UpdateBrokerRequest { client_ca, ..<_>::default() });
    upload(authority.clone()).await.unwrap();
    let list = "-----BEGIN X509 CRL-----\nMAA=\n-----END X509 CRL-----\n";
    refused(upload(format!("{authority}{list}")).await, "revocation list");
}
