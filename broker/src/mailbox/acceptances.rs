//! Lets acceptances overtake the mail that a worker has left from an earlier turn.

use rookery_base::topics::FilterWithExceptions;
use rookery_shard::worker_api::{ClusterEvent, FeedEvent, InterestChange};

use super::Mail;

impl Mail {
    /// Whether a worker, node or shard has accepted this worker's batches, or takes more of them.
    fn is_acceptance(&self) -> bool {
        use ClusterEvent::{Accepted, Credit, Feed};
        matches!(
            self,
            Self::LocalAccepted { .. }
                | Self::Cluster(Accepted { .. } | Credit { .. } | Feed(FeedEvent::Appended { .. }))
        )
    }

    /// Whether later acceptances must stay behind it.
    fn precedes_acceptances(&self) -> bool {
        let is_slow_queue = |change: &InterestChange| matches!(change, InterestChange::Add { filter, .. } if FilterWithExceptions::parse(filter).is_some());
        match self {
            // The node's next incarnation numbers its batches anew.
            Self::Cluster(ClusterEvent::PeerExpired { .. }) => true,
            // These can say that a queue is full. Each acceptance would let publishers send more to it.
            Self::Cluster(ClusterEvent::Feed(FeedEvent::Filters { .. } | FeedEvent::Refusals(_))) => true,
            Self::Cluster(ClusterEvent::Interest { changes, .. }) => changes.iter().any(is_slow_queue),
            _ => false,
        }
    }
}

/// Moves the acceptances in `taken` and `newer` to the front of `taken`. Other brokers' PUBACKs then need not wait for a
/// backlog of batches (R21).
pub(super) fn advance_acceptances(taken: &mut Vec<Mail>, newer: &mut Vec<Mail>) {
    let mut acceptances = Vec::new();
    for mail in [&mut *taken, newer] {
        let limit = mail.iter().position(Mail::precedes_acceptances);
        acceptances.extend(mail.extract_if(..limit.unwrap_or(mail.len()), |it| it.is_acceptance()));
        if limit.is_some() {
            break;
        }
    }
    taken.splice(..0, acceptances);
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::sync::Arc;

    use rookery_base::ids::{BrokerId, GroupId, Incarnation, IncarnationNumber, NodeId, WorkerId};
    use rookery_shard::worker_api::{Holder, Need};

    use super::*;
    use crate::mailbox::{LocalBatch, Mailbox};

    fn batch(seq: u64) -> Mail {
        Mail::Local(LocalBatch { from: WorkerId(1), seq, runs: Vec::new() })
    }

    fn committed(through: u64) -> Mail {
        Mail::Cluster(ClusterEvent::Feed(FeedEvent::Appended { shard: GroupId(1), through }))
    }

    /// What a worker has after it has taken `newer`, and what stays in the mailbox.
    fn take(mut left: Vec<Mail>, newer: Vec<Mail>) -> [Vec<u64>; 2] {
        let mailbox = Mailbox::default();
        mailbox.post_all(newer);
        mailbox.take(&mut left, &mut VecDeque::new());
        let number = |mail: &Mail| match mail {
            Mail::Local(batch) => batch.seq,
            Mail::Cluster(ClusterEvent::Feed(FeedEvent::Appended { through, .. })) => *through,
            _ => 0,
        };
        [&left, &mailbox.queue.lock().mail].map(|mail| mail.iter().map(number).collect())
    }

    #[test]
    fn only_acceptances_overtake_batches_that_are_left() {
        let newer = || vec![batch(2), committed(11)];
        assert_eq!(take(Vec::new(), newer()), [vec![2, 11], vec![]]);
        assert_eq!(take(vec![batch(1), committed(10)], newer()), [vec![10, 11, 1], vec![2]]);
    }

    #[test]
    fn acceptances_stay_behind_the_end_of_a_peer_and_behind_full_queues() {
        let peer = Incarnation { node: NodeId(2), number: IncarnationNumber(1) };
        let expired = Mail::Cluster(ClusterEvent::PeerExpired { peer, sent: 0 });
        assert_eq!(take(vec![batch(1), expired], vec![committed(10)]), [vec![1, 0], vec![10]]);
        let refusals = Mail::Cluster(ClusterEvent::Feed(FeedEvent::Refusals(Arc::default())));
        assert_eq!(take(vec![batch(1)], vec![committed(10), refusals, committed(11)]), [vec![10, 1], vec![0, 11]]);
        let interest = |filter| {
            let (holder, need) = (Holder::Peer(NodeId(2)), Need::Copy);
            let changes = [InterestChange::Add { holder, broker: BrokerId(1), filter, need }].into();
            Mail::Cluster(ClusterEvent::Interest { token: 1, changes })
        };
        let (ordinary, slow) = (interest("$SYS/#".into()), interest(FilterWithExceptions::without_exceptions("t")));
        assert_eq!(take(vec![ordinary, committed(10), slow], vec![committed(11)]), [vec![10, 0, 0], vec![11]]);
    }

    #[test]
    fn a_stand_in_takes_no_batches_while_earlier_ones_are_left() {
        let mailbox = Mailbox::default();
        mailbox.post(batch(2));
        assert!(!mailbox.take_batches(&mut vec![batch(1)]));
        assert!(mailbox.take_batches(&mut Vec::new()));
    }
}
