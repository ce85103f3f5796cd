//! What each role may do, and what an API token covers.

use std::any::type_name_of_val;
use std::collections::BTreeSet;

use rookery_base::ids::NamespaceId;
use rookery_metadata::Role::{Admin, User, Viewer};
use rookery_metadata::{Administer, Role, TokenGrant};

use super::*;
use crate::resources::{
    access, accounts, audit, backlogs, broker_backups, brokers, changes, clients, cluster, console, credentials, hooks,
    hubs, keys, links, logins, messages, namespaces, push, queues, sign_in, sso, tokens, traffic, users,
};

/// A call of an action.
struct Case {
    /// The least role that may make it.
    role: Role,
    /// Its name in the audit log; empty if it only reads.
    audited: &'static str,
    action: &'static str,
    run: Box<dyn Fn(Call) -> BoxFuture<'static, ApiResult<()>>>,
}

/// Fields without a value get the text `x`, which names nothing that exists.
macro_rules! cases {
    ($($role:ident $audited:literal $action:path, $request:path { $($field:ident $(: $value:expr)?),* };)*) => {
        vec![$(Case {
            role: $role,
            audited: $audited,
            action: type_name_of_val(&$action),
            run: Box::new(|call| {
                let mut _request = <$request>::default();
                $(_request.$field = cases!(@value $($value)?);)*
                Box::pin(async move { call.run($action, _request).await.map(drop) })
            }),
        }),*]
    };
    (@value) => { "x".into() };
    (@value $value:expr) => { $value };
}

