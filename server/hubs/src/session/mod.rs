//! PURE. The sessions of a hub's clients: [`JsonSession`] for JSON clients and simple ones, [`MqttSession`] for MQTT
//! clients. Each translates between its client and a worker.
//!
//! A driver calls `start` once. Then it repeats three things, until `handle` returns an exit:
//!
//! 1. It waits for an [`Input`] of a kind that the session accepts now ([`Wants`]).
//! 2. It passes the input to `handle`, with a [`Step`].
//! 3. It performs the step's [`Effect`]s in order, also those of the last step.

mod groups;
pub mod json;
pub mod mqtt;
mod rights;
#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use rookery_base::clock::Moment;
use rookery_broker::mqtt::codec::{
    EncodeError, MAX_PACKET, Packet, PacketId, PublishRef, Sender, Version, decode_publish, encode, split,
};
use rookery_broker::mqtt::session::{Ending, Rates};
use rookery_edge::outbound::Response;
use rookery_webpubsub::events::Event;
use rookery_webpubsub::profile::Profile;
use rookery_webpubsub::reliable::Done;
use tokio_tungstenite::tungstenite::Message;

pub use self::groups::{group_in, groups_in, qos_in, seen_by_worker};
pub use self::json::JsonSession;
pub use self::mqtt::MqttSession;
pub use self::rights::may_publish;

/// Bytes that may wait for the socket before the worker's packets wait. Beyond it, the broker's limits decide.
pub const BATCH_BYTES: usize = 64 << 10;
/// What a waiting frame costs besides its content, bytes.
pub const FRAME_BYTES: usize = 64;
/// A step with at most so many effects allocates no memory for them.
pub const KEPT_EFFECTS: usize = 4;
/// How long nothing is read from a client that has exceeded `bytes_per_s`, before its rate is checked again.
const PAUSE: Duration = Duration::from_millis(250);

/// Why a connection ends whose buffers do not fit into the share of its hub's broker.
pub const NO_MEMORY: &str = "the hub has used up its memory on this node";

/// Close codes (RFC 6455 §7.4).
pub mod code {
    pub const NORMAL: u16 = 1000;
    pub const GOING_AWAY: u16 = 1001;
    pub const PROTOCOL: u16 = 1002;
    pub const UNSUPPORTED: u16 = 1003;
    pub const INVALID: u16 = 1007;
    pub const POLICY: u16 = 1008;
    pub const TOO_LARGE: u16 = 1009;
    pub const FAILURE: u16 = 1011;
    pub const TRY_AGAIN: u16 = 1013;
}

/// What happens to a session.
#[derive(Debug)]
pub enum Input {
    /// A frame of the client, with text or bytes.
    Frame(Message),
    /// The socket brings no more frames.
    Broken(Broken),
    /// The client has a new socket.
    Attached,
    /// PUBLISH packets of the worker. They stay encoded, which saves a copy of each payload.
    Publishes(BytesMut),
    /// Any other packet of the worker.
    Packet(Packet),
    /// The worker has closed the connection.
    Closed,
    /// The event handler's answer to the oldest user event, or what the client is told instead.
    Answer(Result<Response, String>),
    /// The order with this number adds the connection to groups.
    Join(u64, Vec<String>),
    /// The order with this number removes it from groups; `None`: from all.
    Leave(u64, Option<Vec<String>>),
    /// An order closes the connection, with this reason.
    Close(String),
    /// The shard has ended the session, because its queue was full.
    Overflow,
    /// An [`Effect::Address`] has failed, for this reason.
    Undelivered(String),
    /// The client wants to recover the connection at another node.
    Yield,
    /// Whether the session may keep more bytes. See [`Effect::Keep`] and [`Effect::Buffer`].
    Memory(bool),
    /// The driver can take the effects of another request. See [`Wants::resume`].
    Resume,
    /// [`Wants::deadline`] has passed.
    Timeout,
}

/// Why a socket brings no more frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Broken {
    /// The client has closed it in order.
    Left,
    /// The client or a proxy has closed it with 1001. That is in order too, but a reliable client may come back.
    WentAway,
    /// The network has failed, or the client has closed it with an error.
    Lost,
    /// The client has broken a rule: the close code and the reason.
    Offence(u16, &'static str),
}

