//! Decides whether a client is told why a transient condition ends its connection, such as a drain or an overload.
//!
//! Libraries reconnect after a closed socket, but several give up for good after a reason code. MQTT allows a server to
//! close without one (MQTT 5 §3.1.4, §4.13).

use super::LINK;
use crate::mqtt::codec::{Connect, ReasonCode, Version};

/// The user property by which a CONNECT asks for all reason codes. Its value is ignored.
const REASON_CODES: &str = "rookery-reason-codes";
/// What libmosquitto announces by default. Nothing else in a CONNECT identifies that library.
const LIBMOSQUITTO_RECEIVE_MAXIMUM: u16 = 20;

/// Which packets may tell a client of a transient condition without stopping its reconnects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tolerance {
    /// CONNACK and DISCONNECT.
    Both,
    /// Only DISCONNECT. MQTT.js and `mosquitto_sub` give up after any CONNACK that refuses, and gmqtt after 0x9C.
    Disconnect,
    /// Neither. libmosquitto 2.0.11 also leaves its loop after any DISCONNECT.
    Neither,
}

impl Tolerance {
    /// The tolerance of the client that sent `connect`.
    pub fn of(connect: &Connect) -> Self {
        let properties = &connect.properties;
        if properties.user_properties.iter().any(|(name, _)| name == REASON_CODES || name == LINK) {
            Self::Both
        } else if properties.receive_maximum.is_some_and(|it| it.get() == LIBMOSQUITTO_RECEIVE_MAXIMUM) {
            Self::Neither
        } else {
            Self::Disconnect
        }
    }

    /// Whether to close without the packet that has `reason`, in a cluster whose transient refusals are `close`.
    /// `is_connected`: that packet is a DISCONNECT, and not a CONNACK.
    pub fn withholds(self, reason: ReasonCode, is_connected: bool) -> bool {
        match self {
            Self::Both => false,
            Self::Disconnect => !is_connected && is_transient(reason),
            Self::Neither => is_transient(reason),
        }
    }
}

/// Marks the CONNECT of a client that handles all reason codes. MQTT 3.1.1 has no way to do so.
pub fn ask_for_reason_codes(connect: &mut Connect) {
    if connect.version == Version::V5 {
        connect.properties.user_properties.push((REASON_CODES.to_owned(), "1".to_owned()));
    }
}

/// Whether the same client may succeed later without anybody changing its credential or its broker's limits.
fn is_transient(reason: ReasonCode) -> bool {
    matches!(
        reason,
        ReasonCode::SERVER_UNAVAILABLE
            | ReasonCode::SERVER_BUSY
            | ReasonCode::SERVER_SHUTTING_DOWN
            | ReasonCode::KEEP_ALIVE_TIMEOUT
            | ReasonCode::MESSAGE_RATE_TOO_HIGH
            | ReasonCode::USE_ANOTHER_SERVER
            | ReasonCode::CONNECTION_RATE_EXCEEDED
    )
}
