//! Actions on the cluster.

use std::time::Duration;

use rookery_cluster::clock::UnixMillis;
use rookery_cluster::consensus::GroupStatus;
use rookery_cluster::ids::{GroupId, NodeId};
use rookery_cluster::join::JoinToken;
use rookery_cluster::membership::{Member, MemberState};
use rookery_cluster::metadata::{CommandBody, Lease, Level, NodeRecord, State};
use rookery_cluster::pki::CaHash;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use super::health::Seen;
use super::tokens::made_before;
use super::{Caller, Service, misrouted};
use crate::api::action::{Action, BackupAsked};
use crate::api::error::{ApiError, ApiErrorKind};
use crate::api::reply::{GroupView, LeaseView, MemberView, Reply, StatusView};

/// What encrypted positions in a backup are for.
const POSITION: &[u8] = b"backup position";
/// How long one call waits for the removal of a node, which takes seconds. Callers wait longer than that.
const REMOVAL: Duration = Duration::from_secs(15);

impl Service {
    pub(super) async fn cluster(&self, caller: Caller<'_>, action: Action) -> Result<Reply, ApiError> {
        match action {
            Action::Status => Ok(Reply::Status(self.status().await)),
            Action::Members => Ok(Reply::Members(self.members())),
            Action::CreateJoinToken { seconds, uses } => self.create_join_token(caller, seconds, uses).await,
            Action::RemoveNode { node } => self.remove_node(caller, &node).await,
            Action::Backup(asked) => {
                self.note(caller, String::new()).await?;
                self.backup(caller.state, asked).await
            }
            other => Err(misrouted(&other)),
        }
    }

    /// Only the first part of a backup is in the audit log. So positions are encrypted: nobody can begin with another part.
    async fn backup(&self, state: &State, asked: BackupAsked) -> Result<Reply, ApiError> {
        let purpose = [POSITION, &asked.seal].concat();
        let sealed = state.level() >= Level::ACCESS_CONTROL;
        let after = if sealed && !asked.after.is_empty() {
            let opened = self.0.sealer.unseal(&purpose, &asked.after);
            opened
                .map_err(|_| ApiError::invalid("the position `after` is not from an earlier part of this backup"))?
                .into()
        } else {
            asked.after.clone()
        };
        let part = self.0.cluster.backup(BackupAsked { after, ..asked }).await;
        let mut part = part.map_err(|why| ApiError::new(ApiErrorKind::Unavailable, why))?;
        if sealed && !part.next.is_empty() {
            part.next = self.sealer(state).seal(&purpose, &part.next, self.0.rng.as_ref()).into();
        }
        Ok(Reply::Backup(part))
    }

    async fn status(&self) -> StatusView {
        let reports = self.0.cluster.reports().await;
        let (cluster, state) = (&self.0.cluster, self.0.metadata.view());
        let (members, groups) = (cluster.members(), cluster.groups());
        let (ready, settled) = (cluster.ready(), cluster.settled());
        let seen = Seen { own: cluster.me(), state: &state, members: &members, groups: &groups, reports: &reports };
        let warnings = [seen.warnings(), cluster.warnings(), self.warning_of_expiry().into_iter().collect()].concat();
        StatusView {
            node: cluster.me(),
            version: env!("CARGO_PKG_VERSION"),
            problems: seen.problems(&ready, &settled),
            bears: seen.bears(),
            ready,
            settled,
            leases: state.nodes().map(|node| lease(node)).collect(),
            groups: groups.into_iter().map(|(id, status)| GroupView { id, status }).collect(),
            round_trips: cluster.round_trips(),
            warnings,
        }
    }

    pub(super) fn lost_majority(&self, certain: bool) -> Option<ApiError> {
        let (state, cluster) = (self.0.metadata.view(), &self.0.cluster);
        let (members, groups) = (cluster.members(), cluster.groups());
        let seen =
            Seen { own: cluster.me(), state: &state, members: &members, groups: &groups, reports: &Default::default() };
        seen.lost_majority(certain).map(|message| ApiError::new(ApiErrorKind::NoMajority, message))
    }

    fn members(&self) -> Vec<MemberView> {
        let state = self.0.metadata.view();
        let seen = self.0.cluster.members();
        let groups = self.0.cluster.groups();
        let metadata = groups.into_iter().find(|(id, _)| *id == GroupId::METADATA).map(|(_, status)| status);
        let metadata = metadata.unwrap_or_default();
        state.nodes().map(|node| view(node, state.is_leaving(node.id), &seen, &metadata)).collect()
    }

