//! Actions on the cluster.

mod backlog;
mod backups;
mod certificates;
mod drops;
mod links;
mod losses;
mod maintenance;
mod overload;
mod problems;
mod progress;
mod pushes;
mod recovery;
mod removal;
mod slow_subscribers;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use rookery_base::clock::UnixMillis;
use rookery_base::consensus::GroupStatus;
use rookery_base::distance::RoundTrip;
use rookery_base::ids::{BrokerId, GroupId, NodeId};
use rookery_cluster::join::JoinToken;
use rookery_cluster::join::reach::Report;
use rookery_metadata::{CommandBody, Lease, NodeRecord, State};
use rookery_net::membership::{Member, MemberState};
use rookery_net::pki::CaHash;
use rookery_proto::admin;
use rookery_query::status::NodeStatus;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

pub use self::maintenance::{drain_node, undrain_node, update};
pub use self::recovery::recover_shards;
pub use self::removal::remove_node;
use crate::api::health::Seen;
use crate::api::{
    Access, ApiError, ApiErrorKind, ApiResult, BackupAsked, BackupFailure, BackupPart, Call, Caller, rfc3339,
};
use crate::resources::brokers::actions::moves;
use crate::resources::links::actions::warnings as bridge_warnings;
use crate::resources::tokens::actions::{made_before, warning_of_expiry};

const OPERATOR: Access = Access::ADMIN.of_cluster();
/// The status and the list of members come from this node's own state, and need no majority.
const OBSERVER: Access = Access::VIEWER.of_cluster().local().in_migration();

/// What encrypted positions in a backup are for.
const POSITION: &[u8] = b"backup position";
/// How long one call waits for the removal of a node, which takes seconds. Callers wait longer than that.
const REMOVAL: Duration = Duration::from_secs(15);
/// Lifetime of a join token if the caller does not choose one, seconds.
const JOIN_TOKEN_S: u64 = 3600;
/// Longest lifetime of a join token, seconds: one week.
const MAX_JOIN_TOKEN_S: u64 = 7 * 24 * 3600;
/// Most nodes that one join token can admit.
const MAX_JOIN_USES: u32 = 1000;

pub async fn status(call: Call, _: admin::StatusRequest) -> ApiResult<admin::StatusReply> {
    let caller = call.read(OBSERVER).await?;
    let cluster = &caller.cluster;
    let (mut reports, certificates, drops, mut bridges, pushes, slow) = tokio::join!(
        reports(&caller),
        certificates::warnings(&caller),
        drops::warnings(&caller),
        bridge_warnings(&caller),
        pushes::warnings(&caller),
        slow_subscribers::warnings(&caller)
    );
    bridges.extend(pushes);
    bridges.extend(slow);
    if caller.is_viewer() {
        reports.values_mut().flatten().for_each(backlog::hide_errors);
    }
    let (state, members, groups) = (caller.service().view(), cluster.members(), cluster.groups());
    let (ready, settled) = (cluster.ready(), cluster.settled());
    let seen = Seen { own: cluster.me(), state: &state, members: &members, groups: &groups, reports: &reports };
    let backups = backups::status(&caller);
    let moves = Vec::from_iter(state.moves().map(|it| moves::message(&state, it)));
    let (paused_moves, delayed_moves) = moves::findings(&moves);
    Ok(admin::StatusReply {
        node: cluster.me().0,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        problems: [seen.problems(&ready, &settled), paused_moves].concat(),
        warnings: [
            seen.warnings(),
            cluster.warnings(),
            certificates,
            drops,
            backups.iter().filter_map(backups::warning).collect(),
            bridges,
            delayed_moves,
            warning_of_expiry(caller.service()).into_iter().collect(),
        ]
        .concat(),
        bears: seen.bears(),
        in_minority: seen.lost_majority(true).or_else(|| seen.lost_majority(false)).is_some(),
        broken_links: seen.broken_links(),
        drains: seen.drains(),
        moves,
        backups,
        settings: Some(maintenance::settings(&state)),
        ready: ready.is_ok(),
        not_ready_because: ready.err().unwrap_or_default(),
        settled: settled.is_ok(),
        not_settled_because: settled.err().unwrap_or_default(),
        leases: state.nodes().map(|node| lease(node)).collect(),
        groups: groups.into_iter().map(|(id, status)| group(id, status, &state)).collect(),
        round_trips: cluster.round_trips().into_iter().map(round_trip).collect(),
    })
}

