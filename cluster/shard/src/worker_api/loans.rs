//! Between workers and shared queues. A member of a shared subscription *borrows* messages. If it leaves, its unfinished
//! messages go to another member.

use std::sync::Arc;

use bytes::Bytes;
use rookery_base::ids::{BrokerId, ClientId, Epoch, Nonce, QueueId, SessionName};
use rookery_base::topics::ReplayFrom;
use serde::{Deserialize, Serialize};

use super::Stretch;

/// One shared subscription of one connection. Unique in a node's incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Borrower {
    /// The connection.
    pub nonce: Nonce,
    /// Counts its shared subscriptions.
    pub number: u32,
}

/// Who borrows, and from where.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BorrowTerms {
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

/// What a borrower may still get. A message comes while both are above 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoanCredit {
    /// Messages.
    pub messages: i64,
    /// Bytes, see [`Stretch::cost_of`].
    pub bytes: i64,
}

impl LoanCredit {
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

/// What a borrower tells the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BorrowOrder {
    /// It wants messages, also if the subscription has no queue yet.
    Open { terms: BorrowTerms, credit: LoanCredit },
    /// It has `finished` these messages, and has so much more `credit`.
    Finish { finished: Vec<Lent>, credit: LoanCredit },
    /// It has left. It has not touched the assignments after the number `touched`.
    Close { touched: u64 },
}

/// Names a message of a shared queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lent {
    /// The queue.
    pub queue: QueueId,
    /// The message's position.
    pub position: u64,
    /// What it counts in the queue.
    pub bytes: u32,
}

/// A message for a borrower.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loan {
    /// The message.
    pub lent: Lent,
    /// Set if the shard has assigned it to this member's session, under this number.
    pub assignment: Option<u64>,
    /// See `sessions::QueuedMessage`.
    pub body: Bytes,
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
