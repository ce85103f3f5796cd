//! Compares what clients have seen at mosquitto and at its import.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use rookery_base::topics::{matches, overlap};
use rookery_broker::mqtt::codec::{QoS, Version};

use super::Outcome;
use super::differences::Difference;
use super::play::{Arrival, Record};
use super::probes::{DELIVERED, DISCONNECTED, DROPPED, Probe};
use super::setup::*;

/// A message on its way over one bridge.
struct Hop<'a> {
    bridge: &'a Bridge,
    way: Way,
    /// Its topic where it begins.
    topic: String,
}

/// The direct way of a message to a broker.
struct Path<'a> {
    hops: Vec<Hop<'a>>,
    /// Its topic there.
    topic: String,
}

/// One message and one client.
struct Delivery<'a> {
    setup: &'a Setup,
    message: &'a Message,
    receiver: &'a Device,
    path: Option<Path<'a>>,
    /// What the client has got with Rookery.
    imported: &'a [Arrival],
}

pub struct Comparison<'a> {
    setup: &'a Setup,
    met: BTreeSet<Difference>,
    faults: Vec<String>,
}

/// The keys whose values differ.
fn unequal<'a, K: Ord, V: PartialEq>(
    original: &'a BTreeMap<K, V>,
    imported: &'a BTreeMap<K, V>,
) -> impl Iterator<Item = (&'a K, Option<&'a V>, Option<&'a V>)> {
    let keys = BTreeSet::from_iter(original.keys().chain(imported.keys()));
    keys.into_iter().map(|key| (key, original.get(key), imported.get(key))).filter(|(_, one, other)| one != other)
}

fn last_level(topic: &str) -> &str {
    topic.rsplit('/').next().unwrap_or_default()
}

impl Hop<'_> {
    fn is_cancelled(&self) -> bool {
        self.way == Way::In && self.bridge.matching(self.way, &self.topic).iter().all(|rule| self.bridge.cancels(rule))
    }

    /// The difference by which Rookery may queue the message during the outage, although mosquitto does not.
    fn queues_more(&self, setup: &Setup) -> Option<Difference> {
        let keeps_session =
            self.bridge.version == Version::V5 && !self.bridge.cleansession && setup.outage == Outage::Partition;
        if self.way == Way::In && keeps_session {
            return Some(Difference::KeptSession);
        }
        self.has_overlapping_rule().then_some(Difference::Overlap)
    }

    fn has_overlapping_rule(&self) -> bool {
        let overlapping = |rule: &Rule| {
            let filter = rule.source_filter(self.way);
            self.bridge.rules_for(self.way).filter(|other| overlap(&other.source_filter(self.way), &filter)).count()
        };
        self.bridge.matching(self.way, &self.topic).into_iter().any(|rule| overlapping(rule) > 1)
    }
}

