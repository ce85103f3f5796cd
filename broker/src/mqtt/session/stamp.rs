//! Tells push subscriptions who has published a message. The *stamp* is a user property in front of a message's own
//! properties, so it travels through other nodes and queues. Only the session of a push subscription passes it on.
//!
//! The short stamp has only the client ID. Nodes of 0.2.0 do not know the long one, so it is used once all nodes are upgraded.

use std::fmt::{self, Write as _};

use rookery_base::clock::UnixMillis;
use rookery_base::ids::IngestId;
use rookery_base::topics::matches;

use super::Settings;
pub use super::internal::{LONG_STAMP as LONG_NAME, STAMP as NAME};
use crate::mqtt::codec::Forwardable;

/// Each of the two properties up to its value.
const HEAD: &[u8; 16] = b"\x26\x00\x0drookery-stamp";
const LONG_HEAD: &[u8; 16] = b"\x26\x00\x0drookery-ident";
/// Maximum size of the four numbers in a long stamp, with their colons.
const NUMBERS_BYTES: usize = 20 + 39 + 20 + 5 + 4;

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
        self.long_value_with_room(0)
    }

    /// Allocates once, with room for `spare` further bytes.
    fn long_value_with_room(&self, spare: usize) -> String {
        let mut value = String::with_capacity(NUMBERS_BYTES + self.client.len() + self.user.len() + spare);
        push_number(&mut value, self.ingest.map(|id| id.0));
        push_number(&mut value, self.message_id);
        push_number(&mut value, self.received.map(|at| at.0));
        push_number(&mut value, Some(self.client.len()));
        value.push_str(self.client);
        value.push_str(self.user);
        value
    }
}

fn push_number(value: &mut String, number: Option<impl fmt::Display>) {
    if let Some(number) = number {
        // Writing to a string cannot fail.
        let _ = write!(value, "{number}");
    }
    value.push(':');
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
    if !settings.has_long_stamps {
        let length = (stamp.client.len() as u16).to_be_bytes();
        return Some([&HEAD[..], &length, stamp.client.as_bytes(), first, second, third].concat());
    }
    let stamp = Stamp { user: if settings.pushes_to_ingest { stamp.user } else { "" }, ..*stamp };
    let spare = LONG_HEAD.len() + 2 + first.len() + second.len() + third.len();
    let mut bytes = stamp.long_value_with_room(spare).into_bytes();
    let length = (bytes.len() as u16).to_be_bytes();
    bytes.splice(..0, LONG_HEAD.iter().copied().chain(length));
    for part in [first, second, third] {
        bytes.extend_from_slice(part);
    }
    Some(bytes)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_stamp_and_the_properties_share_one_allocation() {
        let settings =
            Settings { pushed: vec!["#".into()], has_long_stamps: true, pushes_to_ingest: true, ..Settings::default() };
        let stamp = Stamp {
            client: "a:b",
            user: "ann",
            ingest: Some(IngestId(u64::MAX)),
            message_id: Some(u128::MAX),
            received: Some(UnixMillis(u64::MAX)),
        };
        let own = b"\x26\x00\x04name\x00\x05value";
        let mut bytes = Vec::new();
        let counted =
            allocation_counter::measure(|| bytes = added(&settings, || stamp, "t", Forwardable::stored(own)).unwrap());
        assert_eq!(counted.count_total, 1);
        assert_eq!(removed(Forwardable::stored(&bytes)).parts().concat(), own);
        let value = str::from_utf8(&bytes[LONG_HEAD.len() + 2..bytes.len() - own.len()]).unwrap();
        assert_eq!(Stamp::parse(LONG_NAME, value), Some(stamp));
    }
}
