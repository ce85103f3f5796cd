//! The gRPC protocol of the API: passes request messages to actions, and converts errors to statuses.

use rookery_cluster::metadata::AdminProtocol;
use tonic::metadata::MetadataValue;
use tonic::service::Routes;
use tonic::{Code, Request, Status};

use super::bearer::{ADDRESS, address, bearer};
use super::{ApiError, ApiErrorKind, ApiResult, Call, Service};

/// Largest request, bytes. The largest useful one names 100 client IDs.
pub const MAX_REQUEST_BYTES: usize = 256 << 10;

/// An entry in the metadata of a status. `no` means that the same call fails again until somebody acts.
pub const RETRY: &str = "rookery-retry";

/// A service of a `.proto` file.
pub struct GrpcService {
    /// With its package.
    pub name: &'static str,
    pub add: fn(Routes, Service) -> Routes,
    /// The names of the functions behind its methods.
    #[cfg(test)]
    pub actions: Vec<&'static str>,
}

/// Adds a service to a [`Catalog`](super::Catalog). Each method calls the action with the same name.
///
/// - `-> Reply`: the action returns the reply.
/// - `-> Reply {}`: it returns nothing.
/// - `-> Reply { rows }`: it returns a page, whose rows go into that field.
macro_rules! grpc {
    ($catalog:ident, $package:ident::$module:ident::{$service:ident, $server:ident} {
        $($method:ident($request:ident) -> $reply:ident $({ $($rows:ident)? })?;)*
    }) => {{
        struct Api($crate::api::Service);

        #[tonic::async_trait]
        impl $package::$module::$service for Api {$(
            async fn $method(
                &self,
                request: tonic::Request<$package::$request>,
            ) -> Result<tonic::Response<$package::$reply>, tonic::Status> {
                let done = $crate::api::grpc::run(&self.0, $method, request).await;
                done.map(grpc!(@reply $package::$reply $({ $($rows)? })?)).map(tonic::Response::new)
            }
        )*}

        $catalog.grpc.push($crate::api::grpc::GrpcService {
            name: $package::$module::SERVICE_NAME,
            add: |routes, service| {
                let server = $package::$module::$server::new(Api(service));
                routes.add_service(server.max_decoding_message_size($crate::api::grpc::MAX_REQUEST_BYTES))
            },
            #[cfg(test)]
            actions: vec![$(std::any::type_name_of_val(&$method)),*],
        });
    }};
    (@reply $package:ident::$reply:ident) => { Into::into };
    (@reply $package:ident::$reply:ident {}) => { |()| $package::$reply {} };
    (@reply $package:ident::$reply:ident { $rows:ident }) => { |page| $package::$reply { $rows: page.rows, next: page.next } };
}
pub(crate) use grpc;

/// All services, and reflection for them.
pub fn routes(service: &Service) -> Routes {
    let mut routes = Routes::default();
    let mut reflection =
        tonic_reflection::server::Builder::configure().register_encoded_file_descriptor_set(rookery_proto::DESCRIPTORS);
    for one in &service.0.catalog.grpc {
        routes = (one.add)(routes, service.clone());
        reflection = reflection.with_service_name(one.name);
    }
    match reflection.build_v1() {
        Ok(reflection) => routes = routes.add_service(reflection.max_decoding_message_size(MAX_REQUEST_BYTES)),
        Err(error) => tracing::error!(%error, "bug: the API's descriptors are invalid; gRPC reflection is off"),
    }
    routes
}

/// Carries out `action` for the sender of `request`.
pub async fn run<R, T, F>(service: &Service, action: fn(Call, R) -> F, request: Request<R>) -> Result<T, Status>
where
    F: Future<Output = ApiResult<T>>,
{
    let text = |name| request.metadata().get(name).and_then(|value| value.to_str().ok());
    let call = Call::new(
        service,
        AdminProtocol::Grpc,
        text("authorization").and_then(bearer),
        text(ADDRESS).and_then(address),
    );
    call.run(action, request.into_inner()).await.map_err(status)
}

pub(super) fn status(error: ApiError) -> Status {
    let code = match error.kind {
        ApiErrorKind::Invalid | ApiErrorKind::WrongMethod => Code::InvalidArgument,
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
