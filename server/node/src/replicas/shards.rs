//! Runs this node's replicas of session shards and of the lease groups of homes, and knows the shards whose leaders it does
//! not reach.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use rookery_base::clock::{Moment, SharedClock};
use rookery_base::consensus::Consensus as _;
use rookery_base::ids::{CellId, GroupId, NodeId};
use rookery_base::rng::{Rng, SystemRng};
use rookery_cluster::claims::LocalShards;
use rookery_cluster::message_stores::MessageStores;
use rookery_metadata::{Metadata, State, Views};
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

/// See [`Shards::initialize`].
const SEARCHES_FOR_FOUNDER: u32 = 8;

/// Changes the settings of a replica before it starts.
pub type Adapt = Box<dyn Fn(GroupConfig) -> GroupConfig + Send + Sync>;

/// The session shards, as this node holds and reaches them.
pub struct Shards {
    own: NodeId,
    clock: SharedClock,
    metadata: Metadata,
    groups: Groups,
    views: Views,
    /// The replicas of the cluster's shards, and those of homes.
    local: LocalShards,
    of_homes: Mutex<BTreeMap<CellId, LocalShards>>,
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
        views: &Views,
        (stores, messages, local): (&Arc<Stores>, &Arc<MessageStores>, LocalShards),
        adapt: Adapt,
    ) -> Arc<Self> {
        Arc::new(Self {
            own,
            clock: clock.clone(),
            metadata: metadata.clone(),
            groups: groups.clone(),
            views: views.clone(),
            local,
            of_homes: Mutex::default(),
            stores: stores.clone(),
            messages: messages.clone(),
            adapt,
            started: clock.now(),
            heard: Mutex::default(),
            disk: Mutex::default(),
        })
    }

    /// The replicas of one cell's shards.
    pub fn of(&self, cell: CellId) -> LocalShards {
        match cell {
            CellId::CLUSTER => self.local.clone(),
            home => self.of_homes.lock().entry(home).or_insert_with(|| self.local.sibling()).clone(),
        }
    }

    /// The shards whose client IDs this node cannot serve, because it reaches no leader of theirs.
    pub fn unserved(&self) -> Vec<GroupId> {
        let (now, heard) = (self.clock.now(), self.heard.lock().clone());
        let lately = |group: &GroupId| heard.get(group).is_some_and(|at| now.since(*at) < UNSERVED_AFTER);
        let view = self.metadata.view();
        let groups = view.shard_groups().filter(|group| view.is_in_cell(self.own, group.cell()));
        groups.filter(|group| !lately(group) && !self.groups.hears_leader(*group)).collect()
    }

    /// Whether the disk finishes none of the writes of this node's replicas.
    pub fn disk_hangs(&self) -> bool {
        self.disk.lock().hangs()
    }

    /// Whether this node has just started, and has yet to find the leader of one of the `unserved` shards.
    pub fn is_searching(&self, unserved: &[GroupId]) -> bool {
        let heard = self.heard.lock();
        self.has_just_started() && unserved.iter().any(|it| !heard.contains_key(it))
    }

    pub fn has_just_started(&self) -> bool {
        self.clock.now().since(self.started) < FIRST_SEARCH
    }

    /// Runs until the metadata ends. One task starts and stops the replicas, so that the newest plan counts.
    pub async fn run(self: Arc<Self>) {
        // A shard that was moving when this node stopped may still need its vote, whatever the plan says.
        for group in self.stores.shards.groups() {
            if !self.metadata.view().was_dissolved(group.cell()) {
                self.start(group).await;
            }
        }
        let mut views = self.metadata.watch();
        views.mark_changed();
        let (mut searches, mut searched, mut failed) = (FuturesUnordered::new(), Vec::new(), BTreeMap::new());
        let mut homes = self.metadata.view().homes().count();
        let mut pause = pin!(sleep(Duration::ZERO));
        loop {
            tokio::select! {
                changed = views.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let view = views.borrow_and_update().clone();
                    self.place(&view).await;
                    if std::mem::replace(&mut homes, view.homes().count()) < homes {
                        pause.set(sleep(LOOK_AGAIN));
                    }
                }
                Some((group, leader)) = searches.next() => {
                    searched.retain(|other| *other != group);
                    match leader {
                        Some(leader) => self.found(group, leader).await,
                        None => self.initialize(group, *failed.entry(group).and_modify(|it| *it += 1).or_insert(1)).await,
                    }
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
            // A new group needs its first voters, even if the plan has changed since.
            let is_new = || self.founders(view, *group).is_some() && !self.heard.lock().contains_key(group);
            if !self.groups.has_replica(*group) && (self.holds(view, *group) || is_new()) {
                self.start(*group).await;
            }
        }
        let dissolved = Vec::from_iter(self.of_homes.lock().keys().copied().filter(|home| view.was_dissolved(*home)));
        for home in dissolved {
            for group in view.groups_in(home).filter(|group| self.groups.has_replica(*group)) {
                self.remove(group).await;
            }
            self.of_homes.lock().remove(&home);
        }
    }

    /// Whether this node should be a member of a group.
    fn holds(&self, view: &State, group: GroupId) -> bool {
        view.replicas(group).contains(&self.own) || group.keeps_leases() && view.is_in_cell(self.own, group.cell())
    }

    /// The first voters of a home's group, if this node is one of them.
    fn founders<'a>(&self, view: &'a State, group: GroupId) -> Option<&'a [NodeId]> {
        Some(&view.home(group.cell())?.founders[..]).filter(|founders| founders.contains(&self.own))
    }

    /// Gives a new group of a home its first voters. They all try, because one may be down. The one that should lead
    /// tries first, and the others after `searches` have found no leader.
    async fn initialize(&self, group: GroupId, searches: u32) {
        let view = self.metadata.view();
        if let Some(founders) = self.founders(&view, group)
            && (founders[group.0 as usize % founders.len()] == self.own || searches >= SEARCHES_FOR_FOUNDER)
            && self.groups.votes(group)
            && self.groups.status(group).voters.is_empty()
        {
            // An error means that another founder was faster.
            let _ = self.groups.initialize(group, founders).await;
        }
    }

    async fn start(&self, group: GroupId) {
        if let Err(error) = self.try_start(group).await {
            tracing::error!(%group, %error, "a replica of a session shard cannot start on this node; the shard continues with its other replicas");
        }
    }

    async fn try_start(&self, group: GroupId) -> Result<(), StartError> {
        let (log, local) = (self.stores.shards.group(group), self.of(group.cell()));
        if group.keeps_leases() {
            let config = GroupConfig::metadata(log, Box::new(self.views.machine(group.cell())));
            return self.groups.add_group((self.adapt)(GroupConfig { group, ..config })).await;
        }
        let files =
            self.messages.of(group).await.map_err(|error| StartError::Replica { group, why: error.to_string() })?;
        let machine = local.new_replica(group, files.store().clone(), SystemRng.u64());
        let config = GroupConfig { files: Some(files), ..GroupConfig::shard(group, log, Box::new(machine)) };
        self.groups.add_group((self.adapt)(self.within_allowance(config))).await
    }

    /// Gives a shard its part of the log, among all shards that this node may get.
    fn within_allowance(&self, config: GroupConfig) -> GroupConfig {
        let (view, allowance) = (self.metadata.view(), self.stores.allowance);
        let shards = view.shard_groups().filter(|group| view.is_in_cell(self.own, group.cell())).count() as u64;
        GroupConfig {
            snapshot_bytes: config.snapshot_bytes.min(allowance.snapshot_bytes(shards)),
            kept_bytes: config.kept_bytes.min(allowance.kept_bytes(shards)),
            ..config
        }
    }

    /// Takes note of the leaders that this node's replicas hear, and returns the other shards.
    fn to_search(&self) -> Vec<GroupId> {
        let (now, view) = (self.clock.now(), self.metadata.view());
        let matters = |group: &GroupId| view.is_in_cell(self.own, group.cell()) || self.groups.has_replica(*group);
        let groups = view.groups().skip(1).filter(matters);
        let (heard, others): (Vec<_>, _) = groups.partition(|group| self.groups.hears_leader(*group));
        self.heard.lock().extend(heard.into_iter().map(|group| (group, now)));
        others
    }

    async fn found(&self, group: GroupId, Leader { without_me }: Leader) {
        self.heard.lock().insert(group, self.clock.now());
        if without_me && self.groups.has_replica(group) && !self.holds(&self.metadata.view(), group) {
            self.remove(group).await;
            tracing::info!(%group, "a session shard has moved to other nodes; its replica on this node has stopped");
        }
    }

    async fn remove(&self, group: GroupId) {
        self.groups.remove_replica(group).await;
        if group.keeps_leases() {
            return self.views.forget(group.cell());
        }
        self.of(group.cell()).remove(group);
        if let Err(error) = self.messages.clear(group).await {
            tracing::error!(%group, %error, "cannot remove the queued messages of a shard that has moved away");
        }
    }
}
