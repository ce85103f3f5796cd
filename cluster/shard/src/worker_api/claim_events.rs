//! News about the claims of connections.

use rookery_base::ids::{BrokerId, ClientId, Epoch, Nonce};

use super::{QueueState, SessionGrant, Subscription};
use crate::Refusal;

/// News about a connection's claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimEvent {
    /// The connection now serves the client. This needs no answer. If the connection is gone, call `Sessions::release`.
    Granted { broker: BrokerId, client: ClientId, nonce: Nonce, epoch: Epoch, session: Option<SessionGrant> },
    /// A newer claim is waiting. Send DISCONNECT 0x8E (3.1.1: close), then call `Sessions::release`. This event is
    /// repeated until then (R4).
    Revoked { broker: BrokerId, client: ClientId, nonce: Nonce, epoch: Epoch },
    /// The waiting connection does not get the claim.
    Refused { broker: BrokerId, client: ClientId, nonce: Nonce, why: ClaimRefusal },
    /// The result of `Sessions::persist`: whether the shard has stored the changes.
    Persisted { nonce: Nonce, token: u64, stored: bool },
    /// The other result of `Sessions::persist`: the filters of the broker's sessions have reached their limit, and the
    /// shard has stored none of the changes. Answer 0x97 in SUBACK.
    OverQuota { nonce: Nonce, token: u64 },
    /// The result of `Sessions::recall`: the session's subscriptions. `None` if the shard did not answer.
    Recalled { nonce: Nonce, subscriptions: Option<Vec<Subscription>> },
    /// The result of `Sessions::recall` if the shard has the session's queue. `is_announced`: all live nodes are known to
    /// have the session's filters from the shard.
    Resumed { nonce: Nonce, subscriptions: Vec<Subscription>, queue: Box<QueueState>, is_announced: bool },
    /// The result of `Sessions::progress`: whether the shard has stored the connection's oldest unanswered report.
    Progressed { nonce: Nonce, stored: bool },
    /// The shard has answered the release of a lost connection that nobody waits for. It paces further ones (R21).
    Released { nonce: Nonce },
}

/// Why a claim was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClaimRefusal {
    /// A newer claim replaced this one while it waited: CONNACK 0x88 (R5).
    Superseded,
    /// The shard has no quorum, or did not answer in time (`limits::CLAIM_TIMEOUT`): CONNACK 0x88.
    Unavailable,
    /// This client ID was taken over too often in a short time: CONNACK 0x9F (R5).
    TooFast,
    /// The broker's sessions have reached their limit: CONNACK 0x97.
    QuotaExceeded,
    /// Too many of the broker's client events are not published yet: CONNACK 0x89.
    EventsBehind,
    /// Another identity has a connection or a session with this client ID.
    OtherOwner,
    /// See [`ClaimRequest::may_add_will`](super::ClaimRequest::may_add_will): CONNACK 0x97.
    NoRoomForWill,
}

impl From<Refusal> for ClaimRefusal {
    fn from(why: Refusal) -> Self {
        match why {
            // `Outdated` reaches no worker: the node repeats the claim.
            Refusal::Superseded | Refusal::Outdated => Self::Superseded,
            Refusal::OtherOwner => Self::OtherOwner,
            Refusal::TooFast => Self::TooFast,
            Refusal::Expired | Refusal::Moving => Self::Unavailable,
            Refusal::QuotaExceeded => Self::QuotaExceeded,
            Refusal::NoRoomForWill => Self::NoRoomForWill,
            Refusal::EventsBehind => Self::EventsBehind,
        }
    }
}