fn one_of_each() -> Vec<Case> {
    use admin as a;
    use ingest as i;
    use resources::ingest::actions as ingests;
    fn nobody() -> String {
        AccountId(9).to_string()
    }
    fn x() -> Vec<String> {
        vec!["x".into()]
    }
    fn handler() -> Option<a::HubHandler> {
        Some(a::HubHandler { name: "x".into(), user_events: x(), ..<_>::default() })
    }
    const VIEW: &str = super::ingests::VIEW;
    cases! {
        Viewer "" access::actions::describe, a::DescribeAccessRequest { namespace, broker };
        User "update access" access::actions::update, a::UpdateAccessRequest { namespace, broker };
        User "add revocation list" access::actions::add_crl, a::AddCrlRequest { namespace, broker, pem };
        User "remove revocation list" access::actions::remove_crl, a::RemoveCrlRequest { namespace, broker };
        User "create user" users::actions::create, a::CreateUserRequest { namespace, broker, name };
        User "update user" users::actions::update, a::UpdateUserRequest { namespace, broker, name };
        User "import users" users::actions::import, a::ImportUsersRequest { namespace, broker };
        User "delete user" users::actions::delete, a::UserRequest { namespace, broker, name };
        Viewer "" users::actions::list, a::ListUsersRequest { namespace, broker };
        Viewer "" users::actions::describe, a::UserRequest { namespace, broker, name };
        Viewer "" accounts::actions::list, a::ListAccountsRequest {};
        Admin "create account" accounts::actions::create, a::CreateAccountRequest {};
        Admin "update account" accounts::actions::update, a::UpdateAccountRequest { account: nobody(), max_namespaces: Some(1) };
        Admin "delete account" accounts::actions::delete, a::DeleteAccountRequest { account: nobody() };
        Admin "" audit::actions::read, a::ReadAuditRequest {};
        Admin "create namespace" namespaces::actions::create, a::CreateNamespaceRequest { name, account: nobody() };
        Viewer "" namespaces::actions::list, a::ListNamespacesRequest {};
        Viewer "" namespaces::actions::describe, a::DescribeNamespaceRequest { namespace };
        Admin "update namespace" namespaces::actions::update, a::UpdateNamespaceRequest { namespace };
        User "" resources::definitions::actions::export, a::ExportDefinitionsRequest { namespace, broker };
        Admin "export secrets" resources::definitions::actions::export, a::ExportDefinitionsRequest { secrets: true };
        User "" resources::definitions::actions::plan, grpc::Upload<a::PlanDefinitionsRequest> {};
        User "" resources::definitions::actions::apply, a::ApplyDefinitionsRequest {};
        Admin "delete namespace" namespaces::actions::delete, a::DeleteNamespaceRequest { namespace };
        Admin "rename namespace" namespaces::actions::rename, a::RenameNamespaceRequest { namespace, name };
        Admin "free namespace name" namespaces::actions::free_name, a::FreeNamespaceNameRequest { namespace, name };
        User "create broker" brokers::actions::create, a::CreateBrokerRequest { namespace, name };
        User "update broker" brokers::actions::update, a::UpdateBrokerRequest { namespace, broker };
        Viewer "" brokers::actions::list, a::ListBrokersRequest { namespace };
        Viewer "" brokers::actions::describe, a::DescribeBrokerRequest { namespace, broker };
        User "delete broker" brokers::actions::delete, a::DeleteBrokerRequest { namespace, broker };
        User "free broker name" brokers::actions::free_name, a::FreeBrokerNameRequest { namespace, broker, name };
        User "move broker" brokers::actions::moves::move_broker, a::MoveBrokerRequest { namespace, broker, no_home: true };
        User "cancel broker move" brokers::actions::moves::cancel_broker_move, a::CancelBrokerMoveRequest { namespace, broker };
        Admin "add domain" brokers::actions::domains::add_domain, a::BrokerDomainRequest { namespace, broker, domain };
        Admin "remove domain" brokers::actions::domains::remove_domain, a::BrokerDomainRequest { namespace, broker, domain };
        User "issue credentials" credentials::actions::issue, a::IssueRequest { namespace, broker };
        User "issue passwords" credentials::actions::issue, a::IssueRequest { namespace, broker, r#type: "PASSWORD".into() };
        User "revoke credentials" credentials::actions::revoke, a::RevokeRequest { namespace, broker, jtis: x() };
        User "unrevoke credentials" credentials::actions::unrevoke, a::UnrevokeRequest { namespace, broker, jtis: x() };
        Viewer "" credentials::actions::show_revocations, a::ShowRevocationsRequest { namespace, broker };
        Viewer "" credentials::actions::stored::list_credentials, a::ListCredentialsRequest { namespace, broker };
        User "delete credentials" credentials::actions::stored::delete_credentials,
            a::DeleteCredentialsRequest { namespace, broker, credentials: x() };
        Viewer "" keys::actions::public_keys, a::PublicKeysRequest { namespace, broker };
        User "rotate keys" keys::actions::rotate, a::RotateKeysRequest { namespace, broker };
        User "remove key" keys::actions::remove, a::RemoveKeyRequest { namespace, broker, kid };
        Viewer "" keys::actions::ca::describe_ca, a::DescribeCaRequest {};
        Admin "rotate CA" keys::actions::ca::rotate_ca, a::RotateCaRequest { step: "cancel".into() };
        Admin "change key of stored keys" keys::actions::sealing::change_sealing_key, a::ChangeSealingKeyRequest {};
        Admin "create token" tokens::actions::create, a::CreateTokenRequest { name, account: nobody() };
        Admin "" tokens::actions::list, a::ListTokensRequest {};
        Admin "revoke token" tokens::actions::revoke, a::RevokeTokenRequest { token };
        Viewer "" cluster::actions::status, a::StatusRequest {};
        Viewer "" cluster::actions::members, a::MembersRequest {};
        Admin "create join token" cluster::actions::create_join_token, a::CreateJoinTokenRequest {};
        Admin "remove node" cluster::actions::remove_node, a::RemoveNodeRequest { node };
        Admin "drain node" cluster::actions::drain_node, a::DrainNodeRequest { node };
        Admin "recover shards" cluster::actions::recover_shards, a::RecoverShardsRequest { lost: x(), force: true };
        Admin "undrain node" cluster::actions::undrain_node, a::UndrainNodeRequest { node };
        Admin "update cluster" cluster::actions::update, a::UpdateClusterRequest {};
        Admin "make backup" cluster::actions::backup, a::BackupRequest { seal: vec![0; 32].into() };
        Admin "" cluster::actions::backup, a::BackupRequest { seal: vec![0; 32].into(), after };
        Admin "back up broker" broker_backups::actions::backup,
            a::BackupBrokerRequest { namespace, broker, seal: vec![0; 32].into() };
        Admin "" broker_backups::actions::backup, a::BackupBrokerRequest { seal: vec![0; 32].into(), after };
        Admin "restore broker" broker_backups::actions::begin_restore, a::BeginRestoreRequest { namespace, name };
        Admin "restore broker" broker_backups::actions::restore_part, grpc::Upload<a::RestorePartRequest> {};
        Admin "finish restore" broker_backups::actions::finish_restore, a::FinishRestoreRequest { namespace, broker };
        Viewer "" changes::actions::list, a::ChangesRequest {};
        Viewer "" changes::actions::watch, a::ChangesRequest {};
        User "" messages::actions::publish, a::PublishRequest { namespace, broker };
        User "" messages::actions::subscribe, a::SubscribeRequest { namespace, broker };
        User "" messages::actions::ask, a::AskRequest { namespace, broker };
        Viewer "" messages::actions::retained::list_retained, a::ListRetainedRequest { namespace, broker };
        User "delete retained messages" messages::actions::retained::delete_retained,
            a::DeleteRetainedRequest { namespace, broker };
        Viewer "create console link" console::actions::create_link, a::CreateConsoleLinkRequest {};
        Admin "create console link" console::actions::create_link, a::CreateConsoleLinkRequest { person };
        Admin "" sso::actions::describe, a::DescribeSsoRequest {};
        Admin "set sign-in provider" sso::actions::set_provider, a::SetSsoProviderRequest {};
        Admin "remove sign-in provider" sso::actions::remove_provider, a::RemoveSsoProviderRequest {};
        Admin "grant group role" sso::actions::grant, a::GroupRoleRequest { group, scope, role: "user".into() };
        Admin "revoke group role" sso::actions::revoke, a::GroupRoleRequest { group, scope };
        Viewer "" sign_in::actions::options, a::SignInOptionsRequest {};
        Viewer "" sign_in::actions::begin, a::BeginSignInRequest {};
        Viewer "" sign_in::actions::finish, a::FinishSignInRequest {};
        Viewer "sign out" sign_in::actions::sign_out, a::SignOutRequest {};
        Viewer "" hooks::actions::status, a::HookStatusRequest { namespace, broker };
        Viewer "" tokens::actions::describe_own, a::DescribeOwnTokenRequest {};
        Viewer "" traffic::actions::history, a::HistoryRequest {};
        Viewer "" traffic::actions::resources, a::ResourcesRequest {};
        Viewer "" traffic::actions::tap, a::TapRequest { namespace, broker };
        Viewer "" traffic::actions::counters, a::CountersRequest {};
        Viewer "" resources::usage::actions::current, a::CurrentUsageRequest {};
        Viewer "" resources::usage::actions::days, a::UsageDaysRequest {};
        Viewer "" resources::ceilings::actions::list, a::ListCeilingsRequest {};
        Admin "update ceilings" resources::ceilings::actions::update, a::UpdateCeilingsRequest { namespace };
        Viewer "" traffic::actions::sample, a::SampleRequest { namespace, broker };
        Viewer "" clients::actions::list, a::ListClientsRequest { namespace, broker };
        Viewer "" clients::actions::refusals, a::ListRefusalsRequest { namespace, broker };
        Viewer "" clients::actions::describe, a::DescribeClientRequest { namespace, broker, client_id };
        User "disconnect client" clients::actions::kick, a::KickClientRequest { namespace, broker, client_id };
        User "" clients::actions::trace, a::TraceRequest { namespace, broker, client_id };
        Viewer "" clients::actions::trace, a::TraceRequest { namespace, broker, publish };
        Viewer "" logins::actions::describe, a::DescribeLoginRequest { namespace, broker };
        User "set login" logins::actions::set, a::SetLoginRequest { namespace, broker, url };
        User "set login" logins::actions::remove, a::RemoveLoginRequest { namespace, broker };
        User "create push subscription" push::actions::create, a::CreatePushSubscriptionRequest { namespace, broker, name };
        Viewer "" push::actions::list, a::ListPushSubscriptionsRequest { namespace, broker };
        Viewer "" push::actions::describe, a::PushSubscriptionRequest { namespace, broker, name };
        User "update push subscription" push::actions::update, a::UpdatePushSubscriptionRequest { namespace, broker, name };
        User "pause push subscription" push::actions::pause, a::PushSubscriptionRequest { namespace, broker, name };
        User "resume push subscription" push::actions::resume, a::PushSubscriptionRequest { namespace, broker, name };
        User "create link" links::actions::create, a::CreateLinkRequest { namespace, broker, name };
        Viewer "" links::actions::list, a::ListLinksRequest { namespace, broker };
        Viewer "" links::actions::describe, a::LinkRequest { namespace, broker, name };
        User "update link" links::actions::update, a::UpdateLinkRequest { namespace, broker, name };
        User "pause link" links::actions::pause, a::LinkRequest { namespace, broker, name };
        User "resume link" links::actions::resume, a::LinkRequest { namespace, broker, name };
        User "delete link" links::actions::delete, a::LinkRequest { namespace, broker, name };
        Viewer "" backlogs::actions::list, a::ListBacklogRequest { namespace, broker, kind: "queue".into(), name };
        Viewer "" backlogs::actions::list_shared, a::ListSharedQueuesRequest { namespace, broker };
        Viewer "" backlogs::actions::get, a::GetBacklogMessageRequest { namespace, broker, kind: "queue".into(), name };
        User "remove messages" backlogs::actions::remove,
            a::RemoveFromBacklogRequest { namespace, broker, kind: "queue".into(), name };
        User "purge backlog" backlogs::actions::purge,
            a::PurgeBacklogRequest { namespace, broker, kind: "queue".into(), name };
        User "retry dead letters" backlogs::actions::retry,
            a::RetryDeadLettersRequest { namespace, broker, kind: "queue".into(), name };
        User "create queue" queues::actions::create, a::CreateQueueRequest { namespace, broker, name };
        Viewer "" queues::actions::list, a::ListQueuesRequest { namespace, broker };
        Viewer "" queues::actions::describe, a::QueueRequest { namespace, broker, name };
        User "update queue" queues::actions::update,
            a::UpdateQueueRequest { namespace, broker, name, keep_s: Some(1) };
        User "purge queue" queues::actions::purge, a::QueueRequest { namespace, broker, name };
        User "delete queue" queues::actions::delete, a::QueueRequest { namespace, broker, name };
        User "delete push subscription" push::actions::delete, a::PushSubscriptionRequest { namespace, broker, name };
        User "create hub" hubs::actions::create, a::HubRequest { namespace, hub };
        Viewer "" hubs::actions::list, a::HubRequest {};
        Viewer "" hubs::actions::describe, a::HubRequest { hub };
        Viewer "" hubs::actions::refusals, a::HubRequest { hub };
        User "update hub" hubs::actions::update, a::HubRequest { hub };
        User "delete hub" hubs::actions::delete, a::HubRequest { hub };
        User "show hub keys" hubs::actions::keys, a::HubRequest { hub };
        User "regenerate hub key" hubs::actions::regenerate_key, a::HubRequest { hub, key: "primary".into() };
        User "set event handler" hubs::actions::set_handler, a::HubHandlerRequest { hub, handler: handler() };
        User "remove event handler" hubs::actions::remove_handler, a::HubHandlerRequest { hub, handler: handler() };
        User "issue hub token" hubs::actions::token, a::HubTokenRequest { hub };
        User "create ingest" ingests::create, i::ChangeIngestRequest { ingest: Some(ingest_named("x")) };
        Viewer "" ingests::list, i::IngestRequest { namespace, broker };
        Viewer "" ingests::describe, i::IngestRequest { namespace, broker, name };
        User "update ingest" ingests::update, i::ChangeIngestRequest { ingest: Some(ingest_named("x")) };
        User "delete ingest" ingests::delete, i::IngestRequest { namespace, broker, name };
        Admin "" ingests::deleted::list_deleted, i::ListDeletedRequest {};
        Admin "discard ingest" ingests::deleted::discard, i::DiscardRequest { id: "7".into() };
        User "set view" ingests::set_view, i::IngestRequest { namespace, broker, name, subject: VIEW.into() };
        User "remove view" ingests::remove_view, i::IngestRequest { namespace, broker, name, subject };
        User "rebuild view" ingests::rebuild::rebuild_view, i::RebuildViewRequest { ingest: Some(ingest_named("x")) };
        User "create ingest key" ingests::keys::create_key, i::CreateKeyRequest { ingest: Some(ingest_named("x")) };
        Viewer "" ingests::keys::list_keys, i::IngestRequest { namespace, broker, name };
        User "delete ingest key" ingests::keys::delete_key, i::IngestRequest { namespace, broker, name, subject };
    }
}

impl World {
    pub(super) async fn with_role(&self, role: Role, scope: Scope, namespace: Option<NamespaceId>) -> String {
        let new = new_api_token(&SystemRng);
        let (id, hash, name, grant) =
            (new.id, new.hash, role.name().to_owned(), TokenGrant { role, namespace, broker: None });
        let body = Administer::CreateToken { id, hash, name, scope, expires: None, grant };
        self.metadata.propose(CommandBody::Administer(body)).await.unwrap().1.into_result().unwrap();
        new.text
    }
}

#[test]
fn the_list_has_every_action() {
    let all: BTreeSet<_> = resources::catalog().grpc.into_iter().flat_map(|service| service.actions).collect();
    assert_eq!(one_of_each().iter().map(|case| case.action).collect::<BTreeSet<_>>(), all);
}

#[tokio::test]
async fn each_role_may_do_what_the_manual_says() {
    let world = World::with_broker().await;
    for role in Role::ALL {
        let token = world.with_role(role, Scope::All, None).await;
        for case in one_of_each() {
            let refused = (case.run)(world.call(&token)).await.err().map(|error| error.kind);
            let allowed = refused != Some(ApiErrorKind::Forbidden);
            assert_eq!(allowed, role >= case.role, "{} by {role:?}: {refused:?}", case.action);
        }
    }
}

/// These names are also part of request IDs, which nodes of different releases must agree on.
#[tokio::test]
async fn each_action_has_its_name_in_the_audit_log() {
    for case in one_of_each() {
        // One node records only a limited number of refusals a minute.
        let world = World::with_broker().await;
        let viewer = world.with_role(Viewer, Scope::All, None).await;
        let before = world.metadata.view().newest_audit();
        let _ = (case.run)(world.call(&viewer)).await;
        let records = world.audit(&world.token, before, 0).await.unwrap().records;
        assert_eq!(
            records.into_iter().map(|record| record.action).collect::<String>(),
            case.audited,
            "{}",
            case.action
        );
    }
}

#[tokio::test]
async fn a_viewer_sees_a_hook_without_what_may_be_secret() {
    let world = World::with_broker().await;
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
    let world = World::with_broker().await;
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
    let revoke = admin::RevokeTokenRequest { token: "test".into(), ..<_>::default() };
    assert_eq!(world.tokens().revoke(ask_as(&lead, revoke)).await.unwrap_err().code(), Code::NotFound);
    let bad = world.tokens().create(world.ask(make("x", "root", ""))).await.unwrap_err();
    assert_eq!((bad.code(), bad.message()), (Code::InvalidArgument, "role must be admin, user or viewer"));
}

#[tokio::test]
async fn a_viewer_of_the_cluster_does_not_count_as_its_administrator() {
    let world = World::with_broker().await;
    world.with_role(Role::User, Scope::All, None).await;
    let revoke = admin::RevokeTokenRequest { token: "test".into(), ..<_>::default() };
    assert_eq!(world.tokens().revoke(world.ask(revoke)).await.unwrap_err().code(), Code::FailedPrecondition);
}

#[tokio::test]
async fn no_action_tells_a_token_of_one_broker_whether_another_exists() {
    let world = World::with_broker().await;
    world.create_namespace("x", "").await.unwrap();
    world.create_broker("x", "own").await.unwrap();
    let token = serde_json::json!({"name": "team", "namespace": "x", "broker": "own"});
    let token = world.create_token(&world.token, token).await.unwrap();
    // The action is left out whose session would be named `x` too.
    let cases = Vec::from_iter(one_of_each().into_iter().filter(|case| case.audited != "create console link"));
    let outcome = async |case: &Case| (case.run)(world.call(&token)).await.map_err(|error| error.message);
    let mut before = Vec::new();
    for case in &cases {
        before.push(outcome(case).await);
    }
    world.create_broker("x", "x").await.unwrap();
    for (case, before) in cases.iter().zip(before) {
        assert!(case.audited.is_empty() || before.is_err(), "{} has changed something", case.action);
        assert_eq!(outcome(case).await, before, "{}", case.action);
    }
}
