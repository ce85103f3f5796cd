//! The cluster in gRPC, REST and JSON.

use rookery_metadata::DRAIN_RATES;
use rookery_proto::admin;

use super::actions::{
    backup, create_join_token, drain_node, members, recover_shards, remove_node, status, undrain_node, update,
};
use crate::api::Catalog;
use crate::api::grpc::grpc;
use crate::api::rest::fields::{Field, Kind, body, path, required};
use crate::api::rest::{ROOT, routes};
use crate::api::view::{Time, view};

view!(admin::StatusReply as "ClusterStatus", |it| {
    /// The node that answers.
    node,
    version,
    /// Whether that node serves clients.
    ready,
    not_ready_because,
    /// Whether every node has a lease, and every Raft group its replicas and a leader.
    settled,
    not_settled_because,
    /// What is wrong now; empty if all is well.
    problems,
    /// What clients may notice soon, each with what to do.
    warnings,
    /// The further losses after which the cluster still serves all clients.
    bears,
    /// True if that node reaches no majority. Then `leases`, `groups` and `bears` are only its last knowledge.
    in_minority,
    leases,
    groups,
    round_trips,
    broken_links,
    /// The nodes that are drained, or are being drained.
    drains,
    /// The moves of brokers that are not finished.
    moves,
    settings,
    /// Null unless backups are scheduled.
    backups,
});

view!(admin::BackupStatus, |it| {
    /// Seconds between two backups.
    interval,
    /// Seconds since the last good backup began; null if there is none.
    age,
    /// The node that made it.
    node,
    /// Its path on that node, or its URL.
    location,
    bytes,
    /// Why the last attempt failed, or could not delete old backups; empty otherwise.
    error,
    /// Whether two intervals have passed without a good backup.
    overdue,
});

view!(admin::Drain, |it| {
    node,
    name,
    /// How many clients the node disconnects in a second.
    rate,
    until_restart,
    /// How many clients it still has; null if it has not said.
    clients,
    /// How many Raft groups it still leads.
    leads,
    /// Whether both are 0, and `backlog` is empty. Also true for a node that is down.
    done,
    /// Why it is no use to wait now; empty otherwise.
    obstacle,
    /// What its ingests have not delivered, in sentences: the bytes, the reason, and what to do.
    backlog,
    /// The sum of these bytes; null if the node is down, or has not said.
    backlog_bytes,
});

view!(admin::RemoveNodeReply, |it| {
    /// Which frames of ingests may not have been delivered; empty if none.
    warning,
});

view!(admin::ClusterSettings, |it| {
    /// Replicas of each session shard, if there are enough nodes.
    replicas,
    /// Seconds without a lease after which a node's replicas move to other nodes; -1: never.
    replace_after,
    /// What an MQTT client gets from a node that is drained, busy or unavailable: `close` or `code`.
    transient_refusals,
});

view!(admin::RecoverShardsReply, |it| {
    shards,
    /// What the shards may have lost, in words.
    may_be_missing,
    /// False if nothing was changed, because `force` was not set.
    done,
});

view!(admin::RecoveredShard, |it| {
    group,
    /// The home that it belongs to; empty: the whole cluster.
    home,
    /// The name of the node from whose replica it goes on.
    source,
});

view!(admin::NodeLease, |it| {
    node,
    name,
    /// Rises each time the node registers with the cluster.
    incarnation,
    /// `live`, `expired` or `never`.
    lease = it.state.clone(),
    /// When the node registered last; empty if it never has.
    since,
});

view!(admin::Group, |it| {
    /// 0 is the metadata group.
    group = it.id,
    /// The home that it belongs to; empty: the whole cluster. Only the nodes of that home know its leader and members.
    home,
    /// Null: unknown.
    leader = (it.leader != 0).then_some(it.leader),
    term,
    applied,
    voters,
    learners,
    /// The voters that it should have. They differ from `voters` while its replicas move.
    planned,
    /// Why the replica on the answering node stopped; empty if it runs.
    stopped,
});

view!(admin::RoundTrip, |it| { from, to, round_trip_ms = it.milliseconds, lost_percent });

view!(admin::BrokenLink, |it| {
    from,
    to,
    /// `tcp`: no connection at all. `relayed`: only through a third node. `udp`: no answers to probes.
    fault,
});

