//! Topic aliases, in both directions (MQTT 5 §3.3.2.3.4).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Ending;
use crate::mqtt::codec::{Connect, PublishHead, ReasonCode};
use crate::rare::Rare;

/// Most aliases that the server sets on one connection, even if the client allows more.
const OUTBOUND_ALIASES: u16 = 32;
/// Longest topic that gets an alias, bytes. With `OUTBOUND_ALIASES` it bounds the memory of a connection's table.
const ALIASED_TOPIC_BYTES: usize = 1024;

/// The aliases that a client has set; CONNACK announced how many it may set.
#[derive(Debug)]
pub(super) struct InboundAliases {
    maximum: u16,
    /// Bytes of the table and its topics.
    bytes: u32,
    topics: Rare<Vec<Option<Arc<str>>>>,
}

impl InboundAliases {
    pub fn new(maximum: u16) -> Self {
        Self { maximum, bytes: 0, topics: Rare::default() }
    }

    pub fn bytes(&self) -> usize {
        self.bytes as usize
    }

    /// The topic of a PUBLISH with `alias`; sets the alias if `topic` is not empty.
    pub fn resolve(&mut self, alias: u16, topic: &str) -> Result<Arc<str>, Ending> {
        if alias == 0 || alias > self.maximum {
            return Err(Ending::with(
                ReasonCode::TOPIC_ALIAS_INVALID,
                "topic alias 0, or above the Topic Alias Maximum in CONNACK",
            ));
        }
        let slot = usize::from(alias) - 1;
        if topic.is_empty() {
            let known = self.topics.get(slot).cloned().flatten();
            return known.ok_or(Ending::with(
                ReasonCode::PROTOCOL_ERROR,
                "topic alias without a topic, and never set on this connection",
            ));
        }
        if self.topics.len() <= slot {
            self.bytes = self.bytes.saturating_add(((slot + 1 - self.topics.len()) * size_of::<Arc<str>>()) as u32);
            self.topics.made().resize(slot + 1, None);
        }
        if self.topics[slot].as_deref() != Some(topic) {
            let old = self.topics.made()[slot].replace(topic.into()).map_or(0, |old| old.len());
            self.bytes = self.bytes.saturating_sub(old as u32).saturating_add(topic.len() as u32);
        }
        Ok(self.topics[slot].clone().unwrap_or_else(|| topic.into()))
    }
}

/// The aliases that the server set towards a client: the first topics keep them as long as the connection lasts.
#[derive(Debug)]
pub(super) struct OutboundAliases {
    /// At most what the client's CONNECT allows (MQTT-3.1.2-26, MQTT-3.1.2-27).
    maximum: u16,
    known: Rare<BTreeMap<Box<str>, u16>>,
}

impl OutboundAliases {
    pub fn new(connect: &Connect) -> Self {
        let maximum = connect.properties.topic_alias_maximum.unwrap_or(0).min(OUTBOUND_ALIASES);
        Self { maximum, known: Rare::default() }
    }

    /// The same head with an alias: beside the topic the first time, in place of it from then on. `None` if the
    /// topic gets no alias.
    #[inline]
    pub fn shorten<'h>(&mut self, head: &PublishHead<'h>) -> Option<PublishHead<'h>> {
        if self.maximum == 0 { None } else { self.alias(head) }
    }

    fn alias<'h>(&mut self, head: &PublishHead<'h>) -> Option<PublishHead<'h>> {
        if let Some(&alias) = self.known.get(head.topic) {
            return Some(PublishHead { topic: "", topic_alias: Some(alias), ..*head });
        }
        let next = self.known.len() as u16 + 1;
        if next > self.maximum || head.topic.len() > ALIASED_TOPIC_BYTES {
            return None;
        }
        self.known.made().insert(head.topic.into(), next);
        Some(PublishHead { topic_alias: Some(next), ..*head })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::codec::{QoS, Version};

    #[test]
    fn the_first_topics_get_aliases_and_no_more_than_the_client_takes() {
        let mut connect = Connect::new(Version::V5, "c");
        connect.properties.topic_alias_maximum = Some(2);
        let mut aliases = OutboundAliases::new(&connect);
        let mut shorten = |topic: &'static str| {
            let head = PublishHead {
                dup: false,
                qos: QoS::AtMostOnce,
                retain: false,
                topic,
                packet_id: None,
                topic_alias: None,
                subscription_ids: &[],
                message_expiry: None,
            };
            let short = aliases.shorten(&head).unwrap_or(head);
            (short.topic.to_owned(), short.topic_alias)
        };
        assert_eq!(shorten("a"), ("a".into(), Some(1)));
        assert_eq!(shorten("b"), ("b".into(), Some(2)));
        assert_eq!(shorten("c"), ("c".into(), None));
        assert_eq!(shorten("a"), (String::new(), Some(1)));
        assert_eq!(shorten("b"), (String::new(), Some(2)));
    }

    #[test]
    fn sets_reuses_replaces_and_refuses() {
        let mut a = InboundAliases::new(2);
        assert_eq!(&*a.resolve(2, "x").expect("set"), "x");
        assert_eq!(&*a.resolve(2, "").expect("known"), "x");
        assert_eq!(&*a.resolve(2, "y").expect("replaced"), "y");
        assert_eq!(&*a.resolve(2, "").expect("known"), "y");
        assert_eq!(a.resolve(1, "").expect_err("unset").reason, ReasonCode::PROTOCOL_ERROR);
        assert_eq!(a.resolve(3, "x").expect_err("too high").reason, ReasonCode::TOPIC_ALIAS_INVALID);
    }
}
