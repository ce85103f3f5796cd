//! Runs the replicas of session shards that this node must hold, and knows the shards whose leaders it does not reach.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use rookery_cluster::claims::LocalShards;
use rookery_cluster::clock::{Moment, SharedClock};
use rookery_cluster::ids::{GroupId, NodeId};
use rookery_cluster::metadata::{Metadata, State};
use rookery_cluster::queues::MessageStores;
use rookery_cluster::rng::{Rng, SystemRng};
use rookery_raft::{GroupConfig, Groups, Leader, StartError};
use tokio::time::sleep;

use super::disk_watch::DiskWatch;
use super::stores::Stores;

/// How often this node looks for the leaders that none of its replicas hears.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// The same while a shard is not served.
const LOOK_AGAIN: Duration = Duration::from_millis(250);
/// A shard is not served if its leader was not heard for this long. An election is over sooner.
const UNSERVED_AFTER: Duration = Duration::from_secs(5);
/// How long a node that starts waits for the leaders of all shards. Then it is ready for the clients of the others.
const FIRST_SEARCH: Duration = Duration::from_secs(10);

/// Changes the settings of a replica before it starts.
pub type Adapt = Box<dyn Fn(GroupConfig) -> GroupConfig + Send + Sync>;

/// The session shards, as this node holds and reaches them.
pub struct Shards {
    own: NodeId,
    clock: SharedClock,
    metadata: Metadata,
    groups: Groups,
    local: LocalShards,
    stores: Arc<Stores>,
    messages: Arc<MessageStores>,
    adapt: Adapt,
    started: Moment,
    /// When each shard's leader was last heard.
    heard: Mutex<BTreeMap<GroupId, Moment>>,
    disk: Mutex<DiskWatch>,
}

impl Shards {
    pub fn new(
        own: NodeId,
        clock: &SharedClock,
        metadata: &Metadata,
        groups: &Groups,
        local: &LocalShards,
        (stores, messages): (&Arc<Stores>, &Arc<MessageStores>),
        adapt: Adapt,
    ) -> Arc<Self> {
        Arc::new(Self {
            own,
            clock: clock.clone(),
            metadata: metadata.clone(),
            groups: groups.clone(),
            local: local.clone(),
            stores: stores.clone(),
            messages: messages.clone(),
            adapt,
            started: clock.now(),
            heard: Mutex::default(),
            disk: Mutex::default(),
        })
    }

    /// The shards whose client IDs this node cannot serve, because it reaches no leader of theirs.
    pub fn unserved(&self) -> Vec<GroupId> {
        let (now, heard) = (self.clock.now(), self.heard.lock().clone());
        let lately = |group: &GroupId| heard.get(group).is_some_and(|at| now.since(*at) < UNSERVED_AFTER);
        let groups = self.metadata.view().shard_groups();
        groups.filter(|group| !lately(group) && !self.groups.hears_leader(*group)).collect()
    }

    /// Whether the disk finishes none of the writes of this node's replicas.
    pub fn disk_hangs(&self) -> bool {
        self.disk.lock().hangs()
    }

    /// Whether this node has just started, and has yet to find the leader of one of the `unserved` shards.
    pub fn is_searching(&self, unserved: &[GroupId]) -> bool {
        let heard = self.heard.lock();
        self.clock.now().since(self.started) < FIRST_SEARCH && unserved.iter().any(|it| !heard.contains_key(it))
    }

    /// Runs until the metadata ends. One task starts and stops the replicas, so that the newest plan counts.
    pub async fn run(self: Arc<Self>) {
        // A shard that was moving when this node stopped may still need its vote, whatever the plan says.
        for group in self.stores.shards.groups() {
            self.start(group).await;
        }
        let mut views = self.metadata.watch();
        views.mark_changed();
        let (mut searches, mut searched) = (FuturesUnordered::new(), Vec::new());
        let mut pause = pin!(sleep(Duration::ZERO));
        loop {
            tokio::select! {
                changed = views.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let view = views.borrow_and_update().clone();
                    self.place(&view).await;
                }
                Some((group, leader)) = searches.next() => {
                    searched.retain(|other| *other != group);
                    self.found(group, leader).await;
                }
                () = &mut pause => {
                    for group in self.to_search() {
                        if !searched.contains(&group) {
                            searched.push(group);
                            let groups = &self.groups;
                            searches.push(async move { (group, groups.find_leader(group).await) });
                        }
                    }
                    let every = if self.unserved().is_empty() { LOOK_EVERY } else { LOOK_AGAIN };
                    let now = self.clock.now();
                    pause.set(sleep(now.next(every).lazily().since(now)));
                }
            }
        }
    }

    /// Looks at the disk as long as this future is polled. [`Shards::run`] cannot, because it may wait for that disk.
    pub async fn watch_disk(self: Arc<Self>) {
        loop {
            let now = self.clock.now();
            sleep(now.next(LOOK_EVERY).lazily().since(now)).await;
            self.look_at_disk();
        }
    }

    fn look_at_disk(&self) {
        let (log, mut disk) = (self.stores.shards.stats(), self.disk.lock());
        match disk.look(&log).then(|| disk.hangs()) {
            Some(true) => {
                tracing::error!("the disk hangs, so this node's replicas store nothing; repair it, or remove the node")
            }
            Some(false) => tracing::info!("the disk works again"),
            None => {}
        }
    }

    async fn place(&self, view: &State) {
        for (group, replicas) in view.all_replicas().range(GroupId(1)..) {
            self.groups.set_route(*group, replicas.iter().copied().filter(|node| *node != self.own).collect());
            if replicas.contains(&self.own) && !self.groups.has_replica(*group) {
                self.start(*group).await;
            }
        }
    }

    async fn start(&self, group: GroupId) {
        if let Err(error) = self.try_start(group).await {
            tracing::error!(%group, %error, "a replica of a session shard cannot start on this node; the shard goes on with its other replicas");
        }
    }

    async fn try_start(&self, group: GroupId) -> Result<(), StartError> {
        let files =
            self.messages.of(group).await.map_err(|error| StartError::Replica { group, why: error.to_string() })?;
        let machine = self.local.new_replica(group, files.store().clone(), SystemRng.u64());
        let config = GroupConfig::shard(group, self.stores.shards.group(group), Box::new(machine));
        self.groups.add_group((self.adapt)(GroupConfig { files: Some(files), ..config })).await
    }

    /// Takes note of the leaders that this node's replicas hear, and returns the other shards.
    fn to_search(&self) -> Vec<GroupId> {
        let (now, groups) = (self.clock.now(), self.metadata.view().shard_groups());
        let (heard, others): (Vec<_>, _) = groups.partition(|group| self.groups.hears_leader(*group));
        self.heard.lock().extend(heard.into_iter().map(|group| (group, now)));
        others
    }

    async fn found(&self, group: GroupId, leader: Option<Leader>) {
        let Some(Leader { without_me }) = leader else { return };
        self.heard.lock().insert(group, self.clock.now());
        if without_me && self.groups.has_replica(group) && !self.metadata.view().replicas(group).contains(&self.own) {
            self.groups.remove_replica(group).await;
            self.local.remove(group);
            if let Err(error) = self.messages.clear(group).await {
                tracing::error!(%group, %error, "cannot remove the queued messages of a shard that has moved away");
            }
            tracing::info!(%group, "a session shard has moved to other nodes; its replica on this node has ended");
        }
    }
}
