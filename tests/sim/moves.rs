//! The operator moves the broker, and the simulator checks what the move leaves behind.

use std::sync::Arc;
use std::time::Duration;

use rookery_base::ids::{BrokerId, CellId, GroupId, NodeId};
use rookery_check::history::{Event, Node, Placement};
use rookery_metadata::{BrokerHome, BrokerMove, BrokerShards, MovePhase, State};
use rookery_proto::admin::brokers_client::BrokersClient;
use rookery_proto::admin::{CancelBrokerMoveRequest, MoveBrokerRequest};
use rookery_shard::{ShardState, Tally};
use tonic::{Code, Status};

use crate::operator::{BROKER, NAMESPACE, SETTLES};
use crate::world::{Home, MOST_MACHINES, World};

/// The target of a move: no home, or a home in the region of this node.
pub type Target = Option<(Home, Node)>;

/// The Raft groups of these shards.
pub fn groups_of(view: &State, shards: &BrokerShards) -> Vec<GroupId> {
    match shards {
        BrokerShards::Cell(cell) => view.shards_of(*cell).collect(),
        BrokerShards::Led(groups) => groups.to_vec(),
    }
}

impl World {
    /// The newest metadata of any running node.
    pub fn newest_view(&self) -> Option<Arc<State>> {
        let machines = self.machines.borrow();
        let views = machines.iter().filter_map(|machine| Some(machine.administration()?.metadata.view()));
        views.max_by_key(|view| view.applied())
    }

    pub fn latest_move(&self) -> Option<Arc<BrokerMove>> {
        let view = self.newest_view()?;
        view.move_of(view.find_broker(NAMESPACE, BROKER)?.id).cloned()
    }

    pub fn move_phase(&self) -> Option<MovePhase> {
        self.latest_move().map(|it| it.phase)
    }

    /// Begins a move, and tells the checkers that the broker now depends on the target too.
    pub async fn begin_move(&self, target: Target) -> Result<(), Status> {
        let mut request = MoveBrokerRequest {
            namespace: NAMESPACE.into(),
            broker: BROKER.into(),
            request_id: self.request_id(),
            no_home: target.is_none(),
            ..Default::default()
        };
        let mut placement = Placement::default();
        if let Some((home, node)) = target {
            request.home = self.shape.region(node);
            request.survive = home.survive().into();
            request.cut_off = home.cut_off().into();
            if home != Home::SurvivesRegion {
                placement = self.placement_in(&request.home, home == Home::ServesCutOff);
            }
        }
        let source = self.settled_placement().await;
        self.record(Event::Placed { placements: vec![source, placement] });
        let begin = async |node| {
            self.call(node, request.clone(), async |api, it| BrokersClient::new(api).move_broker(it).await).await
        };
        self.until_decided(begin).await
    }

    pub async fn cancel_move(&self) -> Result<(), Status> {
        let request = CancelBrokerMoveRequest {
            namespace: NAMESPACE.into(),
            broker: BROKER.into(),
            request_id: self.request_id(),
        };
        let cancel = async |node| {
            self.call(node, request.clone(), async |api, it| BrokersClient::new(api).cancel_broker_move(it).await).await
        };
        self.until_decided(cancel).await
    }

    /// Waits until no move is under way, and tells the checkers where the broker is.
    pub async fn finish_move(&self) {
        let placement = self.settled_placement().await;
        self.record(Event::Placed { placements: vec![placement] });
    }

    fn request_id(&self) -> String {
        format!("{:032x}", self.number())
    }

    /// Repeats a call at any node while its outcome is unknown.
    async fn until_decided<T>(&self, call: impl AsyncFn(Node) -> Result<T, Status>) -> Result<(), Status> {
        let end = self.now() + SETTLES;
        loop {
            match call(self.some_member()).await {
                Err(status) if is_undecided(&status) && self.now() < end => self.pause(100, 500).await,
                answer => return answer.map(drop),
            }
        }
    }

    /// Where the broker is, as soon as a linearizable read finds no move.
    async fn settled_placement(&self) -> Placement {
        let end = self.now() + 2 * SETTLES;
        while self.now() < end {
            if self.move_phase().is_none_or(MovePhase::is_over)
                && let Some(view) = self.read_metadata().await
                && view.moves().next().is_none()
            {
                return match view.find_broker(NAMESPACE, BROKER).and_then(|it| it.settings.home.as_ref()) {
                    Some(BrokerHome { region, survives_region: false, cut_off_s, .. }) => {
                        self.placement_in(region, *cut_off_s > 0)
                    }
                    _ => Placement::default(),
                };
            }
            self.pause(20, 50).await;
        }
        self.fail(format!("the move does not end: {:?}", self.latest_move()));
        Placement::default()
    }

    async fn read_metadata(&self) -> Option<Arc<State>> {
        let machine = self.machine(self.some_member());
        let metadata = machine.administration()?.metadata;
        let read = machine.spawn(self.now(), async move { metadata.read().await });
        self.tasks.within(Duration::from_secs(1), read).await?.ok()?.ok()
    }

    fn placement_in(&self, region: &str, serves_cut_off: bool) -> Placement {
        let home = (1..=MOST_MACHINES).filter(|node| self.shape.region(*node) == region).collect();
        Placement { home, serves_cut_off }
    }

    /// Requires that all moves end, and that only the broker's own shards and stores keep data of it.
    pub fn await_cleanup(&self, broker: BrokerId) -> Result<(), String> {
        let end = self.now() + SETTLES;
        while let Some(what) = self.leftover(broker) {
            if self.now() > end || self.has_failed() {
                return Err(format!("after the move, {what}"));
            }
            self.run(Duration::from_millis(500));
        }
        Ok(())
    }

    fn leftover(&self, broker: BrokerId) -> Option<String> {
        let view = self.newest_view().expect("a node runs");
        if let Some(moving) = view.moves().next() {
            return Some(format!("the metadata has {moving:?}"));
        }
        let own = view.broker(broker).map(|_| view.broker_shards(broker));
        let own_groups = own.as_ref().map(|shards| groups_of(&view, shards)).unwrap_or_default();
        for node in self.members() {
            for group in view.shard_groups() {
                let Some(snapshot) = self.replicas.snapshot(node, group) else { continue };
                let shard = ShardState::restore(&snapshot).expect("a valid snapshot");
                if shard.is_transferring(broker) {
                    return Some(format!("shard {group} at node {node} has a staged copy or a closed gate"));
                }
                let has_data =
                    shard.tally(broker) != Tally::default() || shard.brokers_with_queues().any(|it| it == broker);
                if has_data && !own_groups.contains(&group) {
                    return Some(format!("shard {group} at node {node} has data: {:?}", shard.tally(broker)));
                }
            }
            let Some(stores) = self.machine(node).look(|parts| parts.stores.clone()) else { continue };
            let at_home =
                view.home_of_node(NodeId(node.into())).map(|it| it.id).zip(stores.home_retained.lock().clone());
            for (cell, store) in at_home.into_iter().chain([(CellId::CLUSTER, stores.retained.clone())]) {
                if own.as_ref().map(BrokerShards::cell) != Some(cell) && store.totals_of(broker).messages > 0 {
                    return Some(format!("node {node} has retained messages in {cell:?}"));
                }
            }
        }
        None
    }
}

fn is_undecided(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Aborted | Code::Unknown)
}
