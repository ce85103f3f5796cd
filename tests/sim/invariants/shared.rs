//! Shared subscriptions: one member of each group gets a message.
//! - A second member gets it only if the first one left without an acknowledgement. That never happens at QoS 0, nor after
//!   a delivery at QoS 2 has begun (MQTT-4.8.2-5).
//! - A member whose session continues on a new connection keeps the message.
//! - If a publisher's repetition is not recognized as one, one more member may get the message. The same holds for a will
//!   that is published again.
//! - If a group has a member all the time, some member gets each message that was acknowledged to its publisher.
//!
//! Limits of this check: a message that was on its way to a node that ended may reach a second member at QoS 1. Some
//! messages are not looked for:
//! - messages from before the end of a node, because the messages that it had accepted for its members are lost;
//! - all messages, if a node reports that it dropped some because queues were full;
//! - messages of QoS 2, if a node reports unfinished deliveries to members that left;
//! - messages that may wait behind the full window of a connected member that acknowledges nothing.
//!
//! A message counts as acknowledged once the core has processed the acknowledgement. A connection counts as gone once the
//! core has closed it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rookery_broker::core::{ConnKey, DropReason, Dropped};
use rookery_broker::mqtt::codec::{Packet, Publish, QoS, ReasonCode, Sender, Version, decode, split};
use rookery_cluster::ids::{Incarnation, NodeId};
use rookery_cluster::topics;

use crate::client::{SockId, msg_of};
use crate::keeper::{Keeper, KeptSub};
use crate::oracle::{Msg, MsgId, Retain};
use crate::share::{self, GROUPS, GroupNo};
use crate::world::World;

/// The messages that members of groups got.
#[derive(Default)]
pub struct Sharing {
    members: Vec<Member>,
    /// All connections that ever sent SUBSCRIBE for a group. Some may have become members without getting their SUBACK.
    asked: BTreeSet<(SockId, GroupNo)>,
    given: BTreeMap<(MsgId, GroupNo), Vec<Given>>,
    /// The message and group of each packet identifier of a connection.
    packets: BTreeMap<(SockId, u16), (MsgId, GroupNo)>,
    /// Packets that members have yet to acknowledge, including deletions of retained messages.
    open: BTreeSet<(SockId, u16)>,
    /// When workers learned that an incarnation was over.
    expired: Vec<Duration>,
    /// When a node last ended.
    pub ended: Duration,
}

struct Member {
    sock: SockId,
    group: GroupNo,
    since: Duration,
    left: bool,
}

struct Given {
    to: SockId,
    packet: Option<u16>,
    qos: QoS,
    /// The client has acknowledged it.
    answered: bool,
    /// The core has processed the acknowledgement.
    acknowledged: bool,
}

impl Given {
    fn done(&self) -> bool {
        self.acknowledged || self.packet.is_none()
    }
}

/// The number of the group with this filter.
fn group_of(filter: &str) -> Option<GroupNo> {
    GROUPS.iter().position(|group| *group == filter).map(|at| at as GroupNo + 1)
}

impl World {
    /// A SUBACK reached a client; whether it was for a shared subscription.
    pub fn shared_joined(&mut self, sock: SockId, filter: &str) -> bool {
        let Some(group) = group_of(filter) else { return false };
        self.note(|| format!("client: connection {sock} is a member of {filter}"));
        let since = self.now;
        let known = self.oracle.sharing.members.iter().any(|m| m.sock == sock && m.group == group && !m.left);
        if !known {
            self.oracle.sharing.members.push(Member { sock, group, since, left: false });
        }
        true
    }

    pub fn shared_left(&mut self, sock: SockId, filter: &str) {
        let group = group_of(filter);
        let members = self.oracle.sharing.members.iter_mut();
        members.filter(|m| m.sock == sock && Some(m.group) == group).for_each(|m| m.left = true);
    }

