//! The user properties that Rookery itself sets and reads. Clients can send and copy any property, so each of these has
//! a rule that tells Rookery's own from a copy.
//!
//! | property | set by | seen by | a client's copy |
//! | --- | --- | --- | --- |
//! | [`STAMP`], [`LONG_STAMP`] | the publisher's worker, as the first property | push subscriptions | is behind the real one |
//! | [`POSITION`] | the subscriber's worker, as the last property | streams, hubs, replays, push subscriptions | is before the real one |
//! | [`CLAIM`] | the worker, in CONNACK | a hub's task | is never read |
//! | [`LINK`] | any client, in CONNECT | its worker | affects only that client |
//! | [`VIA`], [`VIA_OF`] | links | everybody, since they must pass other brokers | does not fit its message |
//! | [`SUBSCRIPTION`] | push subscriptions, in dead letters | everybody | is replaced in a dead letter |
//!
//! A message with [`VIA`] or [`SUBSCRIPTION`] gets some more room in the queue of a slow subscriber. A copy gains only that.

use rookery_base::topics::{mix, name_hash};

use crate::mqtt::codec::{Forwardable, Publish};

/// Has the client ID of a message's publisher. See [`stamp`](super::stamp).
pub const STAMP: &str = "rookery-stamp";
/// Replaces [`STAMP`] if more than the client ID is needed.
pub const LONG_STAMP: &str = "rookery-ident";
/// Has a message's position in its queue. For a push subscription, a dot and the time when it was first queued follow.
pub const POSITION: &str = "rookery-position";
/// In the CONNACK for a hub's task, if its session has a queue in its shard: the session's ID, a dot, and the epoch of the
/// claim.
pub const CLAIM: &str = "rookery-claim";
/// Says that a CONNECT comes from a link. With the value `2`, the client gets all queued messages with QoS 2. In CONNACK,
/// it has the broker's ID.
pub const LINK: &str = "rookery-link";
/// Names a broker that the message has left by a link. A message has one for each link.
pub const VIA: &str = "rookery-via";
/// Says to which message the [`VIA`] properties belong: their number, and hashes of the topic and of the payload. A
/// hash of the topic before the last link may follow.
pub const VIA_OF: &str = "rookery-via-of";
/// Names the push subscription that has given up on a message.
pub const SUBSCRIPTION: &str = "rookery-subscription";

/// Begins the topics of the retained messages that links write for themselves. No hook is asked about those, and
/// they go to disk at once, although they have QoS 0.
pub const LINK_NOTES: &str = "$link/conflicts/";

/// Most links that one message may pass.
const MAX_HOPS: usize = 8;
/// The value of a [`VIA`] that counts as a hop, but names no broker.
const UNNAMED: &str = "-";
/// A longer payload is identified by this many bytes and its length.
pub const HASHED_BYTES: usize = 4096;

/// Whether these are the properties of a message that a link has brought, or of a push subscription's dead letter.
#[cold]
pub(super) fn are_of_moved_message(properties: Forwardable<'_>) -> bool {
    const USER_PROPERTY: u8 = 0x26;
    [VIA, SUBSCRIPTION].into_iter().any(|name| {
        let head = [USER_PROPERTY, 0, name.len() as u8];
        let is_name = |bytes: &[u8]| bytes.strip_prefix(&head) == Some(name.as_bytes());
        properties.parts().iter().any(|part| part.windows(head.len() + name.len()).any(is_name))
    })
}

/// Identifies a payload. All releases must compute the same value.
pub fn payload_hash(payload: &[u8]) -> u64 {
    payload[..payload.len().min(HASHED_BYTES)].chunks(8).fold(mix(payload.len() as u64), |hash, chunk| {
        mix(hash ^ chunk.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)))
    })
}

/// The brokers that a message has left by links.
#[derive(Debug)]
pub struct Route {
    left: Vec<String>,
    payload: u32,
    /// See [`Route::remember_topic`]: what the last link has stored, and what the next one stores.
    former_topic: Option<u32>,
    topic: Option<u32>,
}

