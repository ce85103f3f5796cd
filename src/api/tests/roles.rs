//! What each role may do, and what an API token covers.

use std::collections::BTreeSet;

use rookery_cluster::ids::NamespaceId;
use rookery_cluster::metadata::{Administer, Name, Preset, Role, TokenGrant};

use super::*;
use crate::api::action::{
    AccountAction, ClientsAction, ClientsFilter, HubAction, HubRef, IngestAction, NamesAction, PushAction, StoredPage,
    TargetFields,
};
use crate::api::service::Call;
use crate::api::{AuthChange, HookChange, Rotation, Wanted};
use crate::auth::{Clients, Order, TopicAcl};

/// What a Viewer may do.
const VIEWER: &[&str] = &[
    "ListNamespaces",
    "ListAccounts",
    "DescribeNamespace",
    "ListBrokers",
    "DescribeBroker",
    "ShowRevocations",
    "PublicKeys",
    "DescribeLogin",
    "Status",
    "Members",
    "Clients List",
    "Clients Describe",
    "Clients Receivers",
    "ListStored",
    "Push List",
    "Push Describe",
    "ListIngests",
    "Ingest Describe",
    "Ingest ListKeys",
    "Hub List",
    "Hub Describe",
    "Hub Refusals",
];
/// What a User may do besides.
const USER: &[&str] = &[
    "CreateBroker",
    "UpdateBroker",
    "DeleteBroker",
    "Issue",
    "Revoke",
    "Unrevoke",
    "RotateKeys",
    "RemoveKey",
    "Clients Kick",
    "Clients Trace",
    "Names FreeBrokerName",
    "IssuePasswords",
    "DeleteStored",
    "SetLogin",
    "Push Create",
    "Push Update",
    "Push Pause",
    "Push Resume",
    "Push Delete",
    "Ingest Create",
    "Ingest Delete",
    "Ingest RemoveView",
    "Hub Create",
    "Hub Keys",
    "Hub Token",
    "Hub Delete",
];

/// One of each kind. Nothing of what they name exists.
fn one_of_each() -> Vec<Action> {
    let name = || Name::parse("x").unwrap();
    let namespace = || Target::Name("x".into());
    let broker = || BrokerRef::parse("x", "x").unwrap();
    let order = Order { clients: Clients::Generate(1), acl: TopicAcl::all(), lifetime: None };
    let (description, expiration, on_publish, preset) = (String::new(), None, None, Preset::default());
    vec![
        Action::CreateNamespace { name: name(), description: String::new(), account: Some(AccountId(9)), preset },
        Action::ListNamespaces { account: None },
        Action::ListAccounts,
        Action::Account(AccountAction::Create { name: String::new(), max_namespaces: 1 }),
        Action::Account(AccountAction::Update { account: Some(AccountId(9)), max_namespaces: 1 }),
        Action::Account(AccountAction::Delete(AccountId(9))),
        Action::DescribeNamespace { namespace: namespace() },
        Action::DeleteNamespace { namespace: namespace() },
        Action::CreateBroker {
            namespace: namespace(),
            name: name(),
            description,
            expiration,
            on_publish,
            preset,
            limits: Vec::new(),
            auth: AuthChange::default(),
            hook: HookChange::default(),
        },
        Action::UpdateBroker {
            broker: broker(),
            description: None,
            expiration,
            on_publish: None,
            preset: None,
            limits: Vec::new(),
            auth: AuthChange::default(),
            name: None,
            hook: HookChange::default(),
        },
        Action::ListBrokers { namespace: namespace() },
        Action::DescribeBroker { broker: broker() },
        Action::DeleteBroker { broker: broker() },
        Action::Issue { broker: broker(), order: order.clone(), wanted: Wanted::Enough },
        Action::Revoke { broker: broker(), jtis: vec!["x".into()] },
        Action::Unrevoke { broker: broker(), jtis: vec!["x".into()] },
        Action::ShowRevocations { broker: broker() },
        Action::PublicKeys { broker: broker() },
        Action::CreateToken {
            name: "x".into(),
            expiration,
            account: Some(AccountId(9)),
            role: Role::Viewer,
            namespace: None,
        },
        Action::ListTokens,
        Action::RevokeToken { token: Target::Name("x".into()) },
        Action::Status,
        Action::Members,
        Action::CreateJoinToken { seconds: 1, uses: 1 },
        Action::RemoveNode { node: "x".into() },
        Action::Backup(BackupAsked { seal: [0; 32], after: Bytes::new() }),
        Action::RotateKeys { broker: broker(), rotation: Rotation::Emergency },
        Action::RemoveKey { broker: broker(), kid: "x".into() },
        Action::ChangeSealingKey,
        Action::Clients(ClientsAction::List(ClientsFilter::parse(("x", "x"), "", "", "", 0).unwrap())),
        Action::Clients(ClientsAction::Describe { broker: broker(), client: "x".into() }),
        Action::Clients(ClientsAction::Kick { broker: broker(), client: "x".into(), session: false }),
        Action::Clients(ClientsAction::trace(broker(), "x", "", "", 0).unwrap()),
        Action::Clients(ClientsAction::trace(broker(), "", "", "x", 0).unwrap()),
        Action::Names(NamesAction::RenameNamespace { namespace: namespace(), name: name() }),
        Action::Names(NamesAction::FreeNamespaceName { namespace: namespace(), name: name() }),
        Action::Names(NamesAction::FreeBrokerName { broker: broker(), name: name() }),
        Action::IssuePasswords { broker: broker(), order },
        Action::ListStored { broker: broker(), page: StoredPage::default() },
        Action::DeleteStored { broker: broker(), named: vec!["x".into()] },
        Action::ReadAudit { after: 0, limit: 1 },
        Action::SetLogin { broker: broker(), rules: None },
        Action::DescribeLogin { broker: broker() },
        Action::Push(PushAction::create(name(), "x".into(), TargetFields::default()), broker()),
        Action::Push(PushAction::List, broker()),
        Action::Push(PushAction::Describe(name()), broker()),
        Action::Push(PushAction::Update(name(), TargetFields::default().into()), broker()),
        Action::Push(PushAction::Pause(name()), broker()),
        Action::Push(PushAction::Resume(name()), broker()),
        Action::Push(PushAction::Delete(name()), broker()),
        Action::ListIngests(broker()),
        Action::Ingest(IngestAction::Describe, broker(), name()),
        Action::Ingest(IngestAction::ListKeys, broker(), name()),
        Action::Ingest(IngestAction::Create(Box::default()), broker(), name()),
        Action::Ingest(IngestAction::Delete, broker(), name()),
        Action::Ingest(IngestAction::RemoveView("x".into()), broker(), name()),
        Action::Hub(HubAction::create(false, ""), HubRef::default()),
        Action::Hub(HubAction::List, HubRef::default()),
        Action::Hub(HubAction::Describe, HubRef::default()),
        Action::Hub(HubAction::Refusals, HubRef::default()),
        Action::Hub(HubAction::Keys, HubRef::default()),
        Action::Hub(HubAction::token("", "", Vec::new(), Vec::new(), 0).unwrap(), HubRef::default()),
        Action::Hub(HubAction::Delete, HubRef::default()),
    ]
}