    /// The core wrote a publish for a connection.
    pub fn shared_written(&mut self, sock: SockId, publish: &Publish) {
        let open = publish.packet_id.filter(|_| !publish.subscription_ids.is_empty());
        self.oracle.sharing.open.extend(open.map(|packet| (sock, packet.get())));
        let Some(msg) = msg_of(&publish.payload) else { return };
        for group in publish.subscription_ids.clone() {
            let before = self.oracle.sharing.given.remove(&(msg, group)).unwrap_or_default();
            let with: Vec<&Given> = before.iter().filter(|it| self.keeps(it, sock)).collect();
            let copies: BTreeSet<_> = with.iter().map(|it| self.copy_of(it)).collect();
            let with: Vec<SockId> = with.iter().map(|it| it.to).collect();
            let Msg { qos, sent, .. } = self.oracle.msg(msg).clone();
            // An ended node may have delivered the message, or forwarded it to another member.
            let again = self.oracle.sharing.expired.iter().filter(|at| qos == QoS::AtLeastOnce && sent <= **at).count();
            if copies.len() >= self.times(msg) as usize + again {
                let filter = GROUPS[group as usize - 1];
                self.broken(format!("shared: connection {sock} gets {msg} of {filter}, and {with:?} had it for good"));
            }
            let packet = publish.packet_id.map(|id| id.get());
            let given = Given { to: sock, packet, qos: publish.qos, answered: false, acknowledged: false };
            self.oracle.sharing.packets.extend(packet.map(|packet| ((sock, packet), (msg, group))));
            let all = before.into_iter().chain([given]).collect();
            self.oracle.sharing.given.insert((msg, group), all);
        }
    }

    /// Whether `given` is final, so that no copy for `other` may follow.
    fn keeps(&mut self, given: &Given, other: SockId) -> bool {
        let same_session = self.keepers.is(other) && self.socks.get(given.to).client == self.socks.get(other).client;
        let begun = given.qos == QoS::ExactlyOnce && !same_session;
        given.done() || begun || given.to == other || self.attached(given.to)
    }

    /// Identifies the delivery of which `given` is a copy. A session repeats a delivery, with the same packet
    /// identifier, on each connection until it is acknowledged.
    fn copy_of(&self, given: &Given) -> (Result<Arc<str>, SockId>, Option<u16>) {
        let again = given.packet.is_some() && self.keepers.is(given.to);
        let who = if again { Ok(self.socks.get(given.to).client.clone()) } else { Err(given.to) };
        (who, given.packet)
    }

    /// Whether the core has the connection and does not close it.
    fn attached(&mut self, id: SockId) -> bool {
        let sock = self.socks.get(id);
        let (Some(incarnation), Some(key), worker) = (sock.incarnation, sock.key, sock.worker) else { return false };
        self.worker(incarnation, worker).is_some_and(|it| !it.core.closing(key))
    }

    /// The core reads bytes of a member. Notes the acknowledgements in them.
    pub fn shared_read(&mut self, incarnation: Incarnation, worker: u16, key: ConnKey, id: SockId, bytes: &[u8]) {
        let reads = self.lease_holds(incarnation.node)
            && self.worker(incarnation, worker).is_some_and(|it| !it.core.closing(key));
        let Some(sock) = self.sock(id).filter(|sock| reads && sock.shares) else { return };
        sock.heard.extend_from_slice(bytes);
        while let Ok(Some(frame)) = split(&sock.heard, usize::MAX) {
            let taken = sock.heard.split_to(frame.total);
            let packet = decode(Some(Version::V5), Sender::Client, frame.first_byte, frame.body(&taken));
            if let Ok(Packet::Puback(ack) | Packet::Pubrec(ack)) = packet {
                sock.acknowledging.push(ack.packet_id.get());
            }
        }
        for packet in sock.acknowledging.clone() {
            self.shared_given(id, packet).into_iter().for_each(|given| given.answered = true);
        }
    }

    /// If the core reads on, it has processed all earlier bytes, and the acknowledgements in them are in effect. A
    /// publish that must wait holds up the packets behind it.
    pub fn shared_heard(&mut self, incarnation: Incarnation, worker: u16, key: ConnKey, id: SockId) {
        let through =
            self.worker(incarnation, worker).is_some_and(|it| it.core.wants_read(key) || it.core.has_left(key));
        let Some(sock) = self.sock(id).filter(|_| through) else { return };
        for packet in std::mem::take(&mut sock.acknowledging) {
            self.shared_given(id, packet).into_iter().for_each(|given| given.acknowledged = true);
            self.oracle.sharing.packets.remove(&(id, packet));
            self.oracle.sharing.open.remove(&(id, packet));
        }
    }

    /// The delivery with this packet identifier.
    fn shared_given(&mut self, id: SockId, packet: u16) -> Option<&mut Given> {
        let Sharing { given, packets, .. } = &mut self.oracle.sharing;
        let all = given.get_mut(packets.get(&(id, packet))?)?;
        all.iter_mut().rfind(|it| it.to == id && it.packet == Some(packet))
    }

