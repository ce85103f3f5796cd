//! Explains why a call of the administration API failed.

use rookery_admin::api::RETRY;
use tonic::transport::Endpoint;
use tonic::{Code, Status};

use crate::cli::Failure;

/// The endpoint, and why it was not reached.
pub(super) fn cause(endpoint: &Endpoint, error: &tonic::transport::Error) -> String {
    format!("{}: {}", endpoint.uri(), first_cause(error))
}

/// The innermost error. The outer ones say only something like "transport error".
pub(crate) fn first_cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), first_cause)
}

/// Names each endpoint, because one that is switched off must not hide another's wrong certificate.
pub(super) fn unreachable(causes: &[String]) -> Failure {
    let all = causes.join("; nor to ");
    Failure::unreachable(format!("cannot connect to {all}")).hint(remedy(&all))
}

pub(super) fn remedy(cause: &str) -> &'static str {
    if cause.contains("not valid for name") {
        "use a host name that is in the certificate, such as the one in the node's `cluster.advertise`, or add yours to `api.names`"
    } else if cause.contains("InvalidContentType") {
        "this port has no TLS: write http://"
    } else if cause.contains("certificate") {
        "set --api-ca to the cluster's CA: pki/ca.crt in the data directory of a node"
    } else {
        "is a node running there? (--endpoint, ROOKERY_ENDPOINT, or `rookery dev`)"
    }
}

/// Whether the connection broke before the answer came.
pub(in crate::cli) fn is_broken(status: &Status) -> bool {
    std::error::Error::source(status).is_some()
}

/// Whether the call will fail until somebody starts missing nodes.
pub(in crate::cli) fn is_lasting(status: &Status) -> bool {
    status.metadata().get(RETRY).is_some_and(|value| value == "no")
}

pub(in crate::cli) fn may_retry(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded) || is_broken(status)
}

pub(in crate::cli) fn failure(status: &Status) -> Failure {
    let what = status.message();
    match status.code() {
        Code::Unauthenticated => Failure::refused(what).hint(
            "check --api-token-file or ROOKERY_API_TOKEN, or run `rookery login`. On a node's machine, --data-dir DIR needs no token: \
                 `rookery token create NAME --data-dir DIR` makes a new one",
        ),
        Code::PermissionDenied => Failure::refused(what).hint("use an API token that allows it"),
        Code::Unavailable if is_lasting(status) => Failure::unreachable(what),
        Code::Unavailable => Failure::unreachable(what).hint("try again, or try another node with --endpoint"),
        Code::DeadlineExceeded | Code::Cancelled | Code::Unknown => Failure::unknown(what),
        Code::Aborted if what.starts_with("committed") => {
            Failure::unknown(what).hint("the change stays; `rookery cluster members` shows the state of those nodes")
        }
        Code::Aborted => Failure::unknown(what),
        // The server speaks HTTP, but not gRPC.
        Code::Unimplemented | Code::Internal if what.contains("HTTP status") || what.contains("compression flag") => {
            Failure::unreachable("this is not the administration API, but perhaps the REST or monitoring port")
                .hint("use the port of `api.grpc`, by default 7947")
        }
        Code::OutOfRange => Failure::refused(format!("a request to the API can have 256 KiB at most ({what})")),
        Code::Unimplemented => Failure::refused("the server does not know this call").hint("is it an older version?"),
        _ => Failure::refused(what),
    }
}
