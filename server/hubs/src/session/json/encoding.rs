//! Reads and writes the frames of a connection in its encoding.

use bytes::Bytes;
use rookery_webpubsub::frames::{self, Encoding, Reply, Request};
use rookery_webpubsub::{json, protobuf};
use tokio_tungstenite::tungstenite::Message;

use super::JsonSession;
use crate::session::{End, Step, code, end};

impl JsonSession {
    /// The request in a frame, and its `ackId`.
    pub(super) fn read(&self, frame: &Message) -> Result<(Request, Option<u64>), End> {
        let unsupported = |why| end(code::UNSUPPORTED, "offence", why);
        let read = match (self.encoding, frame) {
            (Encoding::Json, _) => json::read(frame.to_text().map_err(|_| unsupported("the frame is not UTF-8"))?),
            (Encoding::Protobuf, Message::Binary(bytes)) => protobuf::read(bytes),
            (Encoding::Protobuf, _) => return Err(unsupported("the protobuf subprotocols have only binary frames")),
        };
        read.map_err(|why| end(code::INVALID, "offence", why))
    }

    pub(super) fn reply(&self, step: &mut Step<'_>, reply: Reply<'_>) {
        match self.encoding {
            Encoding::Json => self.say(step, json::reply(reply)),
            Encoding::Protobuf => self.say(step, protobuf::reply(reply)),
        }
    }

    /// The frame of a message. A reliable connection has a `sequence`.
    pub(super) fn frame(&self, message: &frames::Message<'_>, sequence: Option<u64>) -> Message {
        match self.encoding {
            Encoding::Json => message.write(sequence).into(),
            Encoding::Protobuf => protobuf::message(message, sequence).into(),
        }
    }

    /// The frame whose content was kept.
    pub(super) fn kept_frame(&self, content: Bytes) -> Option<Message> {
        match self.encoding {
            Encoding::Json => content.try_into().ok().map(Message::Text),
            Encoding::Protobuf => Some(Message::Binary(content)),
        }
    }
}
