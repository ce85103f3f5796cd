//! What clients, administrators and the nemesis did and saw, in order.

pub mod hubs;
pub mod jobs;
pub mod overload;

use serde::{Deserialize, Serialize};

use crate::Promise;

/// Microseconds since the run began.
pub type Time = u64;
/// One second as a [`Time`].
pub const SECOND: Time = 1_000_000;
/// A machine of the cluster, counted from 1. A node that replaces another one on its machine has the same number.
pub type Node = u32;
/// An MQTT connection. Each has its own number.
pub type Conn = u64;
/// A message or a written value. Each has its own number, and later ones have higher numbers.
pub type Message = u64;

/// An event with its time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// When it was recorded.
    pub at: Time,
    /// What happened.
    #[serde(flatten)]
    pub event: Event,
}

/// Something that happened. Reason codes are those of MQTT 5, also for clients of MQTT 3.1.1.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    /// The first entry.
    Begin(Box<Setup>),
    /// From now on, these nodes are the cluster.
    Members {
        nodes: Vec<Node>,
    },
    /// From now on, each broker has one of these placements, or moves between them.
    Placed {
        placements: Vec<Placement>,
    },
    /// The nemesis begins to inject a fault.
    Fault {
        fault: u64,
        kind: String,
        nodes: Vec<Node>,
        effect: Effect,
        detail: String,
    },
    /// The nemesis has undone the fault. Nodes may still be starting.
    Healed {
        fault: u64,
    },
    /// A result of an overload fault.
    Measured {
        fault: u64,
        measurement: overload::Measurement,
    },
    /// The faults are over, and the clients have waited for their messages. What is missing now is lost.
    Drained,

    /// A client is about to connect. `persistent`: its session outlives the connection.
    Connect {
        conn: Conn,
        client: String,
        node: Node,
        clean: bool,
        persistent: bool,
        keep_alive: u16,
    },
    /// That CONNECT has a will.
    Will {
        conn: Conn,
        message: Message,
        topic: String,
    },
    Connack {
        conn: Conn,
        code: u8,
        session_present: bool,
    },
    Subscribe {
        conn: Conn,
        filter: String,
    },
    /// `code` is the granted QoS, or a refusal.
    Suback {
        conn: Conn,
        filter: String,
        code: u8,
    },
    /// The client is about to send UNSUBSCRIBE.
    Unsubscribe {
        conn: Conn,
        filter: String,
    },
    /// An UNSUBACK without an error code.
    Unsuback {
        conn: Conn,
        filter: String,
    },
    /// A client is about to send a message, for the first time or again.
    Publish {
        conn: Conn,
        message: Message,
        topic: String,
        qos: u8,
        retain: bool,
    },
    /// That PUBLISH has a Message Expiry Interval.
    Expires {
        message: Message,
        seconds: u32,
    },
    /// A PUBACK or PUBREC.
    Puback {
        conn: Conn,
        message: Message,
        code: u8,
    },
    /// The application got a message. A repeated QoS 2 packet that the client recognises is not recorded. `hooked`: the
    /// payload has the hook's mark. A payload that is none of ours has the number 0.
    Receive {
        conn: Conn,
        message: Message,
        topic: String,
        qos: u8,
        dup: bool,
        retained: bool,
        hooked: bool,
    },
    /// That message came with this Message Expiry Interval.
    ExpiryLeft {
        conn: Conn,
        message: Message,
        seconds: u32,
    },
    /// A consumer of the workload `jobs` is about to send PUBACK.
    JobAnswered {
        conn: Conn,
        message: Message,
        code: u8,
    },
    /// What the queues of that workload hold after [`Event::Drained`].
    JobsLeft {
        waiting: Vec<Message>,
        dead_letters: Vec<Message>,
    },
    /// A subscriber got a client event. The keep-alive tells the connections of one client apart.
    ClientEvent {
        conn: Conn,
        client: String,
        epoch: u64,
        connected: bool,
        keep_alive: u16,
        dup: bool,
    },
    /// The client is about to send DISCONNECT.
    Disconnect {
        conn: Conn,
    },
    Closed {
        conn: Conn,
        end: End,
    },

    /// Somebody is about to make a request outside a recorded MQTT connection.
    Call {
        call: u64,
        node: Node,
        request: Request,
    },
    Answer {
        call: u64,
        reply: Reply,
    },

    /// From now on, messages that match the filter go to the hook.
    HookSet {
        filter: String,
    },
    /// The hook is about to return this message with its mark.
    HookPassed {
        message: Message,
    },
    /// From now on, messages that match the filter go to a push subscription.
    PushSet {
        filter: String,
    },
    /// The push subscription's server is about to confirm this message.
    Pushed {
        message: Message,
    },
    /// From now on, messages that match the filter go to a table in PostgreSQL.
    TableSet {
        filter: String,
    },
    /// The message of each row in that table. A later entry replaces this one.
    TableRead {
        messages: Vec<Message>,
    },
    /// The store has a commit marker whose segment has these messages. A later entry for the marker replaces this one.
    Stored {
        marker: String,
        messages: Vec<Message>,
    },
    /// A cluster that was restored from the backup of `call` has these retained and queued messages, and these values.
    Restored {
        call: u64,
        messages: Vec<Message>,
        values: Vec<(String, Message)>,
    },
    /// A broker was deleted and restored from the backup of `call`. Its clients then got these retained and queued messages.
    BrokerRestored {
        call: u64,
        messages: Vec<Message>,
    },

    /// From `began` until now, a client tried to connect, subscribe, publish and get its own message.
    Probe {
        client: String,
        node: Node,
        began: Time,
        failure: Option<String>,
    },
    /// The node's `/readyz` has changed. `ready`: it claims to serve all client IDs.
    Ready {
        node: Node,
        ready: bool,
        said: String,
    },
    /// The node's status of the cluster has changed. `leader` leads the metadata, and `shards` has each shard's leader.
    Status {
        node: Node,
        healthy: bool,
        said: String,
        leader: Option<Node>,
        shards: Vec<Option<Node>>,
    },
    /// The node's anonymous resident memory.
    Memory {
        node: Node,
        mib: u64,
    },
    /// The node's process has ended, although the nemesis did not end it.
    Exited {
        node: Node,
        status: String,
    },
    /// The node's log has a panic.
    Panicked {
        node: Node,
        line: String,
    },
    /// A step of the manual failed, such as adding a node to a healthy cluster.
    StepFailed {
        step: String,
        error: String,
    },
    /// The suite itself failed, and ended the run.
    HarnessFailed {
        error: String,
    },
    /// An identity has tried the client ID of a session that belongs to another.
    Intrusion {
        client: String,
        node: Node,
        is_admitted: bool,
    },
    /// A watcher that had the revision `after` has got the next change.
    Change {
        node: Node,
        after: u64,
        revision: u64,
        change: String,
    },

    /// A step of a hub's client.
    Hub {
        conn: Conn,
        step: hubs::Step,
    },
    /// A hub's handler got `connected` or `disconnected`, with this `ce-connectionId`, `ce-sessionId` and `ce-id`.
    HubEvent {
        id: String,
        session: String,
        connected: bool,
        event_id: String,
        body: String,
    },
}

