//! Copies published messages for administrators. A full tap only counts, so a flood causes no further copies.

use std::sync::Arc;

use bytes::Bytes;
use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;
use rookery_base::topics::matches;
use rookery_shard::worker_api::{TRACE_ABANDONED, TapWanted, Tapped, TappedMessage};

use crate::core::{ConnKey, Core};
use crate::mqtt::codec::QoS;
use crate::mqtt::session::{Message, stamp};

/// Maximum number of taps of one broker. A further one replaces the one that was not read for the longest time.
const TAPS_OF_BROKER: usize = 16;
/// How much of a payload is copied.
const PAYLOAD_BYTES: usize = 4096;

#[derive(Debug)]
pub(super) struct Tap {
    wanted: Arc<TapWanted>,
    asked: Moment,
    seen: Tapped,
    /// What `seen` counts in the broker's memory.
    bytes: usize,
}

impl Core {
    /// Starts or continues a tap, and returns its messages since the last call.
    pub fn tap(&mut self, now: Moment, wanted: Arc<TapWanted>) -> Tapped {
        let all = self.samplers.taps.entry(wanted.broker).or_default();
        let mut seen = Tapped::default();
        if let Some(at) = all.iter().position(|tap| tap.wanted.tap == wanted.tap) {
            let tap = all.remove(at);
            self.tenants.book(wanted.broker, tap.bytes, 0);
            seen = tap.seen;
        } else if all.len() >= TAPS_OF_BROKER {
            self.tenants.book(wanted.broker, all.remove(0).bytes, 0);
        }
        all.push(Tap { wanted, asked: now, seen: Tapped::default(), bytes: 0 });
        seen
    }

    pub(super) fn end_abandoned_taps(&mut self, now: Moment) {
        self.samplers.taps.retain(|broker, all| {
            let abandoned = all.extract_if(.., |tap| now.since(tap.asked) >= TRACE_ABANDONED);
            self.tenants.book(*broker, abandoned.map(|tap| tap.bytes).sum(), 0);
            !all.is_empty()
        });
    }

    pub(super) fn tap_publish(
        &mut self,
        broker: BrokerId,
        session: Option<ConnKey>,
        named: Option<&str>,
        message: &Message<'_>,
    ) {
        let Some(all) = self.samplers.taps.get_mut(&broker) else { return };
        for tap in all.iter_mut().filter(|tap| tap.wanted.filters.iter().any(|it| matches(it, message.topic))) {
            if tap.seen.missed > 0 || tap.seen.messages.len() >= tap.wanted.most {
                tap.seen.missed += 1;
                continue;
            }
            let publisher = session.and_then(|key| self.clients.client(key));
            let mut copy = TappedMessage {
                at: self.calendar.at(self.clock),
                id: message.dedup_key.value(),
                client: named.or(publisher.map(|it| &**it.id())).unwrap_or_default().to_owned(),
                user: publisher.and_then(|it| it.admitted().user()).map(ToString::to_string).unwrap_or_default(),
                topic: message.topic.to_owned(),
                qos: message.qos as u8,
                is_queueable: message.path_qos() != QoS::AtMostOnce,
                retain: message.retain,
                expiry: message.expiry,
                properties: Bytes::new(),
                payload: Bytes::new(),
                payload_bytes: message.payload.len() as u64,
            };
            if tap.wanted.with_content {
                copy.properties = stamp::removed(message.properties).parts().concat().into();
                copy.payload = Bytes::copy_from_slice(&message.payload[..message.payload.len().min(PAYLOAD_BYTES)]);
            }
            let bytes = copy.bytes();
            if tap.bytes + bytes <= Tapped::MAX_BYTES && self.tenants.may_keep(broker, None, bytes) {
                self.tenants.book(broker, 0, bytes);
                tap.bytes += bytes;
                tap.seen.messages.push(copy);
            } else {
                tap.seen.missed += 1;
            }
        }
    }
}
