//! Shows and rotates the cluster's CA.

use std::sync::Arc;
use std::time::Duration;

use rookery_edge::auth::CA_KEY_PURPOSE;
use rookery_metadata::{CaChange, CaPhase, Cluster, CommandBody, Lease, State};
use rookery_net::pki::{ClusterCa, validities_in};
use rookery_proto::admin;

use super::sealing::unreadable;
use crate::api::{Access, ApiError, ApiResult, Call, Caller, rfc3339};
use crate::resources::cluster::actions::ca_hash;

/// How long a step waits for the live nodes to store it. The reply names those that have not.
const CONFIRMATION: Duration = Duration::from_secs(10);

pub async fn describe_ca(call: Call, _: admin::DescribeCaRequest) -> ApiResult<admin::ClusterCa> {
    message(&call.read(Access::VIEWER.of_cluster()).await?.state)
}

pub async fn rotate_ca(call: Call, r: admin::RotateCaRequest) -> ApiResult<admin::ClusterCa> {
    let change: fn(&Caller) -> ApiResult<CaChange> = match r.step.as_str() {
        "start" => start,
        "switch" => |_| Ok(CaChange::Switch),
        "finish" => |_| Ok(CaChange::Finish),
        "revert" => |_| Ok(CaChange::Revert),
        "cancel" => |_| Ok(CaChange::Cancel),
        _ => return Err(ApiError::invalid("step must be start, switch, finish, revert or cancel")),
    };
    let about = |it: &Caller| it.about().with(&r.step);
    let caller = call.change(Access::ADMIN.of_cluster(), "rotate CA", &r.request_id, about).await?;
    let (index, _) = caller.write(|| change(&caller).map(CommandBody::Ca)).await?;
    let step = caller.after(index).await?.state.ca_step();
    let is_stored = |view: &Arc<State>| view.nodes_before_ca_step(step).all(|node| node.lease != Lease::Live);
    let _ = tokio::time::timeout(CONFIRMATION, caller.service().watch().wait_for(is_stored)).await;
    message(&caller.service().view())
}

fn start(caller: &Caller) -> ApiResult<CaChange> {
    let cluster = cluster(&caller.state)?;
    // Without the master key in use, this node would encrypt the new key with one that others may lack.
    caller.sealer.unseal(CA_KEY_PURPOSE, &cluster.sealed_ca_key).map_err(|_| unreadable())?;
    let ca = ClusterCa::successor(cluster.id, caller.state.ca_step() + 1, caller.clock.wall(), &*caller.rng)
        .map_err(|error| ApiError::internal(format!("cannot generate a CA: {error}")))?;
    Ok(CaChange::Start {
        pem: ca.cert_pem().to_owned(),
        sealed_key: caller.sealer_for(&caller.state).seal(CA_KEY_PURPOSE, ca.key_pem().as_bytes(), &*caller.rng).into(),
        old_sealed_key: cluster.sealed_ca_key.clone(),
    })
}

fn cluster(state: &State) -> ApiResult<&Arc<Cluster>> {
    state.cluster().ok_or_else(|| ApiError::precondition("the cluster is not initialized"))
}

fn message(state: &State) -> ApiResult<admin::ClusterCa> {
    let cluster = cluster(state)?;
    let rotation = match cluster.ca_phase() {
        CaPhase::Idle => "none",
        CaPhase::Started => "started",
        CaPhase::Switched => "switched",
    };
    Ok(admin::ClusterCa {
        rotation: rotation.to_owned(),
        fingerprint: ca_hash(state)?.to_string(),
        expires_on: validities_in(&cluster.ca_pem).next().map(|it| rfc3339(it.until)).unwrap_or_default(),
        bundle: cluster.ca_bundle(),
        pending_nodes: state.nodes_before_ca_step(state.ca_step()).map(|node| node.name.clone()).collect(),
    })
}
