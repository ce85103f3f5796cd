//! Sends this node's node heartbeats, and has its replicas send heartbeats and stand for election when [`Pulse`] says so.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use rookery_base::clock::SharedClock;
use rookery_base::consensus::Flapped;
use rookery_base::ids::{GroupId, NodeId};
use rookery_base::rng::SharedRng;
use rookery_net::Purpose;
use rookery_proto::raft::CallKind;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::codec::BadBytes;
use crate::groups::Inner;
use crate::net::wire;
use crate::pulse::{Claim, Due, Leader, Pulse, Standing, Times};

/// The group number of a node heartbeat. No group has it, so a peer whose version has no node heartbeats answers "no
/// replica of this group".
pub(crate) const NO_GROUP: GroupId = GroupId(u32::MAX);
/// A node heartbeat waits this long for its answer. By then, later node heartbeats have told more.
const ANSWER: Duration = Duration::from_secs(3);

/// [`Pulse`] with the time, shared by the replicas of a node.
pub(crate) struct NodeHeartbeats {
    pulse: Mutex<Pulse>,
    clock: SharedClock,
    rng: SharedRng,
    /// Something may be due sooner than it was.
    sooner: Notify,
}

/// What became of a node heartbeat: the groups in which the peer does not follow.
struct Answer {
    peer: NodeId,
    strangers: Vec<GroupId>,
}

type Answers = FuturesUnordered<BoxFuture<'static, Option<Answer>>>;

impl NodeHeartbeats {
    pub(crate) fn new(me: NodeId, clock: SharedClock, rng: SharedRng) -> Self {
        Self { pulse: Mutex::new(Pulse::new(me)), clock, rng, sooner: Notify::new() }
    }

    pub(crate) fn clock(&self) -> &SharedClock {
        &self.clock
    }

    pub(crate) fn add(&self, group: GroupId, times: Times) {
        self.pulse.lock().add(group, times, self.clock.now(), self.rng.u64());
    }

    pub(crate) fn remove(&self, group: GroupId) {
        self.pulse.lock().remove(group);
    }

    /// Looks again now.
    pub(crate) fn hurry(&self) {
        self.sooner.notify_one();
    }

    pub(crate) fn heard(&self, group: GroupId, leader: Leader) {
        self.pulse.lock().heard(group, leader, self.clock.now());
    }

    pub(crate) fn follow(&self, group: GroupId, leader: Leader) {
        self.pulse.lock().follow(group, leader, self.clock.now());
    }

    pub(crate) fn used(&self, group: GroupId) {
        self.pulse.lock().used(group, self.clock.now());
    }

    pub(crate) fn voted(&self, group: GroupId) {
        self.pulse.lock().voted(group, self.clock.now());
        self.hurry();
    }

    pub(crate) fn yields(&self, group: GroupId) {
        self.pulse.lock().yields(group, self.clock.now());
        self.hurry();
    }

    pub(crate) fn lost(&self, peer: NodeId) {
        self.pulse.lock().lost(peer, self.clock.now());
        self.hurry();
    }

    pub(crate) fn outranks(&self, group: GroupId) {
        self.pulse.lock().outranks(group);
        self.hurry();
    }

    /// Whether a replica that stands so would have another leader.
    pub(crate) fn admits(&self, group: GroupId, standing: Standing) -> bool {
        let (mut pulse, now) = (self.pulse.lock(), self.clock.now());
        pulse.see(group, standing, now);
        pulse.admits(group, now)
    }

    pub(crate) fn holds(&self, group: GroupId) -> bool {
        self.pulse.lock().holds(group, self.clock.now())
    }

    /// Whether the replica here hears its leader, or leads and is answered by a majority.
    pub(crate) fn is_led(&self, group: GroupId) -> bool {
        !self.pulse.lock().admits(group, self.clock.now())
    }

    pub(crate) fn answers(&self, peer: NodeId) -> bool {
        self.pulse.lock().answers(peer, self.clock.now())
    }

    pub(crate) fn flapped(&self, group: GroupId, peer: NodeId) -> Option<Flapped> {
        self.pulse.lock().flapped(group, peer, self.clock.now())
    }

    pub(crate) fn hand_over(&self, group: GroupId, term: u64) {
        self.pulse.lock().hand_over(group, term, self.clock.now());
    }

    /// Takes in a peer's node heartbeat and answers it.
    pub(crate) fn on_node_heartbeat(&self, body: &Bytes) -> Result<Bytes, BadBytes> {
        let (from, claims) = wire::node_heartbeat_from_bytes(body)?;
        let strangers = self.pulse.lock().on_node_heartbeat(from, &claims, self.clock.now());
        if claims.iter().any(|claim| !claim.holds) {
            self.hurry();
        }
        Ok(wire::strangers_to_bytes(&strangers))
    }

