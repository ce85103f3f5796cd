//! Carries the client ID of a publisher to push subscriptions. The *stamp* is a user property in front of a message's own
//! properties, so it travels through other nodes and queues. Only the session of a push subscription passes it on.

use rookery_base::topics::matches;

use super::Settings;
pub use super::internal::STAMP as NAME;
use crate::mqtt::codec::Forwardable;

/// The property up to its value.
const HEAD: &[u8] = b"\x26\x00\x0drookery-stamp";

/// The properties with a stamp, if the message needs one. It also does if its publisher has used the name: then nobody takes
/// that property for the stamp.
#[inline]
pub fn added(settings: &Settings, client: &str, topic: &str, properties: Forwardable<'_>) -> Option<Vec<u8>> {
    if settings.pushed.is_empty() && properties.is_empty() {
        None
    } else {
        stamped(settings, client, topic, properties)
    }
}

fn stamped(settings: &Settings, client: &str, topic: &str, properties: Forwardable<'_>) -> Option<Vec<u8>> {
    let has_name = || properties.parts().iter().any(|part| part.windows(HEAD.len()).any(|it| it == HEAD));
    let is_needed = settings.pushed.iter().any(|filter| matches(filter, topic)) || !properties.is_empty() && has_name();
    let [first, second, third] = *properties.parts();
    is_needed.then(|| [HEAD, &(client.len() as u16).to_be_bytes(), client.as_bytes(), first, second, third].concat())
}

/// The properties as the publisher has sent them.
#[inline]
pub fn removed(properties: Forwardable<'_>) -> Forwardable<'_> {
    match properties.parts().iter().find(|part| !part.is_empty()).and_then(|part| part.strip_prefix(HEAD)) {
        Some(&[high, low, ..]) => properties.after(HEAD.len() + 2 + usize::from(u16::from_be_bytes([high, low]))),
        _ => properties,
    }
}
