//! A *tap* copies the messages that are published on some topics, while an administrator asks for them.

use std::sync::Arc;

use bytes::Bytes;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::BrokerId;
use serde::{Deserialize, Serialize};

/// Starts or reads a tap.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TapWanted {
    /// Identifies the tap.
    pub tap: u64,
    /// The broker.
    pub broker: BrokerId,
    /// From now on, a topic must match one of these.
    pub filters: Vec<Arc<str>>,
    /// Whether payloads and properties are copied.
    pub with_content: bool,
    /// Maximum number of messages between two reads.
    pub most: usize,
}

/// What a tap has seen since it was last read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tapped {
    /// The oldest first.
    pub messages: Vec<TappedMessage>,
    /// The number of further messages.
    pub missed: u64,
}

/// A published message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TappedMessage {
    /// When it was published.
    pub at: UnixMillis,
    /// Identifies a message with QoS 1 or 2 in traces; otherwise 0.
    pub id: u64,
    /// The publisher's client ID.
    pub client: String,
    /// The publisher's user.
    pub user: String,
    /// The whole topic.
    pub topic: String,
    /// As published.
    pub qos: u8,
    /// Whether sessions queue it. Of the messages with QoS 0, they queue only birth messages.
    pub is_queueable: bool,
    /// As published.
    pub retain: bool,
    /// Message Expiry Interval, in seconds.
    pub expiry: Option<u32>,
    /// The encoded properties that subscribers get.
    pub properties: Bytes,
    /// The beginning of the payload.
    pub payload: Bytes,
    /// The size of the whole payload.
    pub payload_bytes: u64,
}

impl TappedMessage {
    /// Its approximate memory.
    pub fn bytes(&self) -> usize {
        let texts = self.client.len() + self.user.len() + self.topic.len();
        size_of::<Self>() + texts + self.properties.len() + self.payload.len()
    }
}

impl Tapped {
    /// Maximum sum of [`TappedMessage::bytes`].
    pub const MAX_BYTES: usize = 512 << 10;

    /// Joins the results of several workers or nodes, and keeps the first `most` messages.
    pub fn join(all: impl IntoIterator<Item = Self>, most: usize) -> Self {
        let mut sum = Self::default();
        for part in all {
            sum.messages.extend(part.messages);
            sum.missed += part.missed;
        }
        sum.messages.sort_by_key(|message| message.at);
        let mut bytes = 0;
        let fits = |message: &&TappedMessage| {
            bytes += message.bytes();
            bytes <= Self::MAX_BYTES
        };
        let kept = sum.messages.iter().take(most).take_while(fits).count();
        sum.missed += sum.messages.drain(kept..).len() as u64;
        sum
    }
}
