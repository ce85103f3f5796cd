//! Finds the messages that a server sends back to the link, or sends once for each matching filter. PURE.

use std::collections::BTreeMap;

use rookery_base::topics::{mix, name_hash};
use rookery_broker::mqtt::codec::Publish;
use rookery_broker::mqtt::session::internal::payload_hash;

use super::conflicts::value_of;

/// Most messages whose echo is expected. The echo of a further one is delivered.
const MAX_ECHOES: usize = 1 << 16;
/// After so many seconds of connection, no echo is expected any more: the server may have dropped the message.
const ECHO_SECONDS: u8 = 60;
/// Most messages whose copies are counted at once. The copies of a further one are delivered.
const MAX_COUNTED: usize = 1 << 16;
/// All copies of a message have come after so many ticks without one.
const COPY_TICKS: u8 = 3;
/// So many messages must come once for each filter, before the link believes that no publisher has repeated them.
const FIRST_PROOFS: u8 = 3;
/// The same after a message has come less often. A server that sends several copies may have dropped one.
const LATER_PROOFS: u8 = 64;

fn fingerprint(message: &Publish) -> u64 {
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

/// Counts the equal messages of a server that has overlapping filters without Subscription Identifiers.
///
/// Two copies of one message look like one copy each of two equal messages. A lost message does more harm than a doubled
/// one, so all pass until the server has shown that it sends a copy for each filter.
#[derive(Clone, Debug)]
pub struct Doubles {
    counted: BTreeMap<u64, Counted>,
    missing_proofs: u8,
}

#[derive(Clone, Debug)]
struct Counted {
    count: usize,
    filters: usize,
    quiet_ticks: u8,
    /// Whether all came within one tick. Otherwise a device may be repeating its value.
    is_burst: bool,
}

impl Default for Doubles {
    fn default() -> Self {
        Self { counted: BTreeMap::new(), missing_proofs: FIRST_PROOFS }
    }
}

impl Doubles {
    pub fn begin_connection(&mut self) {
        self.counted.clear();
    }

    /// Whether a new message that matches so many subscriptions is a further copy.
    pub fn is_copy(&mut self, message: &Publish, filters: usize) -> bool {
        if filters < 2 {
            return false;
        }
        let key = mix(name_hash(&message.topic)) ^ value_of(&message.payload);
        if self.counted.len() >= MAX_COUNTED && !self.counted.contains_key(&key) {
            return false;
        }
        let it = self.counted.entry(key).or_insert(Counted { count: 0, filters, quiet_ticks: 0, is_burst: true });
        let is_first = it.count.is_multiple_of(it.filters);
        it.count += 1;
        it.is_burst &= std::mem::take(&mut it.quiet_ticks) == 0;
        self.missing_proofs == 0 && !is_first
    }

    /// A second has passed.
    pub fn tick(&mut self) {
        let mut lacks_copy = false;
        self.counted.retain(|_, it| {
            it.quiet_ticks += 1;
            if it.quiet_ticks < COPY_TICKS {
                return true;
            }
            lacks_copy |= !it.count.is_multiple_of(it.filters);
            self.missing_proofs = self.missing_proofs.saturating_sub(u8::from(it.is_burst && it.count == it.filters));
            false
        });
        if lacks_copy {
            self.missing_proofs = LATER_PROOFS;
        }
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
