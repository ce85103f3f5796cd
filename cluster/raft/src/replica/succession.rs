//! Proposals during a leadership transfer. The old leader names its successor, and the successor holds them until it can
//! write. Otherwise they would go back and forth between the two.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use parking_lot::Mutex;
use rookery_base::ids::NodeId;
use rookery_net::Purpose;
use rookery_proto::raft::CallKind;
use tokio::time::timeout;

use super::Replica;
use super::votes::leader_of;
use crate::codec::COMMAND_OVERHEAD;
use crate::net::wire::{ASK_FOR_MEMBERS, PREPARE_TO_LEAD};
use crate::types::{Batch, TransferRequest, Types};

/// How long a successor holds entries. If it is not the leader by then, they are refused.
const MAX_HOLD: Duration = Duration::from_secs(1);
/// How much it holds in one transfer. Further entries go to the Raft core at once.
const MAX_HELD_BYTES: usize = 4 << 20;
const MAX_HELD_ENTRIES: usize = 1024;

/// How long a successor waits for its connections to the voters. One of them may be down.
const CONNECT_WITHIN: Duration = Duration::from_millis(600);
/// How long a leader waits until its successor is prepared.
const PREPARE_WITHIN: Duration = Duration::from_millis(1500);

type Responder = ProgressResponder<Types, ClientWriteResult<Types>>;

#[derive(Default)]
pub(super) struct Succession {
    /// The target of this replica's last leadership transfer, and the term in which the transfer began.
    pub(super) handed_to: Mutex<Option<(NodeId, u64)>>,
    /// Present while this replica takes its group over.
    held: Mutex<Option<Held>>,
}

#[derive(Default)]
struct Held {
    entries: VecDeque<(Batch, Responder)>,
    bytes: usize,
}

impl Succession {
    /// Begins to hold entries. False if it does so already.
    fn begin(&self) -> bool {
        let mut held = self.held.lock();
        let is_new = held.is_none();
        held.get_or_insert_with(Held::default);
        is_new
    }

    /// Holds an entry, or gives it back.
    pub(super) fn hold(&self, batch: Batch, responder: Responder) -> Option<(Batch, Responder)> {
        match &mut *self.held.lock() {
            Some(held) if held.bytes < MAX_HELD_BYTES && held.entries.len() < MAX_HELD_ENTRIES => {
                held.bytes += batch.0.iter().map(|command| command.len() + COMMAND_OVERHEAD).sum::<usize>();
                held.entries.push_back((batch, responder));
                None
            }
            _ => Some((batch, responder)),
        }
    }

    /// The oldest entry. To keep the order, new entries are held until the queue is empty.
    fn release(&self) -> Option<(Batch, Responder)> {
        let mut held = self.held.lock();
        let next = held.as_mut()?.entries.pop_front();
        if next.is_none() {
            *held = None;
        }
        next
    }
}

impl Replica {
    /// Does what `to` needs for a quick takeover, while this replica still serves. `None` if `to` does not respond.
    pub(super) async fn prepare_successor(&self, to: NodeId) -> Option<()> {
        let answered = |now: &RaftMetrics<Types>| now.heartbeat.as_ref()?.get(&to.0).copied().flatten();
        let mut metrics = self.raft.metrics();
        let before = answered(&metrics.borrow_watched());
        // In openraft, a replica that has restarted takes no transfer until it has heard from the leader.
        self.raft.trigger().heartbeat().await.ok()?;
        let link = self.peers.link(to, Purpose::Raft);
        let prepared = async {
            link.call(self.group, CallKind::ReadIndex, PREPARE_TO_LEAD, false).answer().await.ok()?;
            metrics.wait_until(|now| answered(now) != before).await.ok().map(drop)
        };
        timeout(PREPARE_WITHIN, prepared).await.ok()?
    }

    /// Opens the streams for votes and entries. Each would add three round trips to the transfer.
    pub(crate) async fn connect_to_voters(&self) {
        let purposes = if self.group.keeps_leases() { &[Purpose::Raft][..] } else { &[Purpose::Raft, Purpose::Shards] };
        let mut calls = Vec::new();
        for voter in self.status().voters.into_iter().filter(|voter| *voter != self.me) {
            for purpose in purposes {
                let call =
                    self.peers.link(voter, *purpose).call(self.group, CallKind::ReadIndex, ASK_FOR_MEMBERS, false);
                calls.push(call.within(CONNECT_WITHIN));
            }
        }
        join_all(calls).await;
    }

    /// The node to which this replica is handing its group.
    pub(crate) fn successor(&self) -> Option<NodeId> {
        self.successor_by(&self.raft.metrics().borrow_watched()).map(|(to, _)| to)
    }

    pub(super) fn successor_by(&self, metrics: &RaftMetrics<Types>) -> Option<(NodeId, u64)> {
        let (to, term) = (*self.succession.handed_to.lock())?;
        let is_electing = metrics.current_term == term + 1 && metrics.current_leader.is_none();
        (metrics.current_term == term || is_electing).then_some((to, term))
    }

    pub(crate) fn is_taking_over(&self) -> bool {
        self.succession.held.lock().is_some()
    }

    /// If the transfer is to this replica, holds writes until its election has ended.
    pub(crate) fn prepare_for(&self, transfer: &TransferRequest) {
        if *transfer.to_node_id() == self.me.0 && self.succession.begin() {
            let term = leader_of(transfer.from_leader()).term;
            self.peers.threads(self.group).spawn(self.clone().release_after(term));
        }
    }

    async fn release_after(self, term: u64) {
        // openraft refuses writes until a majority has answered the new leader.
        let has_ended = |now: &RaftMetrics<Types>| {
            now.current_term > term
                && now.current_leader.is_some_and(|leader| leader != self.me.0 || now.last_quorum_acked.is_some())
        };
        let mut metrics = self.raft.metrics();
        let _ = timeout(MAX_HOLD, metrics.wait_until(has_ended)).await;
        while let Some((batch, responder)) = self.succession.release() {
            // If the replica has stopped, the dropped responder tells the caller.
            let _ = self.raft.client_write_ff(batch, Some(responder)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holds(succession: &Succession, bytes: usize) -> bool {
        succession.hold(Batch(vec![vec![0_u8; bytes].into()]), Responder::complete_only().0).is_none()
    }

    #[test]
    fn entries_are_held_in_order_until_the_last_is_released() {
        let succession = Succession::default();
        let release = || succession.release().map(|(batch, _)| batch.0[0].len());
        assert!(!holds(&succession, 1));
        assert!(succession.begin() && holds(&succession, 2));
        assert!(!succession.begin() && holds(&succession, 3));
        assert_eq!([release(), release()], [Some(2), Some(3)]);
        assert!(holds(&succession, 4), "the last one may not have reached the core yet");
        assert_eq!([release(), release()], [Some(4), None]);
        assert!(!holds(&succession, 5));
    }

    #[test]
    fn held_entries_are_bounded() {
        for (bytes, most) in [(1, MAX_HELD_ENTRIES), (MAX_HELD_BYTES / 2, 2)] {
            let succession = Succession::default();
            succession.begin();
            assert_eq!((0..=most).filter(|_| holds(&succession, bytes)).count(), most);
        }
    }
}