    /// A worker learns that an incarnation is over, and gives the messages that were not accepted there to other
    /// members.
    pub fn shared_expired(&mut self) {
        let now = self.now;
        self.oracle.sharing.expired.push(now);
    }

    /// At the end: every acknowledged message has reached a member of each matching group that had members.
    pub fn shared_all_given(&mut self) {
        use DropReason::{NoShareMember, RetainedFull, ShareUnfinished, Subscriber};
        let for_room = |reason: &DropReason| match reason {
            Subscriber(Dropped::Expired | Dropped::Offline) => false,
            reason => !matches!(reason, RetainedFull | NoShareMember | ShareUnfinished),
        };
        if self.dropped_shared(for_room) {
            return;
        }
        let begun = self.dropped_shared(|reason| *reason == ShareUnfinished);
        let (ended, good) = (self.oracle.sharing.ended, |it: &Msg| {
            let good =
                |(_, reason): (_, ReasonCode)| !reason.is_error() && reason != ReasonCode::NO_MATCHING_SUBSCRIBERS;
            let looked_for = it.qos == QoS::AtLeastOnce || it.qos == QoS::ExactlyOnce && !begun;
            it.answered.is_some_and(good) && looked_for
        });
        let looked = self.oracle.all().filter(|(_, it)| good(it) && it.retain == Retain::No && it.sent > ended);
        let looked: Vec<_> = looked.map(|(id, it)| (id, it.topic.clone(), it.sent)).collect();
        for (msg, topic, sent) in looked {
            for group in 1..=GROUPS.len() as GroupNo {
                if !topics::matches(share::filter(group), &topic) || !self.had_member(group, sent) {
                    continue;
                }
                let given = self.oracle.sharing.given.get(&(msg, group)).map(Vec::as_slice).unwrap_or_default();
                let holders: Vec<SockId> = given.iter().map(|given| given.to).collect();
                let done = given.iter().any(|given| given.done() || given.answered);
                if !done && !holders.into_iter().any(|id| self.attached(id)) && !self.waits_for_room(group) {
                    self.broken(format!("shared: nobody of {} has got message {msg}", GROUPS[group as usize - 1]));
                }
            }
        }
    }

    /// Whether the group has a member that joined before `since`.
    fn had_member(&mut self, group: GroupNo, since: Duration) -> bool {
        let members = self.oracle.sharing.members.iter();
        let socks: Vec<SockId> =
            members.filter(|m| m.group == group && !m.left && m.since <= since).map(|m| m.sock).collect();
        let kept = |keeper: &Keeper| {
            let of = |sub: &KeptSub| group_of(&sub.filter) == Some(group) && sub.since.is_some_and(|it| it <= since);
            keeper.subs.iter().any(of)
        };
        socks.into_iter().any(|id| self.socks.get(id).up() && self.serving(id)) || self.keepers.all.values().any(kept)
    }

    /// A client sends SUBSCRIBE.
    pub fn shared_asked(&mut self, sock: SockId, group: GroupNo) {
        self.oracle.sharing.asked.insert((sock, group));
    }

    /// Whether messages may wait in the queue of a member that acknowledges nothing, because its window is full (of
    /// messages of any group).
    fn waits_for_room(&mut self, group: GroupNo) -> bool {
        let Sharing { asked, open, .. } = &self.oracle.sharing;
        let waits = |id: SockId| {
            let sock = self.socks.get(id);
            (sock.mute || !sock.up()) && open.range((id, 0)..=(id, u16::MAX)).count() >= sock.window
        };
        let members = asked.iter().filter(|(sock, of)| *of == group && waits(*sock));
        let members: Vec<SockId> = members.map(|(sock, _)| *sock).collect();
        members.into_iter().any(|id| self.attached(id))
    }

    /// Whether a node dropped something for one of the reasons of which `which` is true.
    fn dropped_shared(&mut self, which: impl Fn(&DropReason) -> bool) -> bool {
        let nodes: Vec<NodeId> = self.all_nodes();
        nodes.into_iter().any(|node| {
            let workers = self.node(node).broker.iter().flat_map(|b| &b.workers);
            workers.flat_map(|worker| worker.core.stats.dropped.keys()).any(&which)
        })
    }
}
