//! The gRPC protocol of the API: passes request messages to actions, and converts errors to statuses.

mod standard;
mod upload;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, unfold};
use rookery_base::text::prefix;
use rookery_metadata::AdminProtocol;
use tonic::metadata::MetadataValue;
use tonic::service::Routes;
use tonic::{Code, Request, Response, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

pub use self::upload::{Upload, upload};
use super::bearer::{ADDRESS, address, bearer};
use super::connections::Connection;
use super::idle::IdleTimer;
use super::{ApiError, ApiErrorKind, ApiResult, Call, Service};

/// Largest request, bytes. The largest useful one names 100 client IDs.
pub const MAX_REQUEST_BYTES: usize = 256 << 10;

/// An entry in the metadata of a status. `no` means that the same call fails again until somebody acts.
pub const RETRY: &str = "rookery-retry";

/// The longest time between two replies of a stream. Callers use it to detect a dead node.
pub const HEARTBEAT: Duration = Duration::from_secs(10);
/// Longest text of an error. It is sent twice and escaped, in headers that many clients limit to 8 KiB.
const MAX_ERROR_BYTES: usize = 1700;
/// The pause that an error suggests before a retry.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// What an action returns that goes on answering. It ends with its first error.
pub type Replies<T> = BoxStream<'static, ApiResult<T>>;
/// [`Replies`] as gRPC sends them.
pub type Streamed<T> = BoxStream<'static, Result<T, Status>>;
/// What a method of a gRPC service returns.
pub type Answer<'a, T> = BoxFuture<'a, Result<Response<T>, Status>>;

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
/// - `streams { ... -> Reply as Type; }`: it returns [`Replies`]. `Type` is the name of the stream in the generated trait.
/// - `uploads { ... }`: the action gets an [`Upload`] of requests.
macro_rules! grpc {
    ($catalog:ident, $package:ident::$module:ident::{$service:ident, $server:ident} {
        $($method:ident($request:ident) -> $reply:ident $({ $($rows:ident)? })?;)*
    } $(streams { $($streaming:ident($asked:ident) -> $item:ident as $stream:ident;)* })?
    $(uploads { $($uploading:ident($part:ident) -> $result:ident;)* })?) => {{
        struct Api($crate::api::Service);

        impl $package::$module::$service for Api {$(
            grpc!(@method $method($package::$request) -> $package::$reply, run, grpc!(@reply $package::$reply $({ $($rows)? })?));
        )* $($(
            type $stream = $crate::api::grpc::Streamed<$package::$item>;
            grpc!(@method $streaming($package::$asked) -> $crate::api::grpc::Streamed<$package::$item>, stream, |replies| replies);
        )*)? $($(
            grpc!(@method $uploading(tonic::Streaming<$package::$part>) -> $package::$result, upload, |reply| reply);
        )*)?}

        $catalog.grpc.push($crate::api::grpc::GrpcService {
            name: $package::$module::SERVICE_NAME,
            add: |routes, service| routes.add_service(grpc!(@tuned $package::$module::$server::new(Api(service)))),
            #[cfg(test)]
            actions: vec![
                $(std::any::type_name_of_val(&$method),)*
                $($(std::any::type_name_of_val(&$streaming),)*)?
                $($(std::any::type_name_of_val(&$uploading),)*)?
            ],
        });
    }};
    // The trait requires this `where` clause. Inside a function that has it, the compiler checks all of the node's types for
    // `Send` again. Making the future in an inner function avoids that, and halves the time to type-check this crate.
    (@method $action:ident($request:ty) -> $reply:ty, $run:ident, $to_reply:expr) => {
        fn $action<'api, 'future>(&'api self, request: tonic::Request<$request>) -> $crate::api::grpc::Answer<'future, $reply>
        where
            'api: 'future,
        {
            fn boxed(api: &Api, request: tonic::Request<$request>) -> $crate::api::grpc::Answer<'_, $reply> {
                Box::pin(async { $crate::api::grpc::$run(&api.0, $action, request).await.map($to_reply).map(tonic::Response::new) })
            }
            boxed(self, request)
        }
    };
    (@tuned $server:expr) => {
        $server
            .max_decoding_message_size($crate::api::grpc::MAX_REQUEST_BYTES)
            .accept_compressed(tonic::codec::CompressionEncoding::Gzip)
            .send_compressed(tonic::codec::CompressionEncoding::Gzip)
    };
    (@reply $package:ident::$reply:ident) => { Into::into };
    (@reply $package:ident::$reply:ident {}) => { |()| $package::$reply {} };
    (@reply $package:ident::$reply:ident { $rows:ident }) => { |page| $package::$reply { $rows: page.rows, next: page.next } };
}
pub(crate) use grpc;

/// All services, with health and reflection.
pub fn routes(service: &Service) -> Routes {
    service.0.catalog.grpc.iter().fold(standard::routes(service), |routes, one| (one.add)(routes, service.clone()))
}

/// As [`run`], for an action that goes on answering until the node stops.
pub async fn stream<R, T: Send + 'static, F>(
    service: &Service,
    action: fn(Call, R) -> F,
    request: Request<R>,
) -> Result<Streamed<T>, Status>
where
    F: Future<Output = ApiResult<Replies<T>>>,
{
    let idle = request.extensions().get::<IdleTimer>().cloned();
    let replies = run(service, action, request).await?.inspect(move |_| idle.iter().for_each(IdleTimer::reset));
    let replies = unfold(Some((replies, service.clone())), |open| async {
        let (mut replies, service) = open?;
        let reply = tokio::select! {
            biased;
            () = service.tools().messages.stopped() => Err(ApiError::unavailable("this node stops")),
            reply = replies.next() => reply?,
        };
        let open = reply.is_ok().then_some((replies, service));
        Some((reply.map_err(status), open))
    });
    Ok(replies.boxed())
}

