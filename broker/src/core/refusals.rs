//! Collects what clients are refused. The driver takes it in each turn, for the log and for administrators.

use rookery_base::ids::BrokerId;
use rookery_shard::worker_api::cut;

use super::{Applicant, ConnKey, Core};
use crate::mqtt::codec::ReasonCode;
use crate::mqtt::session::Ending;

/// What a client has tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Attempt {
    /// All before the first MQTT packet: the socket, a PROXY header, TLS and WebSocket.
    Handshake,
    /// A CONNECT.
    Connect,
    /// A PUBLISH.
    Publish,
    /// One filter of a SUBSCRIBE.
    Subscribe,
    /// Any packet that ends its connection for another reason.
    Packet,
}

impl Attempt {
    /// Its name for administrators.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Handshake => "handshake",
            Self::Connect => "connect",
            Self::Publish => "publish",
            Self::Subscribe => "subscribe",
            Self::Packet => "packet",
        }
    }
}

/// Attempts of one connection that were refused for the same reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    conn: ConnKey,
    /// The client.
    pub who: Applicant,
    /// What it has tried.
    pub attempt: Attempt,
    /// The reason.
    pub why: Ending,
    /// The topic or filter of the first attempt, if there is one.
    pub topic: String,
    /// How many there were.
    pub times: u64,
}

pub(super) const OTHER_OWNER: Ending =
    Ending::with(ReasonCode::CLIENT_ID_INVALID, "another identity has a connection or a session with this client ID");

impl Refusal {
    /// Whether the client ID belongs to another identity. MQTT has no reason code for that.
    pub fn is_for_other_owner(&self) -> bool {
        self.why == OTHER_OWNER
    }
}

impl Core {
    /// The refusals since the last call.
    pub fn take_refusals(&mut self) -> Vec<Refusal> {
        std::mem::take(&mut self.refusals)
    }

    #[cold]
    pub(super) fn note_refusal(&mut self, conn: ConnKey, attempt: Attempt, why: Ending, topic: &str) {
        let mut own = self.refusals.iter_mut().rev().take_while(|it| it.conn == conn);
        if let Some(same) = own.find(|it| (it.attempt, it.why) == (attempt, why)) {
            same.times += 1;
        } else if let Some(who) = self.clients.applicant(conn) {
            self.refusals.push(Refusal { conn, who, attempt, why, topic: cut(topic), times: 1 });
        }
    }

    /// Notes the refusal of a CONNECT before the connection knows its broker and its client.
    pub(super) fn note_refused_connect(&mut self, conn: ConnKey, broker: Option<BrokerId>, client: &str, why: Ending) {
        let Some(who) = self.clients.applicant(conn) else { return };
        let who = Applicant { broker, client: cut(client), ..who };
        let will = self.clients.authenticating(conn).and_then(|connect| connect.will.as_ref());
        let is_about_topic = matches!(why.reason, ReasonCode::NOT_AUTHORIZED | ReasonCode::TOPIC_NAME_INVALID);
        let topic =
            will.filter(|_| is_about_topic).map(|will| cut(&format!("will to {}", will.topic))).unwrap_or_default();
        self.refusals.push(Refusal { conn, who, attempt: Attempt::Connect, why, topic, times: 1 });
    }

    /// Notes why a connection is about to end, unless the handler of its packet has done so.
    #[cold]
    pub(super) fn note_last_refusal(&mut self, conn: ConnKey, why: Ending) {
        if self.refusals.last().is_none_or(|last| (last.conn, last.why) != (conn, why)) {
            let attempt = if self.clients.served(conn).is_some() { Attempt::Packet } else { Attempt::Connect };
            self.note_refusal(conn, attempt, why, "");
        }
    }
}
