//! Commands to a shard and their outcomes.
//!
//! They are encoded as a version byte, then postcard. Variants and fields are only ever appended.

use std::collections::BTreeSet;

use bytes::Bytes;
use rookery_base::binary;
use rookery_base::consensus::UnknownCommand;
use rookery_base::ids::{BrokerId, ClientId, Epoch, Incarnation, Nonce, QueueId, Sequence, SessionId, SessionName};
use rookery_base::level::Level;
use rookery_base::topics::QueueOptions;
use serde::{Deserialize, Serialize};

use super::{
    BackupEntry, Bounded, BrokerTerms, Cursor, FailedJobs, Import, NoteCommand, NoteOutcome, Numbered, OwnerRights,
    PartitionTerms, QueueLimits, Removal, Removed, SessionTerms, Settlement, StoredMessage, TransferCommand,
    TransferOutcome, Trim,
};
use crate::worker_api::{Home, QueueState, SessionGrant, Subscription};

/// Version of commands and outcomes that this binary writes.
const VERSION: u8 = 1;
/// Version of an [`Outcome`] that is followed by [`QueueState::original_id`] and [`Resumption::filters_version`]. Both
/// need level 14.
const EXTENDED_RESUMPTION: u8 = 2;

/// What a claim is for: a client ID of a broker. A shared queue has its whole filter in place of a client ID.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClaimKey {
    /// The broker.
    pub broker: BrokerId,
    /// The client.
    pub client: ClientId,
}

/// The maker of a claim: one connection, of one incarnation of a node (R5).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Claimant {
    /// The node and its incarnation.
    pub incarnation: Incarnation,
    /// The connection.
    pub nonce: Nonce,
}

/// A change of one shard's state.
///
/// Nodes propose everything for their connections as [`Command::Numbered`] or [`Command::Bounded`]. `Claim`, `Release`
/// and `Abandon` occur only in logs that are older than numbered proposals. An expiry or a tick needs no number,
/// because repeating it changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// `by` claims `key`.
    Claim {
        /// The client.
        key: ClaimKey,
        /// The connection.
        by: Claimant,
        /// CONNECT's Clean Start.
        clean_start: bool,
        /// Session expiry, seconds.
        session_expiry: u32,
    },
    /// `by`, whose claim was granted under `epoch`, no longer serves `key`.
    Release {
        /// The client.
        key: ClaimKey,
        /// The connection.
        by: Claimant,
        /// The epoch of the grant.
        epoch: Epoch,
    },
    /// The connection `by` is gone, whether its claim waits or was granted.
    Abandon {
        /// The client.
        key: ClaimKey,
        /// The connection.
        by: Claimant,
    },
    /// Group 0 has committed the end of this incarnation and all earlier ones of the node.
    Expire {
        /// The last incarnation that ended.
        incarnation: Incarnation,
    },
    /// A reading of the leader's monotonic clock. Shard time advances by the difference between two readings of the
    /// same incarnation, so a repeated or reordered tick adds nothing (R16). Occurs only in logs that are older than
    /// `TickAfter`.
    Tick {
        /// The incarnation whose clock was read.
        by: Incarnation,
        /// The reading, milliseconds.
        millis: u64,
    },
    /// The next proposal of an incarnation to this shard (R13).
    Numbered(Numbered),
    /// A numbered proposal, with what its broker may have in this shard.
    Bounded(Bounded),
    /// Group 0 has committed the deletion of this broker. Removes some of what the broker left.
    Forget {
        /// The broker. Its id is never used again.
        broker: BrokerId,
    },
    /// A tick that says how many timers had been set when its clock was read.
    TickAfter {
        /// The incarnation whose clock was read.
        by: Incarnation,
        /// Its reading, milliseconds.
        millis: u64,
        /// [`super::ShardView::timers_set`] when the clock was read.
        timers_set: u64,
    },
    /// Group 0 has committed this level: the programs of all members support its commands.
    Level {
        /// The new level. A level below the current one changes nothing.
        to: Level,
    },
    /// Reads a part of the shard for a backup. Answered by a [`super::Part`], see [`super::Machine`]. Since level 4.
    Copy {
        /// Where the part begins.
        from: Cursor,
    },
    /// Adds a part of a backup to the shard of a new cluster. Since level 4.
    Restore {
        /// The home of its sessions, which has their queues.
        home: Home,
        /// The entries of the part.
        entries: Vec<BackupEntry>,
    },
    /// Every worker and node with a subscriber has accepted these client events. Since level 9.
    EventsPublished {
        /// The broker.
        broker: BrokerId,
        /// The number of the last one.
        through: u64,
    },
    /// Removes expired messages. This and all later commands are since level 11.
    Trim(Vec<Trim>),
    /// What the leader has done with shared queues.
    Settle(Vec<Settlement>),
    /// Removes a shared queue, unless it has a member with a session.
    EndShared(ClaimKey),
    /// These sessions have ended, see [`super::ShardState::awaited_sessions`].
    SessionsEnded(BTreeSet<SessionName>),
    /// A broker whose publishes are refused has other limits now.
    QueueLimits(BrokerId, QueueLimits),
    /// Adds the queues that a home has kept.
    Import(Import),
    /// Adds a partition of a named queue if it is missing, and empties it if the terms have a further purge.
    Partition(ClaimKey, PartitionTerms),
    /// Removes a partition of a named queue.
    EndPartition(ClaimKey),
    /// Reads or changes notes.
    Note(Box<NoteCommand>),
    /// As `Settle`, with the jobs that have failed. This and all later commands are since level 14.
    SettleWithFailures(Vec<Settlement>, Vec<FailedJobs>),
    /// As `Partition`, for a queue that has options or was updated.
    PartitionWithOptions {
        /// The partition.
        key: ClaimKey,
        /// Its terms.
        terms: PartitionTerms,
        /// The options of its queue.
        options: QueueOptions,
        /// The number of that queue's updates. The shard ignores the terms and options of earlier ones.
        updates: u64,
    },
    /// Moves messages of this queue to the dead letters of its partition, or back. Answered by [`Outcome::Moves`].
    Move(QueueId, Vec<StoredMessage>),
    /// The limits of a broker that also apply to what already waits.
    Terms(BrokerId, BrokerTerms),
    /// The client of a full queue had stalled when so many messages had left it. Links stop waiting for it.
    Stalled(QueueId, u64),
    /// Removes messages for an administrator.
    Remove(Box<Removal>),
    /// Gives the queue of a session its own limits.
    SessionTerms(ClaimKey, SessionTerms),
    /// Does a part of a broker's move.
    Transfer(Box<TransferCommand>),
    /// Restricts an offline session to the rights that its owner has now.
    OwnerRights(Box<OwnerRights>),
}

