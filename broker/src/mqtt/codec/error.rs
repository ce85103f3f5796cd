//! Errors of decoding and encoding.

use super::{ReasonCode, Version};

/// The sender sent invalid bytes, so the connection must be closed. Nothing was taken out of the buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} ({reason})")]
pub struct DecodeError {
    /// The reason code for the CONNACK or DISCONNECT of version 5; a 3.1.1 client sees only a closed connection.
    pub reason: ReasonCode,
    /// What is wrong, in a few words. MQTT 5 clients get it as Reason String.
    pub what: &'static str,
    /// For some errors in a CONNECT: a CONNACK with `reason` may be sent in the format of this version before the
    /// connection is closed (for 3.1.1 `connack_code_v311` gives the return code 0x01 or 0x02). `None`: close without
    /// an answer.
    pub connack: Option<Version>,
}

impl DecodeError {
    /// 0x81: the bytes cannot be parsed.
    pub const fn malformed(what: &'static str) -> Self {
        Self::with(ReasonCode::MALFORMED_PACKET, what)
    }

    /// 0x82: well formed, but not allowed.
    pub const fn protocol(what: &'static str) -> Self {
        Self::with(ReasonCode::PROTOCOL_ERROR, what)
    }

    /// Another reason code.
    pub const fn with(reason: ReasonCode, what: &'static str) -> Self {
        Self { reason, what, connack: None }
    }
}

/// The packet cannot be encoded. That is a fault of the server, or of the caller who filled in the packet. Nothing was
/// written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// A string or binary field over 65,535 bytes.
    #[error("a string or binary field exceeds 65535 bytes")]
    FieldTooLong,
    /// Larger than the encoding allows, or than the limit that the caller gave.
    #[error("the packet of {size} bytes exceeds {limit}")]
    PacketTooLarge {
        /// The whole packet, bytes.
        size: usize,
        /// The most that it may have, bytes.
        limit: usize,
    },
    /// A field's value that the standard does not allow.
    #[error("{0}")]
    Invalid(&'static str),
}
