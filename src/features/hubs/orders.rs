//! Acts on connections wherever they are. No node knows the connections of another, so all live nodes get the order,
//! and each carries it out for its own.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::{self, FuturesUnordered};
use rookery_broker::mqtt::codec::{QoS, ReasonCode};
use rookery_broker::{Mail, Mailbox};
use rookery_cluster::ids::{BrokerId, ClientId, NodeId};
use rookery_cluster::limits::PUBLISH_TIMEOUT;
use rookery_cluster::metadata::State;
use rookery_cluster::quota::{Holder, Limits, Permit, Quota};
use rookery_webpubsub::profile::{Scope, Selection};
use rookery_webpubsub::roles::{MAX_TARGETS, Permission};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::members::{Command, Member, Reply, SessionState, Successor};
use super::records::{REFUSALS, Refusal};
use super::{Hubs, properties};

/// Most bytes of large orders on their way to other nodes. They share a connection with leases and claims, which must not
/// wait behind them for long (R18).
const ORDER_BYTES: Limits = Limits { node: 8 << 20, ..Limits::NONE };
/// Most bytes that one order counts. So even a large order fits beside another hub's full share.
const LARGEST_BYTES: u64 = ORDER_BYTES.node / 8;
/// Most orders on their way that nobody waits for. Without one, the older session of a client ends for its event handler
/// only when it expires.
const ANNOUNCEMENTS: Limits = Limits { node: 8192, ..Limits::NONE };
/// Orders up to this size do not count.
const SMALL_BYTES: usize = 16 << 10;
/// How long a node may take for an order. A subscription waits for a dead node as long as a publish does.
const CARRY_OUT: Duration = PUBLISH_TIMEOUT.saturating_add(Duration::from_secs(1));
/// How long a node may take to report. By then, a dead node has lost its lease.
const REPORT: Duration = CARRY_OUT.saturating_add(Duration::from_secs(1));
/// How long a client that comes back waits for what its older connection leaves.
const HANDOVER: Duration = Duration::from_secs(3);
/// Connections of one node that carry out one order at a time.
const AT_ONCE: usize = 1024;
/// If a filter chooses at most so many connections of a node, each MQTT session gets a copy that names its addressee.
const PRIVATE: usize = 32;

/// What the orders of all hubs to other nodes compete for.
pub(super) struct Quotas {
    bytes: Quota,
    announcements: Quota,
}

impl Default for Quotas {
    fn default() -> Self {
        Self { bytes: Quota::new(ORDER_BYTES), announcements: Quota::new(ANNOUNCEMENTS) }
    }
}

impl Quotas {
    /// Waits until the hub may send an order of so many `bytes`.
    async fn turn(&self, hub: Holder, bytes: usize) -> Option<Permit> {
        if bytes <= SMALL_BYTES { None } else { Some(self.bytes.take(hub, LARGEST_BYTES.min(bytes as u64)).await) }
    }
}

/// Append-only: nodes of different versions read it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Order {
    /// Delivers a PUBLISH.
    Send(Selection, Bytes),
    /// With the reason.
    Close(Selection, String),
    Join(Selection, Vec<String>),
    Leave(Selection, Option<Vec<String>>),
    List {
        scope: Scope,
        after: String,
        most: usize,
    },
    Permit {
        connection: String,
        permission: Permission,
        group: Option<String>,
        allow: Option<bool>,
    },
    Yield(String, Successor),
    Refusals,
}

/// What became of an order, on one node or on all.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Report {
    /// Whether there is such a connection. If a permission was asked for: whether it has that.
    pub found: bool,
    /// Why the order may not be carried out everywhere.
    pub failure: Option<String>,
    /// IDs and users.
    pub connections: Vec<(String, Option<String>)>,
    pub session: Option<SessionState>,
    refusals: Vec<Refusal>,
}

impl Order {
    fn selection(&self) -> Option<&Selection> {
        match self {
            Self::Send(which, _) | Self::Close(which, _) | Self::Join(which, _) | Self::Leave(which, _) => Some(which),
            Self::List { .. } | Self::Permit { .. } | Self::Yield(..) | Self::Refusals => None,
        }
    }

    /// Whether the first node that finds something is enough.
    fn needs_one(&self) -> bool {
        match self {
            Self::Send(which, _) | Self::Close(which, _) | Self::Join(which, _) | Self::Leave(which, _) => {
                matches!(which.scope, Scope::Connection(_))
            }
            Self::List { most, .. } => *most == 1,
            Self::Permit { .. } | Self::Yield(..) => true,
            Self::Refusals => false,
        }
    }
}

impl Report {
    fn failed(why: &str) -> Self {
        Self { failure: Some(why.to_owned()), ..Self::default() }
    }
}

fn encoded(value: &impl Serialize) -> Bytes {
    postcard::to_stdvec(value).expect("writing to a vector cannot fail").into()
}

/// The order that asks a node for the connections that it has refused.
pub fn ask_for_refusals(broker: BrokerId) -> Bytes {
    encoded(&(broker, Order::Refusals))
}

