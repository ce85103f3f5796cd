//! P2: before a change that restricts is acknowledged, every live node applies it, or loses its lease.

use std::time::Duration;

use futures_util::future::join_all;
use rookery_base::ids::{Incarnation, LogIndex, NodeId};
use rookery_base::limits::{LEASE, LEASE_DRIFT_MARGIN};

use super::ports::until;
use super::{AppliedPort, SharedControl, SharedMeta, service};

/// A node that does not answer has ended after this time: its lease, both clock margins, and time to commit its end,
/// which may need a new leader first.
const LIMIT: Duration = LEASE.saturating_mul(2).saturating_add(LEASE_DRIFT_MARGIN.saturating_mul(2));
/// Time limit for one attempt at one node.
const ATTEMPT: Duration = Duration::from_millis(1000);
/// Pause after an attempt that failed at once.
const PAUSE: Duration = Duration::from_millis(100);

/// Some nodes neither answered nor ended in time. The change is committed, and reaches them when they catch up.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the change is committed, but nodes {0:?} have not applied it yet")]
pub struct NotEverywhere(pub Vec<Incarnation>);

/// Waits until every live incarnation applies the metadata of `index`, or has ended. Incarnations that register later
/// know `index` before they serve.
pub async fn await_everywhere(
    me: NodeId,
    meta: &SharedMeta,
    control: &SharedControl,
    workers: &dyn AppliedPort,
    index: LogIndex,
) -> Result<(), NotEverywhere> {
    let local = tokio::time::timeout(LIMIT, service::applied(meta, workers, index)).await.is_ok();
    let live = meta.live();
    let waits = live.into_iter().map(|incarnation| async move {
        let done = match incarnation.node == me {
            true => local,
            false => tokio::time::timeout(LIMIT, one(meta, control, incarnation, index)).await.is_ok(),
        };
        (!done).then_some(incarnation)
    });
    let missing: Vec<Incarnation> = join_all(waits).await.into_iter().flatten().collect();
    if missing.is_empty() { Ok(()) } else { Err(NotEverywhere(missing)) }
}

async fn one(meta: &SharedMeta, control: &SharedControl, incarnation: Incarnation, index: LogIndex) {
    tokio::select! {
        () = answered(control, incarnation, index) => {}
        () = until(meta, |meta| meta.has_ended(incarnation)) => {}
    }
}

async fn answered(control: &SharedControl, incarnation: Incarnation, index: LogIndex) {
    while !control.wait_applied(incarnation.node, index, ATTEMPT).await.is_ok_and(|other| other >= incarnation) {
        tokio::time::sleep(PAUSE).await;
    }
}
