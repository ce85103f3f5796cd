//! The window of unacknowledged deliveries to a client, its packet identifiers, and the queue behind it (MQTT 5
//! §2.2.1, §4.9).

use std::collections::VecDeque;
use std::num::NonZeroU32;

use rookery_base::shrink::Shrink;
use rookery_shard::{QueueSize, SEND_WINDOW};

use super::feed::{Feed, is_of_feed};
use super::message::Kept;
use super::unacknowledged::{Source, Stage, Unacknowledged};
use super::{OutBuffer, Settings};
use crate::mqtt::codec::{Connect, PacketId, QoS};
use crate::rare::Rare;

/// The first identifier that no [`Feed`] uses.
const FIRST_BESIDE_FEED: PacketId = PacketId::MIN.saturating_add(SEND_WINDOW as u16);

/// Further room in a queue for the messages that a link sends until it hears that it must wait.
const MOVED_SLACK: QueueSize = QueueSize { messages: 1 << 16, bytes: 64 << 20 };

/// QoS 1 and 2 publishes towards one client.
#[derive(Debug)]
pub(super) struct SendWindow {
    /// How many deliveries may be unfinished: the client's Receive Maximum, or less.
    size: u16,
    /// Largest packet that the client accepts, bytes.
    max_packet: Option<NonZeroU32>,
    pub unacknowledged: Unacknowledged,
    next: PacketId,
    /// How many identifiers from `next` on are known to be free.
    clear: u16,
    pub queue: Rare<VecDeque<Kept>>,
    pub queued_bytes: usize,
    queue_messages: u32,
    queue_bytes: usize,
    pub outbound_bytes: usize,
    /// Set if the session's queue is in its shard. The feed has the lower half of the identifiers. `queue`
    /// then has only what comes past the shard, such as the messages of shared subscriptions.
    pub feed: Option<Box<Feed>>,
}

impl SendWindow {
    pub fn new(connect: &Connect, settings: &Settings) -> Self {
        let theirs = connect.properties.receive_maximum.map_or(u16::MAX, |most| most.get());
        Self {
            size: theirs.min(settings.send_maximum).max(1),
            max_packet: connect.properties.maximum_packet_size,
            unacknowledged: Unacknowledged::default(),
            next: PacketId::MIN,
            clear: 0,
            queue: Rare::default(),
            queued_bytes: 0,
            queue_messages: u32::try_from(settings.queue_messages).unwrap_or(u32::MAX),
            queue_bytes: settings.queue_bytes,
            outbound_bytes: settings.outbound_bytes,
            feed: None,
        }
    }

    /// How many deliveries may be unfinished.
    pub fn size(&self) -> usize {
        self.size.into()
    }

    /// The largest packet that the client accepts, bytes; `usize::MAX` if it has set no limit.
    pub fn max_packet(&self) -> usize {
        self.max_packet.map_or(usize::MAX, |most| most.get() as usize)
    }

    fn queue_messages(&self) -> usize {
        self.queue_messages as usize
    }

    /// Must be called before anything is sent.
    pub fn begin_feed(&mut self, feed: Feed) {
        self.size = self.size.min(u16::MAX / 2);
        self.feed = Some(Box::new(feed));
    }

    /// Whether the client accepts a SUBACK or UNSUBACK with this many reason codes (MQTT-3.1.2-24).
    pub fn takes_codes(&self, codes: usize) -> bool {
        let body = size_of::<u16>() + 1 + codes;
        let length_bytes = (1..4).find(|bytes| body >> (7 * bytes) == 0).unwrap_or(4);
        1 + length_bytes + body <= self.max_packet()
    }

    /// Whether one more PUBLISH may be sent.
    pub fn open(&self, out: &OutBuffer) -> bool {
        self.unacknowledged.len() < self.size() && out.len() < self.outbound_bytes
    }