/// What the driver does for a session.
#[derive(Debug, PartialEq, Eq)]
pub enum Effect {
    /// Sends the client a frame. Before its first socket, the frame waits.
    Send(Message),
    /// Drops the socket, and the frames that wait for it.
    Detach,
    /// Sends the event handler an event. A user event gets an [`Input::Answer`].
    Event(Event),
    /// Notes that the connection is in a group with this highest QoS, or is not (`None`).
    Group(String, Option<u8>),
    /// Replies to the order with this number.
    Reply(u64, Result<(), String>),
    /// The session now keeps so many bytes of messages and requests. [`Input::Memory`] comes next if its answer changes.
    Keep(usize),
    /// The session now buffers so many bytes of the socket. [`Input::Memory`] comes next if they do not fit.
    Buffer(usize),
    /// Has the worker queue an encoded PUBLISH for this client alone.
    Address(Bytes),
    /// Stores the `ackId`s in the note of the session.
    Store(Done),
}

/// Which inputs a session takes now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Wants {
    /// Frames, if the driver can take the effects of a request.
    pub frames: bool,
    /// Frames in any case, because the session only keeps them.
    pub ahead: bool,
    /// [`Input::Resume`], because the session has a request that it has not carried out.
    pub resume: bool,
    /// How many PUBLISH packets of the worker it takes in one step. 0: no packet of any kind.
    pub packets: usize,
    /// Orders.
    pub orders: bool,
    /// Whether the output for the client must wait.
    pub corked: bool,
    /// When [`Input::Timeout`] is due.
    pub deadline: Option<Moment>,
}

/// The context and the output buffers for one input of a session. MQTT packets are no effects: the session encodes them
/// straight into the driver's buffers.
pub struct Step<'a> {
    pub now: Moment,
    /// The user, roles and groups of the connection. The REST API changes them between steps.
    pub profile: &'a Profile,
    /// The broker's current `packets_per_s` and `bytes_per_s`.
    pub limits: (u32, u32),
    pub to_worker: &'a mut BytesMut,
    pub to_client: &'a mut BytesMut,
    pub effects: &'a mut Vec<Effect>,
}

impl Step<'_> {
    /// Queues a packet for the worker, and returns its size.
    fn send(&mut self, packet: &Packet) -> Result<usize, EncodeError> {
        encode(packet, Version::V5, self.to_worker)
    }
}

/// Why a connection ends.
#[derive(Debug, PartialEq, Eq)]
pub struct End {
    /// The close code.
    pub code: u16,
    /// The label of the counter.
    pub cause: &'static str,
    pub reason: String,
}

fn end(code: u16, cause: &'static str, reason: impl ToString) -> End {
    End { code, cause, reason: reason.to_string() }
}

/// Applies `packets_per_s` and `bytes_per_s` to what the client sends. The worker cannot do that: it never sees the
/// client's events, and it also gets the session's own acknowledgements and the subscriptions of the REST API.
#[derive(Default)]
struct Throttle {
    rates: Rates,
    /// Until then, nothing is read from the client.
    paused_until: Option<Moment>,
}

impl Throttle {
    /// Counts a frame or a packet. After an error, the connection ends.
    fn count(&mut self, step: &Step<'_>, bytes: usize) -> Result<(), Ending> {
        self.rates.count(step.now, step.limits, bytes)?;
        self.check(step);
        Ok(())
    }

    /// Begins, extends or ends the pause.
    fn check(&mut self, step: &Step<'_>) {
        self.paused_until = self.rates.must_wait(step.now, step.limits.1).then(|| step.now + PAUSE);
    }

    fn is_paused(&self) -> bool {
        self.paused_until.is_some()
    }
}

/// The packets of [`Input::Publishes`], each decoded and as bytes.
fn publishes(mut all: &[u8]) -> impl Iterator<Item = (PublishRef<'_>, &[u8])> {
    std::iter::from_fn(move || {
        let frame = split(all, MAX_PACKET).ok()??;
        let bytes = all.split_off(..frame.total)?;
        Some(decode_publish(Version::V5, Sender::Server, frame.first_byte, frame.body(bytes)).map(|it| (it, bytes)))
    })
    .flatten()
}

/// The packet identifier after `last` that is not in use. Callers use far fewer than there are.
fn next_id(last: &mut u16, is_used: impl Fn(PacketId) -> bool) -> PacketId {
    loop {
        *last = last.wrapping_add(1);
        if let Some(id) = PacketId::new(*last).filter(|id| !is_used(*id)) {
            return id;
        }
    }
}