/// The name of its variant.
fn kind(action: &Action) -> String {
    format!("{action:?}").chars().take_while(|letter| letter.is_alphanumeric()).collect()
}

/// The same. Actions on clients, names, push subscriptions, hubs and ingests have a second name.
fn kind_in_full(action: &Action) -> String {
    let text = format!("{action:?}");
    let mut words = text.split(|letter: char| !letter.is_alphanumeric());
    match (words.next(), words.next()) {
        (Some(first @ ("Clients" | "Names" | "Push" | "Ingest" | "Hub")), Some(second)) => format!("{first} {second}"),
        _ => kind(action),
    }
}

impl World {
    pub(super) async fn at_latest_level() -> Self {
        let world = Self::with_broker().await;
        world.metadata.propose(CommandBody::RaiseLevel { to: Level::LATEST }).await.unwrap().1.into_result().unwrap();
        world
    }

    pub(super) async fn with_role(&self, role: Role, scope: Scope, namespace: Option<NamespaceId>) -> String {
        let new = new_api_token(&SystemRng);
        let (id, hash, name, grant) = (new.id, new.hash, role.name().to_owned(), TokenGrant { role, namespace });
        let body = Administer::CreateToken { id, hash, name, scope, expires: None, grant };
        self.metadata.propose(CommandBody::Administer(body)).await.unwrap().1.into_result().unwrap();
        new.text
    }

    pub(super) async fn run_as(&self, token: &str, action: Action) -> Result<Reply, ApiError> {
        self.service.run(Call { token: Some(token), ..Call::default() }, action).await
    }
}

#[test]
fn the_list_has_every_action() {
    let source = include_str!("../action.rs");
    let body = source.split("pub enum Action {").nth(1).and_then(|rest| rest.split("\n}\n").next()).unwrap();
    let variants =
        body.lines().filter_map(|line| line.strip_prefix("    ").filter(|it| it.starts_with(char::is_uppercase)));
    let variants: BTreeSet<String> =
        variants.map(|line| line.chars().take_while(|letter| letter.is_alphanumeric()).collect()).collect();
    assert_eq!(one_of_each().iter().map(kind).collect::<BTreeSet<_>>(), variants);
}

