//! Loses chosen calls between nodes. The network cannot choose, because it sees only encrypted streams.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::consensus::BoxFuture;
use rookery_base::distance::Distance;
use rookery_base::ids::{BrokerId, GroupId, Incarnation, LogIndex, NodeId, SessionId};
use rookery_check::history::Node;
use rookery_cluster::control::{ControlClient, ControlError, Notice, NoticeKind, SharedControl};
use rookery_cluster::leases::{Renewal, Verdict};

/// A kind of call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Call {
    /// A shard's leader takes a claim away.
    Revoked,
    /// A shard's leader grants a claim that has waited.
    Granted,
    /// Any other notice of a shard's leader.
    Notice,
    /// A node asks whether another has applied a change of the metadata.
    WaitApplied,
}

/// For a kind of call to a node: how many were made, and the numbers of those that are lost.
type Counts = BTreeMap<(Call, Node), (u32, Range<u32>)>;

/// Clones share the counts.
#[derive(Clone, Default)]
pub struct LostCalls(Arc<Mutex<Counts>>);

impl LostCalls {
    /// Loses the calls with these numbers. The next call has the number 0.
    pub fn lose(&self, call: Call, to: Node, numbers: Range<u32>) {
        self.0.lock().insert((call, to), (0, numbers));
    }

    /// How many were made since [`LostCalls::lose`].
    pub fn made(&self, call: Call, to: Node) -> u32 {
        self.0.lock().get(&(call, to)).map_or(0, |(made, _)| *made)
    }

    pub fn clear(&self) {
        self.0.lock().clear();
    }

    pub fn around(&self, inner: SharedControl) -> SharedControl {
        Arc::new(Lossy { lost: self.clone(), inner })
    }

    fn loses(&self, call: Call, to: NodeId) -> bool {
        self.0
            .lock()
            .get_mut(&(call, to.0 as Node))
            .is_some_and(|(made, lost)| lost.contains(&std::mem::replace(made, *made + 1)))
    }
}

struct Lossy {
    lost: LostCalls,
    inner: SharedControl,
}

type Answer<'a, T> = BoxFuture<'a, Result<T, ControlError>>;

impl ControlClient for Lossy {
    fn notify(&self, to: NodeId, mut notices: Vec<Notice>) -> Answer<'_, ()> {
        let call = |notice: &Notice| match notice.kind {
            NoticeKind::Revoked { .. } => Call::Revoked,
            NoticeKind::Granted { .. } => Call::Granted,
            _ => Call::Notice,
        };
        notices.retain(|notice| !self.lost.loses(call(notice), to));
        self.inner.notify(to, notices)
    }

    fn distance(&self, node: NodeId) -> Distance {
        self.inner.distance(node)
    }

    fn renew(&self, leader: NodeId, renewal: Renewal) -> Answer<'_, Verdict> {
        self.inner.renew(leader, renewal)
    }

    fn ended(&self, node: NodeId, group: GroupId, sessions: Vec<SessionId>) -> Answer<'_, Vec<SessionId>> {
        self.inner.ended(node, group, sessions)
    }

    fn subscribers(
        &self,
        node: NodeId,
        own: Incarnation,
        broker: BrokerId,
        filters: Arc<[Arc<str>]>,
    ) -> Answer<'_, Vec<u32>> {
        self.inner.subscribers(node, own, broker, filters)
    }

    fn report_stuck(&self, leader: NodeId, incarnation: Incarnation) -> Answer<'_, ()> {
        self.inner.report_stuck(leader, incarnation)
    }

    fn wait_applied(&self, node: NodeId, index: LogIndex, within: Duration) -> Answer<'_, Incarnation> {
        if self.lost.loses(Call::WaitApplied, node) {
            return Box::pin(std::future::ready(Err(ControlError::Unreachable)));
        }
        self.inner.wait_applied(node, index, within)
    }
}
