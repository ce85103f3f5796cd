//! What the JSON and the protobuf subprotocols have in common: requests, replies and messages.

use std::borrow::Cow;

use crate::data::{Checked, Data, MAX_TTL};
use crate::names::{GROUP_RULE, is_event, is_group};
use crate::streams;
use crate::{json, protobuf};

/// Longest ID of an invocation or a stream, bytes.
pub const MAX_ID_BYTES: usize = 256;

pub(crate) const NO_GROUP_STATE: &str = "group state is not supported";
pub(crate) const NO_EVENT_STREAMS: &str = "streams to event handlers are not supported";

/// How the frames of a connection are written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Encoding {
    /// In text frames.
    #[default]
    Json,
    /// In binary frames.
    Protobuf,
}

impl Encoding {
    /// The encoding of a subprotocol, and whether the subprotocol is reliable. `None`: its clients are simple ones.
    pub fn of(subprotocol: &str) -> Option<(Self, bool)> {
        match subprotocol {
            json::PLAIN | json::RELIABLE => Some((Self::Json, subprotocol == json::RELIABLE)),
            protobuf::PLAIN | protobuf::RELIABLE => Some((Self::Protobuf, subprotocol == protobuf::RELIABLE)),
            _ => None,
        }
    }

    /// The name of its reliable subprotocol.
    pub fn reliable(self) -> &'static str {
        match self {
            Self::Json => json::RELIABLE,
            Self::Protobuf => protobuf::RELIABLE,
        }
    }

    /// What the recovery token of a connection is made for. So no client recovers a connection in the other encoding.
    pub fn recovery_name(self, connection: &str) -> Cow<'_, str> {
        match self {
            Self::Json => connection.into(),
            Self::Protobuf => format!("{connection}\0protobuf").into(),
        }
    }
}

/// What a client asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    JoinGroup(String),
    LeaveGroup(String),
    SendToGroup { group: String, data: Data, no_echo: bool, ttl: Option<u32> },
    Event { name: String, data: Data },
    Invoke { id: String, name: String, data: Data },
    CancelInvocation(String),
    Stream(String, streams::Action),
    SequenceAck(u64),
    Ping,
    Unsupported { why: &'static str, invocation: Option<String>, stream: Option<String> },
}

/// Why a request was not carried out, or why a stream has ended. Clients get these names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// It was carried out before.
    Duplicate,
    /// The connection may not do it.
    Forbidden,
    /// It is not supported, or exceeds a limit.
    BadRequest,
    /// The connection has no open stream with this ID.
    StreamNotFound,
    /// The stream's sender was silent for too long.
    IdleTimeout,
    /// The stream's sender has gone.
    Cancelled,
    /// The stream's sender has reported an error.
    UserError,
    /// Any other reason.
    InternalServerError,
}

impl Failure {
    pub(crate) fn name(self) -> String {
        format!("{self:?}")
    }
}

/// A result, or a failure with a text for people.
pub type Outcome<'a, T = ()> = Result<T, (Failure, &'a str)>;

/// A frame for a client that has no `sequenceId`.
#[derive(Clone, Copy, Debug)]
pub enum Reply<'a> {
    Connected { connection: &'a str, user: Option<&'a str>, token: Option<&'a str> },
    Disconnected(&'a str),
    Pong,
    Ack(u64, Outcome<'a>),
    InvokeResponse { id: &'a str, outcome: Outcome<'a, Option<Checked<'a>>>, metadata: Option<&'a str> },
    StreamAck { id: &'a str, expected: u64 },
    StreamNack { id: &'a str, expected: u64 },
    StreamClosed(&'a str, Outcome<'a>),
}

/// A message for a client.
#[derive(Clone, Copy, Debug)]
pub struct Message<'a> {
    /// Its group, and the user who sent it. `None`: it comes from the server.
    pub from: Option<(&'a str, Option<&'a str>)>,
    /// Its content.
    pub data: Checked<'a>,
    /// Its metadata as a JSON object. Anything else is left out.
    pub metadata: Option<&'a str>,
    /// Its [`streams::Position`] as JSON. Anything else is left out.
    pub stream: Option<&'a str>,
}

pub(crate) fn group(name: String) -> Result<String, &'static str> {
    is_group(&name).then_some(name).ok_or(GROUP_RULE)
}

pub(crate) fn event(name: String) -> Result<String, &'static str> {
    let rule = "an event's name is a letter, then up to 127 letters, digits and characters of _.-";
    is_event(&name).then_some(name).ok_or(rule)
}

pub(crate) fn id(text: String) -> Result<String, String> {
    let rule = || format!("the ID of an invocation or a stream has 1 to {MAX_ID_BYTES} bytes");
    (1..=MAX_ID_BYTES).contains(&text.len()).then_some(text).ok_or_else(rule)
}

pub(crate) fn ttl(seconds: u32) -> Result<Option<u32>, String> {
    (seconds <= MAX_TTL)
        .then_some((seconds > 0).then_some(seconds))
        .ok_or_else(|| format!("ttlSeconds is 0 to {MAX_TTL}"))
}