impl Route {
    /// Takes the route out of a message that a link has received.
    ///
    /// A reply may have the route of its request, and differs from it in topic and payload. If only one of these differs,
    /// a hook or another bridge may have changed the message. Then its hops still count, so that a loop ends.
    pub fn take(message: &mut Publish) -> Self {
        let payload = payload_hash(&message.payload) as u32;
        let mut left = Vec::new();
        let mut owner = String::new();
        message.properties.user_properties.retain_mut(|(name, value)| {
            match name.as_str() {
                VIA => left.push(std::mem::take(value)),
                VIA_OF => owner = std::mem::take(value),
                _ => return true,
            }
            false
        });
        let mut numbers = owner.split('.').map_while(|it| u32::from_str_radix(it, 16).ok());
        let mut former_topic = None;
        // A link of 0.2.0 adds a hop and leaves the hashes as they were.
        if let [Some(hops), Some(old_topic), Some(old_payload), former] = [(); 4].map(|()| numbers.next())
            && hops as usize == left.len()
        {
            former_topic = former;
            match (old_topic == name_hash(&message.topic) as u32, old_payload == payload) {
                (true, true) => {}
                (false, false) => left.clear(),
                _ => left.fill(UNNAMED.to_owned()),
            }
        }
        Self { left, payload, former_topic, topic: None }
    }

    /// Whether the message may go from the broker named `from` to the one named `to`.
    pub fn allows(&self, from: &str, to: &str) -> bool {
        self.left.len() < MAX_HOPS && self.left.iter().all(|broker| broker != from && broker != to)
    }

    /// Whether the last link has brought the message from this broker.
    pub fn comes_from(&self, broker: &str) -> bool {
        self.left.last().is_some_and(|last| last == broker)
    }

    /// Stores the topic that the message has before this link renames it, for [`Route::had_other_topic`].
    pub fn remember_topic(&mut self, topic: &str) {
        self.topic = Some(name_hash(topic) as u32);
    }

    /// Whether the last link is known to have got the message with this topic.
    pub fn had_topic(&self, topic: &str) -> bool {
        self.former_topic == Some(name_hash(topic) as u32)
    }

    /// Whether the last link is known to have got the message with another topic than this.
    pub fn had_other_topic(&self, topic: &str) -> bool {
        self.former_topic.is_some_and(|former| former != name_hash(topic) as u32)
    }

    /// The message begins a new way, on which it may return to the brokers that it has left.
    pub fn clear(&mut self) {
        self.left.clear();
    }

    /// Puts the route back with the broker `from`. The message has the topic for its destination.
    pub fn put(self, message: &mut Publish, from: &str) {
        let mut owner = format!("{:x}.{:x}.{:x}", self.left.len() + 1, name_hash(&message.topic) as u32, self.payload);
        if let Some(topic) = self.topic {
            owner = format!("{owner}.{topic:x}");
        }
        let hops = self.left.into_iter().chain([from.to_owned()]).map(|broker| (VIA.to_owned(), broker));
        message.properties.user_properties.extend(hops.chain([(VIA_OF.to_owned(), owner)]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request() -> Publish {
        Publish { topic: "request".into(), payload: "question".into(), ..Publish::default() }
    }

    fn passes(message: &mut Publish, from: &str, to: &str) -> bool {
        let mut sent = message.clone();
        let route = Route::take(&mut sent);
        let is_allowed = route.allows(from, to);
        if is_allowed {
            route.put(&mut sent, from);
            *message = sent;
        }
        is_allowed
    }

    #[test]
    fn a_message_returns_to_no_broker_and_passes_eight_links_at_most() {
        let mut message = request();
        let hops = [("a", "b"), ("b", "a"), ("b", "c"), ("c", "a"), ("a", "d")];
        assert_eq!(hops.map(|(from, to)| passes(&mut message, from, to)), [true, false, true, false, false]);
        assert_eq!((0..20).filter(|n| passes(&mut message, &n.to_string(), "z")).count(), MAX_HOPS - 2);
    }

    #[test]
    fn replies_that_copy_the_properties_of_their_requests_are_no_loop() {
        let mut message = request();
        for (turn, [from, to]) in [["a", "b"], ["b", "a"]].into_iter().cycle().take(3 * MAX_HOPS).enumerate() {
            assert!(passes(&mut message, from, to), "turn {turn}");
            message.topic = format!("to/{from}");
            message.payload = turn.to_string().into();
        }
    }

    #[test]
    fn a_loop_that_changes_the_topic_ends() {
        let mut message = request();
        let rounds = (0..20).take_while(|_| {
            message.topic.insert_str(0, "again/");
            passes(&mut message, "a", "b")
        });
        assert_eq!(rounds.count(), MAX_HOPS);
    }

    #[test]
    fn the_names_hold_after_a_link_of_0_2_0_has_changed_the_topic() {
        let mut message = request();
        assert!(passes(&mut message, "a", "b"));
        message.topic = "renamed".into();
        message.properties.user_properties.push((VIA.into(), "b".into()));
        assert!(!passes(&mut message, "c", "a"));
    }
}
