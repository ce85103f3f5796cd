//! Accounts, and how many namespaces they may have.

use axum::http::Method;
use rookery_metadata::Role;
use rookery_proto::admin::accounts_client::AccountsClient;
use serde_json::{Value, json};

use super::rest::ask_at_base;
use super::*;

/// The row "Namespaces per Account" of Cloudflare's limits, as an administrator sets it.
#[tokio::test]
async fn an_account_may_hold_as_many_namespaces_as_it_is_told() {
    let world = World::new().await;
    let mut accounts = AccountsClient::new(world.channel.clone());
    let mut update = async |account: &str, preset: &str, max_namespaces| {
        let (account, preset) = (account.to_owned(), preset.to_owned());
        let message = admin::UpdateAccountRequest { account, preset, max_namespaces, ..<_>::default() };
        accounts.update(world.ask(message)).await.map(tonic::Response::into_inner)
    };
    let changed = update("", "standard", None).await.unwrap();
    assert_eq!((changed.name.as_str(), changed.max_namespaces), ("default", 100));
    assert_eq!(update(&changed.id, "beta", None).await.unwrap().max_namespaces, 3);
    for name in ["a", "b", "c"] {
        world.create_namespace(name, "").await.unwrap();
    }
    assert_eq!(world.create_namespace("d", "").await.unwrap_err().code(), Code::ResourceExhausted);
    assert_eq!(update("", "", Some(4)).await.unwrap().max_namespaces, 4);
    world.create_namespace("d", "").await.unwrap();

    for (preset, max_namespaces) in [("", None), ("beta", Some(5)), ("generous", None)] {
        assert_eq!(update("", preset, max_namespaces).await.unwrap_err().code(), Code::InvalidArgument, "{preset}");
    }
    assert_eq!(update(&"f".repeat(32), "beta", None).await.unwrap_err().code(), Code::NotFound);
}

#[tokio::test]
async fn who_is_good_for_one_account_sees_that_one_and_changes_none() {
    let world = World::new().await;
    let own = World::token_of(&world.metadata, Scope::Account(AccountId(2))).await;
    let mut accounts = AccountsClient::new(world.channel.clone());
    let names = |reply: tonic::Response<admin::ListAccountsReply>| {
        reply.into_inner().accounts.into_iter().map(|account| account.name).collect::<Vec<_>>()
    };
    assert_eq!(names(accounts.list(world.ask(<_>::default())).await.unwrap()), ["default", "other"]);
    assert_eq!(names(accounts.list(ask_as(&own, <_>::default())).await.unwrap()), ["other"]);
    let message = admin::UpdateAccountRequest { preset: "standard".into(), ..<_>::default() };
    assert_eq!(accounts.update(ask_as(&own, message)).await.unwrap_err().code(), Code::PermissionDenied);
}

#[tokio::test]
async fn a_second_account_is_created_used_and_deleted() {
    let world = World::with_broker().await;
    let mut accounts = AccountsClient::new(world.channel.clone());
    let create = admin::CreateAccountRequest { name: "acme".into(), request_id: "a".repeat(32), ..<_>::default() };
    let made = accounts.create(world.ask(create.clone())).await.unwrap().into_inner();
    assert_eq!((made.name.as_str(), made.max_namespaces), ("acme", 100));
    assert_eq!(
        accounts.create(world.ask(create.clone())).await.unwrap().into_inner(),
        made,
        "a retry makes no second one"
    );

    let token = admin::CreateTokenRequest { name: "owner".into(), account: made.id.clone(), ..<_>::default() };
    let owner = world.tokens().create(world.ask(token)).await.unwrap().into_inner().secret;
    let namespace = admin::CreateNamespaceRequest { name: "plant".into(), ..<_>::default() };
    let namespace = world.namespaces().create(ask_as(&owner, namespace)).await.unwrap().into_inner();
    assert_eq!(namespace.account, made.id);
    let seen = world.namespaces().list(ask_as(&owner, <_>::default())).await.unwrap().into_inner().namespaces;
    assert_eq!(seen, [namespace]);

    let delete = |account: &str| admin::DeleteAccountRequest { account: account.into(), ..<_>::default() };
    assert_eq!(accounts.create(ask_as(&owner, create)).await.unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(accounts.delete(ask_as(&owner, delete(&made.id))).await.unwrap_err().code(), Code::PermissionDenied);
    let holds = accounts.delete(world.ask(delete(&made.id))).await.unwrap_err();
    assert!(holds.message().contains("still holds namespace plant"), "{holds}");
    let namespace = admin::DeleteNamespaceRequest { namespace: "plant".into(), ..<_>::default() };
    world.namespaces().delete(ask_as(&owner, namespace)).await.unwrap();
    accounts.delete(world.ask(delete(&made.id))).await.unwrap();
    assert_eq!(accounts.list(ask_as(&owner, <_>::default())).await.unwrap_err().code(), Code::Unauthenticated);

    let records = world.audit(&world.token, 0, 0).await.unwrap().records;
    let of_accounts = records.iter().filter(|it| it.action.ends_with("account") && it.subject == "acme");
    let told: Vec<_> = of_accounts.map(|it| format!("{} {}: {}", it.who, it.action, it.outcome)).collect();
    let expected = [
        "test create account: done",
        "owner create account: refused",
        "owner delete account: refused",
        "test delete account: refused",
        "test delete account: done",
    ];
    assert_eq!((told, &records[2].created), (expected.map(String::from).to_vec(), &made.id));
}

#[tokio::test]
async fn accounts_over_rest_and_the_first_one_stays() {
    let world = World::new().await;
    let made = world.done(ask_at_base(Method::POST, "/accounts", json!({"name": "acme", "preset": "beta"}))).await;
    assert_eq!((&made["name"], &made["max_namespaces"]), (&json!("acme"), &json!(3)));
    for wrong in [json!({"name": " "}), json!({"name": "a", "preset": "beta", "max_namespaces": 1})] {
        assert_eq!(world.rest(ask_at_base(Method::POST, "/accounts", wrong)).await.0, 400);
    }
    let (new, first) = (made["id"].as_str().unwrap(), AccountId(1).to_string());
    for (id, status) in [(new, 200), (new, 404), (&first, 409), ("acme", 400)] {
        let (found, answer) = world.rest(ask_at_base(Method::DELETE, &format!("/accounts/{id}"), Value::Null)).await;
        assert_eq!(found, status, "{answer}");
    }
}

#[tokio::test]
async fn the_refused_calls_of_one_tenant_keep_those_of_no_other_out_of_the_audit_log() {
    let world = World::with_broker().await;
    for (account, calls) in [(1, 70), (2, 1)] {
        let viewer = world.with_role(Role::Viewer, Scope::Account(AccountId(account)), None).await;
        for _ in 0..calls {
            let delete = admin::DeleteNamespaceRequest { namespace: format!("n{account}"), ..<_>::default() };
            world.call(&viewer).run(resources::namespaces::actions::delete, delete).await.unwrap_err();
        }
    }
    let records = world.audit(&world.token, 0, 0).await.unwrap().records;
    let count = |subject: &str| records.iter().filter(|it| it.subject == subject).count();
    assert!(count("n1") < 70 && count("n2") == 1, "{records:?}");
}
