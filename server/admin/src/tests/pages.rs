//! Every list has pages.

use rookery_base::ids::PushId;
use rookery_metadata::{Name, PushChange, PushTarget};
use rookery_proto::admin::accounts_client::AccountsClient;
use rookery_proto::admin::hubs_client::HubsClient;
use rookery_proto::admin::push_subscriptions_client::PushSubscriptionsClient;
use rookery_proto::ingest::IngestRequest;
use rookery_proto::ingest::ingests_client::IngestsClient;

use super::*;

/// At least three rows in each list.
async fn filled() -> World {
    let world = World::with_broker().await;
    let id = world.metadata.view().find_broker("demo", "hello").unwrap().id;
    for (n, name) in [(3, "c"), (4, "a"), (5, "b")] {
        World::token_of(&world.metadata, Scope::All).await;
        let (url, filter) = ("https://push.example".into(), "t".into());
        let (target, named) =
            (PushTarget { url, dead_letter_topic: None, attempts: 2, ..<_>::default() }, Name::parse(name).unwrap());
        for command in [
            CommandBody::CreateAccount { id: AccountId(n), name: name.into(), max_namespaces: 1 },
            CommandBody::Push(PushChange::Create {
                id: PushId(n),
                broker: id,
                name: named,
                filter,
                target,
                paused: false,
            }),
        ] {
            world.metadata.propose(command).await.unwrap().1.into_result().unwrap();
        }
        let call = || world.call(&world.token);
        let account = AccountId(n).to_string();
        let namespace = admin::CreateNamespaceRequest { name: name.into(), account, ..<_>::default() };
        call().run(resources::namespaces::actions::create, namespace).await.unwrap();
        let (namespace, broker, jtis) = ("demo".into(), "hello".into(), vec![name.into()]);
        let revoke = admin::RevokeRequest { namespace, broker, jtis, ..<_>::default() };
        call().run(resources::credentials::actions::revoke, revoke).await.unwrap();
        call().run(resources::hubs::actions::create, hub_named(name)).await.unwrap();
        call().run(resources::ingest::actions::create, new_ingest(name, "/data")).await.unwrap();
        let key = ingest::CreateKeyRequest { ingest: Some(ingest_named("c")), ..<_>::default() };
        call().run(resources::ingest::actions::keys::create_key, key).await.unwrap();
    }
    world
}

#[tokio::test]
async fn the_pages_of_each_list_make_up_the_whole_list() {
    let world = filled().await;
    macro_rules! check {
        ($client:ident.$method:ident($request:path { $($field:ident: $text:literal),* }).$rows:ident) => {{
            let page = async |after: String, most| {
                let mut request = <$request>::default();
                (request.after, request.most) = (after, most);
                $(request.$field = $text.into();)*
                let reply = $client::new(world.channel.clone()).$method(world.ask(request)).await.unwrap().into_inner();
                (reply.$rows, reply.next)
            };
            let ((whole, end), (mut rows, mut next)) = (page(String::new(), 0).await, page(String::new(), 2).await);
            assert!(whole.len() > 2 && end.is_empty() && rows.len() == 2, stringify!($rows));
            while !next.is_empty() {
                let (more, after) = page(next, 2).await;
                assert!((1..=2).contains(&more.len()) && rows.len() < whole.len(), stringify!($rows));
                rows.extend(more);
                next = after;
            }
            assert_eq!(rows, whole);
            whole
        }};
    }
    check!(AccountsClient.list(admin::ListAccountsRequest {}).accounts);
    check!(NamespacesClient.list(admin::ListNamespacesRequest {}).namespaces);
    check!(TokensClient.list(admin::ListTokensRequest {}).tokens);
    check!(HubsClient.list(admin::HubRequest {}).hubs);
    check!(BrokersClient.list(admin::ListBrokersRequest { namespace: "demo" }).brokers);
    check!(
        BrokersClient
            .show_revocations(admin::ShowRevocationsRequest { namespace: "demo", broker: "hello" })
            .revocations
    );
    check!(
        PushSubscriptionsClient
            .list(admin::ListPushSubscriptionsRequest { namespace: "demo", broker: "hello" })
            .subscriptions
    );
    check!(IngestsClient.list(IngestRequest { namespace: "demo", broker: "hello" }).ingests);
    let keys = check!(IngestsClient.list_keys(IngestRequest { namespace: "demo", broker: "hello", name: "c" }).keys);
    assert!(keys.is_sorted_by_key(|key| &key.id));
}