/// The report of a node without connections.
pub fn empty_report() -> Bytes {
    encoded(&Report::default())
}

/// The newest refusals in the nodes' reports, the newest first.
pub fn refusals_in(reports: &[Bytes]) -> Vec<Refusal> {
    let reports = reports.iter().filter_map(|report| postcard::from_bytes::<Report>(report).ok());
    let mut all: Vec<Refusal> = reports.flat_map(|report| report.refusals).collect();
    all.sort_by_key(|refusal| std::cmp::Reverse(refusal.at));
    all.truncate(REFUSALS);
    all
}

/// The answer of a node that has refused one connection.
#[cfg(test)]
pub(crate) fn report_of(refusal: Refusal) -> Bytes {
    encoded(&Report { refusals: vec![refusal], ..Report::default() })
}

/// Delivers `packet` to clients of one worker. Resolves once they or their sessions have it, or with why they may not.
async fn address(worker: &Mailbox, broker: BrokerId, to: Vec<(ClientId, QoS)>, packet: Bytes) -> Option<&'static str> {
    let (tell, told) = oneshot::channel();
    worker.post(Mail::Address { broker, to, packet, answer: Box::new(|reason| _ = tell.send(reason)) });
    match told.await {
        Ok(ReasonCode::SUCCESS) => None,
        Ok(ReasonCode::QUOTA_EXCEEDED) => Some("the queues of the hub, or a node's disk, are full"),
        Ok(_) => Some("the sessions of some clients cannot store the message now"),
        Err(_) => Some("a node is stopping"),
    }
}

impl Hubs {
    /// Carries out an encoded order of another node. `None`: this version does not know it.
    pub async fn answer(self: Arc<Self>, order: Bytes) -> Option<Bytes> {
        let threads = self.parts.threads.clone();
        let work = async move {
            let (broker, order): (BrokerId, Order) = postcard::from_bytes(&order).ok()?;
            Some(encoded(&self.here(broker, &order).await))
        };
        threads.spawn(work).await.ok().flatten()
    }

    /// Carries out an order on all live nodes.
    pub(super) async fn everywhere(&self, broker: BrokerId, order: Order) -> Report {
        if order.needs_one() {
            let own = self.here(broker, &order).await;
            return if own.found || own.failure.is_some() { own } else { self.elsewhere(broker, &order).await };
        }
        let (own, mut all) = tokio::join!(self.here(broker, &order), self.elsewhere(broker, &order));
        all.connections.extend(own.connections);
        Report { found: all.found || own.found, failure: all.failure.or(own.failure), ..all }
    }

    /// Gives the other nodes an order, and does not wait.
    pub(super) fn announce(self: &Arc<Self>, broker: BrokerId, order: Order) {
        let Ok(permit) = self.orders.announcements.try_take(self.state().holder(broker), 1) else {
            return tracing::warn!(%broker, "other nodes answer too slowly to be told of new sessions of a hub");
        };
        let hubs = self.clone();
        self.spawn(async move { drop((hubs.elsewhere(broker, &order).await, permit)) });
    }

    pub(super) async fn elsewhere(&self, broker: BrokerId, order: &Order) -> Report {
        let (state, bytes) = (self.state(), encoded(&(broker, order)));
        let within = if matches!(order, Order::Yield(..)) { HANDOVER } else { REPORT };
        let others = state.live_set().keys().filter(|node| **node != self.parts.node);
        let ask = |node: &NodeId| timeout(within, self.ask(*node, &state, broker, bytes.clone(), within));
        let (mut reports, mut all): (FuturesUnordered<_>, _) = (others.map(ask).collect(), Report::default());
        while let Some(report) = reports.next().await {
            let report = report.unwrap_or_else(|_| Report::failed("another node does not answer"));
            if report.found && order.needs_one() {
                return report;
            }
            all.connections.extend(report.connections);
            (all.found, all.failure) = (all.found || report.found, all.failure.or(report.failure));
        }
        all
    }

    /// The report of another node. If it has none, waits until the node's incarnation has ended: then it has no connections.
    async fn ask(&self, node: NodeId, state: &State, broker: BrokerId, order: Bytes, within: Duration) -> Report {
        let answered = async {
            let _turn = self.orders.turn(state.holder(broker), order.len()).await;
            postcard::from_bytes(&self.parts.peers.ask(node, order, within).await?).ok()
        };
        let (incarnation, mut views) = (state.live_set().get(&node), self.parts.state.clone());
        tokio::select! {
            Some(report) = answered => report,
            ended = async { views.wait_for(|view| view.live_set().get(&node) != incarnation).await.is_ok() } => {
                if ended { Report::default() } else { Report::failed("this node is stopping") }
            }
        }
    }

    /// Carries out an order on this node.
    pub(super) async fn here(&self, broker: BrokerId, order: &Order) -> Report {
        let late = |_| Report::failed("a node has not finished in time");
        timeout(CARRY_OUT, self.carry_out(broker, order)).await.unwrap_or_else(late)
    }

