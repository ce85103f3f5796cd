//! Finds the messages that a server sends back to the link, or sends once for each matching filter. PURE.

use std::collections::BTreeMap;

use rookery_base::topics::{mix, name_hash};
use rookery_broker::mqtt::codec::Publish;
use rookery_broker::mqtt::session::internal::payload_hash;

/// Most messages whose echo is expected. The echo of a further one is delivered.
const MAX_ECHOES: usize = 1 << 16;
/// After so many seconds of connection, no echo is expected any more: the server may have dropped the message.
const ECHO_SECONDS: u8 = 60;

pub fn fingerprint(message: &Publish) -> u64 {
    mix(name_hash(&message.topic)) ^ payload_hash(&message.payload)
}

/// The messages that a server of MQTT 3.1.1 will send back. They have no properties, so only topic and payload identify them.
#[derive(Clone, Debug, Default)]
pub struct Echoes(BTreeMap<u64, Expected>);

#[derive(Clone, Debug, Default)]
struct Expected {
    count: u32,
    seconds_left: u8,
}

impl Echoes {
    pub fn expect(&mut self, message: &Publish, copies: u32) {
        if copies > 0 && self.0.len() < MAX_ECHOES {
            let expected = self.0.entry(fingerprint(message)).or_default();
            // The server may never have got the first attempt. An echo that is expected in vain would swallow a message.
            if !message.dup || expected.count == 0 {
                expected.count = expected.count.saturating_add(copies);
            }
            expected.seconds_left = ECHO_SECONDS;
        }
    }

    /// Whether `message` is an expected echo. It is then no longer expected.
    pub fn take(&mut self, message: &Publish) -> bool {
        if self.0.is_empty() {
            return false;
        }
        let key = fingerprint(message);
        let Some(expected) = self.0.get_mut(&key) else { return false };
        expected.count -= 1;
        if expected.count == 0 {
            self.0.remove(&key);
        }
        true
    }

    /// A second has passed.
    pub fn tick(&mut self) {
        self.0.retain(|_, expected| {
            expected.seconds_left -= 1;
            expected.seconds_left > 0
        });
    }
}

/// The last message of a server, and the Subscription Identifiers with which it has come.
#[derive(Debug, Default)]
pub struct Overlaps {
    last: u64,
    ids: Vec<u32>,
}

impl Overlaps {
    /// Whether `message` repeats the last one for another filter. A second publish comes for the same filters again.
    pub fn is_copy(&mut self, message: &Publish) -> bool {
        let Some(&id) = message.subscription_ids.first() else { return false };
        let key = fingerprint(message);
        // Each identifier is below 256, unless the server makes them up.
        let is_copy = key == self.last && !self.ids.contains(&id) && self.ids.len() <= usize::from(u8::MAX);
        if !is_copy {
            self.last = key;
            self.ids.clear();
        }
        self.ids.push(id);
        is_copy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(payload: &'static str, id: u32) -> Publish {
        Publish { topic: "t".into(), payload: payload.into(), subscription_ids: vec![id], ..Publish::default() }
    }

    #[test]
    fn each_message_has_one_echo_for_a_while() {
        let (mut echoes, on) = (Echoes::default(), message("on", 1));
        echoes.expect(&on, 1);
        echoes.expect(&on, 1);
        echoes.expect(&Publish { dup: true, ..on.clone() }, 1);
        assert_eq!([&message("off", 1), &on, &on, &on].map(|it| echoes.take(it)), [false, true, true, false]);
        echoes.expect(&on, 1);
        (0..ECHO_SECONDS).for_each(|_| echoes.tick());
        assert!(!echoes.take(&on));
    }

    #[test]
    fn equal_publishes_pass_once_each() {
        let mut overlaps = Overlaps::default();
        let arrived = [("on", 1), ("on", 2), ("on", 1), ("on", 2), ("off", 3)];
        assert_eq!(arrived.map(|(it, id)| overlaps.is_copy(&message(it, id))), [false, true, false, true, false]);
    }
}
