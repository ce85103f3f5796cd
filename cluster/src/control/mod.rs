//! Calls between nodes about leases, claims, sessions and metadata. The drivers of this crate use each other through
//! traits in this module. Tests use fakes.

mod census;
mod everywhere;
pub mod fuzz;
mod grpc;
mod metadata;
mod ports;
mod readiness;
mod service;

pub use census::subscribers_elsewhere;
pub use everywhere::{NotEverywhere, await_everywhere};
pub use grpc::{GrpcControl, broker_from_wire};
pub use metadata::{Begin, NodeMetadata};
pub use ports::{
    AppliedPort, ClaimsPort, ControlClient, ControlError, MetaPort, Notice, NoticeKind, SharedControl, SharedMeta,
    StatusPort, SubscribersPort,
};
pub use readiness::is_ready_for;
pub use service::ControlService;

/// Bytes of notices in one message. Much less than `limits::MAX_GRPC_MESSAGE_BYTES`.
pub const NOTIFY_BYTES: usize = 1 << 20;
const _: () = assert!(2 * NOTIFY_BYTES < rookery_base::limits::MAX_GRPC_MESSAGE_BYTES);
