//! Runs beside each node. On the oldest running member, it renews the secret, shrinks the cluster and grows volumes.

use std::time::Duration;

use rookery_base::clock::{Clock as _, Moment, SystemClock};
use rookery_proto::admin::cluster_client::ClusterClient;
use rookery_proto::admin::{Member, MembersRequest, StatusRequest};
use serde_json::json;

use super::client::StatefulSet;
use super::{Pod, access, shrink};
use crate::cli::Failure;
use crate::cli::connect::{Api, call};

const LOOK_EVERY: Duration = Duration::from_secs(3);
/// The token in the secret is valid for five minutes.
const RENEW_EVERY: Duration = Duration::from_secs(60);

pub fn run(pod: &Pod) {
    let mut renewed = None;
    loop {
        std::thread::sleep(LOOK_EVERY);
        // Both fail while the node starts or stops.
        let Ok(api) = pod.api() else { continue };
        let Ok(reply) = call!(api, ClusterClient.members(MembersRequest::default())) else { continue };
        if !is_in_charge(pod, &reply.members) {
            renewed = None;
        } else if let Err(why) = reconcile(pod, &api, &reply.members, &mut renewed) {
            tracing::warn!("cannot follow the StatefulSet now: {why}");
        }
    }
}

/// Nodes of other releases do not count, because 0.2.0 has no controller. Two controllers at once do no harm.
fn is_in_charge(pod: &Pod, members: &[Member]) -> bool {
    let is_able = |it: &&Member| it.leased && it.version == env!("CARGO_PKG_VERSION") && pod.ordinal_of(it).is_some();
    members.iter().filter(is_able).min_by_key(|it| it.id).is_some_and(|it| it.name == pod.config.node.name)
}

fn reconcile(pod: &Pod, api: &Api, members: &[Member], renewed: &mut Option<Moment>) -> Result<(), Failure> {
    let set = pod.kubernetes.stateful_set(&pod.set)?;
    // A failed removal must not keep new pods from joining.
    let shrunk = shrink::step(pod, api, &set, members);
    let is_due = renewed.is_none_or(|at| SystemClock.now().since(at) >= RENEW_EVERY);
    if is_due && !call!(api, ClusterClient.status(StatusRequest::default()))?.in_minority {
        access::publish(pod)?;
        *renewed = Some(SystemClock.now());
        grow_volumes(pod, &set)?;
    }
    shrunk
}

fn grow_volumes(pod: &Pod, set: &StatefulSet) -> Result<(), Failure> {
    let Some(size) = &set.volume_size else { return Ok(()) };
    let changes = json!({"spec": {"resources": {"requests": {"storage": size}}}});
    for ordinal in 0..set.replicas {
        let claim = format!("data-{}-{ordinal}", pod.set);
        if let Err(why) = pod.kubernetes.patch(&pod.kubernetes.path("persistentvolumeclaims", &claim)?, &changes) {
            tracing::warn!("cannot grow the volume {claim} to {size}: {why}");
        }
    }
    Ok(())
}
