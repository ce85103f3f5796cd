//! Sends the shard the details of a connection's events: a description with the claim, and a report at the
//! connection's beginning and end. Each part is a JSON object, and `events` joins the parts.

use bytes::Bytes;
use rookery_base::topics::Permissions;
use rookery_shard::worker_api::{Report, cut};
use serde_json::{Value, json};

use super::clients::Client;
use super::end::{DRAINED, REBALANCED};
use super::history::Cause;
use super::pause::MOVING;
use super::{Admitted, ConnKey, Core, Effect};
use crate::mqtt::codec::{Connect, ReasonCode};
use crate::mqtt::session::connect;

impl Core {
    /// Describes the connection for its claim; `None` if it is to have no events. Sessions of the node itself have
    /// none.
    pub(super) fn describe_connection(&self, key: ConnKey, connect: &Connect, admitted: &Admitted) -> Option<Bytes> {
        let settings = &admitted.settings;
        if !settings.client_events || settings.exempt {
            return None;
        }
        let line = self.clients.line(key)?;
        Some(encoded(&json!({
            "address": line.from.to_string(),
            "transport": line.transport.name(),
            "protocol": connect.dialect.name(connect.version),
            "credential": cut(&admitted.jti),
            "user": admitted.user().map(|name| cut(name)),
            "permissions": admitted.acl.permissions(Permissions::BRIEF_BYTES),
            "keep_alive": connect::keep_alive(connect, settings),
        })))
    }

    /// The client gets its CONNACK. `present`: it resumes a session.
    pub(super) fn report_connected(&self, key: ConnKey, client: &Client, present: bool, out: &mut Vec<Effect>) {
        if self.clients.is_watched(key) {
            let details = json!({
                "time_ms": self.calendar.at(self.clock).0,
                "session_present": present,
                "session_expiry": client.durable().map_or(0, |durable| durable.expiry),
            });
            out.push(Effect::Report { nonce: client.nonce(), report: Report::Connected(encoded(&details)) });
        }
    }

    /// The client's connection ends. Must be called before its claim is released.
    pub(super) fn report_disconnected(&self, key: ConnKey, client: &Client, cause: Cause, out: &mut Vec<Effect>) {
        if self.clients.is_watched(key) {
            let details = json!({
                "time_ms": self.calendar.at(self.clock).0,
                "reason": reason(cause),
                "reason_code": cause.code().map(ReasonCode::value),
                "detail": cause.text(),
            });
            out.push(Effect::Report { nonce: client.nonce(), report: Report::Disconnected(encoded(&details)) });
        }
    }
}

fn encoded(object: &Value) -> Bytes {
    object.to_string().into()
}

/// The reason of a connection whose node lost its lease.
pub(super) const NODE_LOST: &str = "node_lost";

/// The word for programs. docs/guides/events.md lists them.
fn reason(cause: Cause) -> &'static str {
    match cause {
        Cause::Client(_) => "client_disconnected",
        Cause::Lost => "connection_lost",
        Cause::Server(ending) if ending == DRAINED => "node_drained",
        Cause::Server(ending) if ending == REBALANCED => "rebalanced",
        Cause::Server(ending) if ending == MOVING => "broker_moved",
        Cause::Server(ending) => match ending.reason {
            ReasonCode::SESSION_TAKEN_OVER => "taken_over",
            ReasonCode::KEEP_ALIVE_TIMEOUT => "keep_alive_timeout",
            ReasonCode::NOT_AUTHORIZED => "not_authorized",
            ReasonCode::ADMINISTRATIVE_ACTION => "kicked",
            ReasonCode::SERVER_SHUTTING_DOWN => "node_stopped",
            ReasonCode::USE_ANOTHER_SERVER => NODE_LOST,
            _ => "server_closed",
        },
    }
}