    async fn create_join_token(&self, caller: Caller<'_>, seconds: u64, uses: u32) -> Result<Reply, ApiError> {
        let ca = ca_hash(caller.state)?;
        let expires = UnixMillis(self.0.clock.wall().0 + seconds * 1000);
        let expires = caller.expires().map_or(expires, |latest| latest.min(expires));
        let token = JoinToken::generate(ca, expires, self.0.rng.as_ref());
        let hash = token.secret_hash();
        let (index, _) = self.write(caller, |_| Ok(CommandBody::AddJoinToken { hash, expires, uses })).await?;
        if caller.request.is_some() && !self.see(index).await?.join_tokens().any(|(known, _)| *known == hash) {
            return Err(made_before("join token", "make another"));
        }
        Ok(Reply::JoinToken { token: token.to_string(), expires, ca_hash: ca.to_string() })
    }

    /// Starts the removal of a node, and waits for its end as long as one call may take.
    async fn remove_node(&self, caller: Caller<'_>, target: &str) -> Result<Reply, ApiError> {
        let node = find(caller.state, target);
        let missing = || ApiError::not_found(format!("there is no node {target:?}"));
        let command = |state: &State| Ok(CommandBody::LeaveNode { node: find(state, target).ok_or_else(missing)? });
        let (index, _) = self.write(caller, command).await?;
        // The node is gone, so an earlier try of this request has removed it.
        let Some(node) = node else { return Ok(Reply::Done) };
        let mut views = self.0.metadata.watch();
        let gone = views.wait_for(|view| view.applied() >= index && !view.is_leaving(node));
        match tokio::time::timeout(REMOVAL, gone).await {
            Ok(Ok(_)) => Ok(Reply::Done),
            Ok(Err(_)) | Err(_) => Err(self.still_leaving(node)),
        }
    }

    fn still_leaving(&self, node: NodeId) -> ApiError {
        let view = self.0.metadata.view();
        let open = view.leaving().find(|(of, _)| *of == node).map_or(0, |(_, groups)| groups.len());
        let name = view.node(node).map_or_else(|| node.to_string(), |node| node.name.clone());
        let waits = match open {
            0 => "its lease has not expired yet".to_owned(),
            // The metadata group counts as one too.
            open => format!("{open} of {} groups still need it", view.shards() + 1),
        };
        let message = format!(
            "node {name} is being removed: {waits}. This goes on by itself; run the command again to wait for it"
        );
        ApiError::new(ApiErrorKind::NotEverywhere, message)
    }
}

/// The node with that name, or else with that number.
pub(super) fn find(state: &State, target: &str) -> Option<NodeId> {
    let by_id = || target.parse().ok().and_then(|id| state.node(NodeId(id)));
    state.find_node(target).or_else(by_id).map(|node| node.id)
}

fn ca_hash(state: &State) -> Result<CaHash, ApiError> {
    let broken = |why: &str| {
        ApiError::new(ApiErrorKind::Internal, format!("cannot use the cluster's certificate authority: {why}"))
    };
    let cluster = state.cluster().ok_or_else(|| broken("the cluster is not initialized"))?;
    let certificate = CertificateDer::from_pem_slice(cluster.ca_pem.as_bytes()).map_err(|e| broken(&e.to_string()))?;
    Ok(CaHash::of(&certificate))
}

fn view(node: &NodeRecord, leaving: bool, seen: &[Member], metadata: &GroupStatus) -> MemberView {
    let member = seen.iter().find(|member| member.incarnation == node.incarnation());
    MemberView {
        id: node.id,
        name: node.name.clone(),
        incarnation: node.incarnation,
        address: node.card.addresses.peer.clone(),
        state: match member.map(|member| member.state) {
            Some(MemberState::Up) => "alive",
            Some(MemberState::Suspect) => "suspect",
            Some(MemberState::Down) => "down",
            None => "unknown",
        },
        role: role(node.id, metadata),
        region: node.card.region.clone(),
        zone: node.card.zone.clone(),
        version: node.card.version.clone(),
        leased: node.lease == Lease::Live,
        leaving,
    }
}

fn lease(node: &NodeRecord) -> LeaseView {
    LeaseView {
        node: node.id,
        name: node.name.clone(),
        incarnation: node.incarnation,
        state: match node.lease {
            Lease::Never => "never",
            Lease::Live => "live",
            Lease::Expired => "expired",
        },
        since: node.started_at,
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
