//! Delivery of a message to one client. QoS 0 goes straight into the outbound buffer. QoS 1 and 2 go through the
//! client's receive window (MQTT 5 §3.1.2.11.3, §4.9), with a bounded queue behind it. A birth message waits in that queue
//! behind earlier messages.

use rookery_base::clock::Moment;

use super::message::{KEPT_OVERHEAD, Kept, LARGE_BYTES};
use super::unacknowledged::{Entry, Source, Stage};
use super::{Ending, Message, OutBuffer, Session};
use crate::mqtt::codec::{PacketId, PublishHead, QoS, ReasonCode, publish_len};

/// More bytes than a PUBLISH has besides its topic, forwarded properties, subscription identifiers and payload: the
/// fixed header (5), two lengths (2 and 4), a packet identifier (2), an expiry (5) and a topic alias (3).
pub(super) const PUBLISH_OVERHEAD: usize = 24;

/// Why a message was not delivered. Each reason is a value of the metric's label `reason` (P12).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Dropped {
    /// The packet would exceed the client's Maximum Packet Size (MQTT-3.1.2-25).
    TooLarge,
    /// The client does not read fast enough: its outbound buffer is full.
    SlowSubscriber,
    /// The client does not acknowledge fast enough: its queue is full.
    QueueFull,
    /// Its Message Expiry Interval passed in the queue (MQTT-3.3.2-5).
    Expired,
    /// The message has QoS 0, and its client waits for the CONNACK of a resumed session.
    Offline,
    /// The message was queued, and the token of the next connection does not allow its topic.
    Forbidden,
    /// The message was queued, and the session ended.
    SessionEnded,
}

/// The result of one delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// The message is in the outbound buffer.
    Written,
    /// The message is in the queue behind the client's receive window.
    Queued,
    /// The message was dropped; the caller counts it.
    Dropped(Dropped),
}

/// What would happen to a message that is delivered now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capacity {
    /// It would be written.
    Now,
    /// It would be queued behind others.
    Queue,
    /// It would be dropped.
    None,
}

impl Session {
    /// Delivers `message` with its own QoS or `granted`, whichever is lower, and with the identifiers of the matching
    /// subscriptions.
    pub fn deliver(
        &mut self,
        now: Moment,
        out: &mut OutBuffer,
        message: &mut Message<'_>,
        granted: QoS,
        retain: bool,
        ids: &[u32],
    ) -> Delivery {
        let qos = message.qos.min(granted);
        let rough = message.size() + 5 * ids.len() + PUBLISH_OVERHEAD;
        let tight = rough > self.window.max_packet();
        if tight && self.too_large(message, &head(message, qos, retain, ids)) {
            return Delivery::Dropped(Dropped::TooLarge);
        }
        let may_overtake = !message.is_birth() || granted == QoS::AtMostOnce;
        if qos == QoS::AtMostOnce && (may_overtake || self.window.idle()) {
            if out.len() >= self.window.outbound_bytes {
                return Delivery::Dropped(Dropped::SlowSubscriber);
            }
            let head = message.head(qos, retain, None, ids);
            return self.write(out, message, &head, tight);
        }
        if self.window.idle() && self.window.open(out) {
            let kept = message.share.is_some().then(|| Box::new(message.keep(now, qos, retain, ids)));
            let head = message.head(qos, retain, Some(self.window.begin(qos, Source::Direct(kept))), ids);
            return self.write(out, message, &head, tight);
        }
        self.enqueue(now, message, qos, retain, ids)
    }

    /// [`Session::deliver`] while the session is being resumed. QoS 0 is dropped (MQTT 5 §4.1.0 leaves the choice).
    pub fn deliver_before_connack(
        &mut self,
        now: Moment,
        message: &mut Message<'_>,
        granted: QoS,
        retain: bool,
        ids: &[u32],
    ) -> Delivery {
        match message.path_qos().min(granted) {
            QoS::AtMostOnce => Delivery::Dropped(Dropped::Offline),
            _ => self.enqueue(now, message, message.qos.min(granted), retain, ids),
        }
    }

