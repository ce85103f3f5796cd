//! The audit log has every change, and no secret.

use rookery_metadata::Role;
use rookery_proto::admin::audit_client::AuditClient;

use super::*;

impl World {
    pub(super) async fn audit(&self, token: &str, after: u64, limit: u32) -> Result<admin::ReadAuditReply, Status> {
        let read = admin::ReadAuditRequest { after, limit, ..<_>::default() };
        AuditClient::new(self.channel.clone()).read(ask_as(token, read)).await.map(tonic::Response::into_inner)
    }
}

/// The parts of a record that people look at.
fn told(record: &admin::AuditRecord) -> (&str, &str, &str, &str) {
    (&record.who, &record.action, &record.subject, &record.outcome)
}

#[tokio::test]
async fn what_was_done_and_refused_is_in_the_log() {
    let world = World::with_broker().await;
    let viewer = world.with_role(Role::Viewer, Scope::Account(AccountId(1)), None).await;
    let (namespace, broker) = ("demo".to_owned(), "hello".to_owned());
    let hook = Some("https://hook.example/s3cret".to_owned());
    let update = admin::UpdateBrokerRequest {
        namespace: namespace.clone(),
        broker: broker.clone(),
        on_publish_url: hook,
        expiration: Some(60),
        limits: [("retain".to_owned(), "off".to_owned())].into(),
        ..<_>::default()
    };
    world.brokers().update(world.ask(update)).await.unwrap();
    let issue = admin::IssueRequest {
        namespace: namespace.clone(),
        broker: broker.clone(),
        client_ids: vec!["till".into()],
        ..<_>::default()
    };
    let issued = world.brokers().issue(world.ask(issue.clone())).await.unwrap().into_inner().credentials.remove(0);
    assert_eq!(world.brokers().issue(ask_as(&viewer, issue)).await.unwrap_err().code(), Code::PermissionDenied);
    let jtis = vec![issued.token.clone(), "dev-7".into()];
    let revoke = admin::RevokeRequest { namespace, broker, jtis, request_id: "a".repeat(32) };
    for _ in 0..2 {
        world.brokers().revoke(world.ask(revoke.clone())).await.unwrap();
    }
    let gone = admin::DeleteBrokerRequest { namespace: "demo".into(), broker: "nobody".into(), ..<_>::default() };
    world.brokers().delete(world.ask(gone)).await.unwrap_err();
    world.create_namespace("demo", "").await.unwrap_err();
    let make = admin::CreateTokenRequest { name: "ci".into(), role: "user".into(), ..<_>::default() };
    let made = world.tokens().create(world.ask(make)).await.unwrap().into_inner();

    let read = world.audit(&world.token, 0, 0).await.unwrap();
    assert_eq!(
        read.records.iter().map(told).collect::<Vec<_>>(),
        [
            ("test", "create namespace", "demo", "done"),
            ("test", "create broker", "demo/hello", "done"),
            ("test", "update broker", "demo/hello", "done"),
            ("test", "issue credentials", "demo/hello", "done"),
            ("viewer", "issue credentials", "demo/hello", "refused"),
            ("test", "revoke credentials", "demo/hello", "done"),
            ("test", "delete broker", "demo/nobody", "refused"),
            ("test", "create namespace", "demo", "refused"),
            ("test", "create token", "ci", "done"),
        ]
    );
    let [_, _, update, issue, _, revoke, gone, _, token] = &read.records[..] else { panic!("{read:?}") };
    assert_eq!(update.details, "expiration=60s, on_publish, retain=off");
    assert_eq!(issue.details, format!("{} for client till", issued.jti));
    assert_eq!(revoke.details, format!("{}, client dev-7", issued.jti));
    assert_eq!(gone.reason, "there is no broker \"nobody\" in namespace demo");
    assert_eq!((&token.created, token.details.as_str()), (&made.token.unwrap().id, "role=user"));
    assert_eq!((update.address.as_str(), update.door.as_str()), ("127.0.0.1", "grpc"));
    let all = format!("{read:?}");
    for secret in ["s3cret", &issued.token, &made.secret, &world.token] {
        assert!(!all.contains(secret), "{secret} in {all}");
    }

    let first = world.audit(&world.token, 0, 2).await.unwrap();
    let rest = world.audit(&world.token, first.next, 0).await.unwrap();
    assert_eq!([first.records, rest.records].concat(), read.records);
    assert_eq!(world.audit(&world.token, rest.next, 0).await.unwrap().next, rest.next);
    assert_eq!(world.audit(&world.token, 999, 0).await.unwrap_err().code(), Code::FailedPrecondition);
    assert_eq!(world.audit(&viewer, 0, 0).await.unwrap_err().code(), Code::PermissionDenied);
}