/// The reports of this node and of the other live ones; `None` for a silent node.
async fn reports(caller: &Caller) -> BTreeMap<NodeId, Option<Report>> {
    let mut nodes = caller.live_nodes();
    if !nodes.contains(&caller.cluster.me()) {
        nodes.push(caller.cluster.me());
    }
    let mut replies = caller.queries.ask_all(nodes.clone(), NodeStatus).await;
    nodes.into_iter().map(|node| (node, replies.by_node.remove(&node))).collect()
}

pub async fn members(call: Call, _: admin::MembersRequest) -> ApiResult<admin::MembersReply> {
    let caller = call.read(OBSERVER).await?;
    let (state, seen) = (&caller.state, caller.cluster.members());
    let metadata = caller.cluster.groups().into_iter().find(|(id, _)| *id == GroupId::METADATA);
    let metadata = metadata.map(|(_, status)| status).unwrap_or_default();
    let members = state.nodes().map(|node| member(node, state.is_leaving(node.id), &seen, &metadata));
    Ok(admin::MembersReply { members: members.collect() })
}

pub async fn create_join_token(call: Call, r: admin::CreateJoinTokenRequest) -> ApiResult<admin::CreateJoinTokenReply> {
    let seconds = r.expiration.map_or(Some(JOIN_TOKEN_S), |s| u64::try_from(s).ok());
    let seconds = seconds.filter(|s| (1..=MAX_JOIN_TOKEN_S).contains(s));
    let seconds = seconds.ok_or_else(|| ApiError::invalid("a join token can be valid for 1 second to 7 days"))?;
    if r.uses > MAX_JOIN_USES {
        return Err(ApiError::invalid(format!("a join token is valid for at most {MAX_JOIN_USES} nodes")));
    }
    let uses = r.uses.max(1);
    let about = |it: &Caller| it.about().with(format!("uses={uses}, expiration={seconds}s"));
    let caller = call.change(OPERATOR, "create join token", &r.request_id, about).await?;
    let (ca, expires) = (ca_hash(&caller.state)?, UnixMillis(caller.clock.wall().0 + seconds * 1000));
    // It must not outlive the caller's own token.
    let expires = caller.token.as_ref().and_then(|own| own.expires).map_or(expires, |latest| latest.min(expires));
    let token = JoinToken::generate(ca, expires, caller.rng.as_ref());
    let hash = token.secret_hash();
    let (index, _) = caller.write(|| Ok(CommandBody::AddJoinToken { hash, expires, uses })).await?;
    if caller.may_be_retried() && !caller.after(index).await?.state.join_tokens().any(|(known, _)| *known == hash) {
        return Err(made_before("join token", "make another"));
    }
    Ok(admin::CreateJoinTokenReply { token: token.to_string(), expires_on: rfc3339(expires), ca_pin: ca.to_string() })
}

/// Only the first part of a backup is in the audit log. So positions are encrypted: nobody can begin with another part.
pub async fn backup(call: Call, r: admin::BackupRequest) -> ApiResult<admin::BackupReply> {
    let seal = backup_seal(&r.seal)?;
    let caller = if r.after.is_empty() {
        let writer = call.audited(OPERATOR, "make backup", Caller::about).await?;
        writer.note(String::new()).await?;
        Caller::clone(&writer)
    } else {
        call.read(OPERATOR).await?
    };
    backup_part(&caller, seal, r.after, None).await
}

pub(crate) fn backup_seal(seal: &[u8]) -> ApiResult<[u8; 32]> {
    seal.try_into().map_err(|_| ApiError::invalid("seal must have 32 random bytes"))
}

