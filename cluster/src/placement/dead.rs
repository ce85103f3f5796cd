//! Driver. Declares a node dead once it has had no lease for the grace time.

use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::consensus::SharedConsensus;
use rookery_base::ids::{GroupId, Incarnation};
use rookery_base::names::named;
use rookery_metadata::{CommandBody, Lease, Level, Maintenance, Metadata, Outcome, State};
use tracing::{info, warn};

use super::plan::{self, Absences, Candidate};

/// The ended incarnations whose grace time is over. Every node counts, so a new metadata leader does not begin anew.
pub(super) fn overdue(absences: &mut Absences, now: Moment, view: &State, all: &[Candidate]) -> Vec<Incarnation> {
    let missing = view.nodes().filter(|node| node.lease == Lease::Expired && !node.is_dead);
    let missing: Vec<Incarnation> = missing.map(|node| node.incarnation()).collect();
    let grace = view.cluster_settings().replace_after().filter(|_| view.level() >= Level::MAINTENANCE);
    absences.overdue(now, &missing, plan::suspected_cut(all).is_some(), grace.unwrap_or(Duration::MAX))
}

/// On the metadata leader: writes them to the metadata.
pub(super) async fn declare(consensus: &SharedConsensus, metadata: &Metadata, overdue: Vec<Incarnation>) {
    for incarnation in overdue.into_iter().filter(|_| consensus.status(GroupId::METADATA).leads) {
        let (peer, name) = (incarnation.node, named(incarnation.node));
        match metadata.propose(CommandBody::Maintenance(Maintenance::DeclareDead(incarnation))).await {
            Ok((_, Outcome::Refused(why))) => info!(%peer, %why, "node {name} keeps its replicas"),
            Ok(_) => warn!(%peer, "node {name} has not returned in time; its replicas move to nodes that have none"),
            Err(why) => warn!(%peer, %why, "could not write that node {name} is dead"),
        }
    }
}
