//! The subscriptions of a link at one of its brokers. PURE.

use std::collections::BTreeMap;

use rookery_base::topics::{ParsedFilter, covers, overlap};
use rookery_broker::mqtt::codec::{
    Packet, PacketId, QoS, ReasonCode, RetainHandling, Suback, Subscribe, SubscribeFilter, Unsubscribe, Version,
};
use rookery_metadata::Side;

use super::splice::Terms;
use super::topics::Topics;

/// Most filters in one UNSUBSCRIBE. AWS IoT Core has this limit for SUBSCRIBE.
const FILTERS_IN_PACKET: usize = 8;
/// The packet identifiers of requests count down from these. No queue of this product uses them for a message.
const FIRST_SUBSCRIBE: u16 = u16::MAX;
const FIRST_UNSUBSCRIBE: u16 = u16::MAX - 1024;

#[derive(Clone, Debug)]
struct Wanted {
    filter: String,
    qos: QoS,
    /// Set if the server may send a message once more for another filter.
    id: Option<u32>,
}

#[derive(Debug)]
pub struct Subscriptions {
    wanted: Vec<Wanted>,
    /// Filters that the session may have, and should not.
    obsolete: Vec<String>,
    /// The index in `wanted` for each SUBSCRIBE that has no answer yet.
    pending: BTreeMap<PacketId, usize>,
    version: Version,
    /// Whether the link has other work if one subscription is forbidden.
    tolerates_refusal: bool,
    /// The highest QoS that the broker allows.
    pub allowed: QoS,
    /// The option No Local of the next request.
    pub no_local: bool,
}

impl Subscriptions {
    pub fn new(topics: &Topics, side: Side, terms: &Terms) -> Self {
        let sources = topics.sources(side);
        let mut wanted: Vec<Wanted> = Vec::new();
        for source in sources {
            // Other servers may send a copy for each filter. Only the first copy passes, so all need the same QoS.
            let rivals = sources.iter().filter(|other| !terms.is_rookery && overlap(&other.filter, &source.filter));
            let qos = rivals.fold(source.qos, |qos, other| qos.max(other.qos)).min(terms.max_qos);
            let new = Wanted { filter: source.filter.clone(), qos, id: None };
            if !wanted.iter().any(|old| old.replaces(&new)) {
                wanted.retain(|old| !new.replaces(old));
                wanted.push(new);
            }
        }
        if terms.has_subscription_ids && !terms.is_rookery {
            for at in 0..wanted.len() {
                let overlapping = wanted.iter().filter(|other| overlap(&other.filter, &wanted[at].filter)).count();
                wanted[at].id = (overlapping > 1).then_some(at as u32 + 1);
            }
        }
        let known = topics.former[side as usize].iter().chain(sources.iter().map(|it| &it.filter));
        let obsolete = known.filter(|filter| wanted.iter().all(|it| it.filter != **filter)).cloned().collect();
        Self {
            tolerates_refusal: wanted.len() > 1,
            wanted,
            obsolete,
            pending: BTreeMap::new(),
            version: terms.version,
            allowed: terms.max_qos,
            no_local: true,
        }
    }

    /// The packets that subscribe, or subscribe again. Only while [`Subscriptions::are_settled`].
    pub fn request(&mut self, retain_handling: RetainHandling) -> Vec<Packet> {
        let ids = |first| (1..=first).rev().filter_map(PacketId::new);
        let mut packets = Vec::new();
        for ((at, wanted), packet_id) in self.wanted.iter().enumerate().zip(ids(FIRST_SUBSCRIBE)) {
            let plain = SubscribeFilter::new(&wanted.filter, wanted.qos);
            let filters =
                vec![SubscribeFilter { no_local: self.no_local, retain_as_published: true, retain_handling, ..plain }];
            let subscribe = Subscribe { packet_id, filters, subscription_id: wanted.id, user_properties: Vec::new() };
            packets.push(Packet::Subscribe(subscribe));
            self.pending.insert(packet_id, at);
        }
        // Last, so that a topic which an old and a new filter match is never without a subscription.
        for (filters, packet_id) in
            std::mem::take(&mut self.obsolete).chunks(FILTERS_IN_PACKET).zip(ids(FIRST_UNSUBSCRIBE))
        {
            let unsubscribe = Unsubscribe { packet_id, filters: filters.to_vec(), user_properties: Vec::new() };
            packets.push(Packet::Unsubscribe(unsubscribe));
        }
        packets
    }

