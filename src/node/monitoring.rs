//! What the monitoring port shows: whether the node is ready, and its metrics.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::RwLock;
use rookery_cluster::claims::Claims;
use rookery_cluster::distance::RoundTrip;
use rookery_cluster::leases::driver::Lease;
use rookery_cluster::net::TlsPeerChannels;

use super::admin::Admin;
use crate::api::{ClusterView, shards_named};
use crate::features::queues;
use crate::features::tokens::actions::administered_until;
use crate::metrics::{self, ServingStats};
use crate::telemetry::{Health, Page};

/// Where the metrics come from.
pub struct NodeHealth {
    pub admin: Arc<Admin>,
    pub lease: Lease,
    pub sessions: Claims,
    pub peers: Arc<TlsPeerChannels>,
    /// The parts that serve clients, while they run.
    pub serving: RwLock<Option<ServingStats>>,
}

impl Health for NodeHealth {
    fn ready(&self) -> Result<(), String> {
        self.admin.ready()
    }

    fn exception(&self) -> Option<String> {
        let unserved = Some(self.admin.links.shards.unserved()).filter(|unserved| !unserved.is_empty())?;
        Some(format!("not for the client IDs of {}, of which this node reaches no leader", shards_named(&unserved)))
    }

    fn metrics(&self, page: &mut Page) {
        page.gauge("rookery_ready", "Whether this node serves clients.", u8::from(self.ready().is_ok()));
        page.gauge(
            "rookery_shards_unserved",
            "Session shards whose client IDs this node cannot serve, because it reaches no leader of theirs.",
            self.admin.links.shards.unserved().len(),
        );
        let is_drained = self.admin.metadata.view().drain_of(self.admin.node).is_some();
        page.gauge("rookery_drained", "Whether this node is drained, or is being drained.", u8::from(is_drained));
        self.cluster(page);
        metrics::links(&self.peers, (self.admin.node, &self.admin.metadata.view()), page);
        self.admin.services.features.metrics(page);
        queues::feature::metrics(self.admin.services.feeds.get(), &self.admin.metadata.view(), page);
        metrics::budgets(&self.admin.services.budgets, page);
        if let Some(serving) = &*self.serving.read() {
            serving.metrics(page);
        }
    }
}

impl NodeHealth {
    fn distances(&self, page: &mut Page) {
        let trips = self.admin.distances.lock().all();
        let peer = |trip: &RoundTrip| [("peer", trip.to.to_string())];
        page.gauges(
            "rookery_peer_round_trip_seconds",
            "Round-trip time from this node to another, averaged over the last probes.",
            trips.iter().map(|trip| (peer(trip), trip.time().as_secs_f64())),
        );
        page.gauges(
            "rookery_peer_probes_lost_ratio",
            "Share of the last probes to another node that got no answer.",
            trips.iter().map(|trip| (peer(trip), f64::from(trip.loss) / 100.0)),
        );
    }

    fn cluster(&self, page: &mut Page) {
        let groups = self.admin.groups();
        let label = |id: u32| [("group", id.to_string())];
        page.gauges(
            "rookery_raft_leads",
            "Whether this node leads the Raft group.",
            groups.iter().map(|(id, status)| (label(id.0), u8::from(status.leads))),
        );
        page.gauges(
            "rookery_raft_applied",
            "Last index of the Raft group that this node has applied.",
            groups.iter().map(|(id, status)| (label(id.0), status.applied.0)),
        );
        page.gauges(
            "rookery_raft_stopped",
            "Whether this node's replica of the group has stopped. Restart the node; see its log.",
            groups.iter().map(|(id, status)| (label(id.0), u8::from(status.stopped.is_some()))),
        );
        self.distances(page);
        page.gauges(
            "rookery_administered_until_timestamp_seconds",
            "When the last API token that can administer the cluster expires; absent if one never expires.",
            administered_until(&self.admin.metadata.view()).map(|until| ([], until.seconds())),
        );
        let lease = self.lease.stats();
        let claims = self.sessions.stats();
        let count = |c: &std::sync::atomic::AtomicU64| c.load(Ordering::Relaxed);
        page.counter("rookery_lease_lapsed_total", "Times that this node's lease expired.", count(&lease.lapsed));
        page.counter(
            "rookery_lease_stuck_workers_total",
            "Lease renewals not sent because a worker made no progress.",
            count(&lease.stuck_workers),
        );
        let (recognised, checked) = self.admin.services.admission.verifier.counts();
        page.counters(
            "rookery_tokens_total",
            "Tokens of clients by how they were verified: signature known from an earlier connection (recognised), or checked.",
            [("recognised", recognised), ("checked", checked)].map(|(how, n)| ([("how", how.to_owned())], n)),
        );
        page.counter("rookery_claims_total", "Claims on client IDs by this node's connections.", claims.own.claims);
        let full = [("session", claims.own.sessions_refused), ("filters", claims.filters_refused)];
        page.counters(
            "rookery_sessions_refused_total",
            "Sessions and subscriptions refused because their broker has reached its limit.",
            full.map(|(what, n)| ([("what", what.to_owned())], n)),
        );
        let inherited = "Connections that continued with the claim of their client's last connection.";
        page.counter("rookery_claims_inherited_total", inherited, claims.own.reused);
        let unreported = "Beginnings and ends of connections that could not be reported for client events.";
        page.counter("rookery_client_events_unreported_total", unreported, claims.own.reports_dropped);
        page.counter("rookery_claims_timed_out_total", "Claims that were not answered in time.", claims.own.timed_out);
        page.counter(
            "rookery_revocations_stuck_total",
            "Takeovers in which the older connection was not closed in time.",
            claims.led.stuck,
        );
    }
}