    fn enqueue(&mut self, now: Moment, message: &mut Message<'_>, qos: QoS, retain: bool, ids: &[u32]) -> Delivery {
        let bytes = message.size();
        if !(self.window.has_room(bytes) || message.is_moved() && self.window.has_room_for_moved(bytes)) {
            return Delivery::Dropped(Dropped::QueueFull);
        }
        self.window.queued_bytes += bytes;
        self.window.queue.made().push_back(message.keep(now, qos, retain, ids));
        Delivery::Queued
    }

    /// What would happen now to a message of this QoS and size.
    pub fn capacity(&self, out: &OutBuffer, qos: QoS, bytes: usize) -> Capacity {
        let window = &self.window;
        match qos {
            _ if bytes.saturating_add(PUBLISH_OVERHEAD) > window.max_packet() => Capacity::None,
            QoS::AtMostOnce if out.len() < window.outbound_bytes => Capacity::Now,
            QoS::AtMostOnce => Capacity::None,
            _ if window.idle() && window.open(out) => Capacity::Now,
            _ if window.has_room(bytes) => Capacity::Queue,
            _ => Capacity::None,
        }
    }

    /// [`Session::capacity`] while the session is being resumed.
    pub fn capacity_before_connack(&self, qos: QoS, bytes: usize) -> Capacity {
        let kept = qos != QoS::AtMostOnce && self.window.has_room(bytes);
        if kept { Capacity::Queue } else { Capacity::None }
    }

    /// Writes a PUBLISH, with a topic alias if the client allows one and the packet is not close to the client's
    /// maximum.
    fn write(
        &mut self,
        out: &mut OutBuffer,
        message: &mut Message<'_>,
        head: &PublishHead<'_>,
        tight: bool,
    ) -> Delivery {
        // Copying the head would stall the CPU on the stores that have just built it, which is costly in a fan-out.
        let aliased = if tight { None } else { self.aliases.shorten(head) };
        if message.write(out, self.version, aliased.as_ref().unwrap_or(head), self.gets_stamps) {
            Delivery::Written
        } else {
            Delivery::Dropped(Dropped::TooLarge)
        }
    }

    /// Whether the packet exceeds the client's Maximum Packet Size.
    fn too_large(&self, message: &Message<'_>, head: &PublishHead<'_>) -> bool {
        let size = publish_len(self.version, head, message.properties_for(self.gets_stamps), message.payload.len());
        size.is_ok_and(|size| size > self.window.max_packet())
    }

    /// Sends as much as the window has room for. To be called also when the socket took bytes. Drops messages that have
    /// expired (MQTT-3.3.2-5): see [`Session::take_unsent`].
    ///
    /// # Errors
    /// A queued message cannot be encoded any more.
    pub fn pump(&mut self, now: Moment, out: &mut OutBuffer) -> Result<(), Ending> {
        while !self.window.idle() && self.window.open(out) {
            let Some(kept) = self.window.queue.made().pop_front() else { break };
            self.window.queued_bytes -= kept.message.size();
            let Ok(left) = kept.expiry_left(now) else {
                self.drop_kept(Dropped::Expired, kept);
                continue;
            };
            if self.outgrown(&kept) {
                self.drop_kept(Dropped::TooLarge, kept);
                continue;
            }
            if kept.qos == QoS::AtMostOnce {
                self.write_kept(out, &kept, None, left, false)?;
                continue;
            }
            let id = self.window.begin(kept.qos, Source::Direct(None));
            self.write_kept(out, &kept, Some(id), left, false)?;
            if kept.share.is_some() {
                self.window.unacknowledged.replace_source(id, Source::Direct(Some(Box::new(kept))));
            }
        }
        self.pump_jobs(now, out)?;
        self.pump_feed(now, out)
    }