impl Delivery<'_> {
    fn direct_topic(&self) -> Option<&str> {
        self.path.as_ref().map(|path| &*path.topic)
    }

    fn without_echo(&self, arrivals: &[Arrival]) -> Vec<Arrival> {
        // A client that was offline may get only the echo.
        let was_offline = self.receiver.sleeps && self.message.round == Round::Outage;
        let stays = |topic: &str| {
            Some(topic) == self.direct_topic() && !was_offline || self.imported.iter().any(|it| it.topic == topic)
        };
        // The echo may have a lower QoS, so the last arrival of each topic stays.
        let by_topic = BTreeMap::from_iter(arrivals.iter().filter(|it| stays(&it.topic)).map(|it| (&it.topic, it)));
        by_topic.into_values().cloned().collect()
    }

    /// The arrivals after `difference`. `None` if it does not apply.
    fn with(&self, difference: Difference, arrivals: &[Arrival]) -> Option<Vec<Arrival>> {
        let Path { hops, topic } = self.path.as_ref()?;
        let is_sent_out = hops.last().is_some_and(|hop| hop.way == Way::Out);
        let is_in_outage = self.message.round == Round::Outage;
        let max_qos = self.setup.limits.max_qos;
        let with_qos = |change: &dyn Fn(u8) -> u8| {
            Vec::from_iter(arrivals.iter().map(|it| Arrival { qos: change(it.qos), ..it.clone() }))
        };
        let is_one_better_copy = matches!(self.imported, [one] if one.topic == *topic
            && arrivals.iter().all(|it| it.topic == one.topic && it.qos <= one.qos));
        let is_queued_by = |it| is_in_outage && hops.iter().any(|hop| hop.queues_more(self.setup) == Some(it));
        let gets_one_copy = match difference {
            Difference::BridgeQos
                if is_sent_out && is_in_outage && max_qos == QoS::AtMostOnce && self.imported.is_empty() =>
            {
                return Some(Vec::new());
            }
            Difference::BridgeQos if is_sent_out => return Some(with_qos(&|qos| qos.min(max_qos as u8))),
            Difference::RaisedQos if is_sent_out => return Some(with_qos(&|qos| if qos == 1 { 2 } else { qos })),
            Difference::CancelledRule => arrivals.is_empty() && hops.iter().any(Hop::is_cancelled),
            Difference::KeptSession => arrivals.is_empty() && is_queued_by(difference),
            Difference::Overlap if arrivals.is_empty() => is_in_outage && hops.iter().any(Hop::has_overlapping_rule),
            Difference::Overlap => {
                let filters = self.receiver.filters.iter().filter(|(filter, _)| matches(filter, topic));
                filters.count() > 1 || hops.iter().any(Hop::has_overlapping_rule)
            }
            _ => false,
        };
        (gets_one_copy && is_one_better_copy).then(|| self.imported.to_vec())
    }
}

impl<'a> Comparison<'a> {
    pub fn new(setup: &'a Setup) -> Self {
        Self { setup, met: BTreeSet::new(), faults: Vec::new() }
    }

    /// Returns the allowed differences that occurred.
    pub fn run(mut self, original: &Record, imported: &Record) -> Outcome<Vec<Difference>> {
        let setup = self.setup;
        for (what, one, other) in unequal(&original.answers, &imported.answers) {
            self.fault(what, &one, &other);
        }
        for (probe, one, other) in unequal(&original.probes, &imported.probes) {
            match self.of_probe(probe, one.map_or("", String::as_str), other.map_or("", String::as_str)) {
                Some(difference) => _ = self.met.insert(difference),
                None => self.fault(&format!("{probe:?}"), &one, &other),
            }
        }
        for (&(number, client), one, other) in unequal(&original.arrivals, &imported.arrivals) {
            let message = &setup.messages[number];
            let receiver = &setup.clients[client];
            if !self.are_arrivals_allowed(message, receiver, [one, other].map(|it| it.cloned().unwrap_or_default())) {
                let what = format!("message {number} from {:?}, {message:?}\n  at {receiver:?}", setup.origin(message));
                self.fault(&what, &one, &other);
            }
        }
        for ((client, topic), one, other) in unequal(&original.retained, &imported.retained) {
            let receiver = &setup.clients[*client];
            let writes = setup.messages.iter().enumerate().filter(|(_, it)| last_level(&it.topic) == last_level(topic));
            let writes = Vec::from_iter(writes);
            match self.of_retained(receiver.place, topic, &writes, [one, other].map(|it| it?.parse().ok())) {
                Some(difference) => _ = self.met.insert(difference),
                None => self.fault(&format!("retained {topic} at {receiver:?}\n  after {writes:?}"), &one, &other),
            }
        }
        if self.faults.is_empty() { Ok(self.met.into_iter().collect()) } else { Err(self.faults.join("\n")) }
    }

    fn fault(&mut self, what: &str, original: &impl Debug, imported: &impl Debug) {
        self.faults.push(format!("{what}\n  mosquitto: {original:?}\n  Rookery:   {imported:?}"));
    }

    fn of_probe(&self, probe: &Probe, original: &str, imported: &str) -> Option<Difference> {
        let limits = &self.setup.limits;
        match probe {
            Probe::Takeover if original == "admitted" => Some(Difference::Takeover),
            Probe::TopicAliases if limits.max_topic_alias.is_none() && imported == "64" => Some(Difference::Defaults),
            Probe::Publish { bytes, .. } if original == DROPPED => {
                let most = limits.max_packet_size.unwrap_or(usize::MAX).min(limits.message_size_limit? + 4096);
                (imported == if *bytes < most { DELIVERED } else { DISCONNECTED }).then_some(Difference::MessageSize)
            }
            _ => None,
        }
    }

