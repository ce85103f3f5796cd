//! One connection: its phase and its buffers.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use rookery_base::clock::Moment;
use rookery_base::ids::{Epoch, Nonce};
use rookery_base::limits::USUAL_PACKET_BYTES;

use super::client::{Client, PENDING_ANSWERS};
use crate::core::keys::{ConnKey, FOR_TURN, RouteIndex};
use crate::core::tenants::Lacking;
use crate::core::view::{Admitted, Transport};
use crate::mqtt::codec::{Connect, PacketType, packet_len};
use crate::mqtt::session::{OutBuffer, Tolerance};
use crate::rare::{Empty, Rare};

/// Bytes of acknowledgements and other answers that may wait for a client, above the limit for messages: about one
/// turn's worth.
const REPLY_BYTES: usize = 1 << 20;
/// Largest CONNECT, bytes. Enough for a token (16 KiB), a user name, a client ID and a will with a payload of 64 KiB.
const MAX_CONNECT: usize = 128 << 10;
/// The most input that the worker buffers for a client that waits to subscribe, before it stops reading.
const LISTENED_BYTES: usize = 4 << 10;

/// A connection of this worker.
#[derive(Debug)]
pub(super) struct Conn {
    pub key: ConnKey,
    pub from: SocketAddr,
    /// Until the client is served.
    pub introduction: Rare<Introduction>,
    /// Set if the CONNACK does not come at once. The worker then reads the socket, to notice if the client hangs up.
    pub listens: bool,
    pub transport: Transport,
    /// Whether it comes from inside the node.
    pub is_local: bool,
    pub tolerance: Tolerance,
    pub opened: Moment,
    /// An incomplete packet, or packets that arrived while nothing was read from the client.
    pub unread: Option<Box<BytesMut>>,
    pub out: OutBuffer,
    /// The bytes of this connection in its tenant's account.
    pub accounted: usize,
    /// Whether it is in `Clients::dirty`.
    pub dirty: bool,
    /// The route that the client's next packet waits for (R10), or one of the constants that stand in for a route.
    pub blocked_on: Option<RouteIndex>,
    /// Whether the client has sent DISCONNECT, and so expects no more packets.
    pub left: bool,
    /// Whether its shard makes client events for it.
    pub watched: bool,
    pub phase: Phase,
}

/// What is known of a client apart from its CONNECT. See [`AuthRequest`](crate::core::AuthRequest) for the fields.
#[derive(Debug, Default)]
pub(super) struct Introduction {
    pub server_name: Option<Arc<str>>,
    pub is_default: bool,
    pub certificates: Option<Arc<[Bytes]>>,
    pub proxy_certified: Option<Arc<str>>,
    pub presence: Option<Arc<()>>,
}

impl Empty for Introduction {
    const EMPTY: &'static Self =
        &Self { server_name: None, is_default: false, certificates: None, proxy_certified: None, presence: None };
}

/// The phase of a connection.
#[derive(Debug)]
pub(super) enum Phase {
    /// No CONNECT has come. A local client is admitted already.
    Greeting(Option<Box<Admitted>>),
    /// The token is being checked.
    Authenticating(Box<Connect>),
    /// The token is valid, and the client waits for its turn (R21).
    Queued(Box<Queued>),
    /// The claim on the client ID was requested.
    Claiming(Box<Claiming>),
    /// The claim is granted, and the session is being resumed.
    Resuming(Box<Resuming>),
    /// The client is served.
    Active(Box<Client>),
    /// The last bytes are being flushed.
    Closing,
    /// The same, and this claim is released once they are, or the socket is closed.
    Releasing(Nonce),
}

#[derive(Debug)]
pub(super) struct Queued {
    pub connect: Box<Connect>,
    pub admitted: Admitted,
    pub since: Moment,
    /// The last epoch of its shard that this node knew at the first tick of the wait.
    pub epoch: Option<Epoch>,
}

#[derive(Debug)]
pub(super) struct Claiming {
    pub connect: Box<Connect>,
    pub admitted: Admitted,
    pub nonce: Nonce,
    pub will: ClaimedWill,
    pub since: Moment,
}

/// The will in a claim.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClaimedWill {
    /// Its size. 0 without a will.
    pub bytes: usize,
    /// Why the broker has no room for another will.
    pub lacking: Option<Lacking>,
}

/// A client whose session is being resumed.
#[derive(Debug)]
pub struct Resuming {
    connect: Box<Connect>,
    client: Box<Client>,
    stage: Stage,
    pub(super) since: Moment,
}

/// The steps of resuming a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Waits for its subscriptions from its shard.
    Loading,
    /// This worker has subscribed, and waits for this many barriers.
    Announcing(usize),
}

impl Resuming {
    /// `client` is served once its session has arrived from its shard.
    pub fn new(connect: Box<Connect>, client: Box<Client>, now: Moment) -> Self {
        Self { connect, client, stage: Stage::Loading, since: now }
    }

    /// The client.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The client.
    pub fn client_mut(&mut self) -> &mut Client {
        &mut self.client
    }

    /// The current step.
    pub fn stage(&self) -> Stage {
        self.stage
    }

    /// Begins a step.
    pub fn begin(&mut self, stage: Stage) {
        self.stage = stage;
    }

