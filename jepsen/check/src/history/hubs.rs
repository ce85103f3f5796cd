//! What the clients, the callers and the event handler of a hub did and saw.
//!
//! A connection of a hub can outlive its socket. For an MQTT client it is the session, and has a client ID of its own.

use serde::{Deserialize, Serialize};

use super::{Message, Node, Time};

/// The reason of a refusal if the REST API does not know the connection.
pub const NOT_FOUND: &str = "404";

/// What a client speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    /// `json.reliable.webpubsub.azure.v1`.
    Reliable,
    /// `json.webpubsub.azure.v1`.
    Plain,
    /// MQTT 5, with a session that outlives the run.
    Mqtt5,
    /// MQTT 3.1.1, with a session whose length the hub chooses.
    Mqtt311,
}

impl Protocol {
    /// Whether it is a version of MQTT.
    pub fn is_mqtt(self) -> bool {
        matches!(self, Self::Mqtt5 | Self::Mqtt311)
    }
}

/// A permission that the REST API grants and revokes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Permission {
    /// `sendToGroup`. Each client's token has it.
    Send,
    /// `joinLeaveGroup`. No token has it.
    Join,
}

/// A step of one connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// The client is about to open a socket, for a new connection or to recover.
    Dials { node: Node },
    /// The node has not accepted the WebSocket.
    Unreachable { why: String },
    /// The hub has admitted a new connection. Its token names the user and the groups.
    Began { id: String, protocol: Protocol, user: String, groups: Vec<String> },
    /// The connection goes on with the new socket.
    Recovered,
    /// The socket has ended. At the time `heard`, the connection was served last.
    Dropped { why: String, heard: Time },
    /// The hub says that the connection is over: with close code 1008, or by beginning a new MQTT session.
    Refused { why: String },
    /// The client is about to end the connection, or to stay away for good.
    Quits,
    /// The client got a message, with this `sequenceId`.
    Got { message: Message, sequence: Option<u64> },
    /// The client is about to make a request that needs the permission.
    Asks { permission: Permission },
    /// The answer to its last request.
    Answered { is_allowed: bool },
}

/// Some connections of the hub.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    Hub,
    Group(String),
    User(String),
    Connection(String),
}

/// A call of the REST API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// The connections that its path names.
    pub to: Target,
    /// Its `filter` selects only these.
    pub only: Option<Target>,
    /// Its `excluded` or its `filter` leaves these out.
    pub except: Option<Target>,
    /// What it does to them.
    pub action: Action,
}

impl Order {
    /// A call without `filter` and `excluded`.
    pub fn new(to: Target, action: Action) -> Self {
        Self { to, only: None, except: None, action }
    }
}

/// What an [`Order`] does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Sends a message. A caller waits for the answer before its next call.
    Send { caller: u64, message: Message },
    /// Closes the connections.
    Close,
    /// Adds them to a group, or removes them.
    Group { group: String, is_member: bool },
    /// Grants a permission, or revokes it.
    Permit { permission: Permission, is_allowed: bool },
}
