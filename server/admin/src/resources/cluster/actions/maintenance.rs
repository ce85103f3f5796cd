//! Drains nodes, and changes the cluster's settings.

use rookery_base::units::Lifetime;
use rookery_metadata::{ClusterSettings, CommandBody, Drain, Grace, Maintenance, State};
use rookery_proto::admin;

use super::{OPERATOR, node_is_named};
use crate::api::{ApiResult, Call, Caller, parse};

/// Clients that a drained node disconnects in a second, if the caller does not choose.
const DRAIN_RATE: u32 = 500;
/// The values of `transient_refusals`, and whether they close without a reason code.
const TRANSIENT_REFUSALS: &[(&str, bool)] = &[("close", true), ("code", false)];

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
    let closes_on_transient = parse::word("transient_refusals", &r.transient_refusals, TRANSIENT_REFUSALS)?;
    let refusals = closes_on_transient.map(|closes| parse::name_of(closes, TRANSIENT_REFUSALS));
    let about = |it: &Caller| {
        it.about()
            .setting("replicas", replicas)
            .lifetime("replace_after", after)
            .setting("transient_refusals", refusals)
    };
    let caller = call.change(OPERATOR, "update cluster", &r.request_id, about).await?;
    let change =
        CommandBody::Maintenance(Maintenance::Settings(ClusterSettings { replicas, grace, closes_on_transient }));
    let (index, _) = caller.write(|| Ok(change)).await?;
    Ok(settings(&caller.after(index).await?.state))
}

pub(super) fn settings(state: &State) -> admin::ClusterSettings {
    let settings = state.cluster_settings();
    admin::ClusterSettings {
        replicas: settings.shard_replicas() as u32,
        replace_after: settings.replace_after().map_or(-1, |after| after.as_secs() as i64),
        transient_refusals: parse::name_of(settings.closes_on_transient(), TRANSIENT_REFUSALS).to_owned(),
    }
}
