//! Keeps a server's stored retained messages from replacing newer ones of the link's own broker. PURE.
//!
//! A server without a session for the link is asked for its retained messages first. Among them may be old ones that the
//! link, or a former bridge, has published there. MQTT 3.1.1 says neither who has published a message, nor when.

use std::collections::BTreeMap;

use rookery_base::topics::name_hash;

use super::conflicts::value_of;

/// Most topics that are protected.
const MAX_VALUES: usize = 1 << 20;

#[derive(Clone, Copy, Debug)]
enum Unwanted {
    /// The server may never have got the own value, so its stored message is older, whatever it is.
    Next,
    /// The hash of a payload that is the own value, or that has lost to it.
    Value(u64),
}

/// The retained messages that did not come from the server, by the hashes of their topics there.
#[derive(Clone, Debug, Default)]
pub struct OwnValues {
    topics: BTreeMap<u64, Unwanted>,
    /// Whether the server has been asked for its retained messages. Before that, all its messages are new.
    pub is_asked: bool,
}

impl OwnValues {
    /// `is_carried` means that the server has already received this value. If it now has a different one, that is newer.
    pub fn add(&mut self, topic: &str, payload: &[u8], is_carried: bool) {
        let key = name_hash(topic);
        if payload.is_empty() {
            // No copy would repeat a deletion, if a new message lost to it.
            self.topics.remove(&key);
        } else if self.topics.len() < MAX_VALUES {
            self.topics.insert(key, if is_carried { Unwanted::Value(value_of(payload)) } else { Unwanted::Next });
        }
    }

    /// Whether this retained message of the server is left out.
    pub fn beats(&mut self, topic: &str, payload: &[u8]) -> bool {
        let key = name_hash(topic);
        let Some(unwanted) = self.topics.remove(&key) else { return false };
        let value = value_of(payload);
        let is_unwanted = match unwanted {
            Unwanted::Next => true,
            Unwanted::Value(known) => known == value,
        };
        let beats = is_unwanted && self.is_asked && !payload.is_empty();
        if beats {
            // Each filter that matches the topic brings the message again.
            self.topics.insert(key, Unwanted::Value(value));
        }
        beats
    }
}