    fn turn(&self, standings: Vec<(GroupId, Standing)>, far: Duration) -> Due {
        let (mut pulse, now) = (self.pulse.lock(), self.clock.now());
        pulse.measured(far);
        standings.into_iter().for_each(|(group, standing)| pulse.see(group, standing, now));
        pulse.turn(now, self.rng.u64())
    }
}

/// Runs until the node's groups are dropped.
pub(crate) async fn run(groups: Weak<Inner>, node_heartbeats: Arc<NodeHeartbeats>) {
    let mut answers = Answers::new();
    loop {
        let next = {
            let Some(inner) = groups.upgrade().filter(|inner| !inner.is_closing()) else { return };
            // A replica that is not seen stands for no election.
            let voting = inner.replicas().into_iter().filter(|(id, _)| inner.votes(*id));
            let standings: Vec<_> = voting.map(|(id, replica)| (id, replica.standing_of())).collect();
            let far = farthest(&inner, &standings);
            let due = node_heartbeats.turn(standings, far);
            due.node_heartbeats
                .into_iter()
                .for_each(|(peer, claims)| answers.push(node_heartbeat(&inner, peer, &claims)));
            due.heartbeats.into_iter().for_each(|group| heartbeat(&inner, group));
            due.elections.into_iter().for_each(|group| elect(&inner, group));
            due.step_downs.into_iter().for_each(|(group, term)| step_down(&inner, group, term));
            due.next
        };
        let pause = sleep(next.since(node_heartbeats.clock.now()));
        tokio::pin!(pause);
        loop {
            tokio::select! {
                () = &mut pause => break,
                () = node_heartbeats.sooner.notified() => break,
                Some(answer) = answers.next() => if let Some(Answer { peer, strangers }) = answer {
                    let Some(inner) = groups.upgrade() else { return };
                    let now = node_heartbeats.clock.now();
                    let given_up = node_heartbeats.pulse.lock().note_gap(peer, now, |it| round_trip(&inner, it));
                    given_up.into_iter().for_each(|group| transfer(&inner, group, peer));
                    let asked = node_heartbeats.pulse.lock().answered(peer, strangers, now);
                    asked.into_iter().for_each(|group| heartbeat(&inner, group));
                },
            }
        }
    }
}

/// The longest round trip to a node that has a replica of a group here.
fn farthest(inner: &Inner, standings: &[(GroupId, Standing)]) -> Duration {
    let others: BTreeSet<NodeId> =
        standings.iter().flat_map(|(_, standing)| standing.members.iter().copied()).collect();
    others.into_iter().map(|peer| round_trip(inner, peer)).max().unwrap_or_default()
}

fn round_trip(inner: &Inner, peer: NodeId) -> Duration {
    inner.peers().channels().distance(peer).unwrap_or_default().at_most()
}

fn node_heartbeat(inner: &Inner, peer: NodeId, claims: &[Claim]) -> BoxFuture<'static, Option<Answer>> {
    let link = inner.peers().link(peer, Purpose::Raft);
    let answering =
        link.call(NO_GROUP, CallKind::NodeHeartbeat, wire::node_heartbeat_to_bytes(inner.me(), claims), false);
    async move {
        let strangers = wire::strangers_from_bytes(&answering.within(ANSWER).await.ok()?).ok()?;
        Some(Answer { peer, strangers })
    }
    .boxed()
}

/// A replica whose queue is full has no use for another heartbeat.
fn heartbeat(inner: &Inner, group: GroupId) {
    if let Some(replica) = inner.replica(group) {
        let _ = replica.raft.trigger().heartbeat().now_or_never();
    }
}

pub(crate) fn transfer(inner: &Inner, group: GroupId, to: NodeId) {
    if let Some(replica) = inner.replica(group) {
        tracing::info!(%group, "this node keeps losing contact; it gives up the leadership of a group");
        inner.peers().threads(group).spawn(async move { replica.raft.trigger().transfer_leader(to.0).await });
    }
}

fn step_down(inner: &Inner, group: GroupId, term: u64) {
    if let Some(replica) = inner.replica(group) {
        tracing::info!(%group, "no other node has taken over the leadership of a group; this node stands for election too");
        inner.peers().threads(group).spawn(async move { replica.step_down(term).await });
    }
}

fn elect(inner: &Inner, group: GroupId) {
    if let Some(replica) = inner.replica(group) {
        inner.peers().threads(group).spawn(async move { replica.stand().await });
    }
}

/// The replicas of a node.
pub(crate) type Replicas = BTreeMap<GroupId, crate::replica::Replica>;
