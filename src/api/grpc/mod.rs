//! The gRPC protocol of the API: converts messages to actions, replies to messages, and errors to statuses.

mod accounts;
mod audit;
mod brokers;
mod clients;
mod cluster;
mod hubs;
mod ingests;
mod keys;
mod logins;
mod namespaces;
mod pushes;
mod stored;
mod tokens;

use rookery_proto::admin::accounts_server::AccountsServer;
use rookery_proto::admin::audit_server::AuditServer;
use rookery_proto::admin::brokers_server::BrokersServer;
use rookery_proto::admin::clients_server::ClientsServer;
use rookery_proto::admin::cluster_server::ClusterServer;
use rookery_proto::admin::hubs_server::HubsServer;
use rookery_proto::admin::keys_server::KeysServer;
use rookery_proto::admin::logins_server::LoginsServer;
use rookery_proto::admin::namespaces_server::NamespacesServer;
use rookery_proto::admin::push_subscriptions_server::PushSubscriptionsServer;
use rookery_proto::admin::tokens_server::TokensServer;
use rookery_proto::ingest::ingests_server::IngestsServer;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::service::Routes;
use tonic::{Code, Status};

use super::action::{Action, modified_on, request_id};
use super::bearer::{ADDRESS, address, bearer};
use super::error::{ApiError, ApiErrorKind};
use super::page::Page;
use super::reply::Reply;
use super::service::{Call, Service};

/// Largest request, bytes. The largest useful one names 100 client IDs.
pub(super) const MAX_REQUEST_BYTES: usize = 256 << 10;

/// An entry in the metadata of a status. `no` means that the same call fails again until somebody acts.
pub const RETRY: &str = "rookery-retry";

/// The services, and reflection for `rookery.admin.v1`.
pub fn routes(service: Service) -> Routes {
    let api = GrpcApi(service);
    let mut routes = Routes::new(NamespacesServer::new(api.clone()).max_decoding_message_size(MAX_REQUEST_BYTES))
        .add_service(AccountsServer::new(api.clone()).max_decoding_message_size(MAX_REQUEST_BYTES))
        .add_service(BrokersServer::new(api.clone()).max_decoding_message_size(MAX_REQUEST_BYTES))
        .add_service(TokensServer::new(api.clone()).max_decoding_message_size(MAX_REQUEST_BYTES))
        .add_service(HubsServer::new(api.clone()).max_decoding_message_size(MAX_REQUEST_BYTES))
        .add_service(KeysServer::new(api.clone()).max_decoding_message_size(MAX_REQUEST_BYTES))
        .add_service(ClientsServer::new(api.clone()).max_decoding_message_size(MAX_REQUEST_BYTES))
        .add_service(AuditServer::new(api.clone()).max_decoding_message_size(MAX_REQUEST_BYTES))
        .add_service(LoginsServer::new(api.clone()).max_decoding_message_size(MAX_REQUEST_BYTES))
        .add_service(PushSubscriptionsServer::new(api.clone()).max_decoding_message_size(MAX_REQUEST_BYTES))
        .add_service(IngestsServer::new(api.clone()).max_decoding_message_size(MAX_REQUEST_BYTES))
        .add_service(ClusterServer::new(api).max_decoding_message_size(MAX_REQUEST_BYTES));
    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(rookery_proto::DESCRIPTORS)
        .with_service_name("rookery.admin.v1.Namespaces")
        .with_service_name("rookery.admin.v1.Accounts")
        .with_service_name("rookery.admin.v1.Brokers")
        .with_service_name("rookery.admin.v1.Tokens")
        .with_service_name("rookery.admin.v1.Cluster")
        .with_service_name("rookery.admin.v1.Hubs")
        .with_service_name("rookery.admin.v1.Keys")
        .with_service_name("rookery.admin.v1.Clients")
        .with_service_name("rookery.admin.v1.Audit")
        .with_service_name("rookery.admin.v1.Logins")
        .with_service_name("rookery.admin.v1.PushSubscriptions")
        .with_service_name("rookery.ingest.v1.Ingests")
        .build_v1();
    match reflection {
        Ok(reflection) => routes = routes.add_service(reflection.max_decoding_message_size(MAX_REQUEST_BYTES)),
        Err(error) => tracing::error!(%error, "bug: the API's descriptors are invalid; gRPC reflection is off"),
    }
    routes
}

/// Implements the generated traits.
#[derive(Clone)]
struct GrpcApi(Service);

impl GrpcApi {
    async fn run(
        &self,
        metadata: &MetadataMap,
        request: &str,
        action: Result<Action, ApiError>,
    ) -> Result<Reply, Status> {
        self.run_if(metadata, request, "", action).await
    }

    /// As [`GrpcApi::run`], if what the action changes was last changed at `unchanged_since`.
    async fn run_if(
        &self,
        metadata: &MetadataMap,
        request: &str,
        unchanged_since: &str,
        action: Result<Action, ApiError>,
    ) -> Result<Reply, Status> {
        let run = async {
            let (request, modified_on) = (request_id(request)?, modified_on(unchanged_since)?);
            self.0.run(Call { request, modified_on, ..call(metadata) }, action?).await
        };
        run.await.map_err(status)
    }

    /// As [`GrpcApi::run`], for a page of a list.
    async fn run_list(
        &self,
        metadata: &MetadataMap,
        page: Page<'_>,
        action: Result<Action, ApiError>,
    ) -> Result<Reply, Status> {
        self.0.run(Call { page, ..call(metadata) }, action.map_err(status)?).await.map_err(status)
    }
}

/// Who calls, and from where.
fn call(metadata: &MetadataMap) -> Call<'_> {
    let text = |name| metadata.get(name).and_then(|value| value.to_str().ok());
    Call { token: text("authorization").and_then(bearer), address: text(ADDRESS).and_then(address), ..Call::default() }
}

pub(super) fn status(error: ApiError) -> Status {
    let code = match error.kind {
        ApiErrorKind::Invalid => Code::InvalidArgument,
        ApiErrorKind::Unauthenticated => Code::Unauthenticated,
        ApiErrorKind::Forbidden => Code::PermissionDenied,
        ApiErrorKind::NotFound => Code::NotFound,
        ApiErrorKind::AlreadyExists => Code::AlreadyExists,
        ApiErrorKind::Precondition | ApiErrorKind::Changed => Code::FailedPrecondition,
        ApiErrorKind::LimitReached => Code::ResourceExhausted,
        ApiErrorKind::Unavailable | ApiErrorKind::NoMajority | ApiErrorKind::TooMany => Code::Unavailable,
        ApiErrorKind::Unknown => Code::DeadlineExceeded,
        ApiErrorKind::NotEverywhere => Code::Aborted,
        ApiErrorKind::Internal => Code::Internal,
    };
    let mut status = Status::new(code, error.message);
    if error.kind == ApiErrorKind::NoMajority {
        status.metadata_mut().insert(RETRY, MetadataValue::from_static("no"));
    }
    status
}

/// The error if the reply has another kind than the action.
fn misplaced() -> Status {
    Status::internal("bug: the service's reply does not fit the call")
}
