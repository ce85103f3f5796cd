//! Opens, renews and releases the pins of a backup in all shards ([why](../../../../../docs/internals/backup.md#pins)).

use std::collections::BTreeMap;

use futures_util::future::join_all;
use rookery_admin::api::BackupFailure::{self, Interrupted, Unavailable};
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, GroupId, LinkId, NodeId};
use rookery_cluster::feeds::{PinError, PinId, PinStep};
use rookery_metadata::State;
use rookery_query::Query;
use rookery_query::requests::ChangePin;
use serde::{Deserialize, Serialize};

use super::{Backups, Scope, Stage};

/// Time between two renewals of all pins, milliseconds.
const RENEW_MILLIS: u64 = 30_000;

/// The pins of one backup. The caller sends them with each request, so that any node can continue the backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Pins {
    /// See [`PinId::backup`].
    backup: u64,
    /// The node that has the pin of each shard.
    holders: BTreeMap<GroupId, NodeId>,
    renewed: UnixMillis,
    /// The links when the pins were opened. A pinned message may have left the queue of one since.
    links: Vec<(BrokerId, LinkId)>,
    pub scope: Scope,
}

impl Pins {
    /// The pin of a shard, and its node. A home that had no brokers when the backup began has no pins.
    pub(super) fn of(&self, shard: GroupId) -> Option<(NodeId, PinId)> {
        Some((*self.holders.get(&shard)?, PinId { shard, backup: self.backup }))
    }

    /// A link's queue is not restored without the link, so a message that it has moved meanwhile would be missing.
    pub(super) fn check_links(&self, state: &State) -> Result<(), BackupFailure> {
        if self.links.iter().all(|(broker, id)| state.link(*broker, *id).is_some()) {
            return Ok(());
        }
        Err(Interrupted("a bridge was deleted during this backup: begin a new backup".to_owned()))
    }
}

impl Backups {
    /// Opens a pin in each shard, and only then closes them. A message that moves between shards meanwhile is thus
    /// pinned in at least one of them.
    pub(super) async fn pin_all(&self, state: &State, scope: Scope) -> Result<Pins, BackupFailure> {
        // A new number for each try: a late request of an earlier try could close a pin too early.
        let backup = self.rng.u64();
        let open = async |shard| Ok((shard, self.open_pin(state, PinId { shard, backup }).await?));
        let opened: Vec<Result<_, BackupFailure>> = join_all(scope.shards(state).into_iter().map(open)).await;
        let holders = opened.iter().flatten().copied().collect();
        let links =
            state.links().filter(|link| scope.has(state, link.broker)).map(|link| (link.broker, link.id)).collect();
        let pins = Pins { backup, holders, renewed: self.clock.wall(), links, scope };
        let failure = match opened.into_iter().find_map(Result::err) {
            None => self.change_all(state, &pins, PinStep::Close).await.pop(),
            failure => failure,
        };
        let Some(Unavailable(why) | Interrupted(why)) = failure else { return Ok(pins) };
        self.change_all(state, &pins, PinStep::Release).await;
        Err(Unavailable(why))
    }

    /// Prefers this node's replica, so that the backup depends on as few nodes as possible.
    async fn open_pin(&self, state: &State, pin: PinId) -> Result<NodeId, BackupFailure> {
        let leader = self.consensus.status(pin.shard).leader;
        let mut nodes = state.replicas(pin.shard).to_vec();
        nodes.sort_by_key(|node| (*node != self.node, Some(*node) != leader));
        for node in nodes.into_iter().filter(|node| state.live_set().contains_key(node)) {
            if self.queries.ask(node, ChangePin(pin, PinStep::Open)).await == Some(Ok(())) {
                return Ok(node);
            }
        }
        Err(Unavailable(format!("session shard {} does not respond", pin.shard)))
    }

    /// Releases the pins of the shards that come before `stage`, and renews the others if that is due.
    pub(super) async fn update_pins(&self, state: &State, pins: &mut Pins, stage: &Stage) -> Result<(), BackupFailure> {
        let is_copied = |shard: &GroupId| match stage {
            Stage::Messages(current, _) => shard < current,
            stage => *stage == Stage::Release,
        };
        let (copied, needed) = std::mem::take(&mut pins.holders).into_iter().partition(|(shard, _)| is_copied(shard));
        pins.holders = needed;
        // A pin that is not released ends by itself.
        self.change_all(
            state,
            &Pins { holders: copied, links: Vec::new(), scope: Scope::default(), ..*pins },
            PinStep::Release,
        )
        .await;
        // The last renewal may have been timed by another node's clock, which may be ahead.
        let now = self.clock.wall();
        if now.0.abs_diff(pins.renewed.0) < RENEW_MILLIS {
            return Ok(());
        }
        pins.renewed = now;
        let failures = self.change_all(state, pins, PinStep::Renew).await;
        failures.into_iter().find(|failure| matches!(failure, Interrupted(_))).map_or(Ok(()), Err)
    }

    /// Returns the failures.
    async fn change_all(&self, state: &State, pins: &Pins, step: PinStep) -> Vec<BackupFailure> {
        let mut changes = Vec::new();
        for (&shard, &node) in &pins.holders {
            changes.push(self.ask_holder(state, node, ChangePin(PinId { shard, backup: pins.backup }, step)));
        }
        join_all(changes).await.into_iter().filter_map(Result::err).collect()
    }

    /// Asks the node that has a pin. Without a lease, a silent node is unlikely to come back with the pin.
    pub(super) async fn ask_holder<T>(
        &self,
        state: &State,
        node: NodeId,
        query: impl Query<Reply = Result<T, PinError>>,
    ) -> Result<T, BackupFailure> {
        let reply = self.queries.ask(node, query).await;
        let name = || state.node(node).map_or_else(|| node.to_string(), |it| it.name.to_string());
        match reply {
            Some(Ok(reply)) => Ok(reply),
            Some(Err(PinError::Unavailable(why))) => Err(Unavailable(why)),
            None if state.live_set().contains_key(&node) => {
                Err(Unavailable(format!("node {} does not respond", name())))
            }
            None | Some(Err(PinError::Lost)) => Err(Interrupted(format!(
                "node {} no longer keeps the queued messages for this backup, for example after a restart: begin a new backup",
                name()
            ))),
        }
    }
}