    /// Returns a warning if the link goes on without this subscription.
    ///
    /// # Errors
    /// The broker refuses it, and the link must try again.
    pub fn on_answer(&mut self, answer: &Suback) -> Result<Option<String>, String> {
        let Some(wanted) = self.pending.remove(&answer.packet_id).map(|at| &self.wanted[at]) else { return Ok(None) };
        let reason = answer.reasons.first().copied().unwrap_or(ReasonCode::UNSPECIFIED_ERROR);
        if let Some(granted) = QoS::from_u8(reason.value()) {
            if granted < wanted.qos {
                self.allowed = self.allowed.min(granted);
            }
            return Ok(None);
        }
        let is_final = self.version == Version::V311
            || matches!(
                reason,
                ReasonCode::NOT_AUTHORIZED
                    | ReasonCode::TOPIC_FILTER_INVALID
                    | ReasonCode::WILDCARD_SUBSCRIPTIONS_NOT_SUPPORTED
            );
        let what = format!("it refused the subscription to {:?}: {reason}", wanted.filter);
        if is_final && self.tolerates_refusal { Ok(Some(what)) } else { Err(what) }
    }

    /// Whether each SUBSCRIBE has its answer.
    pub fn are_settled(&self) -> bool {
        self.pending.is_empty()
    }
}

impl Wanted {
    fn replaces(&self, other: &Self) -> bool {
        self.qos >= other.qos && covers(&self.filter, &ParsedFilter { share: None, filter: &other.filter })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::links::splice::tests::terms;
    use crate::links::topics::tests::topics;

    fn requests(topics: &Topics, terms: &Terms) -> Vec<String> {
        let shown = |packet| match packet {
            Packet::Subscribe(it) => {
                format!("{} {} {:?}", it.filters[0].filter, it.filters[0].qos as u8, it.subscription_id)
            }
            Packet::Unsubscribe(it) => format!("not {}", it.filters.join(" ")),
            other => panic!("{other:?}"),
        };
        Subscriptions::new(topics, Side::Remote, terms).request(RetainHandling::Never).into_iter().map(shown).collect()
    }

    #[test]
    fn overlapping_filters_are_merged_or_numbered() {
        let mut topics = topics(&["a/b in 1", "a/# in 0", "b/+/c in 0", "b/b/+ in 2", "c in 2", "d out 1"]);
        topics.former[1].push("old".into());
        let server = Terms { max_qos: QoS::AtLeastOnce, ..terms("b") };
        let expected = ["a/# 1 None", "b/+/c 1 Some(2)", "b/b/+ 1 Some(3)", "c 1 None", "not old a/b"];
        assert_eq!(requests(&topics, &server), expected);
        let expected = ["a/b 1 None", "a/# 0 None", "b/+/c 0 None", "b/b/+ 2 None", "c 2 None", "not old"];
        assert_eq!(requests(&topics, &Terms { is_rookery: true, ..terms("b") }), expected);
    }

    #[test]
    fn one_forbidden_filter_does_not_stop_the_others() {
        let answered = |rules: &[&str], reason| {
            let mut all = Subscriptions::new(&topics(rules), Side::Remote, &terms("b"));
            all.request(RetainHandling::Never);
            all.on_answer(&Suback { packet_id: PacketId::MAX, reasons: vec![reason], properties: <_>::default() })
        };
        assert!(matches!(answered(&["a in 1", "b in 1"], ReasonCode::NOT_AUTHORIZED), Ok(Some(_))));
        assert!(answered(&["a in 1", "b in 1"], ReasonCode::QUOTA_EXCEEDED).is_err());
        assert!(answered(&["a in 1"], ReasonCode::NOT_AUTHORIZED).is_err());
    }
}
