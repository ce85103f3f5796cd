//! Decodes and encodes packets. MQTT 3.1.1 and 5.0 share one set of types.
//!
//! A reader calls [`split`] on its buffer until it returns a [`Frame`]. Then it calls [`decode_publish`] for a PUBLISH
//! (borrowed, no allocation) or [`decode`] for any other packet (owned). Both check everything that the packet alone
//! can show. The session checks what depends on its state: alias maximum, receive window, grammar of filters.
//! Section numbers in this folder are those of MQTT 5.0 unless they say 3.1.1.

mod ack;
mod auth;
mod connack;
mod connect;
mod disconnect;
mod error;
mod frame;
mod packet;
mod property;
mod publish;
mod publish_ref;
mod reason;
mod subscribe;
mod topic;
mod types;
mod unsubscribe;
mod wire;

pub use ack::{Ack, ReasonProperties, plain_puback};
pub use auth::{Auth, AuthProperties};
pub use connack::{Connack, ConnackProperties};
pub use connect::{Connect, ConnectProperties, Dialect, Will};
pub use disconnect::{Disconnect, DisconnectProperties};
pub use error::{DecodeError, EncodeError};
pub use frame::{Frame, MOST_HEADER, packet_len, split, split_mqtt_31};
pub use packet::{decode, encode, encode_within};
pub use publish::{MessageProperties, PayloadFormat, Publish};
pub use publish_ref::{
    Forwardable, PublishHead, PublishProperties, PublishRef, decode_publish, encode_publish, encode_publish_header,
    publish_len,
};
pub use reason::{ConnectReturnCode, ReasonCode, connack_code_v311, suback_code_v311};
pub use subscribe::{RetainHandling, Suback, Subscribe, SubscribeFilter};
pub use types::{Packet, PacketId, PacketType, QoS, Sender, UserProperties, Version};
pub use unsubscribe::{Unsuback, Unsubscribe};

/// Largest packet that the encoding can express: the fixed header (5 bytes) and 268,435,455 bytes.
pub const MAX_PACKET: usize = 5 + MAX_REMAINING;
/// Largest remaining length, and largest variable byte integer (1.5.5).
pub const MAX_REMAINING: usize = 268_435_455;

#[cfg(test)]
mod tests;