    async fn carry_out(&self, broker: BrokerId, order: &Order) -> Report {
        let selected = match order.selection() {
            Some(which) => {
                self.selector.select(broker, which, || self.members.find(broker, &which.scope, "", usize::MAX)).await
            }
            None => Some(Vec::new()),
        };
        let Some(selected) = selected else { return Report::failed("a node is stopping") };
        match order {
            Order::Send(to, packet) => send(broker, &selected, to, packet).await,
            Order::Close(_, why) => command(selected, |reply| Command::Close(why.clone(), reply)).await,
            Order::Join(_, groups) => command(selected, |reply| Command::Join(groups.clone(), reply)).await,
            Order::Leave(_, groups) => command(selected, |reply| Command::Leave(groups.clone(), reply)).await,
            Order::List { scope, after, most } => {
                let members = self.members.find(broker, scope, after, *most);
                let connections =
                    members.iter().map(|it| (it.id.to_string(), it.profile.lock().user.clone())).collect();
                Report { found: !members.is_empty(), connections, ..Report::default() }
            }
            Order::Permit { connection, permission, group, allow } => {
                let Some(member) = self.members.one(broker, connection) else { return Report::default() };
                let (mut profile, group) = (member.profile.lock(), group.as_deref());
                let fits = allow.is_none_or(|allow| profile.grants.set(*permission, group, allow));
                let failure = (!fits).then(|| format!("a permission can name at most {MAX_TARGETS} groups"));
                Report { found: allow.is_some() || profile.may(*permission, group), failure, ..Report::default() }
            }
            Order::Yield(id, successor) => {
                let member = self.members.one(broker, id).filter(|member| successor.follows(member.since));
                let Some(member) = member else { return Report::default() };
                let (tell, told) = oneshot::channel();
                // If the connection has just ended, the command is dropped with `tell`.
                let _ = member.commands.send(Command::Yield(successor.clone(), tell)).await;
                Report { found: true, session: told.await.ok(), ..Report::default() }
            }
            Order::Refusals => Report { refusals: self.records.refusals(broker), ..Report::default() },
        }
    }
}

async fn send(broker: BrokerId, members: &[Arc<Member>], which: &Selection, packet: &Bytes) -> Report {
    let (scope, mut workers, mut own) = (&which.scope, Vec::<(&Arc<Mailbox>, Vec<_>)>::new(), Vec::new());
    let is_private = match scope {
        Scope::Connection(_) => true,
        // The message names its user already.
        Scope::User(_) => false,
        Scope::Hub | Scope::Group(_) => which.filter.is_some() && members.len() <= PRIVATE,
    };
    for member in members {
        let of_group =
            if let Scope::Group(group) = scope { member.profile.lock().groups.get(group).copied() } else { None };
        let to = (member.id.clone(), QoS::from_u8(of_group.unwrap_or(member.qos)).unwrap_or_default());
        let addressee = is_private.then(|| member.profile.lock().addressee().map(str::to_owned)).flatten();
        if let Some(packet) = addressee.and_then(|addressee| properties::only_for(packet, addressee)) {
            own.push(address(&member.worker, broker, vec![to], packet));
            continue;
        }
        match workers.iter_mut().find(|(worker, _)| Arc::ptr_eq(worker, &member.worker)) {
            Some((_, all)) => all.push(to),
            None => workers.push((&member.worker, vec![to])),
        }
    }
    let sent = workers.into_iter().map(|(worker, to)| address(worker, broker, to, packet.clone())).chain(own);
    let failure = futures_util::future::join_all(sent).await.into_iter().flatten().next().map(str::to_owned);
    Report { found: !members.is_empty(), failure, ..Report::default() }
}

/// Gives each connection the command that `make` makes. A connection that ends meanwhile is no failure.
pub(super) async fn command(members: Vec<Arc<Member>>, make: impl Fn(Reply) -> Command + Sync) -> Report {
    let (mut report, make) = (Report { found: !members.is_empty(), ..Report::default() }, &make);
    let one = |member: Arc<Member>| async move {
        let (tell, told) = oneshot::channel();
        member.commands.send(make(tell)).await.ok()?;
        told.await.ok()?.err()
    };
    let mut failures = stream::iter(members).map(one).buffer_unordered(AT_ONCE);
    while let Some(failure) = failures.next().await {
        report.failure = report.failure.or(failure);
    }
    report
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn the_orders_of_one_hub_leave_room_for_those_of_another() {
        let (quotas, [busy, other]) = (Quotas::default(), [1, 2].map(|id| Holder::NODE.broker(BrokerId(id))));
        let _sent: Vec<_> = std::iter::from_fn(|| quotas.turn(busy, 20_000).now_or_never()).collect();
        let _announced: Vec<_> = std::iter::from_fn(|| quotas.announcements.try_take(busy, 1).ok()).collect();
        assert!(quotas.turn(other, 4 << 20).now_or_never().is_some() && quotas.announcements.has_room(&other, 1));
    }
}