view!(admin::Member as "Member", |it| {
    id,
    name,
    incarnation,
    /// Where other nodes connect.
    address,
    /// `alive`, `suspect`, `down` or `unknown`.
    state,
    /// In the metadata group: `leader`, `voter`, `learner` or `none`.
    role,
    leased,
    /// Whether it is being removed.
    leaving,
    /// Whether it is drained, or is being drained.
    drained,
    /// Whether it has had no lease for `replace_after`, so that its replicas move to other nodes.
    dead,
    region,
    zone,
    version,
});

view!(admin::CreateJoinTokenReply, |it| {
    /// For `rookery cluster join`. Secret.
    join_token = it.token.clone(),
    expires_on: Time,
    /// SHA-256 of the cluster's certificate authority, hexadecimal.
    ca_pin,
});

const NODE: Field = path("node", Kind::Any, "The name or number of a node.");

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::cluster_server::{Cluster, ClusterServer} {
        status(StatusRequest) -> StatusReply;
        members(MembersRequest) -> MembersReply;
        create_join_token(CreateJoinTokenRequest) -> CreateJoinTokenReply;
        remove_node(RemoveNodeRequest) -> RemoveNodeReply;
        drain_node(DrainNodeRequest) -> DrainNodeReply {};
        undrain_node(UndrainNodeRequest) -> UndrainNodeReply {};
        recover_shards(RecoverShardsRequest) -> RecoverShardsReply;
        update(UpdateClusterRequest) -> ClusterSettings;
        backup(BackupRequest) -> BackupReply;
    });
    routes! { catalog, admin:
        /// Says whether the cluster is healthy, as the answering node sees it. Needs no majority.
        GET ROOT "/cluster/status", describeCluster: status(StatusRequest {});
        /// Lists the nodes. Needs no majority.
        GET ROOT "/cluster/members", listMembers: members(MembersRequest {}).map(|reply| reply.members);
        /// Removes a node. The node first hands over its replicas and delivers its ingest backlog.
        DELETE ROOT "/cluster/members/{node}", removeMember: remove_node(RemoveNodeRequest { node: NODE });
        /// Begins to drain a node: it sends its clients to other nodes, and leads no Raft group. The status has the progress.
        POST ROOT "/cluster/members/{node}/drain", drainMember: drain_node(DrainNodeRequest {
            node: NODE,
            rate: body("rate", Kind::Number { min: *DRAIN_RATES.start() as u64, max: *DRAIN_RATES.end() as u64 },
                "How many clients the node disconnects in a second; 500 if it is not given."),
            until_restart: body("until_restart", Kind::Flag, "Whether the drain ends when the node restarts."),
        });
        /// Lets a drained node take clients and lead groups again.
        POST ROOT "/cluster/members/{node}/undrain", undrainMember: undrain_node(UndrainNodeRequest { node: NODE });
        /// Removes nodes that are lost for good, and recovers each shard that has no majority without them.
        POST ROOT "/cluster/recover_shards", recoverShards: recover_shards(RecoverShardsRequest {
            lost: required(body("lost", Kind::Texts, "The names or numbers of the nodes.")),
            force: body("force", Kind::Flag, "Without it, the response only says what would be done."),
        });
        /// Changes the cluster's settings. Replicas move afterwards.
        PATCH ROOT "/cluster/settings", updateCluster: update(UpdateClusterRequest {
            replicas: body("replicas", Kind::Number { min: 3, max: 5 }, "Replicas of each session shard: 3 or 5."),
            replace_after: body("replace_after", Kind::Seconds,
                "How long a node may have no lease before its replicas move to other nodes; at least 10."),
            transient_refusals: body("transient_refusals", Kind::Word(&["close", "code"]),
                "Whether a node that is drained, busy or unavailable closes an MQTT client's socket or sends a reason code."),
        });
        /// Creates a join token, with which further nodes can join.
        POST ROOT "/cluster/join_tokens", createJoinToken: create_join_token(CreateJoinTokenRequest {
            expiration: body("expiration", Kind::Number { min: 1, max: 604_800 },
                "How long it is valid, seconds; 3600 if it is not given."),
            uses: body("uses", Kind::Number { min: 1, max: 1000 }, "How many nodes can join with it; 1 if it is not given."),
        });
    }
}