/// What a command did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The claimant now serves the client.
    Granted {
        /// The epoch of the grant, larger than all earlier ones of this client.
        epoch: Epoch,
        /// Whether the client had a session.
        session_present: bool,
    },
    /// The claimant serves once `holder` has released its claim or its incarnation has ended.
    Waiting {
        /// The holder.
        holder: Claimant,
    },
    /// The claimant does not get the claim.
    Refused(Refusal),
    /// The command was applied, or had nothing to change.
    Done,
    /// Nothing changed: the shard has already taken this number, with this proposal or with
    /// [`Proposal::Nothing`](super::Proposal::Nothing) in its place.
    Spent,
    /// Nothing changed, and the number may be sent again: proposals with lower numbers are missing.
    Gap {
        /// The last number that the shard has taken from this incarnation.
        applied: Sequence,
    },
    /// The claim was not granted: it would replace a claim that its proposer had not heard of.
    Outdated {
        /// The shard's last epoch. A proposer that knows this epoch may claim again.
        epoch: Epoch,
    },
    /// The claimant now serves the client, whose session outlives the connection, or did so before.
    GrantedSession {
        /// The epoch of the grant, larger than all earlier ones of this client.
        epoch: Epoch,
        /// The session.
        session: SessionGrant,
    },
    /// The subscriptions of a session.
    Subscriptions {
        /// Sorted by filter.
        subscriptions: Vec<Subscription>,
        /// Whether the session has more.
        more: bool,
    },
    /// The session has its new home.
    Moved {
        /// Later than the epoch of every earlier claim, and earlier than that of every later one.
        epoch: Epoch,
    },
    /// The session keeps its home.
    Kept {
        /// The home, though its incarnation may have ended. `None` if the session never had one.
        home: Option<Home>,
    },
    /// The answer to an [`Append`](super::Append). The items from `next` on were not taken, and must be sent again.
    Appended {
        /// The number of the worker's next item.
        next: u64,
    },
    /// The shard has stored subscriptions whose messages it queues. SUBACK waits until all nodes have their filters.
    Subscribed {
        /// The version of the shard's filters that has them.
        version: u64,
    },
    /// The last page of a session's subscriptions, in a shard that has its queue.
    Resumed(Box<Resumption>),
    /// Nothing changed, because the shard or a session has yet to switch to queues. The proposer may ask again.
    NoQueuesYet,
    /// The claimant now serves the client, and need not ask for its session.
    GrantedResumed {
        /// As in [`Outcome::GrantedSession`].
        epoch: Epoch,
        /// The session.
        session: SessionGrant,
        /// All its subscriptions, and its queue.
        resumption: Box<Resumption>,
    },
    /// The answer to a command about notes.
    Note(Box<NoteOutcome>),
    /// The answer to [`Command::Move`].
    Moves {
        /// The number of messages that this command has moved.
        moved: u64,
        /// Whether the other queue had no room for the rest.
        is_full: bool,
    },
    /// The answer to [`Command::Remove`].
    Removed(Removed),
    /// The answer to [`Command::Transfer`].
    Transfer(Box<TransferOutcome>),
}

