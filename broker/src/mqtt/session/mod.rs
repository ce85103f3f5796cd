//! One client's protocol state: what MQTT says about a connection once it is admitted. PURE.
//!
//! The core calls, in this order: [`connect::check`] on the CONNECT of an authenticated client, then [`Session::new`]
//! and [`connect::connack`]. From then on it calls the `on_X` methods for packets that came in, and `deliver` for
//! messages to the client. They append what must be sent to an [`OutBuffer`]. An [`Ending`] ends the connection.

mod ack;
mod alias;
pub mod allow;
pub mod connect;
mod content;
mod copies;
mod deliver;
mod deliver_queued;
mod feed;
mod group;
mod handshakes;
pub mod hub;
pub mod internal;
mod jobs;
mod keepalive;
mod message;
mod out_buffer;
mod publish;
mod rate;
mod reason;
mod receipt;
mod settings;
mod share;
pub mod stamp;
mod transient;
mod unacknowledged;
mod unsent;
mod window;

use std::collections::BTreeSet;

pub use ack::{Owed, PendingAcks};
pub use content::{Dequeued, Marks};
pub use copies::StoredCopies;
pub use deliver::{Capacity, Delivery, Dropped};
pub use deliver_queued::{FedTerms, Reading};
pub use feed::{CreditTerms, Feed, Pause};
pub use group::GroupDelivery;
pub use handshakes::{Handshakes, Remembering};
pub use internal::{CLAIM, LINK, POSITION};
pub use jobs::{Departure, JobOrder, JobRules, JobSource, TakenJob};
pub use message::{DedupKey, Handshake, HandshakeKey, KEPT_OVERHEAD, LARGE_BYTES, Message, WillKey};
pub use out_buffer::{OutBuffer, SHARE_FROM};
pub use publish::Incoming;
pub use rate::Rates;
pub use reason::Ending;
use rookery_base::clock::Moment;
use rookery_base::shrink::Shrink;
pub use settings::{Ceilings, HookTopics, Settings, UserNameRule, WillPolicy};
pub use share::Undelivered;
pub use transient::{Tolerance, ask_for_reason_codes};
pub use unsent::Unsent;

use self::alias::Aliases;
use self::keepalive::KeepAlive;
use self::window::SendWindow;
use crate::mqtt::codec::{Connect, Dialect, PacketId, ReasonCode, Version};
use crate::rare::Rare;

/// The state of one admitted client.
#[derive(Debug)]
pub struct Session {
    /// Protocol version of the connection.
    pub version: Version,
    /// How the client differs from that version.
    pub dialect: Dialect,
    /// The client's publishes that are not acknowledged yet, in the order of arrival.
    pub acks: PendingAcks,
    /// Whether reason strings and user properties may be sent outside CONNACK, DISCONNECT and PUBLISH
    /// (MQTT 5 §3.1.2.11.7).
    pub wants_problem_information: bool,
    receive_maximum: u16,
    /// See [`Settings::strict_receive_maximum`].
    is_strict: bool,
    /// Whether the client has exceeded the Receive Maximum, and is slowed down instead of disconnected.
    overruns: bool,
    aliases: Aliases,
    /// Packet identifiers of QoS 2 publishes whose PUBREL has not come.
    received: Rare<BTreeSet<PacketId>>,
    /// Packet identifiers of QoS 2 publishes that may or may not have been delivered, see [`Session::doubt`].
    doubtful: Rare<BTreeSet<PacketId>>,
    window: SendWindow,
    jobs: Rare<jobs::Jobs>,
    /// See [`Session::take_unsent`]. No more than the queue held.
    unsent: Rare<Vec<Unsent>>,
    keep_alive: KeepAlive,
    /// When the client last finished a delivery of QoS 1 or 2.
    finished: Option<Moment>,
    /// Whether it belongs to a push subscription: see [`stamp`].
    pub gets_stamps: bool,
}

impl Session {
    /// The session that `connect` starts.
    pub fn new(connect: &Connect, settings: &Settings, now: Moment) -> Self {
        Self {
            gets_stamps: false,
            version: connect.version,
            dialect: connect.dialect,
            acks: PendingAcks::default(),
            wants_problem_information: connect.properties.request_problem_information.unwrap_or(true),
            receive_maximum: settings.receive_maximum,
            is_strict: settings.strict_receive_maximum,
            overruns: false,
            aliases: Aliases::new(connect, settings.topic_alias_maximum),
            received: Rare::default(),
            doubtful: Rare::default(),
            window: SendWindow::new(connect, settings),
            jobs: Rare::default(),
            unsent: Rare::default(),
            keep_alive: KeepAlive::new(connect::keep_alive(connect, settings), now),
            finished: None,
        }
    }

    /// Checks that the client accepts a packet as large as the answer to a SUBSCRIBE or UNSUBSCRIBE of this many
    /// filters.
    ///
    /// # Errors
    /// 0x95: the answer would be too large, and it must have a reason code for each filter.
    pub fn check_answer(&self, filters: usize) -> Result<(), Ending> {
        if self.window.takes_codes(filters) {
            return Ok(());
        }
        Err(Ending::with(
            ReasonCode::PACKET_TOO_LARGE,
            "the response would exceed your Maximum Packet Size: use fewer filters in one packet",
        ))
    }

    /// The largest packet that the client accepts, bytes.
    pub fn max_packet(&self) -> usize {
        self.window.max_packet()
    }

    /// A packet came in.
    pub fn heard(&mut self, now: Moment) {
        self.keep_alive.heard(now);
    }

    /// Whether the client has a keep-alive.
    pub fn has_keep_alive(&self) -> bool {
        self.keep_alive.is_on()
    }

    /// The client's keep-alive, seconds; 0 if it is off.
    pub fn keep_alive(&self) -> u16 {
        self.keep_alive.interval()
    }

    /// How many messages wait in its queue.
    pub fn queued(&self) -> usize {
        self.window.queue.len() + self.feed().map_or(0, |feed| feed.waiting().0)
    }

    /// How many messages were sent and are not acknowledged in full.
    pub fn in_flight(&self) -> usize {
        self.window.unacknowledged.len()
    }

    /// Whether [`Session::check_deadlines`] may have something to do later.
    pub fn has_deadlines(&self) -> bool {
        self.jobs.has_deadlines() || self.feed().is_some_and(Feed::lacks_identifier)
    }

    /// Time has passed. `is_read`: the client's acknowledgements are being read, so it is to blame if none come.
    ///
    /// # Errors
    /// The client's missing acknowledgements stop its deliveries.
    pub fn check_deadlines(&mut self, now: Moment, is_read: bool, out: &mut OutBuffer) -> Result<(), Ending> {
        self.check_jobs(now, is_read)?;
        self.check_feed(now, is_read)?;
        self.pump(now, out)
    }

    /// Frees the spare capacity of its queues.
    pub fn shrink(&mut self) {
        self.acks.shrink();
        self.received.shrink();
        self.window.shrink();
        self.jobs.existing().into_iter().for_each(jobs::Jobs::shrink);
    }

    /// Whether one and a half keep-alive intervals passed without a packet (MQTT 5 §3.1.2.10).
    pub fn silent_too_long(&self, now: Moment) -> bool {
        self.keep_alive.expired(now)
    }

    /// When the client will have been silent for too long; `None` without a keep-alive.
    pub fn keep_alive_ends(&self) -> Option<Moment> {
        self.keep_alive.ends()
    }
}