    /// The CONNECT, and the client.
    pub fn into_parts(self) -> (Box<Connect>, Box<Client>) {
        (self.connect, self.client)
    }
}

impl Conn {
    pub fn new(
        key: ConnKey,
        now: Moment,
        from: SocketAddr,
        server_name: Option<Arc<str>>,
        transport: Transport,
    ) -> Self {
        let mut introduction = Rare::<Introduction>::default();
        if server_name.is_some() {
            introduction.made().server_name = server_name;
        }
        Self {
            key,
            from,
            introduction,
            listens: false,
            transport,
            is_local: false,
            tolerance: Tolerance::Both,
            opened: now,
            unread: None,
            out: OutBuffer::default(),
            accounted: 0,
            dirty: false,
            blocked_on: None,
            left: false,
            watched: false,
            phase: Phase::Greeting(None),
        }
    }

    /// Whether it closes once its output is written.
    pub fn is_closing(&self) -> bool {
        matches!(self.phase, Phase::Closing | Phase::Releasing(_))
    }

    /// The input that is not parsed yet.
    pub fn unread(&self) -> &[u8] {
        self.unread.as_deref().map_or(&[], |unread| unread)
    }

    /// Nobody waits for the check of its credential any more.
    pub fn end_check(&mut self) {
        if let Some(introduction) = self.introduction.existing() {
            introduction.presence = None;
        }
    }

    /// The CONNECT that waits for its CONNACK.
    pub fn connect(&self) -> Option<&Connect> {
        match &self.phase {
            Phase::Authenticating(connect) => Some(connect),
            Phase::Queued(queued) => Some(&queued.connect),
            Phase::Claiming(claiming) => Some(&claiming.connect),
            Phase::Resuming(resuming) => Some(&resuming.connect),
            Phase::Greeting(_) | Phase::Active(_) | Phase::Closing | Phase::Releasing(_) => None,
        }
    }

    /// The client, once its claim is granted.
    pub fn client(&self) -> Option<&Client> {
        match &self.phase {
            Phase::Active(client) => Some(client),
            Phase::Resuming(resuming) => Some(&resuming.client),
            Phase::Greeting(_)
            | Phase::Authenticating(_)
            | Phase::Queued(_)
            | Phase::Claiming(_)
            | Phase::Closing
            | Phase::Releasing(_) => None,
        }
    }

    /// The client, if it is served, has nothing buffered, and waits for no part of the cluster.
    pub fn idle_client(&self) -> Option<&Client> {
        let Phase::Active(client) = &self.phase else { return None };
        let has_bytes = self.out.len() + self.unread().len() + client.session().held_bytes() > 0;
        let waits = self.blocked_on.is_some() || client.waits() || client.session().unanswered_since().is_some();
        (!has_bytes && !waits && !client.has_unconfirmed()).then_some(client)
    }

    /// Whether packets are read from the connection. `serving`: clients may publish on this node.
    pub fn wants_read(&self, serving: bool) -> bool {
        match &self.phase {
            Phase::Greeting(_) => true,
            Phase::Active(client) => {
                let waits = self.blocked_on.is_some() || client.waits();
                serving && !waits && client.pending_answers() < PENDING_ANSWERS
            }
            Phase::Authenticating(_)
            | Phase::Queued(_)
            | Phase::Claiming(_)
            | Phase::Resuming(_)
            | Phase::Closing
            | Phase::Releasing(_) => false,
        }
    }

    /// Whether the worker reads only to notice that the client hangs up. It keeps the data that comes, and stops reading
    /// at a packet that counts even if the client has left.
    pub fn listens(&self) -> bool {
        if self.blocked_on == Some(FOR_TURN) && matches!(self.phase, Phase::Active(_)) {
            return self.unread().len() < LISTENED_BYTES && has_only_requests(self.unread());
        }
        self.listens && self.connect().is_some() && self.unread().is_empty()
    }

    /// Whether too many answers wait because the client reads too slowly. Then nothing is read from the client.
    pub fn is_behind_with_answers(&self) -> bool {
        match &self.phase {
            Phase::Active(client) => {
                self.out.len()
                    >= client.settings().outbound_bytes
                        + REPLY_BYTES
                        + client.settings().max_packet.saturating_sub(USUAL_PACKET_BYTES)
            }
            _ => false,
        }
    }

    /// The largest packet that the client may send.
    pub fn max_packet(&self) -> usize {
        match &self.phase {
            Phase::Active(client) if client.admitted().ingest().is_some() => {
                client.settings().max_packet.min(USUAL_PACKET_BYTES)
            }
            Phase::Active(client) => client.settings().max_packet,
            _ => MAX_CONNECT,
        }
    }
}

/// Whether all packets in `bytes` are SUBSCRIBE, UNSUBSCRIBE or PINGREQ. The last one may be incomplete.
fn has_only_requests(mut bytes: &[u8]) -> bool {
    while let Some(first_byte) = bytes.first() {
        let kind = PacketType::of(*first_byte);
        if !matches!(kind, Some(PacketType::Subscribe | PacketType::Unsubscribe | PacketType::Pingreq)) {
            return false;
        }
        bytes = packet_len(bytes).and_then(|len| bytes.get(len..)).unwrap_or_default();
    }
    true
}
