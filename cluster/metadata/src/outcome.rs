//! The outcome of a command.

use bytes::Bytes;
use rookery_base::consensus::UnknownCommand;
use rookery_base::ids::{AccountId, BrokerId, NamespaceId, NodeId, TokenId};
use serde::{Deserialize, Serialize};

use super::encoding::{decode_record, encode_record};
use super::keys::Kid;

/// The outcome of a command. A repeated request gets the same one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Done, or there was nothing to change.
    Done,
    /// Done. This identifies the new record.
    Created(Created),
    /// Nothing was changed.
    Refused(Refused),
}

/// The ID of a new record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Created {
    /// An account.
    Account(AccountId),
    /// A namespace.
    Namespace(NamespaceId),
    /// A broker.
    Broker(BrokerId),
    /// A signing key.
    Key(Kid),
    /// An API token.
    Token(TokenId),
    /// A node.
    Node(NodeId),
}

/// Why nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Refused {
    /// Decides the status code of the API's answer.
    pub kind: RefusedKind,
    /// The message for the user; lower case, no full stop.
    pub message: String,
}

/// Kinds of refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RefusedKind {
    /// What the command names does not exist.
    NotFound,
    /// The name, ID or key is taken.
    AlreadyExists,
    /// The current state does not allow it.
    Precondition,
    /// A limit is reached.
    LimitReached,
    /// No state would allow it.
    Invalid,
    /// The record was changed since the caller read it. Since [`rookery_base::level::Level::CONDITIONAL_CHANGES`].
    Changed,
}

impl Outcome {
    /// Gives the ID of the new record, if there is one, or the refusal.
    pub fn into_result(self) -> Result<Option<Created>, Refused> {
        match self {
            Outcome::Done => Ok(None),
            Outcome::Created(created) => Ok(Some(created)),
            Outcome::Refused(refused) => Err(refused),
        }
    }

    /// Encodes it for the proposer.
    pub fn encode(&self) -> Bytes {
        encode_record(self).into()
    }

    /// Decodes the answer of the metadata group.
    pub fn decode(bytes: &[u8]) -> Result<Self, UnknownCommand> {
        decode_record(bytes, "metadata outcome")
    }
}

impl Refused {
    pub(super) fn not_found(message: impl Into<String>) -> Self {
        Self { kind: RefusedKind::NotFound, message: message.into() }
    }
    pub(super) fn exists(message: impl Into<String>) -> Self {
        Self { kind: RefusedKind::AlreadyExists, message: message.into() }
    }
    pub(super) fn precondition(message: impl Into<String>) -> Self {
        Self { kind: RefusedKind::Precondition, message: message.into() }
    }
    pub(super) fn limit(message: impl Into<String>) -> Self {
        Self { kind: RefusedKind::LimitReached, message: message.into() }
    }
    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self { kind: RefusedKind::Invalid, message: message.into() }
    }
}