/// What a run was asked to do.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Setup {
    /// The command that repeats the run.
    pub command: String,
    /// The program under test, as it names itself.
    pub program: String,
    /// The promises that the workloads are meant to test.
    pub promises: Vec<Promise>,
    /// The faults that were asked for and cannot be injected, each with the reason.
    pub skipped: Vec<(String, String)>,
    /// The most memory that a node may use, MiB.
    pub memory_mib: u64,
    /// The machines in the brokers' home. Empty if all nodes serve the brokers.
    #[serde(default)]
    pub home: Vec<Node>,
    /// Whether that home goes on serving while it is cut off.
    #[serde(default)]
    pub serves_cut_off: bool,
    /// The longest that a client of another node may wait after one node was killed, if the run demands that.
    #[serde(default)]
    pub failover_ms: Option<u64>,
}

/// Which nodes serve a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The machines in its home. Empty if all nodes serve it.
    pub home: Vec<Node>,
    /// Whether that home goes on serving while it is cut off.
    pub serves_cut_off: bool,
}

/// What a fault does to its nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Effect {
    /// They must go on serving.
    None,
    /// They may or may not serve.
    Unreliable,
    /// They may or may not serve, and their processes may end: their disks fail, or they are being removed.
    Failing,
    /// They run, but reach no other nodes than each other.
    CutOff,
    /// They do not run.
    Down,
}

/// How a connection ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum End {
    /// The server sent a DISCONNECT with this reason code.
    Told(u8),
    /// The server closed the connection.
    Closed,
    /// The connection broke, or was never made.
    Broken(String),
    /// The server did not answer in time.
    Silent,
    /// The client closed the connection.
    HungUp,
    /// The server sent something that MQTT does not allow.
    Malformed(String),
}

/// A request of [`Event::Call`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Stores a value in the metadata.
    Write { key: String, value: Message },
    /// Reads it. The value is 0 before the first write.
    Read { key: String },
    /// Revokes the credential of a client.
    Revoke { client: String },
    /// Reads a retained message, by subscribing. The value is 0 if there is none. `last`: all publishing is over.
    ReadRetained { topic: String, last: bool },
    /// Sends a record to an ingest.
    Ingest { message: Message },
    /// Makes a backup.
    Backup,
    /// Reads the received messages of the workload `usage`, summed over all days.
    ReadUsage,
    /// Calls a hub's REST API.
    Hub(Box<hubs::Order>),
}

/// The answer to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// It was done.
    Done,
    /// It has read this value.
    Value(Message),
    /// The server said that it has changed nothing.
    Refused(String),
    /// It may or may not have been done.
    Unknown(String),
}

impl Event {
    /// Whether this is the successful answer to an operation of a workload.
    pub fn is_success(&self) -> bool {
        match self {
            Self::Puback { code, .. } => *code < 0x80,
            Self::Answer { reply, .. } => matches!(reply, Reply::Done | Reply::Value(_)),
            _ => false,
        }
    }
}