pub(crate) async fn backup_part(
    caller: &Caller,
    seal: [u8; 32],
    mut after: Bytes,
    broker: Option<BrokerId>,
) -> ApiResult<admin::BackupReply> {
    let purpose = [POSITION, &seal].concat();
    if !after.is_empty() {
        let foreign = |_| ApiError::invalid("the position `after` is not from an earlier part of this backup");
        after = caller.sealer.unseal(&purpose, &after).map_err(foreign)?.into();
    }
    let part = caller.cluster.backup(BackupAsked { seal, after, broker }).await;
    let BackupPart { cluster, shards, items, mut next } = part.map_err(|failure| match failure {
        BackupFailure::Unavailable(why) => ApiError::new(ApiErrorKind::Unavailable, why),
        BackupFailure::Interrupted(why) => ApiError::new(ApiErrorKind::Changed, why),
    })?;
    if !next.is_empty() {
        next = caller.sealer_for(&caller.state).seal(&purpose, &next, caller.rng.as_ref()).into();
    }
    Ok(admin::BackupReply { cluster: cluster.to_string(), shards, items, next, absent: Vec::new() })
}

fn node_is_named(node: &str) -> ApiResult<()> {
    if node.is_empty() { Err(ApiError::invalid("node is missing")) } else { Ok(()) }
}

pub(crate) fn ca_hash(state: &State) -> ApiResult<CaHash> {
    let broken = |why: &str| ApiError::internal(format!("cannot use the cluster's CA: {why}"));
    let cluster = state.cluster().ok_or_else(|| broken("the cluster is not initialized"))?;
    let certificate = CertificateDer::from_pem_slice(cluster.ca_pem.as_bytes()).map_err(|e| broken(&e.to_string()))?;
    Ok(CaHash::of(&certificate))
}

fn member(node: &NodeRecord, leaving: bool, seen: &[Member], metadata: &GroupStatus) -> admin::Member {
    let state = match seen.iter().find(|member| member.incarnation == node.incarnation()).map(|member| member.state) {
        Some(MemberState::Up) => "alive",
        Some(MemberState::Suspect) => "suspect",
        Some(MemberState::Down) => "down",
        None => "unknown",
    };
    admin::Member {
        id: node.id.0,
        name: node.name.clone(),
        incarnation: node.incarnation.0,
        address: node.card.addresses.peer.clone(),
        state: state.to_owned(),
        role: role(node.id, metadata).to_owned(),
        region: node.card.region.clone(),
        zone: node.card.zone.clone(),
        version: node.card.version.clone(),
        leased: node.lease == Lease::Live,
        leaving,
        drained: node.drain.is_some(),
        dead: node.is_dead,
    }
}

fn role(node: NodeId, metadata: &GroupStatus) -> &'static str {
    if metadata.leader == Some(node) {
        "leader"
    } else if metadata.voters.contains(&node) {
        "voter"
    } else if metadata.learners.contains(&node) {
        "learner"
    } else {
        "none"
    }
}

fn lease(node: &NodeRecord) -> admin::NodeLease {
    let state = match node.lease {
        Lease::Never => "never",
        Lease::Live => "live",
        Lease::Expired => "expired",
    };
    let (name, incarnation) = (node.name.clone(), node.incarnation.0);
    let since = if incarnation == 0 { String::new() } else { rfc3339(node.started_at) };
    admin::NodeLease { node: node.id.0, name, incarnation, state: state.to_owned(), since }
}

fn group(id: GroupId, status: GroupStatus, state: &State) -> admin::Group {
    admin::Group {
        id: id.0,
        leader: status.leader.map_or(0, |node| node.0),
        term: status.term,
        applied: status.applied.0,
        voters: status.voters.iter().map(|node| node.0).collect(),
        learners: status.learners.iter().map(|node| node.0).collect(),
        home: state.home(id.cell()).map(|home| home.region.clone()).unwrap_or_default(),
        planned: state.replicas(id).iter().map(|node| node.0).collect::<BTreeSet<_>>().into_iter().collect(),
        stopped: status.stopped.unwrap_or_default(),
    }
}

fn round_trip((from, trip): (NodeId, RoundTrip)) -> admin::RoundTrip {
    let milliseconds = f64::from(trip.tenths) / 10.0;
    admin::RoundTrip { from: from.0, to: trip.to.0, milliseconds, lost_percent: trip.loss.into() }
}

#[cfg(test)]
mod tests;
