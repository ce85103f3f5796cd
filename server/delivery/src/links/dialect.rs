//! The forms of CONNECT that a link tries at a server, from the best to the plainest.

use rookery_broker::mqtt::codec::{ReasonCode, Version};
use rookery_edge::client::ClientError;
use rookery_metadata::{RemoteServer, Side};

use super::topics::Topics;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// MQTT 5, with the user property that Rookery knows.
    Link,
    /// MQTT 5. Azure Event Grid refuses a CONNECT with user properties.
    Plain5,
    /// MQTT 3.1.1, with the bit by which mosquitto knows a bridge.
    Bridge311,
    Plain311,
}

impl Dialect {
    pub fn all_for(server: &RemoteServer, topics: &Topics) -> Vec<Self> {
        let mut all = if server.is_mqtt_311 { Vec::new() } else { vec![Self::Link, Self::Plain5] };
        if server.is_mqtt_311 || server.falls_back {
            // The bit brings the server's retained messages, so it is used only where it is needed.
            let needs_bit = topics.is_two_way || topics.copies_retained && topics.reads(Side::Remote);
            all.extend((needs_bit && !server.omits_bridge_bit).then_some(Self::Bridge311));
            all.push(Self::Plain311);
        }
        all
    }

    pub fn version(self) -> Version {
        if matches!(self, Self::Link | Self::Plain5) { Version::V5 } else { Version::V311 }
    }
}

/// Whether the server says that it does not know the dialect. A CONNACK of MQTT 3.1.1 is no valid one of MQTT 5.
pub fn is_unknown(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused { reason: ReasonCode::UNSUPPORTED_VERSION, .. } | ClientError::Decode(_))
}

/// Whether the dialect may be the reason for the error. An outage can look the same.
pub fn may_be_unknown(error: &ClientError) -> bool {
    let is_vague = |reason| {
        matches!(
            reason,
            ReasonCode::UNSPECIFIED_ERROR
                | ReasonCode::MALFORMED_PACKET
                | ReasonCode::PROTOCOL_ERROR
                | ReasonCode::IMPLEMENTATION_SPECIFIC
        )
    };
    is_unknown(error)
        || matches!(error, ClientError::Closed | ClientError::Unexpected { .. })
        || matches!(error, ClientError::Refused { reason, .. } if is_vague(*reason))
}