#[tokio::test]
async fn long_texts_do_not_keep_a_call_out_of_the_log() {
    let world = World::with_broker().await;
    let client_ids = (0..60).map(|n| format!("{n}{}", "x".repeat(900))).collect();
    let issue = admin::IssueRequest { namespace: "demo".into(), broker: "hello".into(), client_ids, ..<_>::default() };
    assert_eq!(world.brokers().issue(world.ask(issue)).await.unwrap().into_inner().credentials.len(), 60);
    let delete =
        admin::DeleteBrokerRequest { namespace: "n".repeat(60_000), broker: "b".repeat(60_000), ..<_>::default() };
    world.brokers().delete(world.ask(delete)).await.unwrap_err();
    let records = world.audit(&world.token, 0, 0).await.unwrap().records;
    assert_eq!(
        records[2..].iter().map(|it| it.action.as_str()).collect::<Vec<_>>(),
        ["issue credentials", "delete broker"]
    );
}

#[tokio::test]
async fn administrators_of_a_part_read_what_concerns_it() {
    let world = World::with_broker().await;
    world.create_namespace("shop", "").await.unwrap();
    world.create_broker("shop", "orders").await.unwrap();
    world.create_broker("demo", "other").await.unwrap();
    let shop = world.metadata.view().find_namespace("shop").unwrap().id;
    let namespace = world.with_role(Role::Admin, Scope::Account(AccountId(1)), Some(shop)).await;
    let account = World::token_of(&world.metadata, Scope::Account(AccountId(1))).await;
    let other = World::token_of(&world.metadata, Scope::Account(AccountId(2))).await;
    for (token, subjects) in [
        (&namespace, &["shop/orders"][..]),
        (&account, &["demo", "demo/hello", "shop", "shop/orders", "demo/other"]),
        (&other, &[]),
    ] {
        let read = world.audit(token, 0, 0).await.unwrap();
        assert_eq!(read.records.iter().map(|it| it.subject.as_str()).collect::<Vec<_>>(), subjects);
        assert_eq!(read.next, 5);
    }
}

#[tokio::test]
async fn a_secret_in_the_wrong_place_is_not_written_down() {
    let world = World::with_broker().await;
    world.create_broker("demo", "other").await.unwrap();
    let issue = admin::IssueRequest {
        namespace: "demo".into(),
        broker: "hello".into(),
        client_ids: vec!["till".into()],
        r#type: "PASSWORD".into(),
        ..<_>::default()
    };
    let password = world.brokers().issue(world.ask(issue)).await.unwrap().into_inner().credentials.remove(0).token;
    let (namespace, broker, jtis) = ("demo".into(), "other".into(), vec![password.clone()]);
    let revoke = admin::RevokeRequest { namespace, broker, jtis, ..<_>::default() };
    assert_eq!(world.brokers().revoke(world.ask(revoke)).await.unwrap_err().code(), Code::InvalidArgument);

    let gone = new_api_token(&SystemRng).text;
    let revoke = |token: &str| admin::RevokeTokenRequest { token: token.into(), ..<_>::default() };
    assert_eq!(world.tokens().revoke(world.ask(revoke(&gone))).await.unwrap_err().code(), Code::NotFound);
    let viewer = world.with_role(Role::Viewer, Scope::All, None).await;
    world.tokens().revoke(world.ask(revoke(&viewer))).await.unwrap();

    let log = format!("{:?}", world.audit(&world.token, 0, 0).await.unwrap());
    for secret in [&password, &gone, &viewer] {
        assert!(!log.contains(secret.as_str()), "{secret} in {log}");
    }
}

#[tokio::test]
async fn nobody_takes_a_backup_without_its_first_part() {
    let world = World::with_broker().await;
    let after = Bytes::from_static(br#"{"Metadata":{"Accounts":null}}"#);
    let asked = admin::BackupRequest { seal: Bytes::from_static(&[7; 32]), after };
    let refused = ClusterClient::new(world.channel.clone()).backup(world.ask(asked)).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument, "{refused}");
}

#[tokio::test]
async fn each_part_of_the_log_says_how_many_records_are_missing_in_it() {
    use rookery_metadata::{AuditRecord, Ended, Entry};
    let world = World::new().await;
    let record = AuditRecord { at: <_>::default(), event: <_>::default(), ended: Ended::Done };
    let entries = [5, 6, 9].map(|number| Entry::Audited { number, record: record.clone() }).to_vec();
    world.metadata.propose(CommandBody::Restore { entries }).await.unwrap().1.into_result().unwrap();
    for (after, limit, next, dropped) in [(0, 0, 9, 6), (0, 2, 6, 4), (6, 0, 9, 2), (9, 0, 9, 0)] {
        let read = world.audit(&world.token, after, limit).await.unwrap();
        assert_eq!((read.next, read.dropped), (next, dropped), "after {after}");
    }
}

#[tokio::test]
async fn a_secret_is_not_handed_out_if_the_action_forgets_to_write_its_record() {
    let world = World::with_broker().await;
    let forgetful =
        async |call: Call, ()| call.audited(Access::USER, "show secret", Caller::about).await.map(|_| "secret");
    assert_eq!(
        world.call(&world.token).run(forgetful, ()).await.map_err(|error| error.kind),
        Err(ApiErrorKind::Internal)
    );
}
