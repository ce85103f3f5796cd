//! Certificates for tests, also those of other crates.
#![expect(clippy::unwrap_used, reason = "only tests run this")]

use std::sync::Arc;

use rookery_base::clock::{Clock, SharedClock, SystemClock, UnixMillis};
use rookery_base::ids::{ClusterId, NodeId};
use rookery_base::rng::SystemRng;

use super::{ClusterCa, KeyAndRequest, NodeTls};

pub const CLUSTER: ClusterId = ClusterId(7);

pub fn now() -> UnixMillis {
    SystemClock.wall()
}

pub fn clock() -> SharedClock {
    Arc::new(SystemClock)
}

pub fn ca(cluster: ClusterId) -> ClusterCa {
    ClusterCa::generate(cluster, now(), &SystemRng).unwrap()
}

/// The TLS configurations of `node` in `cluster`, signed by `ca`.
pub fn tls(ca: &ClusterCa, cluster: ClusterId, node: u64) -> Arc<NodeTls> {
    tls_at(ca, cluster, node, now(), clock())
}

/// Like [`tls`], but signed at the time `signed`, on a machine with `clock`.
pub(crate) fn tls_at(
    ca: &ClusterCa,
    cluster: ClusterId,
    node: u64,
    signed: UnixMillis,
    clock: SharedClock,
) -> Arc<NodeTls> {
    let made = KeyAndRequest::generate().unwrap();
    let cert = ca.issue_node_cert(&made.request_pem, NodeId(node), &[], signed, &SystemRng).unwrap();
    Arc::new(NodeTls::new(cluster, NodeId(node), ca.cert_pem(), &cert, &made.key_pem, clock).unwrap())
}
