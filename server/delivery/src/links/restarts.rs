//! Finds out whether a server that has kept the link's session has restarted. PURE.
//!
//! Only a restart makes such a server lose retained messages. Otherwise a missing one was deleted, or an ACL hides it.
//! The link compares the server's uptime with the time of the last connection that checked the retained messages.

use rookery_base::clock::UnixMillis;
use rookery_broker::mqtt::codec::PacketId;

pub const UPTIME_TOPIC: &str = "$SYS/broker/uptime";
/// The packet identifier of the SUBSCRIBE to it, above those of lookups. The UNSUBSCRIBE has the next one.
pub const UPTIME_ID: PacketId = PacketId::MIN.saturating_add(61_500);
/// How long the link waits for the stored uptime after the SUBACK, and for anything else, in seconds.
const STORED_SECONDS: u32 = 3;
const WAIT_SECONDS: u32 = 70;
/// After so many requests without a SUBACK, the link stops asking. Some servers close the connection at such a topic.
const MAX_UNANSWERED: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The server has restarted, or the link has changed to another one.
    Restarted,
    KeptRunning,
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Subscribe to [`UPTIME_TOPIC`].
    Ask,
    Wait,
    Done(Finding),
}

/// A time at which the link was connected to the server with this name.
#[derive(Clone, Debug, Default)]
struct Contact {
    server: String,
    at: UnixMillis,
}

#[derive(Clone, Debug, Default)]
struct Connection {
    server: String,
    began: Option<UnixMillis>,
    /// Whether the link has dealt with all missing messages.
    is_checked: bool,
    /// Whether a packet has come since the last [`Restarts::on_time`].
    is_heard: bool,
    /// Set once the link has asked for the uptime.
    seconds_left: Option<u32>,
    /// The first uptime, in seconds. It is a retained message of unknown age, so the true uptime may be longer.
    stored: Option<u64>,
    /// The uptime that has come since the last [`Restarts::on_time`].
    received: Option<u64>,
    finding: Option<Finding>,
}

#[derive(Clone, Debug, Default)]
pub struct Restarts {
    /// Only a restart after this contact explains a missing message.
    last: Contact,
    unanswered: u8,
    current: Connection,
}

impl Restarts {
    /// The own broker has got a retained message from `server` at this time. A node that takes over the link knows no
    /// later contact.
    pub fn recall(&mut self, server: &str, at: UnixMillis) {
        if at > self.last.at {
            self.last = Contact { server: server.to_owned(), at };
        }
    }

    pub fn begin_connection(&mut self, server: &str) {
        self.current = Connection { server: server.to_owned(), ..Connection::default() };
    }

    pub fn forget_failures(&mut self) {
        self.unanswered = 0;
    }

    pub fn on_packet(&mut self) {
        self.current.is_heard = true;
    }

    /// The link has dealt with all messages that the server lacked on this connection.
    pub fn on_checked(&mut self) {
        self.last.server.clone_from(&self.current.server);
        self.current.is_checked = true;
        self.current.is_heard = true;
    }

    /// A second has passed in which messages were missing.
    pub fn tick(&mut self) -> Step {
        if self.last.server != self.current.server {
            return Step::Done(Finding::Restarted);
        }
        if let Some(finding) = self.current.finding {
            return Step::Done(finding);
        }
        match &mut self.current.seconds_left {
            None if self.unanswered < MAX_UNANSWERED => {
                self.unanswered += 1;
                self.current.seconds_left = Some(WAIT_SECONDS);
                Step::Ask
            }
            None | Some(0) => Step::Done(Finding::Unknown),
            Some(seconds) => {
                *seconds -= 1;
                Step::Wait
            }
        }
    }

    /// The server has granted or refused the subscription.
    pub fn on_answer(&mut self) {
        self.unanswered = 0;
        if self.current.stored.is_none() {
            self.current.seconds_left = Some(STORED_SECONDS);
        }
    }

    pub fn on_uptime(&mut self, payload: &[u8]) {
        // Before the request, a rule may bring old values from the server's queue.
        let Some(seconds_left) = &mut self.current.seconds_left else { return };
        let Some(uptime) = parse_uptime(payload) else { return };
        if self.current.stored.is_none() {
            self.current.stored = Some(uptime);
            *seconds_left = WAIT_SECONDS;
        }
        self.current.received = Some(uptime);
    }

    /// Gives the time of the events since the last call.
    pub fn on_time(&mut self, now: UnixMillis) {
        let current = &mut self.current;
        let began = *current.began.get_or_insert(now);
        if self.last.server.is_empty() {
            self.last = Contact { server: current.server.clone(), at: began };
        }
        if let Some(uptime) = current.received.take() {
            let started = UnixMillis(now.0.saturating_sub(uptime.saturating_mul(1000)));
            if started <= self.last.at {
                current.finding = Some(Finding::KeptRunning);
            } else if current.stored != Some(uptime) {
                current.finding.get_or_insert(Finding::Restarted);
            }
        }
        if std::mem::take(&mut current.is_heard) && current.is_checked {
            // A server starts before a connection or after it, so the middle leaves most room for rounding and delays.
            self.last.at = UnixMillis(began.0.midpoint(now.0));
        }
    }
}

fn parse_uptime(payload: &[u8]) -> Option<u64> {
    str::from_utf8(payload).ok()?.strip_suffix(" seconds")?.parse().ok()
}
