//! The groups of a connection, which are subscriptions at its worker.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rookery_broker::mqtt::codec::{
    EncodeError, Packet, PacketId, QoS, ReasonCode, RetainHandling, Subscribe, SubscribeFilter, Unsubscribe,
};
use rookery_webpubsub::names::{group_of, topic_of};

use super::rights::may_subscribe;
use super::{Effect, Step, next_id};

/// Changes that may wait for the worker before nothing more is read from the client. At twice as many, orders wait too.
const CHANGES: usize = 64;
/// Most filters in a packet of the node's own. So many of the longest groups are within the usual limit of a packet.
const FILTERS: usize = 32;
/// In place of the options of a subscription that the shard has ended.
const REMOVED: u64 = u64::MAX;

/// Who has asked for a change of groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Asker {
    /// The client, with its `ackId` or its packet identifier.
    Client(Option<u64>),
    /// The order with this number.
    Order(u64),
    /// The token or the connect handler, which name the first groups.
    Start,
    /// The session itself. It ignores a refusal.
    Session,
}

/// A SUBSCRIBE or an UNSUBSCRIBE that the worker has not answered.
struct Change {
    filters: Vec<String>,
    asker: Asker,
    /// Why the worker has refused an earlier packet of the same asker.
    refused: Option<ReasonCode>,
}

#[derive(Default)]
pub(super) struct Groups {
    /// The QoS of the subscriptions to groups.
    qos: QoS,
    /// Subscriptions that are no groups: those with wildcards, and shared ones.
    filters: BTreeSet<String>,
    changes: BTreeMap<PacketId, Change>,
    last_change: u16,
}

/// The group that a topic or a filter stands for, if it stands for one.
pub fn group_in(filter: &str) -> Option<Cow<'_, str>> {
    Some(group_of(filter)).filter(|group| topic_of(group) == filter)
}

/// A filter, and the options of the subscription to it.
type Subscription = (Arc<str>, u64);

/// The QoS in the options of a subscription.
pub fn qos_in(options: u64) -> u8 {
    (options & 0b11) as u8
}

/// The groups among subscriptions, each with its QoS.
pub fn groups_in(all: &[Subscription]) -> BTreeMap<String, u8> {
    all.iter().filter_map(|(filter, options)| Some((group_in(filter)?.into_owned(), qos_in(*options)))).collect()
}

/// The subscriptions that a worker has if it has missed the changes of the `unseen` filters among the `stored` ones.
pub fn seen_by_worker(stored: Vec<Subscription>, unseen: &BTreeSet<Arc<str>>) -> Vec<Subscription> {
    let (mut removed, mut seen) = (unseen.clone(), stored);
    seen.retain(|(filter, _)| !removed.remove(filter));
    seen.into_iter().chain(removed.into_iter().map(|filter| (filter, REMOVED))).collect()
}

/// What an order or a client is told about a group that the worker has refused.
pub(super) fn refusal(reason: ReasonCode) -> String {
    format!("the broker has refused a group: {}", reason.name())
}

impl Groups {
    pub fn new(qos: QoS) -> Self {
        Self { qos, ..Self::default() }
    }

    pub fn is_changing(&self) -> bool {
        !self.changes.is_empty()
    }

    pub fn takes_requests(&self) -> bool {
        self.changes.len() < CHANGES
    }

    pub fn takes_orders(&self) -> bool {
        self.changes.len() < 2 * CHANGES
    }

    /// Makes the worker's `subscriptions` agree with the groups in the profile. A session that is new to the hub has its
    /// `first` groups instead, and keeps the subscriptions that its roles allow.
    pub fn reconcile(&mut self, step: &mut Step<'_>, subscriptions: &[Subscription], first: Option<&BTreeSet<&str>>) {
        let (mut missing, mut ended) = (step.profile.groups.clone(), Vec::new());
        for (filter, options) in subscriptions {
            let stays = match (group_in(filter), first) {
                _ if *options == REMOVED => false,
                (Some(group), None) => missing.remove(&*group).is_some(),
                (Some(group), Some(first)) if first.contains(&*group) => true,
                _ => may_subscribe(step.profile, filter),
            };
            match stays {
                true => self.note(step, filter, Some(qos_in(*options))),
                false => ended.push(filter.to_string()),
            }
        }
        self.change(step, false, ended, Asker::Session);
        self.change(step, true, missing.keys().map(|group| topic_of(group).into_owned()).collect(), Asker::Session);
    }

    /// Subscribes to groups.
    pub fn join(&mut self, step: &mut Step<'_>, groups: &[String], asker: Asker) {
        // An order must not change the options of a subscription. A client needs the worker's answer.
        let is_due = |group: &&String| matches!(asker, Asker::Client(_)) || !step.profile.groups.contains_key(*group);
        let filters = groups.iter().filter(is_due).map(|group| topic_of(group).into_owned()).collect();
        self.change(step, true, filters, asker);
    }

