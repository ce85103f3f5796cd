//! P9: when a retained message of QoS 1 or 2 is acknowledged, every live node has it, and a majority of all nodes has
//! it on disk. Later subscribers at live nodes get this message or a newer one. A crash loses nothing that is on disk.
//! Once publishing stops, all nodes have the same messages.
//!
//! The check sees the order of two messages only from outside. One was certainly written before the other in two cases:
//! the same connection sent it first, or it was acknowledged before the other was sent. Otherwise both orders are
//! allowed. Deletions cannot be told apart. So if a topic retains nothing, there must be some deletion or expiring
//! message that was not certainly written before the last acknowledged message. A repeated message counts from its last
//! try. A will counts as sent when its time was first requested, and as acknowledged when it was accepted.
//!
//! Limits of this check: before a node says that it has all messages, it answers no subscriber and is not checked. The
//! check looks at what the core writes, so it skips subscribers whose small Receive Maximum makes messages wait.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rookery_broker::mqtt::codec::{MAX_PACKET, Publish, QoS, ReasonCode, Sender, Version, decode_publish, split};
use rookery_cluster::ids::{Incarnation, NodeId};
use rookery_cluster::retained::Record;
use rookery_cluster::topics;

use crate::client::{SockId, msg_of};
use crate::oracle::{Msg, MsgId, Oracle, Retain};
use crate::world::World;

/// What a topic retains: a message, or nothing.
type Value = Option<MsgId>;

/// Retained messages that subscribers got.
#[derive(Default)]
pub struct Reading {
    /// Since when a subscription waits for its retained messages; `None` if that is not clear.
    due: BTreeMap<(SockId, String), Option<Duration>>,
    /// The last message for a connection and topic, and when the core wrote it.
    shown: BTreeMap<(SockId, String), (Duration, Value)>,
    /// Subscriptions that got all that was due.
    pub done: BTreeSet<(SockId, String)>,
}

impl Oracle {
    /// Whether the message was certainly not written. "Unspecified error" means that the outcome is unknown.
    fn refused(&self, msg: MsgId) -> bool {
        let it = self.msg(msg);
        let refuses = |reason: ReasonCode| reason.is_error() && reason != ReasonCode::UNSPECIFIED_ERROR;
        it.tries <= 1 && it.answered.is_some_and(|(_, reason)| refuses(reason))
    }

    /// Whether `one` was certainly written before `other`.
    fn before(&self, one: MsgId, other: MsgId) -> bool {
        let (a, b) = (self.msg(one), self.msg(other));
        let once = a.tries <= 1 && a.by == b.by && one < other;
        once || a.answered.is_some_and(|(at, reason)| !reason.is_error() && at < b.sent)
    }

    /// As [`Self::before`], for an acknowledged `other`. A repeated message counts as new at QoS 1, but not at QoS 2.
    fn before_acknowledged(&self, one: MsgId, other: MsgId) -> bool {
        let (a, b) = (self.msg(one), self.msg(other));
        let ordered = a.qos == b.qos || a.qos == QoS::ExactlyOnce;
        (ordered && a.last == b.last && one < other) || self.before(one, other)
    }

    /// Whether a topic may retain `value` when `msg` was acknowledged.
    fn stands(&self, value: Value, msg: MsgId) -> bool {
        let topic = &self.msg(msg).topic;
        let goes = |id: &MsgId| {
            let it = self.msg(*id);
            it.topic == *topic && matches!(it.retain, Retain::Deletes | Retain::Expires)
        };
        let may = |id: MsgId| !self.before_acknowledged(id, msg) && !self.refused(id);
        match value {
            Some(id) => may(id),
            None => (0..self.msgs.len() as MsgId).filter(goes).any(may),
        }
    }

    /// Retained messages that were acknowledged before `when`.
    fn acknowledged(&self, when: Duration) -> Vec<MsgId> {
        let good = |it: &Msg| {
            let answered = it.answered.is_some_and(|(at, reason)| at < when && !reason.is_error());
            it.retain != Retain::No && answered
        };
        self.all().filter(|(_, it)| good(it)).map(|(id, _)| id).collect()
    }
}

/// The PUBLISH of a stored message, without the frame before it that may name the publisher.
fn behind_publisher(kept: &[u8]) -> Option<&[u8]> {
    match kept {
        [9, length, rest @ ..] => rest.get(usize::from(*length)..),
        _ => Some(kept),
    }
}

impl World {
    // ---- what nodes store ----

    /// The core of `incarnation` wrote an acknowledgement for `msg`.
    pub fn p09_acknowledged(&mut self, incarnation: Incarnation, msg: MsgId, reason: ReasonCode) {
        let it = self.oracle.msg(msg);
        if reason.is_error() || it.retain == Retain::No || it.qos == QoS::AtMostOnce {
            return;
        }
        let topic = it.topic.clone();
        let mut on_disk = 0;
        for node in self.all_nodes() {
            let durable = self.node(node).shelf.durable.get(&topic).cloned();
            let durable = self.value(node, durable.as_ref());
            on_disk += usize::from(self.oracle.stands(durable, msg));
            let live = self.has_all_retained(node) && self.lease_holds(node) && self.node(node).up;
            let held = self.retained_at(node, &topic);
            if live && !self.oracle.stands(held, msg) {
                self.broken(format!(
                    "P9: message {msg} is acknowledged by {incarnation}, and node {node} has {held:?}"
                ));
            }
        }
        if on_disk * 2 <= self.all_nodes().len() {
            self.broken(format!("P9: message {msg} is acknowledged by {incarnation}, and {on_disk} disks have it"));
        }
    }