/// What a connection needs to go on with a session whose queue is in the shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resumption {
    /// Sorted by filter.
    pub subscriptions: Vec<Subscription>,
    /// The queue.
    pub queue: QueueState,
    /// The last incarnation of each node that has ended, see [`super::AppendHead::ended`].
    pub ended: Vec<Incarnation>,
    /// A version of the shard's filters that has those of the session.
    #[serde(skip)]
    pub filters_version: Option<u64>,
}

/// Why a claim or a change was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Refusal {
    /// A newer claim replaced it.
    Superseded,
    /// The client ID was taken over too often in a short time.
    TooFast,
    /// The claimant's incarnation has ended.
    Expired,
    /// The broker has as many sessions, or bytes of filters, in this shard as it may.
    QuotaExceeded,
    /// Not final. The holder now serves a later connection, which the claimant's node had not heard of. The node may
    /// claim again.
    Outdated,
    /// The broker has [`super::EVENT_BACKLOG`] unpublished client events in this shard. Since level 9.
    EventsBehind,
    /// Another identity has a connection or a session with this client ID. Since level 13.
    OtherOwner,
    /// The broker is in the pause of a move. Since level 14.
    Moving,
    /// The broker has no room for the claim's will. Since level 14.
    NoRoomForWill,
}

/// What the driver on the leader should do at once. A lost effect costs time, never safety: revocations stay in
/// [`super::ShardView`] until done, and a waiting claimant asks again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Tells the holder to stop serving, and to release.
    Revoke {
        /// The client.
        key: ClaimKey,
        /// The holder.
        holder: Claimant,
        /// The epoch of its grant.
        epoch: Epoch,
    },
    /// Tells a waiting claimant that it now serves.
    Grant {
        /// The client.
        key: ClaimKey,
        /// The claimant.
        to: Claimant,
        /// The epoch of the grant.
        epoch: Epoch,
        /// The session, if it outlives the connection or did so before.
        session: Option<SessionGrant>,
    },
    /// Tells a waiting claimant that it does not get the claim.
    Refuse {
        /// The client.
        key: ClaimKey,
        /// The claimant.
        to: Claimant,
        /// The reason.
        why: Refusal,
    },
}

impl Command {
    /// Encodes it for the log.
    pub fn encode(&self) -> Bytes {
        encode(VERSION, self)
    }

    /// Decodes a command of the log.
    pub fn decode(bytes: &[u8]) -> Result<Self, UnknownCommand> {
        decode(VERSION, bytes, "shard command")
    }
}

impl Outcome {
    /// Encodes it for the proposer.
    pub fn encode(&self) -> Bytes {
        if let Self::Resumed(resumption) | Self::GrantedResumed { resumption, .. } = self
            && let extension = (resumption.queue.original_id, resumption.filters_version)
            && extension != (None, None)
        {
            return encode(EXTENDED_RESUMPTION, &(self, extension));
        }
        encode(VERSION, self)
    }

    /// Decodes the answer of a shard.
    pub fn decode(bytes: &[u8]) -> Result<Self, UnknownCommand> {
        const WHAT: &str = "shard outcome";
        if bytes.first() != Some(&EXTENDED_RESUMPTION) {
            return decode(VERSION, bytes, WHAT);
        }
        let (mut outcome, extension): (Self, (Option<SessionId>, Option<u64>)) =
            decode(EXTENDED_RESUMPTION, bytes, WHAT)?;
        let (Self::Resumed(resumption) | Self::GrantedResumed { resumption, .. }) = &mut outcome else {
            return Err(UnknownCommand(format!("{WHAT}: an extension without a session")));
        };
        (resumption.queue.original_id, resumption.filters_version) = extension;
        Ok(outcome)
    }
}

/// Writes a version byte, then postcard.
pub(super) fn encode<T: Serialize>(version: u8, body: &T) -> Bytes {
    // Writing to a vector cannot fail, and the types hold nothing that postcard refuses.
    postcard::to_vec(&(version, body)).map(Bytes::from).unwrap_or_default()
}

/// Reads what [`encode`] wrote. Excess bytes are an error.
pub(super) fn decode<'a, T: Deserialize<'a>>(version: u8, bytes: &'a [u8], what: &str) -> Result<T, UnknownCommand> {
    let Some((&first, body)) = bytes.split_first() else {
        return Err(UnknownCommand(format!("{what}: empty")));
    };
    if first != version {
        return Err(UnknownCommand(format!("{what}: version {first}")));
    }
    match binary::take(body) {
        Ok((value, [])) => Ok(value),
        Ok((_, left)) => Err(UnknownCommand(format!("{what}: {} bytes too many", left.len()))),
        Err(error) => Err(UnknownCommand(format!("{what}: {error}"))),
    }
}
