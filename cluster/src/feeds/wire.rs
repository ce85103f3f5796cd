//! PURE. What travels on a link, and the position of a reader, which both ends track.

use std::sync::Arc;

use rookery_base::ids::{BrokerId, Incarnation, QueueId};
use rookery_shard::worker_api::{Consumer, ConsumerOrder, FeedOrder, Job, JobTerms, Owner, Reader, Stretch};
use rookery_shard::{FilterChange, QueueSize, SessionCount};
use rookery_storage::messages::Positions;
use serde::{Deserialize, Serialize};

use super::disks::{DiskFill, Disks};
use super::usage::BrokerUsage;

/// A message on a link is closed once it has so many bytes.
pub(super) const FRAME_BYTES: usize = 256 << 10;

/// A filter of a broker.
pub(super) type Filter = (BrokerId, Arc<str>);

/// From a node to the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Request {
    Feed(Reader, FeedOrder),
    /// All its workers have this version of the filters.
    Seen(u64),
    /// Asks for [`Reply::Seen`] once these nodes have this version. The list also replaces that of earlier requests.
    Await(u64, Vec<Incarnation>),
    Consume(Consumer, ConsumerOrder),
    /// How full its disk is, if it has a replica of the shard.
    Disk(DiskFill),
    /// Asks for the filters after this version, or for all.
    Filters(Option<u64>),
    /// Replaces `Disk` while that cannot express the state of the disk. Needs `Level::ALL_DISKS`.
    Disks(Disks),
    /// The node proposes a subscription to these filters, and names it by a ticket. Asks for [`Reply::Announced`]. This
    /// and the later requests need `Level::EARLY_FILTERS`.
    Expect(u64, Vec<Filter>),
    /// The node no longer waits for this ticket.
    Forget(u64),
    /// All its workers have applied the [`Reply::Early`] with this number, which came on this link.
    SeenEarly(u64),
    /// Asks for [`Reply::Sessions`] with this ticket. See [`rookery_shard::ShardState::count_sessions`].
    CountSessions(u64, BrokerId, Option<Owner>),
}

/// From the leader to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Reply {
    /// A part of the changes that lead to a version. Only the last part names it.
    Filters {
        changes: Vec<FilterChange>,
        version: Option<u64>,
        /// Whether the parts have all filters.
        is_whole: bool,
    },
    /// The version of the filters that each node has.
    Seen(Vec<(Incarnation, u64)>),
    Messages(Vec<(Reader, Stretch)>),
    Jobs(Vec<(Consumer, Job)>),
    /// The fullest disk of any [`Request::Disk`].
    Disk(DiskFill),
    /// What the queues of some brokers hold now. A link's first such reply `is_whole`: other brokers have no messages.
    Usage {
        changes: Vec<(BrokerId, QueueSize)>,
        is_whole: bool,
    },
    /// As `Jobs`. This and the later replies are since level 14.
    JobsWithTerms(Vec<(Consumer, Job, JobTerms)>),
    /// These finished jobs need not be repeated to another leader.
    Confirmed(Vec<(Consumer, QueueId, Positions)>),
    /// Replaces `Disk` while a node sends [`Request::Disks`].
    Disks(Disks),
    /// An administrator has removed messages that this reader wants, so it would wait for ever.
    Removed(Reader),
    /// Filters that no version of this link has, and whether the node is to send their messages all the same.
    Early(u64, Vec<(Filter, bool)>),
    /// Answers [`Request::Expect`] with this ticket.
    Announced(u64, Announced),
    /// Answers [`Request::CountSessions`] with this ticket.
    Sessions(u64, SessionCount),
    /// Replaces `Usage` if one of the brokers has been moved or restored, or has messages for sessions with an owner.
    DetailedUsage {
        changes: Vec<(BrokerId, BrokerUsage)>,
        is_whole: bool,
    },
}

/// This version has the expected filters, and these nodes send their messages already.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Announced {
    pub(super) version: u64,
    pub(super) nodes: Vec<Incarnation>,
}

impl Disks {
    /// In the form of release 0.2.0, if that can express it.
    pub(super) fn request(&self) -> Request {
        if *self == Self::of_replicas(self.replicas) {
            Request::Disk(self.replicas)
        } else {
            Request::Disks(self.clone())
        }
    }

    /// In the form of release 0.2.0, if that can express it.
    pub(super) fn reply(&self) -> Reply {
        if *self == Self::of_replicas(self.replicas) { Reply::Disk(self.replicas) } else { Reply::Disks(self.clone()) }
    }
}

impl Request {
    /// Its encoded size, at most.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Feed(_, FeedOrder::Open { wants, .. }) => 40 + 20 * wants.ranges().len(),
            Self::Consume(_, ConsumerOrder::Open { terms, .. }) => 140 + terms.share.len(),
            Self::Consume(_, ConsumerOrder::Finish { finished, .. }) => 40 + 25 * finished.len(),
            Self::Consume(_, ConsumerOrder::Return { jobs, .. }) => 40 + 27 * jobs.len(),
            Self::Consume(_, ConsumerOrder::Hold(jobs)) => 40 + 70 * jobs.len(),
            Self::Await(_, nodes) => 40 + 20 * nodes.len(),
            Self::Expect(_, filters) => 40 + filters.iter().map(|(_, filter)| 24 + filter.len()).sum::<usize>(),
            Self::CountSessions(..) => 80,
            Self::Disks(disks) => 40 + 20 * disks.anonymous.len(),
            _ => 40,
        }
    }
}

impl Reply {
    /// About the bytes of the messages that it brings.
    pub(super) fn message_bytes(&self) -> u64 {
        match self {
            Self::Messages(all) => all.iter().map(|(_, stretch)| stretch.cost()).sum(),
            Self::Jobs(all) => all.iter().map(|(_, job)| Stretch::cost_of(&job.body)).sum(),
            Self::JobsWithTerms(all) => all.iter().map(|(_, job, _)| Stretch::cost_of(&job.body)).sum(),
            _ => 0,
        }
    }
}

/// Splits items into the lists of several replies. Each has at most [`FRAME_BYTES`] and one item.
pub(super) fn frames<T>(items: Vec<T>, bytes_of: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let (mut frames, mut bytes) = (Vec::<Vec<T>>::new(), FRAME_BYTES);
    for item in items {
        if bytes >= FRAME_BYTES {
            frames.push(Vec::new());
            bytes = 0;
        }
        bytes += bytes_of(&item);
        frames.last_mut().into_iter().zip([item]).for_each(|(frame, item)| frame.push(item));
    }
    frames
}

/// What a reader has yet to get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cursor {
    pub(super) wants: Positions,
    pub(super) credit: i64,
}

impl Cursor {
    /// The positions that come next, up to the first gap.
    pub(super) fn next(&self) -> Option<std::ops::Range<u64>> {
        self.wants.ranges().first().cloned()
    }

    /// Moves past `stretch`. False if that is not what comes next.
    pub(super) fn advance(&mut self, stretch: &Stretch) -> bool {
        let end = stretch.first.saturating_add(stretch.messages.len() as u64);
        if self.next().is_none_or(|next| next.start != stretch.first || next.end < end) {
            return false;
        }
        self.wants.remove_before(end);
        self.credit = self.credit.saturating_sub_unsigned(stretch.cost());
        true
    }
}