    /// Whether the message is too large for the client's present connection. It is then dropped as if it had been
    /// delivered (MQTT-3.1.2-25).
    pub(super) fn outgrown(&self, kept: &Kept) -> bool {
        let rough = kept.message.size() + 5 * kept.ids.len() + PUBLISH_OVERHEAD;
        if rough <= self.window.max_packet() {
            return false;
        }
        let message = Message::of_kept(kept, kept.message.expiry);
        self.too_large(&message, &head(&message, kept.qos, kept.retain, &kept.ids))
    }

    pub(super) fn write_kept(
        &mut self,
        out: &mut OutBuffer,
        kept: &Kept,
        id: Option<PacketId>,
        left: Option<u32>,
        dup: bool,
    ) -> Result<(), Ending> {
        let mut message = Message::of_kept(kept, left);
        let head = PublishHead { dup, ..message.head(kept.qos, kept.retain, id, &kept.ids) };
        match self.write(out, &mut message, &head, self.window.max_packet() != usize::MAX) {
            Delivery::Dropped(_) => {
                Err(Ending::with(ReasonCode::UNSPECIFIED_ERROR, "a queued message could not be encoded"))
            }
            _ => Ok(()),
        }
    }

    /// Starts a further connection of the session. Unanswered PUBRELs go first, then unacknowledged publishes with DUP,
    /// in the order in which they were first sent (MQTT-4.4.0-1, MQTT-4.6.0-1).
    ///
    /// # Errors
    /// As [`Session::pump`].
    pub fn resume(&mut self, now: Moment, out: &mut OutBuffer) -> Result<(), Ending> {
        for entry in self.window.unacknowledged.iter().filter(|entry| entry.stage == Stage::Releasing) {
            self.write_pubrel(out, entry.id, ReasonCode::SUCCESS);
        }
        self.pump(now, out)
    }

    /// The number of messages in the queue behind its receive window.
    pub fn queued_messages(&self) -> usize {
        self.window.queue.len()
    }

    /// Whether that queue is at least half full.
    pub fn is_behind(&self) -> bool {
        self.window.is_half_full()
    }

    /// Changes with each delivery of QoS 1 or 2 that does not come from a shard's queue.
    pub fn next_packet_id(&self) -> PacketId {
        self.window.next_id()
    }

    /// Bytes in the queue.
    pub fn queued_bytes(&self) -> usize {
        self.window.queued_bytes + self.jobs.bytes + self.feed().map_or(0, |feed| feed.waiting().1)
    }

    /// The memory of the messages in the queue.
    pub fn queue_memory(&self) -> usize {
        self.queued_bytes() + self.queued() * KEPT_OVERHEAD
    }

    /// The memory of all messages that it holds for the client.
    pub fn held_bytes(&self) -> usize {
        let for_copies = self.feed().map_or(0, |feed| feed.copies.bytes());
        self.queue_memory() + self.shared_bytes() + for_copies
    }

    /// The part of that for unacknowledged messages of shared subscriptions.
    pub fn shared_bytes(&self) -> usize {
        self.window.unacknowledged.kept_bytes()
    }

    /// The bytes of their large parts, which the node's pool of bodies holds.
    pub fn large_shared_bytes(&self) -> usize {
        if self.shared_bytes() <= LARGE_BYTES {
            return 0;
        }
        let kept = self.window.unacknowledged.iter().filter_map(Entry::kept);
        let parts = kept.flat_map(|kept| [kept.message.payload.len(), kept.message.properties.len()]);
        parts.filter(|bytes| *bytes > LARGE_BYTES).sum()
    }
}

fn head<'h>(message: &Message<'h>, qos: QoS, retain: bool, ids: &'h [u32]) -> PublishHead<'h> {
    message.head(qos, retain, (qos != QoS::AtMostOnce).then_some(PacketId::MIN), ids)
}

#[cfg(test)]
mod tests;
