//! Notices to other nodes: one call at a time to each node, with all notices that have gathered.

use std::collections::BTreeMap;

use rookery_base::ids::NodeId;

use crate::control::{NOTIFY_BYTES, Notice};

/// Notices that may wait for one node. More are dropped: the leader repeats those that matter.
const MAX_WAITING: usize = 16_384;
/// Most bytes of a notice besides the client ID.
const NOTICE_OVERHEAD: usize = 96;

/// The notices that wait for the next call to each node. A node has an entry, if only an empty one, while it is being
/// called.
#[derive(Debug, Default)]
pub struct NoticeQueues(BTreeMap<NodeId, Vec<Notice>>);

impl NoticeQueues {
    /// Queues notices for `node`. Returns how many were dropped, and whether to start calling the node: then call
    /// [`NoticeQueues::next_call`], and again after each call.
    pub fn push(&mut self, node: NodeId, notices: Vec<Notice>) -> (usize, bool) {
        let idle = !self.0.contains_key(&node);
        let waiting = self.0.entry(node).or_default();
        let free = MAX_WAITING.saturating_sub(waiting.len());
        let dropped = notices.len().saturating_sub(free);
        waiting.extend(notices.into_iter().take(free));
        (dropped, idle)
    }

    /// The notices for the next call to `node`. `None` if there are none: then stop calling it.
    pub fn next_call(&mut self, node: NodeId) -> Option<Vec<Notice>> {
        let Some(waiting) = self.0.get_mut(&node).filter(|waiting| !waiting.is_empty()) else {
            self.0.remove(&node);
            return None;
        };
        let mut bytes = 0;
        let fits = waiting.iter().take_while(|notice| {
            bytes += notice.key.client.len() + NOTICE_OVERHEAD;
            bytes <= NOTIFY_BYTES
        });
        let count = fits.count().max(1);
        Some(waiting.drain(..count).collect())
    }
}

#[cfg(test)]
mod tests {
    use rookery_base::ids::{BrokerId, Epoch, Incarnation, IncarnationNumber, Nonce};
    use rookery_shard::{ClaimKey, Claimant};

    use super::*;
    use crate::control::NoticeKind;

    fn notices(count: usize) -> Vec<Notice> {
        let to =
            Claimant { incarnation: Incarnation { node: NodeId(2), number: IncarnationNumber(1) }, nonce: Nonce(1) };
        let key = ClaimKey { broker: BrokerId(1), client: "c".into() };
        vec![Notice { to, key, kind: NoticeKind::Revoked { epoch: Epoch(1) } }; count]
    }

    #[test]
    fn notices_that_gather_during_a_call_go_with_the_next_one() {
        let (mut queues, node) = (NoticeQueues::default(), NodeId(2));
        let next = |queues: &mut NoticeQueues| queues.next_call(node).map(|call| call.len());
        assert_eq!(queues.push(node, notices(1)), (0, true));
        assert_eq!(next(&mut queues), Some(1));
        assert_eq!(queues.push(node, notices(2)), (0, false));
        assert_eq!(queues.push(node, notices(MAX_WAITING)), (2, false));
        assert_eq!(next(&mut queues), Some(NOTIFY_BYTES / (1 + NOTICE_OVERHEAD)));
        while next(&mut queues).is_some() {}
        assert_eq!(queues.push(node, notices(1)), (0, true));
    }
}
