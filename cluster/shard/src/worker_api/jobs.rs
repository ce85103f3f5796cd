//! Between workers and shared queues. A message of such a queue is a *job*, and a subscription that takes jobs is a
//! *consumer*. A consumer finishes each job, or gives it back.

use std::sync::Arc;

use bytes::Bytes;
use rookery_base::ids::{BrokerId, ClientId, Epoch, Nonce, QueueId, SessionName};
use rookery_base::topics::ReplayFrom;
use serde::{Deserialize, Serialize};

use super::Stretch;
use crate::{Attempts, Failure};

/// One shared subscription of one connection. Unique in a node's incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Consumer {
    /// The connection.
    pub nonce: Nonce,
    /// Counts its shared subscriptions.
    pub number: u32,
}

/// Who consumes, and from which queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerTerms {
    /// The broker.
    pub broker: BrokerId,
    /// The whole filter of the subscription, or the key of a partition.
    pub share: Arc<str>,
    /// The `topics::name_hash` of the client ID.
    pub client: u64,
    /// Set if QoS 2 messages are to go into the member's own queue: its session, and the epoch of its connection.
    pub session: Option<(SessionName, Epoch)>,
    /// Set if it replays a partition of a named queue. Then it gets every message, and finishes none.
    pub replay: Option<ReplayFrom>,
}

/// What a consumer may still get. A message comes while both are above 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobCredit {
    /// Messages.
    pub messages: i64,
    /// Bytes, see [`Stretch::cost_of`].
    pub bytes: i64,
}

impl JobCredit {
    /// What a message with this body takes.
    pub fn of(body: &[u8]) -> Self {
        Self { messages: 1, bytes: Stretch::cost_of(body) as i64 }
    }

    /// Whether a message may come.
    pub fn is_left(self) -> bool {
        self.messages > 0 && self.bytes > 0
    }

    /// Adds `more`.
    pub fn give(&mut self, more: Self) {
        (self.messages, self.bytes) =
            (self.messages.saturating_add(more.messages), self.bytes.saturating_add(more.bytes));
    }

    /// Subtracts `less`.
    pub fn take(&mut self, less: Self) {
        (self.messages, self.bytes) =
            (self.messages.saturating_sub(less.messages), self.bytes.saturating_sub(less.bytes));
    }
}

/// What a consumer tells the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConsumerOrder {
    /// It wants messages, also if the subscription has no queue yet.
    Open { terms: ConsumerTerms, credit: JobCredit },
    /// It has `finished` these messages, and has so much more `credit`.
    Finish { finished: Vec<JobId>, credit: JobCredit },
    /// It has left. It has not touched the assignments after the number `touched`.
    Close { touched: u64 },
    /// It gives these `jobs` back, and has so much more `credit`. This and the later orders are since level 14.
    Return { jobs: Vec<(JobId, Failure)>, credit: JobCredit },
    /// It has these jobs from an earlier link.
    Hold(Vec<(JobId, JobTerms)>),
    /// It has unsubscribed, and wants no further jobs. It still answers those that it has.
    Leave,
}

/// Names a message of a shared queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct JobId {
    /// The queue.
    pub queue: QueueId,
    /// The message's position.
    pub position: u64,
    /// What it counts in the queue.
    pub bytes: u32,
}

/// A message for a consumer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// The message.
    pub id: JobId,
    /// Set if the shard has assigned it to this member's session, under this number.
    pub assignment: Option<u64>,
    /// See `sessions::QueuedMessage`.
    pub body: Bytes,
    /// `None` in a replay, and below level 14. It travels beside the job.
    #[serde(skip)]
    pub terms: Option<JobTerms>,
}

/// What the leader knows about a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobTerms {
    /// Jobs with the same key are done in order, by one consumer at a time. 0: by any consumer.
    pub key: u32,
    /// Its earlier deliveries.
    pub attempts: Attempts,
    /// Whether an earlier connection of the consumer's session may have begun its QoS 2 delivery. Then the consumer cannot
    /// give it back.
    pub may_have_begun: bool,
    /// Whether it is queued with QoS 1 or 2. If it was published with QoS 0 all the same, it is a birth message.
    pub has_qos: bool,
}

/// A session joins a shared subscription, or leaves it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The client.
    pub client: ClientId,
    /// Its session.
    pub session: SessionName,
    /// Whether it joins.
    pub joins: bool,
    /// Whether the subscription has other connected members.
    pub has_others: bool,
}