#[tokio::test]
async fn each_role_may_do_what_the_manual_says() {
    let world = World::at_latest_level().await;
    for role in Role::ALL {
        let token = world.with_role(role, Scope::All, None).await;
        for action in one_of_each() {
            let kind = kind_in_full(&action);
            let allowed = match role {
                Role::Viewer => VIEWER.contains(&&*kind),
                Role::User => VIEWER.contains(&&*kind) || USER.contains(&&*kind),
                Role::Admin => true,
            };
            let refused = world.run_as(&token, action).await.err().map(|error| error.kind);
            assert_eq!(refused != Some(ApiErrorKind::Forbidden), allowed, "{kind} by {role:?}: {refused:?}");
        }
    }
}

#[tokio::test]
async fn a_viewer_sees_a_hook_without_what_may_be_secret() {
    let world = World::at_latest_level().await;
    let (namespace, broker) = ("demo".to_owned(), "hello".to_owned());
    let on_publish_url = Some("https://hook.example/s3cret".to_owned());
    let update = admin::UpdateBrokerRequest { namespace, broker, on_publish_url, ..<_>::default() };
    world.brokers().update(world.ask(update)).await.unwrap();
    let viewer = world.with_role(Role::Viewer, Scope::All, None).await;
    for (token, shown) in [(&viewer, "https://hook.example/..."), (&world.token, "https://hook.example/s3cret")] {
        let list = admin::ListBrokersRequest { namespace: "demo".into(), ..<_>::default() };
        let brokers = world.brokers().list(ask_as(token, list)).await.unwrap().into_inner().brokers;
        assert_eq!(brokers[0].on_publish_url, shown);
    }
}

#[tokio::test]
async fn a_token_of_a_namespace_covers_nothing_else() {
    let world = World::at_latest_level().await;
    world.create_namespace("other", "").await.unwrap();
    let make = |name: &str, role: &str, namespace: &str| admin::CreateTokenRequest {
        name: name.into(),
        role: role.into(),
        namespace: namespace.into(),
        ..<_>::default()
    };
    let made = world.tokens().create(world.ask(make("lead", "", "demo"))).await.unwrap().into_inner();
    let (lead, token) = (made.secret, made.token.unwrap());
    assert_eq!(
        (token.role.as_str(), token.namespace.as_str(), token.account),
        ("admin", "demo", AccountId(1).to_string())
    );

    let seen = world.namespaces().list(ask_as(&lead, <_>::default())).await.unwrap().into_inner().namespaces;
    assert_eq!(seen.iter().map(|it| it.name.as_str()).collect::<Vec<_>>(), ["demo"]);
    let elsewhere = admin::CreateBrokerRequest { namespace: "other".into(), name: "b".into(), ..<_>::default() };
    assert_eq!(world.brokers().create(ask_as(&lead, elsewhere)).await.unwrap_err().code(), Code::NotFound);
    let create = admin::CreateNamespaceRequest { name: "mine".into(), ..<_>::default() };
    let refused = world.namespaces().create(ask_as(&lead, create)).await.unwrap_err();
    assert_eq!(
        (refused.code(), refused.message()),
        (Code::PermissionDenied, "this API token covers one namespace, not the whole account")
    );

    // It makes and sees tokens for its own namespace only.
    let own = world.tokens().create(ask_as(&lead, make("till", "User", ""))).await.unwrap().into_inner().token.unwrap();
    assert_eq!((own.role.as_str(), own.namespace.as_str()), ("user", "demo"));
    let wider = world.tokens().create(ask_as(&lead, make("x", "", "other"))).await.unwrap_err();
    assert_eq!(wider.code(), Code::NotFound);
    let listed = world.tokens().list(ask_as(&lead, <_>::default())).await.unwrap().into_inner().tokens;
    assert_eq!(listed.iter().map(|it| it.name.as_str()).collect::<Vec<_>>(), ["lead", "till"]);
    let revoke = admin::RevokeTokenRequest { token: "test".into(), request_id: String::new() };
    assert_eq!(world.tokens().revoke(ask_as(&lead, revoke)).await.unwrap_err().code(), Code::NotFound);
    let bad = world.tokens().create(world.ask(make("x", "root", ""))).await.unwrap_err();
    assert_eq!((bad.code(), bad.message()), (Code::InvalidArgument, "role must be admin, user or viewer"));
}

#[tokio::test]
async fn a_viewer_of_the_cluster_does_not_count_as_its_administrator() {
    let world = World::at_latest_level().await;
    world.with_role(Role::User, Scope::All, None).await;
    let revoke = admin::RevokeTokenRequest { token: "test".into(), request_id: String::new() };
    assert_eq!(world.tokens().revoke(world.ask(revoke)).await.unwrap_err().code(), Code::FailedPrecondition);
}
