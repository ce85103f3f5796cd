//! Warns of nodes that are almost too far apart, before clients notice.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rookery_base::distance::RoundTrip;
use rookery_base::ids::NodeId;
use rookery_base::limits::{ROUND_TRIP_MOST, ROUND_TRIP_WARNING};
use rookery_metadata::{Metadata, State};
use rookery_net::SharedDistances;
use rookery_net::membership::{Member, MemberState};

/// How often the log is reported of distances.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// Round trips, each with the node that measured it.
pub type Trips = Vec<(NodeId, RoundTrip)>;

/// The round trips between all nodes that are up. This node measured its own; the others gossip theirs.
pub fn between(own: NodeId, measured: Vec<RoundTrip>, members: &[Member]) -> Trips {
    let down: BTreeSet<NodeId> = members
        .iter()
        .filter(|member| member.state == MemberState::Down)
        .map(|member| member.incarnation.node)
        .collect();
    let others = members.iter().filter(|member| member.incarnation.node != own);
    let mut rows: BTreeMap<NodeId, Vec<RoundTrip>> = others
        .filter_map(|member| Some((member.incarnation.node, member.card.as_ref()?.round_trips.clone())))
        .collect();
    rows.insert(own, measured);
    rows.retain(|from, _| !down.contains(from));
    let mut all: Trips =
        rows.into_iter().flat_map(|(from, row)| row.into_iter().map(move |trip| (from, trip))).collect();
    all.retain(|(_, trip)| !down.contains(&trip.to));
    all.sort_by_key(|(from, trip)| (*from, trip.to));
    all
}

/// One warning for each pair of nodes that are almost too far apart.
pub fn warnings(view: &State, trips: &[(NodeId, RoundTrip)]) -> Vec<String> {
    let far: BTreeMap<(NodeId, NodeId), Duration> = trips
        .iter()
        .filter(|(_, trip)| trip.time() >= ROUND_TRIP_WARNING)
        .map(|(from, trip)| ((*from.min(&trip.to), *from.max(&trip.to)), trip.time()))
        .collect();
    far.into_iter().map(|((one, other), time)| warning(view, one, other, time)).collect()
}

fn warning(view: &State, one: NodeId, other: NodeId, time: Duration) -> String {
    let named = |id| match view.node(id) {
        Some(node) => format!("{} ({})", node.name, node.card.addresses.peer),
        None => id.to_string(),
    };
    format!(
        "the round trip between nodes {} and {} takes {} ms; above {} ms nodes may refuse clients for some seconds when \
         packets get lost: find out why the network is so slow, or move the nodes closer together",
        named(one),
        named(other),
        time.as_millis(),
        ROUND_TRIP_MOST.as_millis(),
    )
}

/// Nodes that the log has already named. A node leaves the set when it comes closer again.
#[derive(Default)]
struct Reported(BTreeSet<NodeId>);

impl Reported {
    /// The nodes in `trips` that the log must name now.
    fn news(&mut self, trips: &[RoundTrip]) -> Vec<RoundTrip> {
        let near =
            |node: &NodeId| trips.iter().any(|trip| trip.to == *node && trip.time() < ROUND_TRIP_WARNING * 3 / 4);
        self.0.retain(|node| !near(node));
        trips.iter().filter(|trip| trip.time() >= ROUND_TRIP_WARNING && self.0.insert(trip.to)).copied().collect()
    }
}

/// Logs once for each node that is almost too far from `own`.
pub async fn watch(own: NodeId, metadata: Metadata, distances: SharedDistances) {
    let mut reported = Reported::default();
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let measured = distances.lock().all();
        for trip in reported.news(&measured) {
            let warning = warning(&metadata.view(), own, trip.to, trip.time());
            tracing::warn!(node = %trip.to, "{warning}");
        }
    }
}

#[cfg(test)]
mod tests {
    use rookery_base::ids::{Incarnation, IncarnationNumber};
    use rookery_net::membership::NodeCard;

    use super::*;

    fn trip(to: u64, millis: u32) -> RoundTrip {
        RoundTrip { to: NodeId(to), tenths: millis * 10, loss: 0 }
    }

    fn member(node: u64, state: MemberState, round_trips: Vec<RoundTrip>) -> Member {
        let incarnation = Incarnation { node: NodeId(node), number: IncarnationNumber(1) };
        let card = Some(NodeCard { incarnation, round_trips, ..NodeCard::default() }.into());
        Member { incarnation, address: ([127, 0, 0, 1], 7946).into(), state, card }
    }

    #[test]
    fn nodes_that_are_almost_too_far_apart_are_named_once() {
        let far = ROUND_TRIP_WARNING.as_millis() as u32;
        let members = [
            member(1, MemberState::Up, Vec::new()),
            member(2, MemberState::Up, vec![trip(1, far), trip(3, 1), trip(4, far)]),
            member(3, MemberState::Suspect, vec![trip(1, far - 1), trip(2, 1)]),
            member(4, MemberState::Down, vec![trip(1, far)]),
        ];
        let all = between(NodeId(1), vec![trip(2, far + 7), trip(3, 4), trip(4, far)], &members);
        let ends: Vec<_> = all.iter().map(|(from, trip)| (from.0, trip.to.0)).collect();
        assert_eq!(ends, [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)], "node 4 is down");
        let warnings = warnings(&State::default(), &all);
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(warnings[0].contains("between nodes 1 and 2"), "{warnings:?}");
    }

    #[test]
    fn the_log_names_a_node_again_only_after_it_came_closer() {
        let far = ROUND_TRIP_WARNING.as_millis() as u32;
        let mut reported = Reported::default();
        let steps = [(far - 1, 0), (far, 1), (far + 1, 0), (far - 1, 0), (far, 0), (far / 2, 0), (far, 1)];
        for (at, (millis, named)) in steps.into_iter().enumerate() {
            assert_eq!(reported.news(&[trip(2, millis)]).len(), named, "step {at}");
        }
    }
}