    /// What a node retains on a topic.
    pub fn retained_at(&mut self, node: NodeId, topic: &str) -> Value {
        let record = self.records(node).get(topic).cloned();
        self.value(node, record.as_ref())
    }

    fn value(&mut self, node: NodeId, record: Option<&Record>) -> Value {
        let now = self.expiry_clock(node);
        let bytes = record.filter(|record| !record.gone(now))?.message.as_ref()?;
        let bytes = behind_publisher(bytes)?;
        let frame = split(bytes, MAX_PACKET).ok()??;
        let publish = decode_publish(Version::V5, Sender::Client, frame.first_byte, frame.body(bytes)).ok()?;
        msg_of(publish.payload)
    }

    /// A process has started and read its disk.
    pub fn p09_reopened(&mut self, node: NodeId) {
        let records = self.records(node);
        let lost = |(topic, was): &(&String, &Record)| records.get(*topic).is_none_or(|now| now.stamp < was.stamp);
        let lost: Vec<String> = self.node(node).shelf.durable.iter().filter(lost).map(|(t, _)| t.clone()).collect();
        if !lost.is_empty() {
            self.broken(format!("P9: node {node} has lost what its disk had of {lost:?}"));
        }
    }

    /// Tombstones that every member has may have been forgotten.
    pub fn p09_ticked(&mut self, node: NodeId) {
        let (records, now) = (self.records(node), self.expiry_clock(node));
        self.node(node).shelf.durable.retain(|topic, record| !record.gone(now) || records.contains_key(topic));
    }

    // ---- what subscribers get ----

    /// A client subscribes, and so asks for retained messages.
    pub fn p09_asked(&mut self, sock: SockId, filter: &str) {
        let now = self.now;
        let due = &mut self.oracle.reading.due;
        // If two SUBSCRIBEs are under way, it is not clear which one is answered.
        due.entry((sock, filter.into())).and_modify(|due| *due = None).or_insert(Some(now));
    }

    /// A client unsubscribes.
    pub fn p09_unasked(&mut self, sock: SockId, filter: &str) {
        self.oracle.reading.due.insert((sock, filter.into()), None);
    }

    /// The core wrote a publish for a connection.
    pub fn p09_written(&mut self, sock: SockId, publish: &Publish) {
        let (now, value) = (self.now, msg_of(&publish.payload));
        if value.is_some_and(|msg| self.oracle.msg(msg).retain == Retain::No) {
            return;
        }
        let last = self.oracle.reading.shown.insert((sock, publish.topic.clone()), (now, value));
        if publish.retain
            && let (Some((_, Some(last))), Some(msg)) = (last, value)
            && self.oracle.msg(last).qos != QoS::AtMostOnce
            && self.oracle.before(msg, last)
        {
            self.broken(format!("P9: connection {sock} is shown message {msg} after {last}, which replaced it"));
        }
    }

    /// A subscription got its last page of retained messages.
    pub fn p09_read(&mut self, sock: SockId, filter: &str) {
        let Some(asked) = self.oracle.reading.due.remove(&(sock, filter.to_owned())).flatten() else { return };
        if self.socks.get(sock).narrow || !self.serving(sock) {
            return;
        }
        self.oracle.reading.done.insert((sock, filter.to_owned()));
        for msg in self.oracle.acknowledged(asked) {
            let topic = &self.oracle.msg(msg).topic;
            let shown = self.oracle.reading.shown.get(&(sock, topic.clone())).filter(|(at, _)| *at >= asked);
            let value = shown.and_then(|(_, value)| *value);
            if topics::matches(filter, topic) && !self.oracle.stands(value, msg) {
                let topic = topic.clone();
                self.broken(format!("P9: {msg} was acknowledged, and connection {sock} reads {value:?} of {topic}"));
            }
        }
    }

    // ---- the end ----

    /// Whether all nodes have the same messages.
    pub fn p09_converged(&mut self) -> bool {
        let all: Vec<_> = self.all_nodes().into_iter().map(|node| self.shown(node)).collect();
        all.iter().all(|one| *one == all[0])
    }

    /// At the end, all nodes have the last acknowledged messages, and new subscribers get the same.
    pub fn p09_settled(&mut self, readers: &[SockId]) {
        let shown = self.shown(NodeId(1));
        let values: Vec<(String, Value)> =
            shown.into_iter().map(|(topic, record)| (topic, self.value(NodeId(1), Some(&record)))).collect();
        let values: BTreeMap<String, Value> = values.into_iter().collect();
        for msg in self.oracle.acknowledged(Duration::MAX) {
            let topic = self.oracle.msg(msg).topic.clone();
            let value = values.get(&topic).copied().flatten();
            if !self.oracle.stands(value, msg) {
                self.broken(format!("P9: {msg} was acknowledged, and {topic} retains {value:?} in the end"));
            }
        }
        for sock in readers {
            let of = |((_, topic), (_, value)): (&(SockId, String), &(Duration, Value))| (topic.clone(), *value);
            let range = self.oracle.reading.shown.range((*sock, String::new())..(*sock + 1, String::new()));
            let mut got: BTreeMap<String, Value> = range.map(of).filter(|(_, value)| value.is_some()).collect();
            // Some may have expired since.
            got.retain(|topic, value| {
                let expires = value.is_some_and(|msg| self.oracle.msg(msg).retain == Retain::Expires);
                !expires || values.contains_key(topic)
            });
            if got != values {
                self.broken(format!("P9: connection {sock} gets {got:?} in the end, and nodes have {values:?}"));
            }
        }
    }
}
