//! Why the server ends a connection.

use crate::mqtt::codec::{DecodeError, Disconnect, Packet, ReasonCode, Version};

/// The server's reason to end a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} ({reason})")]
pub struct Ending {
    /// The reason code of DISCONNECT or CONNACK. A 3.1.1 client sees only a closed socket, or the return code of
    /// CONNACK.
    pub reason: ReasonCode,
    /// The Reason String for an MQTT 5 client; also in the log.
    pub what: &'static str,
}

impl Ending {
    /// An ending for this reason.
    pub const fn with(reason: ReasonCode, what: &'static str) -> Self {
        Self { reason, what }
    }

    /// The DISCONNECT for the client, if its protocol version has one. It has a Reason String if the client `wanted`
    /// them (MQTT 5 §3.1.2.11.7), and a Server Reference if another server is known (`elsewhere`).
    pub fn packet(self, version: Version, wanted: bool, elsewhere: Option<&str>) -> Option<Packet> {
        let mut packet = Disconnect::new(self.reason);
        packet.properties.reason_string = wanted.then(|| self.what.to_owned());
        packet.properties.server_reference = elsewhere.map(str::to_owned);
        (version == Version::V5).then_some(Packet::Disconnect(packet))
    }
}

impl From<DecodeError> for Ending {
    fn from(error: DecodeError) -> Self {
        Self { reason: error.reason, what: error.what }
    }
}
