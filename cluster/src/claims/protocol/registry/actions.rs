//! The actions that a [`Registry`](super::Registry) returns.

use rookery_base::clock::Moment;
use rookery_base::ids::{Epoch, GroupId, Incarnation, Nonce, WorkerId};
use rookery_shard::worker_api::{ClaimEvent, ClaimRefusal};
use rookery_shard::{ClaimKey, Claimant, Proposal, Ticket};

use crate::claims::protocol::stream::Urgency;

/// What the driver must do.
#[derive(Debug, PartialEq, Eq)]
pub enum Action {
    /// Post an event to a worker.
    Post(WorkerId, ClaimEvent),
    /// Post an event to the worker that is making this claim. It reads its mailbox soon, so do not wait for more
    /// events.
    PostNow(WorkerId, ClaimEvent),
    /// Queue a proposal in the stream to the client's shard. For a claim, call
    /// [`Registry::queued`](super::Registry::queued). When there is an answer or an error, call
    /// [`Registry::answered`](super::Registry::answered).
    Propose(Request),
    /// Make the stream to this client's shard urgent, because somebody waits for a release in it.
    Expedite(ClaimKey),
    /// Give up the proposal of a claim. Then carry out [`GivenUp::then`].
    GiveUp(GivenUp),
    /// Call [`Registry::on_timer`](super::Registry::on_timer) at this moment, which is before any that was set earlier.
    SetTimer(Moment),
}

/// A proposal to the shard of a client.
#[derive(Debug, PartialEq, Eq)]
pub struct Request {
    /// The incarnation that proposes.
    pub incarnation: Incarnation,
    /// The client.
    pub key: ClaimKey,
    /// The proposal.
    pub proposal: Proposal,
    /// How soon it must be sent.
    pub urgency: Urgency,
    /// To be returned with the answer.
    pub purpose: Purpose,
}

/// The purpose of a proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// To claim the client ID for this connection.
    Claim(ClaimKey, Claimant),
    /// To give a new epoch to the claim that was granted to this connection.
    Renewal(Claimant),
    /// To release the claim that was granted to this connection.
    Release(Claimant, Epoch),
    /// To tell the shard that a connection has ended whose claim was pending.
    Abandon,
    /// To tell the shard that a watched connection has begun or ended.
    Report,
    /// To tell the shard what this connection has done with its session's queue.
    Progress(WorkerId, Nonce),
}

/// A pending claim that no connection waits for any more.
#[derive(Debug, PartialEq, Eq)]
pub struct GivenUp {
    /// The client.
    pub key: ClaimKey,
    /// The connection.
    pub by: Claimant,
    /// The claim's proposal, if one is in a stream.
    pub proposal: Option<(GroupId, Ticket)>,
    /// Whether the shard has answered an earlier proposal of this claim, and may still have it.
    pub in_shard: bool,
}

impl GivenUp {
    /// What to do after the proposal was given up. `sent` says that it was sent already, and may take effect.
    pub fn then(self, sent: bool) -> Option<Action> {
        (sent || self.in_shard).then(|| abandon(self.key, self.by))
    }
}

pub(super) fn abandon(key: ClaimKey, by: Claimant) -> Action {
    let proposal = Proposal::Abandon { key: key.clone(), nonce: by.nonce };
    Action::Propose(Request {
        incarnation: by.incarnation,
        key,
        proposal,
        urgency: Urgency::Now,
        purpose: Purpose::Abandon,
    })
}

pub(super) fn post_refusal(key: ClaimKey, nonce: Nonce, worker: WorkerId, why: ClaimRefusal) -> Action {
    let ClaimKey { broker, client } = key;
    Action::Post(worker, ClaimEvent::Refused { broker, client, nonce, why })
}
