//! Tells push subscriptions who has published a message. The *stamp* is a user property in front of a message's own
//! properties, so it travels through other nodes and queues. Only the session of a push subscription passes it on.
//!
//! The short stamp has only the client ID. Nodes of 0.2.0 do not know the long one, so it is used once all nodes are upgraded.

use rookery_base::clock::UnixMillis;
use rookery_base::ids::IngestId;
use rookery_base::topics::matches;

use super::Settings;
pub use super::internal::{LONG_STAMP as LONG_NAME, STAMP as NAME};
use crate::mqtt::codec::Forwardable;

/// Each of the two properties up to its value.
const HEAD: &[u8; 16] = b"\x26\x00\x0drookery-stamp";
const LONG_HEAD: &[u8; 16] = b"\x26\x00\x0drookery-ident";

/// What a stamp says about a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp<'a> {
    /// The client ID of its publisher.
    pub client: &'a str,
    /// The user name of its publisher. Empty: none.
    pub user: &'a str,
    /// The ingest that already has the message, because its publisher has a key of that ingest.
    pub ingest: Option<IngestId>,
    /// The ID that the message had before it became a dead letter.
    pub message_id: Option<u128>,
    /// The date at which the broker received the message. The time in a queue is no date, and a restore may change it.
    pub received: Option<UnixMillis>,
}

impl<'a> Stamp<'a> {
    /// Reads the first user property of a message. `None` if that is no stamp.
    pub fn parse(name: &str, value: &'a str) -> Option<Self> {
        if name != LONG_NAME {
            return (name == NAME).then_some(Self { client: value, ..Self::default() });
        }
        let mut parts = value.splitn(5, ':');
        let ingest = parts.next()?.parse().ok().map(IngestId);
        let message_id = parts.next()?.parse().ok();
        let received = parts.next()?.parse().ok().map(UnixMillis);
        let client_bytes = parts.next()?.parse().ok()?;
        let (client, user) = parts.next()?.split_at_checked(client_bytes)?;
        Some(Self { client, user, ingest, message_id, received })
    }

    /// The value of the property [`LONG_NAME`].
    pub fn long_value(&self) -> String {
        let ingest = self.ingest.map(|id| id.0.to_string()).unwrap_or_default();
        let message_id = self.message_id.map(|id| id.to_string()).unwrap_or_default();
        let received = self.received.map(|at| at.0.to_string()).unwrap_or_default();
        format!("{ingest}:{message_id}:{received}:{}:{}{}", self.client.len(), self.client, self.user)
    }
}

/// The properties with a stamp, if the message needs one. It also does if its publisher has used the name: then nobody takes
/// that property for the stamp.
#[inline]
pub fn added<'a>(
    settings: &Settings,
    stamp: impl FnOnce() -> Stamp<'a>,
    topic: &str,
    properties: Forwardable<'_>,
) -> Option<Vec<u8>> {
    if settings.pushed.is_empty() && properties.is_empty() {
        None
    } else {
        stamped(settings, &stamp(), topic, properties)
    }
}

fn stamped(settings: &Settings, stamp: &Stamp<'_>, topic: &str, properties: Forwardable<'_>) -> Option<Vec<u8>> {
    let has_name = || properties.parts().iter().any(|part| part.windows(HEAD.len()).any(is_head));
    if !settings.pushed.iter().any(|filter| matches(filter, topic)) && !has_name() {
        return None;
    }
    let [first, second, third] = *properties.parts();
    let with = |head: &[u8], value: &str| {
        [head, &(value.len() as u16).to_be_bytes(), value.as_bytes(), first, second, third].concat()
    };
    let stamp = Stamp { user: if settings.pushes_to_ingest { stamp.user } else { "" }, ..*stamp };
    Some(if settings.has_long_stamps { with(LONG_HEAD, &stamp.long_value()) } else { with(HEAD, stamp.client) })
}

#[inline]
fn is_head(bytes: &[u8]) -> bool {
    bytes == HEAD || bytes == LONG_HEAD
}

/// The properties as the publisher has sent them.
#[inline]
pub fn removed(properties: Forwardable<'_>) -> Forwardable<'_> {
    match properties.parts().iter().find(|part| !part.is_empty()).and_then(|part| part.split_at_checked(HEAD.len())) {
        Some((head, &[high, low, ..])) if is_head(head) => {
            properties.after(HEAD.len() + 2 + usize::from(u16::from_be_bytes([high, low])))
        }
        _ => properties,
    }
}