    /// Whether a new message may be sent at once: no older one waits.
    pub fn idle(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether the queue has room for another message of this size.
    pub fn has_room(&self, bytes: usize) -> bool {
        self.queue.len() < self.queue_messages() && self.queued_bytes + bytes <= self.queue_bytes
    }

    /// The same for a message that [is moved](super::Message::is_moved).
    pub fn has_room_for_moved(&self, bytes: usize) -> bool {
        self.queue.len() < self.queue_messages().saturating_add(MOVED_SLACK.messages as usize)
            && self.queued_bytes + bytes <= self.queue_bytes.saturating_add(MOVED_SLACK.bytes as usize)
    }

    /// Whether the queue is at least half full.
    pub fn is_half_full(&self) -> bool {
        self.queue.len() >= self.queue_messages().div_ceil(2) || self.queued_bytes >= self.queue_bytes.div_ceil(2)
    }

    /// Where the search for the next packet identifier begins. It changes with each delivery.
    pub fn next_id(&self) -> PacketId {
        self.next
    }

    /// Takes a packet identifier for a PUBLISH that is about to be sent.
    #[inline(always)]
    pub fn begin(&mut self, qos: QoS, source: Source) -> PacketId {
        let id = self.take_id();
        self.unacknowledged.push(id, Stage::Sent(qos), source);
        id
    }

    /// The stage of the delivery with this identifier; `None` if the identifier is free.
    pub fn stage(&self, id: PacketId) -> Option<Stage> {
        self.unacknowledged.get(id).map(|entry| entry.stage)
    }

    pub fn shrink(&mut self) {
        self.unacknowledged.shrink();
        self.queue.shrink();
        self.feed.iter_mut().for_each(|feed| feed.shrink());
    }

    /// The next free identifier. It compares with the identifiers in use only once for each stretch of free ones.
    #[inline(always)]
    fn take_id(&mut self) -> PacketId {
        if !self.is_next_free() {
            self.find_free_ids();
        }
        self.clear -= 1;
        let id = self.next;
        self.next = following(id);
        id
    }

    fn is_next_free(&self) -> bool {
        self.clear > 0 && !(self.feed.is_some() && is_of_feed(self.next))
    }

    /// Identifiers are used in a ring that is larger than the window, so the search ends.
    #[cold]
    fn find_free_ids(&mut self) {
        while !self.is_next_free() {
            if self.feed.is_some() && is_of_feed(self.next) {
                (self.next, self.clear) = (FIRST_BESIDE_FEED, 0);
            }
            let ahead = |id: PacketId| distance(self.next, id);
            let used = self.unacknowledged.iter().map(|entry| entry.id);
            let used = used.chain(self.feed.iter().flat_map(|feed| feed.first_ids.iter().copied()));
            match used.map(ahead).min() {
                Some(0) => self.next = following(self.next),
                Some(free) => self.clear = free,
                None => self.clear = u16::MAX,
            }
        }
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
        let stuck: Vec<PacketId> = (0..3).map(|_| w.begin(QoS::AtLeastOnce, Source::Direct(None))).collect();
        let released = w.begin(QoS::ExactlyOnce, Source::Direct(None));
        w.unacknowledged.get_mut(released).unwrap().stage = Stage::Releasing;
        let mut seen = 0u64;
        for _ in 0..200_000 {
            let got = w.begin(QoS::AtLeastOnce, Source::Direct(None));
            assert!(!stuck.contains(&got) && got != released);
            seen += u64::from(got.get());
            w.unacknowledged.remove(got);
        }
        assert!(seen > 0);
        assert_eq!(w.unacknowledged.len(), 4);
    }

    #[test]
    fn the_ring_has_no_zero_and_ends_at_its_last() {
        let mut w = window();
        w.next = id(u16::MAX);
        assert_eq!(w.begin(QoS::AtLeastOnce, Source::Direct(None)), id(u16::MAX));
        assert_eq!(w.begin(QoS::AtLeastOnce, Source::Direct(None)), id(1));
        assert_eq!(distance(id(u16::MAX), id(1)), 1);
        assert_eq!(distance(id(1), id(u16::MAX)), u16::MAX - 1);
    }

    #[test]
    fn acknowledged_out_of_order_frees_room_all_the_same() {
        let mut w = window();
        w.size = 2;
        let out = OutBuffer::default();
        let (a, b) = (w.begin(QoS::AtLeastOnce, Source::Direct(None)), w.begin(QoS::AtLeastOnce, Source::Direct(None)));
        assert!(!w.open(&out));
        assert!(w.unacknowledged.remove(b).is_some());
        assert!(w.unacknowledged.remove(b).is_none());
        assert!(w.open(&out));
        assert!(w.unacknowledged.remove(a).is_some());
        assert_eq!(w.unacknowledged.len(), 0);
    }
}
