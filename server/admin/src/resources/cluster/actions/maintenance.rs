//! Drains nodes, and changes the cluster's settings for replicas.

use rookery_base::units::Lifetime;
use rookery_metadata::{CommandBody, Drain, Grace, Maintenance, Replication, State};
use rookery_proto::admin;

use super::{OPERATOR, node_is_named};
use crate::api::{ApiResult, Call, Caller, parse};

/// Clients that a drained node disconnects in a second, if the caller does not choose.
const DRAIN_RATE: u32 = 500;

/// Begins a drain. The status has its progress.
pub async fn drain_node(call: Call, r: admin::DrainNodeRequest) -> ApiResult<()> {
    node_is_named(&r.node)?;
    let drain = Drain { rate: if r.rate == 0 { DRAIN_RATE } else { r.rate }, until_restart: r.until_restart };
    let details = format!("rate={}, until_restart={}", drain.rate, drain.until_restart);
    let about = |it: &Caller| it.about().subject(&r.node).with(details);
    let caller = call.change(OPERATOR, "drain node", &r.request_id, about).await?;
    let (index, _) =
        caller.write(|| Ok(CommandBody::Maintenance(Maintenance::Drain(caller.node(&r.node)?, drain)))).await?;
    caller.in_cluster(index).await
}

pub async fn undrain_node(call: Call, r: admin::UndrainNodeRequest) -> ApiResult<()> {
    node_is_named(&r.node)?;
    let caller = call.change(OPERATOR, "undrain node", &r.request_id, |it| it.about().subject(&r.node)).await?;
    let (index, _) = caller.write(|| Ok(CommandBody::Maintenance(Maintenance::Undrain(caller.node(&r.node)?)))).await?;
    caller.in_cluster(index).await
}

pub async fn update(call: Call, r: admin::UpdateClusterRequest) -> ApiResult<admin::ClusterSettings> {
    let (replicas, after) =
        ((r.replicas != 0).then_some(r.replicas), parse::duration("replace_after", r.replace_after)?);
    let grace = after.map(|after| match after {
        Lifetime::Never => Grace::Unlimited,
        Lifetime::Seconds(seconds) => Grace::Seconds(seconds),
    });
    let about = |it: &Caller| it.about().setting("replicas", replicas).lifetime("replace_after", after);
    let caller = call.change(OPERATOR, "update cluster", &r.request_id, about).await?;
    let change = CommandBody::Maintenance(Maintenance::Replication(Replication { replicas, grace }));
    let (index, _) = caller.write(|| Ok(change)).await?;
    Ok(settings(&caller.after(index).await?.state))
}

pub(super) fn settings(state: &State) -> admin::ClusterSettings {
    let replication = state.replication();
    admin::ClusterSettings {
        replicas: replication.shard_replicas() as u32,
        replace_after: replication.replace_after().map_or(-1, |after| after.as_secs() as i64),
    }
}
