//! The receivers of a message. A connection gets the message once, even if several of its subscriptions match (MQTT 5
//! §3.3.4).

use super::GroupId;
use super::fanouts::SMALL_FANOUT;
use crate::core::keys::{ConnKey, RouteIndex};
use crate::mqtt::codec::QoS;

/// All receivers of messages on one topic. Connections and routes without duplicates.
#[derive(Debug, Default)]
pub struct Matches {
    /// Connections of this worker.
    pub receivers: Vec<Receiver>,
    /// Routes to other workers and nodes with subscribers, in the order of their `Need`.
    pub routes: Vec<RouteIndex>,
    /// How many of them an acknowledgement must wait for.
    pub awaited: usize,
    /// How many of them need the messages of every QoS.
    pub for_all: usize,
    /// The routes that lead to many subscribers, each with about their number.
    pub broadcasts: Vec<(RouteIndex, usize)>,
    /// Routes to the shards that queue the messages of QoS 1 and 2 for some of their sessions.
    pub shards: Vec<RouteIndex>,
    /// Those among them that also queue QoS 0, for named queues.
    pub named: Vec<RouteIndex>,
    /// For the shards in which many queues get these messages: about how many, see `Routes::add_fanout`.
    pub fanouts: Vec<RouteIndex>,
    /// The routes of the shards and workers that have a full queue for these messages. It refuses, or makes links wait.
    pub full_queues: Vec<RouteIndex>,
    /// Shared subscriptions. One of their members is chosen for each message.
    pub groups: Vec<GroupId>,
}

impl Matches {
    /// Whether nobody is subscribed.
    pub fn is_empty(&self) -> bool {
        self.receivers.is_empty() && self.routes.is_empty() && self.shards.is_empty() && self.groups.is_empty()
    }

    /// The connections and shared subscriptions that this worker serves for each message.
    #[inline]
    pub fn local_fanout(&self) -> usize {
        self.receivers.len() + self.groups.len()
    }

    /// Whether those are many.
    #[inline]
    pub fn is_broadcast_here(&self) -> bool {
        self.local_fanout() > SMALL_FANOUT
    }

    /// Whether any worker has many subscribers.
    #[inline]
    pub fn is_broadcast(&self) -> bool {
        self.is_broadcast_here() || !self.broadcasts.is_empty()
    }

    /// Approximate size, bytes.
    pub(super) fn bytes(&self) -> usize {
        let routes = [&self.routes, &self.shards, &self.named, &self.fanouts, &self.full_queues];
        size_of::<Self>()
            + self.receivers.capacity() * size_of::<Receiver>()
            + self.receivers.iter().map(|it| it.ids.capacity() * size_of::<u32>()).sum::<usize>()
            + routes.map(Vec::capacity).iter().sum::<usize>() * size_of::<RouteIndex>()
            + self.broadcasts.capacity() * size_of::<(RouteIndex, usize)>()
            + self.groups.capacity() * size_of::<GroupId>()
    }
}

/// A connection of this worker that gets a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receiver {
    /// The connection.
    pub conn: ConnKey,
    /// The highest QoS of its matching subscriptions (MQTT 5 §3.3.4).
    pub qos: QoS,
    /// Whether all of its matching subscriptions have No Local.
    pub no_local: bool,
    /// Whether any of them has Retain As Published.
    pub retain_as_published: bool,
    /// Identifiers of the matching subscriptions.
    pub ids: Vec<u32>,
    /// If only some of the subscriptions have No Local: the others merged. These alone count for the client's own
    /// publishes.
    pub own: Option<Box<Receiver>>,
}

impl Receiver {
    /// Whether No Local changes the delivery of the client's own publishes, or prevents it.
    pub fn treats_own_publishes_differently(&self) -> bool {
        self.no_local || self.own.is_some()
    }

    /// How the client gets its own publishes; `None` if it does not (MQTT-3.8.3-3).
    pub fn for_own_publishes(&self) -> Option<&Self> {
        (!self.no_local).then(|| self.own.as_deref().unwrap_or(self))
    }

    /// Merges another matching subscription of the same connection.
    pub fn merge(&mut self, next: &mut Self) {
        if self.treats_own_publishes_differently() || next.no_local {
            let mut own = self.for_own_publishes().cloned();
            match &mut own {
                _ if next.no_local => {}
                Some(own) => own.merge(&mut next.clone()),
                None => own = Some(next.clone()),
            }
            self.own = own.map(Box::new);
        }
        self.qos = self.qos.max(next.qos);
        self.no_local &= next.no_local;
        self.retain_as_published |= next.retain_as_published;
        self.ids.append(&mut next.ids);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matched(id: u32, qos: QoS, no_local: bool) -> Receiver {
        let conn = ConnKey { index: 1, generation: 1 };
        Receiver { conn, qos, no_local, retain_as_published: false, ids: vec![id], own: None }
    }

    fn by(matched: Option<&Receiver>) -> Option<(QoS, &[u32])> {
        matched.map(|it| (it.qos, &it.ids[..]))
    }

    /// Three subscriptions in every order: others' messages come by all, its own by those without No Local.
    #[test]
    fn what_a_client_publishes_comes_to_it_by_its_other_subscriptions_alone() {
        use QoS::{AtLeastOnce, AtMostOnce, ExactlyOnce};
        let all = [(1, ExactlyOnce, true), (2, AtMostOnce, false), (3, AtLeastOnce, false)];
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            let mut subscriptions = order.map(|at| matched(all[at].0, all[at].1, all[at].2)).into_iter();
            let mut first = subscriptions.next().expect("three");
            subscriptions.for_each(|mut next| first.merge(&mut next));
            let ids: Vec<u32> = order.into_iter().map(|at| all[at].0).collect();
            assert_eq!(by(Some(&first)), Some((ExactlyOnce, &ids[..])));
            let own: Vec<u32> = ids.into_iter().filter(|id| *id != 1).collect();
            assert_eq!(by(first.for_own_publishes()), Some((AtLeastOnce, &own[..])), "{order:?}");
        }
        let mut first = matched(1, AtMostOnce, true);
        first.merge(&mut matched(2, ExactlyOnce, true));
        assert_eq!((first.for_own_publishes(), first.own.is_none()), (None, true));
        let mut plain = matched(1, AtMostOnce, false);
        plain.merge(&mut matched(2, ExactlyOnce, false));
        assert!(plain.own.is_none() && !plain.treats_own_publishes_differently());
    }
}
