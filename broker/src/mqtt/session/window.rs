//! The deliveries to a client that are not finished, their packet identifiers, and the queue behind them (MQTT 5
//! §2.2.1, §4.9).

use std::collections::VecDeque;

use rookery_shard::SEND_WINDOW;

use super::feed::{Feed, is_of_feed};
use super::message::Kept;
use super::{OutBuffer, Settings};
use crate::mqtt::codec::{Connect, PacketId, QoS};
use crate::rare::Rare;

/// The first identifier that no [`Feed`] uses.
const FIRST_BESIDE_FEED: PacketId = PacketId::MIN.saturating_add(SEND_WINDOW as u16);

/// A PUBLISH that the client has not acknowledged.
#[derive(Debug)]
pub(super) struct Inflight {
    pub id: PacketId,
    pub qos: QoS,
    /// The message, if it may have to go to another member of its shared subscription.
    pub kept: Option<Box<Kept>>,
}

/// The stage of a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// PUBLISH was sent. The client must answer with PUBACK or PUBREC.
    Sent(QoS),
    /// PUBREC came. PUBREL waits until the shard has stored the report of a [`Feed`] with this number.
    Reporting(u64),
    /// PUBREL was sent. The client must answer with PUBCOMP.
    Releasing,
}

/// QoS 1 and 2 publishes towards one client.
#[derive(Debug)]
pub(super) struct SendWindow {
    /// How many deliveries may be unfinished: the client's Receive Maximum, or less.
    size: usize,
    /// Largest packet that the client accepts, bytes.
    pub max_packet: usize,
    /// Publishes that wait for PUBACK or PUBREC, in the order in which they were first sent (MQTT-4.6.0-1).
    pub inflight: VecDeque<Inflight>,
    /// Identifiers whose PUBREL waits for PUBCOMP, in the order of the PUBRECs (MQTT-4.6.0-4).
    pub releasing: Rare<VecDeque<PacketId>>,
    next: PacketId,
    /// How many identifiers from `next` on are known to be free.
    clear: u16,
    pub queue: Rare<VecDeque<Kept>>,
    pub queued_bytes: usize,
    queue_messages: usize,
    queue_bytes: usize,
    pub outbound_bytes: usize,
    /// Set if the session's queue is in its shard. The feed has the lower half of the identifiers. `inflight` and `queue`
    /// then have only what comes past the shard, such as the messages of shared subscriptions.
    pub feed: Option<Box<Feed>>,
}

impl SendWindow {
    pub fn new(connect: &Connect, settings: &Settings) -> Self {
        let theirs = connect.properties.receive_maximum.map_or(u16::MAX, |most| most.get());
        Self {
            size: usize::from(theirs.min(settings.send_maximum).max(1)),
            max_packet: connect.properties.maximum_packet_size.map_or(usize::MAX, |most| most.get() as usize),
            inflight: VecDeque::new(),
            releasing: Rare::default(),
            next: PacketId::MIN,
            clear: 0,
            queue: Rare::default(),
            queued_bytes: 0,
            queue_messages: settings.queue_messages,
            queue_bytes: settings.queue_bytes,
            outbound_bytes: settings.outbound_bytes,
            feed: None,
        }
    }

    /// How many deliveries may be unfinished.
    pub fn size(&self) -> usize {
        self.size
    }

    /// Must be called before anything is sent.
    pub fn begin_feed(&mut self, feed: Feed) {
        self.size = self.size.min(usize::from(u16::MAX / 2));
        self.feed = Some(Box::new(feed));
    }

    /// The feed, if the identifier is one of its own.
    pub fn feed_of(&mut self, id: PacketId) -> Option<&mut Feed> {
        self.feed.as_deref_mut().filter(|feed| feed.owns(id))
    }

    /// Whether the client accepts a SUBACK or UNSUBACK with this many reason codes (MQTT-3.1.2-24).
    pub fn takes_codes(&self, codes: usize) -> bool {
        let body = size_of::<u16>() + 1 + codes;
        let length_bytes = (1..4).find(|bytes| body >> (7 * bytes) == 0).unwrap_or(4);
        1 + length_bytes + body <= self.max_packet
    }

    /// Whether one more PUBLISH may be sent.
    pub fn open(&self, out: &OutBuffer) -> bool {
        let fed = self.feed.as_deref().map_or(0, Feed::in_flight);
        self.inflight.len() + self.releasing.len() + fed < self.size && out.len() < self.outbound_bytes
    }