    /// `None` if the rules do not lead there.
    fn path(&self, message: &Message, to: Place) -> Option<Path<'a>> {
        let from = self.setup.origin(message);
        let mut path = Path { hops: Vec::new(), topic: message.topic.clone() };
        for (place, way) in [(from, Way::In), (to, Way::Out)] {
            if let Place::Server(at) = place
                && from != to
            {
                let bridge = &self.setup.bridges[at];
                let renamed = bridge.rename(way, &path.topic)?;
                path.hops.push(Hop { bridge, way, topic: std::mem::replace(&mut path.topic, renamed) });
            }
        }
        Some(path)
    }

    /// Whether mosquitto takes the message back over a bridge that it has passed. Only a server that does not know its
    /// client for a bridge sends new messages back. Each new subscription brings the retained ones.
    fn comes_back(&self, message: &Message) -> bool {
        let places = (0..self.setup.bridges.len()).map(Place::Server).chain([Place::Site]);
        places.filter_map(|place| self.path(message, place)).any(|path| {
            path.hops.last().is_some_and(|Hop { bridge, way, .. }| {
                let is_plain_client = bridge.version == Version::V311 && !bridge.try_private && *way == Way::Out;
                (message.retain || is_plain_client) && bridge.rename(way.back(), &path.topic).is_some()
            })
        })
    }

    /// Whether the allowed differences explain why the client got other messages from Rookery than from mosquitto.
    fn are_arrivals_allowed(&mut self, message: &Message, receiver: &Device, both: [Vec<Arrival>; 2]) -> bool {
        let [mut expected, imported] = both.map(|mut arrivals| {
            if message.retain {
                // Each copy of the retained messages brings this one again, with the QoS of some subscription.
                arrivals = Vec::from_iter(BTreeSet::from_iter(arrivals.into_iter().map(|it| Arrival { qos: 0, ..it })));
            }
            arrivals.sort();
            arrivals
        });
        let path = self.path(message, receiver.place);
        if expected != imported && message.retain && self.comes_back(message) {
            // Under another name, it comes back whenever mosquitto copies retained messages.
            let count = expected.len();
            expected.retain(|it| path.as_ref().is_some_and(|path| path.topic == it.topic));
            self.met.extend((expected.len() < count).then_some(Difference::Echo));
        }
        let delivery = Delivery { setup: self.setup, message, receiver, path, imported: &imported };
        for difference in Difference::ALL {
            if expected == imported {
                return true;
            }
            let changed = match difference {
                Difference::Echo if self.comes_back(message) => delivery.without_echo(&expected),
                _ => delivery.with(difference, &expected).unwrap_or_else(|| expected.clone()),
            };
            self.met.extend((changed != expected).then_some(difference));
            expected = changed;
        }
        expected == imported
    }

    /// `writes`: the messages for this retained topic, with their numbers. `held`: the numbers that the two brokers have.
    fn of_retained(
        &self,
        place: Place,
        topic: &str,
        writes: &[(usize, &Message)],
        held: [Option<usize>; 2],
    ) -> Option<Difference> {
        let [original, imported] = held;
        let (_, message) = writes.first()?;
        let is_direct = self.path(message, place).is_some_and(|path| path.topic == topic);
        let (number, newest) = writes.last()?;
        let is_newest = imported == (!newest.deletes).then_some(*number);
        let hops = self.path(message, place).map(|path| path.hops).unwrap_or_default();
        if is_direct && original.is_none() && hops.iter().any(Hop::is_cancelled) {
            return Some(Difference::CancelledRule);
        }
        // Only a queue brings a deletion.
        if is_direct && is_newest && newest.deletes && newest.round == Round::Outage {
            let queued = hops.iter().find_map(|hop| hop.queues_more(self.setup));
            if queued.is_some() {
                return queued;
            }
        }
        if !self.comes_back(message) {
            return None;
        }
        if !is_direct {
            return imported.is_none().then_some(Difference::Echo);
        }
        (is_newest && original < Some(*number)).then_some(Difference::NewestRetained)
    }
}
