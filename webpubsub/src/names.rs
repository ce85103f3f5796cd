//! Names of hubs, groups and events, and the topics that stand for them.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

/// Longest name of a group, characters.
pub const MAX_GROUP_CHARS: usize = 1024;
/// Longest name of a hub or an event, bytes.
const MAX_NAME_BYTES: usize = 128;
/// Longest name of a broker, bytes.
const MAX_LABEL_BYTES: usize = 63;

/// The topic on which an MQTT client gets the REST API's messages for a connection, a user or the whole hub.
pub const SERVER_MESSAGES: &str = "$webpubsub/server/messages";
/// An MQTT client sends a user event to this topic, followed by the event's name.
pub const EVENTS: &str = "$webpubsub/server/events/";
/// A group whose name is no topic has this topic, followed by its name in percent-encoding.
pub const ESCAPED_GROUPS: &str = "$webpubsub/groups/";
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%').add(b'+').add(b'#').add(b'/');

/// What the name of a hub must be, for error messages.
pub const HUB_RULE: &str = "a hub's name is a letter, then up to 127 letters, digits and characters of _-`,.[]";
/// What the name of a group must be, for error messages.
pub const GROUP_RULE: &str = "a group's name has 1 to 1024 characters and is not blank";

fn is_name(text: &str, others: &[u8]) -> bool {
    text.len() <= MAX_NAME_BYTES
        && text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || others.contains(&byte))
}

/// Whether a hub may have this name. Unlike Azure, it may have hyphens, as brokers do.
pub fn is_hub(text: &str) -> bool {
    is_name(text, b"_-`,.[]")
}

/// Whether a user event may have this name.
pub fn is_event(text: &str) -> bool {
    is_name(text, b"_.-")
}

/// Whether a group may have this name.
pub fn is_group(text: &str) -> bool {
    !text.trim().is_empty() && text.chars().nth(MAX_GROUP_CHARS).is_none()
}

/// The name of a hub's broker, which is a label of a host name.
pub fn broker_of(hub: &str) -> String {
    let label = |letter: char| if letter.is_ascii_alphanumeric() { letter.to_ascii_lowercase() } else { '-' };
    hub.chars().take(MAX_LABEL_BYTES).map(label).collect::<String>().trim_end_matches('-').to_owned()
}

/// The topic of a group. It never has a wildcard, and it is none of the broker's own topics.
pub fn topic_of(group: &str) -> Cow<'_, str> {
    if group.starts_with('$') || group.contains(['+', '#', '\0']) {
        format!("{ESCAPED_GROUPS}{}", utf8_percent_encode(group, ESCAPED)).into()
    } else {
        group.into()
    }
}

/// Reverses [`topic_of`].
pub fn group_of(topic: &str) -> Cow<'_, str> {
    topic.strip_prefix(ESCAPED_GROUPS).map_or(topic.into(), |escaped| percent_decode_str(escaped).decode_utf8_lossy())
}
