//! Which messages a link carries, and what they are called at the other broker. PURE.

use rookery_base::topics::matches;
use rookery_broker::mqtt::codec::{Publish, QoS, RetainHandling, SubscribeFilter};
use rookery_metadata::{Direction, LinkTraffic};

/// The user property that a message gets for each broker which it has left by a link.
const VIA: &str = "rookery-via";
/// Most links that one message may pass.
const MAX_HOPS: usize = 8;

/// One of a link's brokers. As a number, it is the index in a pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The broker that owns the link.
    Local,
    Remote,
}

impl Side {
    pub const BOTH: [Self; 2] = [Self::Local, Self::Remote];

    pub fn other(self) -> Self {
        if self == Self::Local { Self::Remote } else { Self::Local }
    }

    /// For the link's owner.
    pub fn name(self) -> &'static str {
        if self == Self::Local { "this broker" } else { "the other broker" }
    }
}

/// The topics of a link.
#[derive(Clone, Debug)]
pub struct Topics {
    prefixes: [String; 2],
    /// The whole filter at each side from which the link carries messages.
    filters: [Option<String>; 2],
    /// The QoS that the link's owner wants.
    pub qos: QoS,
}

impl Topics {
    pub fn of(traffic: &LinkTraffic) -> Self {
        let LinkTraffic { filter, direction, local_prefix, remote_prefix, qos } = traffic;
        let filters = [(local_prefix, Direction::In), (remote_prefix, Direction::Out)]
            .map(|(prefix, unused_by)| (*direction != unused_by).then(|| format!("{prefix}{filter}")));
        let qos = QoS::from_u8(*qos).unwrap_or(QoS::ExactlyOnce);
        Self { prefixes: [local_prefix.clone(), remote_prefix.clone()], filters, qos }
    }

    /// The filter at `side`, if the link carries messages from there.
    pub fn filter(&self, side: Side) -> Option<&str> {
        self.filters[side as usize].as_deref()
    }

    /// The link's subscription at `side`.
    pub fn subscription(&self, side: Side) -> Option<SubscribeFilter> {
        let (plain, retain_handling) = (SubscribeFilter::new(self.filter(side)?, self.qos), RetainHandling::Never);
        Some(SubscribeFilter { no_local: true, retain_as_published: true, retain_handling, ..plain })
    }

    /// What a topic of `from` is called at the other side.
    fn rename(&self, from: Side, topic: &str) -> Option<String> {
        let [old, new] = [from, from.other()].map(|side| self.prefixes[side as usize].as_str());
        let renamed = match topic.strip_prefix(old) {
            _ if !matches(self.filter(from)?, topic) => return None,
            Some(rest) => [new, rest].concat(),
            // `site/#` also matches `site`.
            None => new.strip_suffix('/')?.to_owned(),
        };
        Some(renamed).filter(|it| !it.is_empty())
    }

    /// Gives a message of `from` its topics at the other side. Returns `false` if it has none there.
    pub fn translate(&self, from: Side, message: &mut Publish) -> bool {
        let Some(topic) = self.rename(from, &message.topic) else { return false };
        message.topic = topic;
        // Only if this link will carry the response back.
        if let Some(response) =
            message.properties.response_topic.as_mut().filter(|_| self.filter(from.other()).is_some())
            && let Some(renamed) = self.rename(from, response)
        {
            *response = renamed;
        }
        true
    }
}

/// Notes in a message that it leaves the broker named `from` for the one named `to`. Returns `false` if it must stay,
/// because it has left one of them before, or has passed too many links.
pub fn add_hop(message: &mut Publish, from: &str, to: &str) -> bool {
    let properties = &mut message.properties.user_properties;
    let left = || properties.iter().filter(|(name, _)| name == VIA).map(|(_, broker)| broker);
    let is_new = left().count() < MAX_HOPS && left().all(|broker| broker != from && broker != to);
    properties.extend(is_new.then(|| (VIA.to_owned(), from.to_owned())));
    is_new
}

#[cfg(test)]
pub mod tests {
    use super::*;

    pub fn topics(filter: &str, direction: Direction, [local, remote]: [&str; 2]) -> Topics {
        let (filter, local_prefix, remote_prefix) = (filter.into(), local.into(), remote.into());
        Topics::of(&LinkTraffic { filter, direction, local_prefix, remote_prefix, qos: 2 })
    }

    #[test]
    fn one_prefix_replaces_the_other() {
        let both = topics("#", Direction::Both, ["here/", "sites/7/"]);
        let renamed = ["here/a/b", "here/", "here", "herein", "a"].map(|topic| both.rename(Side::Local, topic));
        assert_eq!(
            renamed.each_ref().map(Option::as_deref),
            [Some("sites/7/a/b"), Some("sites/7/"), Some("sites/7"), None, None]
        );
        assert_eq!(both.rename(Side::Remote, "sites/7/a").as_deref(), Some("here/a"));
        let out = topics("#", Direction::Out, ["here/", ""]);
        assert_eq!(
            [out.rename(Side::Local, "here"), out.rename(Side::Local, "here/"), out.rename(Side::Remote, "a")],
            [None, None, None]
        );
    }

    #[test]
    fn a_response_topic_is_renamed_if_the_response_comes_back_by_the_link() {
        for (direction, response, there) in
            [(Direction::Both, "t/r", "far/t/r"), (Direction::Both, "r", "r"), (Direction::Out, "t/r", "t/r")]
        {
            let mut message = Publish { topic: "t/1".into(), ..Publish::default() };
            message.properties.response_topic = Some(response.into());
            assert!(topics("t/+", direction, ["", "far/"]).translate(Side::Local, &mut message));
            assert_eq!((&*message.topic, message.properties.response_topic.as_deref()), ("far/t/1", Some(there)));
        }
    }

    #[test]
    fn a_message_returns_to_no_broker_and_passes_eight_links_at_most() {
        let mut message = Publish::default();
        let passed = [("a", "b"), ("b", "a"), ("b", "c"), ("c", "a"), ("a", "d")]
            .map(|(from, to)| add_hop(&mut message, from, to));
        assert_eq!(passed, [true, false, true, false, false]);
        assert_eq!((0..20).filter(|n| add_hop(&mut message, &n.to_string(), "z")).count(), MAX_HOPS - 2);
    }
}