    /// Whether a new message may be sent at once: no older one waits.
    pub fn idle(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether the queue has room for another message of this size.
    pub fn has_room(&self, bytes: usize) -> bool {
        self.queue.len() < self.queue_messages && self.queued_bytes + bytes <= self.queue_bytes
    }

    /// Takes a packet identifier for a PUBLISH that is about to be sent.
    pub fn begin(&mut self, qos: QoS, kept: Option<Box<Kept>>) -> PacketId {
        let id = self.take_id();
        self.inflight.push_back(Inflight { id, qos, kept });
        id
    }

    /// The stage of the delivery with this identifier; `None` if the identifier is free.
    pub fn stage(&self, id: PacketId) -> Option<Stage> {
        if let Some(feed) = self.feed.as_ref().filter(|feed| feed.owns(id)) {
            return feed.stage(id);
        }
        if self.releasing.contains(&id) {
            return Some(Stage::Releasing);
        }
        // Clients acknowledge in order, so it is usually the first.
        self.inflight.iter().find(|entry| entry.id == id).map(|entry| Stage::Sent(entry.qos))
    }

    /// PUBCOMP came, so the identifier is free.
    pub fn released(&mut self, id: PacketId) {
        if let Some(feed) = self.feed_of(id) {
            feed.finish(id);
        } else if let Some(at) = self.releasing.iter().position(|releasing| *releasing == id) {
            self.releasing.made().remove(at);
        }
    }

    /// Removes the publish that `id` acknowledges.
    pub fn acknowledge(&mut self, id: PacketId) -> Option<Inflight> {
        if let Some(feed) = self.feed_of(id) {
            feed.finish(id);
            return None;
        }
        // Clients acknowledge in order (MQTT-4.6.0-2, MQTT-4.6.0-3), so it is usually the first.
        let at = self.inflight.iter().position(|entry| entry.id == id)?;
        self.inflight.remove(at)
    }

    /// The next free identifier. Identifiers are used in a ring that is larger than the window, so the search ends. It
    /// compares with the identifiers in use only once for each stretch of free ones.
    fn take_id(&mut self) -> PacketId {
        while self.clear == 0 || self.feed.is_some() && is_of_feed(self.next) {
            if self.feed.is_some() && is_of_feed(self.next) {
                (self.next, self.clear) = (FIRST_BESIDE_FEED, 0);
            }
            let ahead = |id: PacketId| distance(self.next, id);
            let used = self.inflight.iter().map(|entry| entry.id).chain(self.releasing.iter().copied());
            let used = used.chain(self.feed.iter().flat_map(|feed| feed.first_ids.iter().copied()));
            match used.map(ahead).min() {
                Some(0) => self.next = following(self.next),
                Some(free) => self.clear = free,
                None => self.clear = u16::MAX,
            }
        }
        self.clear -= 1;
        let id = self.next;
        self.next = following(id);
        id
    }
}

fn following(id: PacketId) -> PacketId {
    id.checked_add(1).unwrap_or(PacketId::MIN)
}

/// How many steps the ring has from `from` to `to`.
fn distance(from: PacketId, to: PacketId) -> u16 {
    let (from, to) = (from.get(), to.get());
    if to >= from { to - from } else { u16::MAX - from + to }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::codec::Version;

    fn id(n: u16) -> PacketId {
        PacketId::new(n).expect("not zero")
    }

    fn window() -> SendWindow {
        SendWindow::new(&Connect::new(Version::V5, "c"), &Settings::default())
    }

    #[test]
    fn identifiers_in_use_are_not_given_out_again_over_many_rounds_of_the_ring() {
        let mut w = window();
        let stuck: Vec<PacketId> = (0..3).map(|_| w.begin(QoS::AtLeastOnce, None)).collect();
        let released = w.begin(QoS::ExactlyOnce, None);
        w.acknowledge(released);
        w.releasing.made().push_back(released);
        let mut seen = 0u64;
        for _ in 0..200_000 {
            let got = w.begin(QoS::AtLeastOnce, None);
            assert!(!stuck.contains(&got) && got != released);
            seen += u64::from(got.get());
            w.acknowledge(got);
        }
        assert!(seen > 0);
        assert_eq!(w.inflight.len(), 3);
    }

    #[test]
    fn the_ring_has_no_zero_and_ends_at_its_last() {
        let mut w = window();
        w.next = id(u16::MAX);
        assert_eq!(w.begin(QoS::AtLeastOnce, None), id(u16::MAX));
        assert_eq!(w.begin(QoS::AtLeastOnce, None), id(1));
        assert_eq!(distance(id(u16::MAX), id(1)), 1);
        assert_eq!(distance(id(1), id(u16::MAX)), u16::MAX - 1);
    }

    #[test]
    fn acknowledged_out_of_order_frees_room_all_the_same() {
        let mut w = window();
        w.size = 2;
        let out = OutBuffer::default();
        let (a, b) = (w.begin(QoS::AtLeastOnce, None), w.begin(QoS::AtLeastOnce, None));
        assert!(!w.open(&out));
        assert!(w.acknowledge(b).is_some());
        assert!(w.acknowledge(b).is_none());
        assert!(w.open(&out));
        assert!(w.acknowledge(a).is_some());
        assert!(w.inflight.is_empty());
    }
}