/// Carries out `action` for the sender of `request`.
pub async fn run<R, T, F>(service: &Service, action: fn(Call, R) -> F, request: Request<R>) -> Result<T, Status>
where
    F: Future<Output = ApiResult<T>>,
{
    let text = |name| request.metadata().get(name).and_then(|value| value.to_str().ok());
    let mut call = Call::new(
        service,
        AdminProtocol::Grpc,
        text("authorization").and_then(bearer),
        text(ADDRESS).and_then(address),
    );
    call.connection = request.extensions().get::<Arc<Connection>>().map(Arc::downgrade).unwrap_or_default();
    call.run(action, request.into_inner()).await.map_err(status)
}

pub(super) fn status(error: ApiError) -> Status {
    let (code, reason) = match error.kind {
        ApiErrorKind::Invalid | ApiErrorKind::WrongMethod => (Code::InvalidArgument, "INVALID"),
        ApiErrorKind::Unauthenticated => (Code::Unauthenticated, "UNAUTHENTICATED"),
        ApiErrorKind::Forbidden => (Code::PermissionDenied, "FORBIDDEN"),
        ApiErrorKind::NotFound => (Code::NotFound, "NOT_FOUND"),
        ApiErrorKind::AlreadyExists => (Code::AlreadyExists, "ALREADY_EXISTS"),
        ApiErrorKind::Precondition => (Code::FailedPrecondition, "PRECONDITION"),
        ApiErrorKind::Changed => (Code::FailedPrecondition, "CHANGED"),
        ApiErrorKind::LimitReached => (Code::ResourceExhausted, "LIMIT_REACHED"),
        ApiErrorKind::Unavailable => (Code::Unavailable, "UNAVAILABLE"),
        ApiErrorKind::NoMajority => (Code::Unavailable, "NO_MAJORITY"),
        ApiErrorKind::TooMany => (Code::Unavailable, "TOO_MANY_WRONG_TOKENS"),
        ApiErrorKind::Unknown => (Code::DeadlineExceeded, "OUTCOME_UNKNOWN"),
        ApiErrorKind::NotEverywhere => (Code::Aborted, "NOT_CONFIRMED"),
        ApiErrorKind::Internal => (Code::Internal, "INTERNAL"),
    };
    let mut details = ErrorDetails::with_error_info(reason, "rookery", HashMap::new());
    if error.kind == ApiErrorKind::Unavailable {
        details.set_retry_info(Some(RETRY_AFTER));
    }
    let mut message = error.message;
    if message.len() > MAX_ERROR_BYTES {
        message = format!("{}...", prefix(&message, MAX_ERROR_BYTES));
    }
    let mut status = Status::with_error_details(code, message, details);
    if error.kind == ApiErrorKind::NoMajority {
        status.metadata_mut().insert(RETRY, MetadataValue::from_static("no"));
    }
    status
}