    /// Ends the subscriptions to these groups; `None`: all subscriptions.
    pub fn leave(&mut self, step: &mut Step<'_>, groups: Option<Vec<String>>, asker: Asker) {
        let topic = |group: &String| topic_of(group).into_owned();
        let filters = match groups {
            Some(groups) => groups.iter().map(topic).collect(),
            None => step.profile.groups.keys().map(topic).chain(self.filters.iter().cloned()).collect(),
        };
        self.change(step, false, filters, asker);
    }

    /// Subscribes to filters with the options of groups, or ends the subscriptions.
    pub fn change(&mut self, step: &mut Step<'_>, joins: bool, filters: Vec<String>, asker: Asker) {
        let (qos, retain_handling, mut is_sent) = (self.qos, RetainHandling::IfNew, false);
        let wanted = |filter: &String| SubscribeFilter { retain_handling, ..SubscribeFilter::new(filter, qos) };
        for some in filters.rchunks(FILTERS) {
            let (packet_id, user_properties) = (PacketId::MIN, Vec::new());
            let packet = if joins {
                let filters = some.iter().map(wanted).collect();
                Packet::Subscribe(Subscribe { packet_id, filters, subscription_id: None, user_properties })
            } else {
                Packet::Unsubscribe(Unsubscribe { packet_id, filters: some.to_vec(), user_properties })
            };
            is_sent |= self.ask(step, packet, asker).is_ok();
        }
        if let (Asker::Order(order), false) = (asker, is_sent) {
            step.effects.push(Effect::Reply(order, Ok(())));
        }
    }

    /// Sends a SUBSCRIBE or an UNSUBSCRIBE. It gets a packet identifier that neither the client nor an order is using.
    pub fn ask(&mut self, step: &mut Step<'_>, mut packet: Packet, asker: Asker) -> Result<(), EncodeError> {
        let id = next_id(&mut self.last_change, |id| self.changes.contains_key(&id));
        let filters = match &mut packet {
            Packet::Subscribe(Subscribe { packet_id, filters, .. }) => {
                *packet_id = id;
                filters.iter().map(|wanted| wanted.filter.clone()).collect()
            }
            Packet::Unsubscribe(Unsubscribe { packet_id, filters, .. }) => {
                *packet_id = id;
                filters.clone()
            }
            _ => Vec::new(),
        };
        step.send(&packet)?;
        // A later answer to an earlier SUBSCRIBE must not bring the group back.
        if matches!(packet, Packet::Unsubscribe(_)) {
            let earlier = self.changes.values_mut().flat_map(|change| &mut change.filters);
            let ended: BTreeSet<&String> = filters.iter().collect();
            earlier.filter(|filter| ended.contains(&**filter)).for_each(String::clear);
            filters.iter().for_each(|filter| self.note(step, filter, None));
        }
        self.changes.insert(id, Change { filters, asker, refused: None });
        Ok(())
    }

    /// Notes that the session has a subscription with this QoS, or has not.
    pub fn note(&mut self, step: &mut Step<'_>, filter: &str, qos: Option<u8>) {
        match (group_in(filter), qos) {
            (Some(group), _) => step.effects.push(Effect::Group(group.into_owned(), qos)),
            (None, Some(_)) => _ = self.filters.insert(filter.to_owned()),
            (None, None) => _ = self.filters.remove(filter),
        }
    }

    /// Handles a SUBACK or an UNSUBACK. After the last answer to a request, returns its asker and the first refusal.
    pub fn on_answer(&mut self, step: &mut Step<'_>, packet: &Packet) -> Option<(Asker, Option<ReasonCode>)> {
        let (id, reasons, joins) = match packet {
            Packet::Suback(answer) => (answer.packet_id, &answer.reasons, true),
            Packet::Unsuback(answer) => (answer.packet_id, &answer.reasons, false),
            _ => return None,
        };
        let Change { filters, asker, refused } = self.changes.remove(&id)?;
        let granted =
            filters.iter().zip(reasons).filter(|(filter, why)| joins && !filter.is_empty() && !why.is_error());
        granted.for_each(|(filter, reason)| self.note(step, filter, Some(reason.value())));
        let refused = refused.or_else(|| reasons.iter().copied().find(|reason| reason.is_error()));
        // A request of the client is one packet. The others may be several.
        if !matches!(asker, Asker::Client(_))
            && let Some(open) = self.changes.values_mut().find(|change| change.asker == asker)
        {
            open.refused = open.refused.or(refused);
            return None;
        }
        if let Asker::Order(order) = asker {
            step.effects.push(Effect::Reply(order, refused.map(refusal).map_or(Ok(()), Err)));
        }
        Some((asker, refused))
    }
}
