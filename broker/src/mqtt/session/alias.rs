//! Topic aliases, in both directions (MQTT 5 §3.3.2.3.4).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Ending;
use crate::mqtt::codec::{Connect, PublishHead, ReasonCode};
use crate::rare::{Empty, Rare};

/// Most aliases that the server sets on one connection, even if the client allows more.
const OUTBOUND_ALIASES: u16 = 32;
/// Longest topic that gets an alias, bytes.
const ALIASED_TOPIC_BYTES: usize = 1024;
/// Most bytes of all topics that get an alias on one connection. No budget counts them.
const OUTBOUND_BYTES: usize = 4 << 10;

/// The aliases of one connection.
#[derive(Debug)]
pub(super) struct Aliases {
    /// How many the client may set, as CONNACK has announced.
    inbound_maximum: u16,
    /// At most what the client's CONNECT allows (MQTT-3.1.2-26, MQTT-3.1.2-27).
    outbound_maximum: u16,
    tables: Rare<Tables>,
}

#[derive(Debug, Default)]
struct Tables {
    inbound: Vec<Option<Arc<str>>>,
    /// Bytes of `inbound` and its topics.
    inbound_bytes: usize,
    /// The first topics keep their aliases as long as the connection lasts.
    outbound: BTreeMap<Box<str>, u16>,
}

impl Empty for Tables {
    const EMPTY: &'static Self = &Self { inbound: Vec::new(), inbound_bytes: 0, outbound: BTreeMap::new() };
}

impl Aliases {
    pub fn new(connect: &Connect, inbound_maximum: u16) -> Self {
        let outbound_maximum = connect.properties.topic_alias_maximum.unwrap_or(0).min(OUTBOUND_ALIASES);
        Self { inbound_maximum, outbound_maximum, tables: Rare::default() }
    }

    /// Bytes of the aliases that the client has set.
    pub fn inbound_bytes(&self) -> usize {
        self.tables.inbound_bytes
    }

    /// The topic of a PUBLISH with `alias`; sets the alias if `topic` is not empty.
    pub fn resolve(&mut self, alias: u16, topic: &str) -> Result<Arc<str>, Ending> {
        if alias == 0 || alias > self.inbound_maximum {
            return Err(Ending::with(
                ReasonCode::TOPIC_ALIAS_INVALID,
                "topic alias 0, or above the Topic Alias Maximum in CONNACK",
            ));
        }
        let slot = usize::from(alias) - 1;
        if topic.is_empty() {
            let known = self.tables.inbound.get(slot).cloned().flatten();
            return known.ok_or(Ending::with(
                ReasonCode::PROTOCOL_ERROR,
                "topic alias without a topic, and never set on this connection",
            ));
        }
        let Tables { inbound, inbound_bytes, .. } = self.tables.made();
        if inbound.len() <= slot {
            *inbound_bytes += (slot + 1 - inbound.len()) * size_of::<Arc<str>>();
            inbound.resize(slot + 1, None);
        }
        if inbound[slot].as_deref() != Some(topic) {
            *inbound_bytes += topic.len();
            *inbound_bytes -= inbound[slot].replace(topic.into()).map_or(0, |old| old.len());
        }
        Ok(inbound[slot].clone().unwrap_or_else(|| topic.into()))
    }

    /// The same head with an alias: beside the topic the first time, in place of it from then on. `None` if the
    /// topic gets no alias.
    #[inline]
    pub fn shorten<'h>(&mut self, head: &PublishHead<'h>) -> Option<PublishHead<'h>> {
        if self.outbound_maximum == 0 { None } else { self.alias(head) }
    }

    fn alias<'h>(&mut self, head: &PublishHead<'h>) -> Option<PublishHead<'h>> {
        if let Some(&alias) = self.tables.outbound.get(head.topic) {
            return Some(PublishHead { topic: "", topic_alias: Some(alias), ..*head });
        }
        let next = self.tables.outbound.len() as u16 + 1;
        if next > self.outbound_maximum || head.topic.len() > ALIASED_TOPIC_BYTES {
            return None;
        }
        if self.tables.outbound.keys().map(|topic| topic.len()).sum::<usize>() + head.topic.len() > OUTBOUND_BYTES {
            return None;
        }
        self.tables.made().outbound.insert(head.topic.into(), next);
        Some(PublishHead { topic_alias: Some(next), ..*head })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::codec::{QoS, Version};

    fn head(topic: &str) -> PublishHead<'_> {
        PublishHead {
            dup: false,
            qos: QoS::AtMostOnce,
            retain: false,
            topic,
            packet_id: None,
            topic_alias: None,
            subscription_ids: &[],
            message_expiry: None,
        }
    }

    #[test]
    fn the_first_topics_get_aliases_and_no_more_than_the_client_takes() {
        let mut connect = Connect::new(Version::V5, "c");
        connect.properties.topic_alias_maximum = Some(2);
        let mut aliases = Aliases::new(&connect, 0);
        let mut shorten = |topic: &'static str| {
            let head = head(topic);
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
    fn long_topics_get_fewer_aliases() {
        let mut connect = Connect::new(Version::V5, "c");
        connect.properties.topic_alias_maximum = Some(100);
        let mut aliases = Aliases::new(&connect, 0);
        let aliased = (0..100).filter(|n| aliases.shorten(&head(&format!("{n:1000}"))).is_some());
        assert_eq!(aliased.count(), 4);
    }

    #[test]
    fn sets_reuses_replaces_and_refuses() {
        let mut a = Aliases::new(&Connect::new(Version::V5, "c"), 2);
        assert_eq!(&*a.resolve(2, "x").expect("set"), "x");
        assert_eq!(&*a.resolve(2, "").expect("known"), "x");
        assert_eq!(&*a.resolve(2, "y").expect("replaced"), "y");
        assert_eq!(&*a.resolve(2, "").expect("known"), "y");
        assert_eq!(a.resolve(1, "").expect_err("unset").reason, ReasonCode::PROTOCOL_ERROR);
        assert_eq!(a.resolve(3, "x").expect_err("too high").reason, ReasonCode::TOPIC_ALIAS_INVALID);
    }
}
