//! Counts publishes by topic and by client while an administrator looks. While nobody does, a publish costs one
//! comparison. Under load, only a random sample is counted, and each message in it stands for those that were skipped.

mod tap;

use std::collections::BTreeMap;

use bytes::Bytes;
use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::ids::{BrokerId, NodeId};
use rookery_base::topics::matches;
use rookery_shard::worker_api::{
    Counters, Flow, SAMPLED_ROWS, SAMPLERS_OF_BROKER, Sample, SampleWanted, TRACE_ABANDONED, TRACED_TEXT, cut,
};

use self::tap::Tap;
use super::{ConnKey, Core, Figures};
use crate::mqtt::session::Message;

/// A sampler tries to pick between `TARGET` and twice `TARGET` messages for each reading.
const TARGET: u64 = SAMPLED_ROWS as u64 / 2;
/// Past twice [`TARGET`], the sampling rate is halved after every `HALVE_EVERY` picked messages.
const HALVE_EVERY: u64 = 500;
/// How much of a payload is kept.
const PAYLOAD_BYTES: usize = 256;
/// The same if the filter matches only one topic.
const SINGLE_PAYLOAD_BYTES: usize = 16 << 10;

/// The samplers and taps of this worker by broker. No list is empty.
#[derive(Debug, Default)]
pub(super) struct Samplers {
    counting: BTreeMap<BrokerId, Vec<Sampler>>,
    taps: BTreeMap<BrokerId, Vec<Tap>>,
}

#[derive(Debug, Default)]
struct Sampler {
    id: u64,
    filter: Option<String>,
    /// The last question. The other fields count from then.
    asked: Moment,
    sample: Sample,
    /// What the sample counts in the broker's memory.
    bytes: usize,
    /// How many messages matched the filter, and how many were picked.
    seen: u64,
    picked: u64,
    /// One message in two to this power is picked.
    halvings: u32,
    dice: u64,
}

impl Samplers {
    /// Whether any broker is sampled or tapped.
    #[inline]
    pub fn are_on(&self) -> bool {
        !self.counting.is_empty() || !self.taps.is_empty()
    }
}

impl Sampler {
    /// If the next message is picked: how many it stands for. A fixed stride would always hit the same of several
    /// publishers that take turns.
    fn pick(&mut self) -> Option<u64> {
        self.seen += 1;
        // A linear congruential generator, whose high bits are the good ones.
        self.dice = self.dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let weight = (self.dice.leading_zeros() >= self.halvings).then_some(1 << self.halvings)?;
        self.picked += 1;
        self.halvings += u32::from(self.picked >= 2 * TARGET && self.picked.is_multiple_of(HALVE_EVERY));
        Some(weight)
    }

    fn payload_bytes(&self) -> usize {
        let is_single = self.filter.as_ref().is_some_and(|filter| !filter.contains(['+', '#']));
        if is_single { SINGLE_PAYLOAD_BYTES } else { PAYLOAD_BYTES }
    }

    fn count(&mut self, at: UnixMillis, client: &str, message: &Message<'_>, weight: u64) {
        let flow = Flow { messages: weight, bytes: weight * message.payload.len() as u64, ..Flow::default() };
        let size = message.payload.len();
        let last = (at, Bytes::copy_from_slice(&message.payload[..size.min(self.payload_bytes())]), size as u64);
        self.sample.topics.entry(cut(message.topic)).or_default().add(Flow { last, ..flow });
        if !client.is_empty() {
            self.sample.clients.entry(cut(client)).or_default().add(flow);
        }
    }

    /// Returns the sample, and sets the rate for the next one by the load of this one.
    fn take(&mut self, now: Moment) -> Sample {
        let sample = std::mem::take(&mut self.sample);
        let (span, is_estimate) = (now.since(self.asked), sample.is_estimate || self.picked < self.seen);
        (self.asked, self.halvings, self.seen, self.picked) = (now, (self.seen / TARGET).max(1).ilog2(), 0, 0);
        Sample { span, is_estimate, ..sample }
    }
}

impl Core {
    /// Starts, continues or stops a sampler, and returns its sample since the last call.
    pub fn sample(&mut self, now: Moment, wanted: &SampleWanted) -> Sample {
        let (all, id) = (self.samplers.counting.entry(wanted.broker).or_default(), wanted.sampler);
        let mut sample = Sample::default();
        if let Some(sampler) = all.iter_mut().find(|it| it.id == id) {
            self.tenants.book(wanted.broker, std::mem::take(&mut sampler.bytes), 0);
            sample = sampler.take(now);
        } else if all.len() < SAMPLERS_OF_BROKER {
            all.push(Sampler { id, filter: wanted.filter.clone(), asked: now, dice: id, ..Sampler::default() });
            sample.is_estimate = !wanted.starts;
        } else {
            sample.is_refused = true;
        }
        all.retain(|it| !(wanted.stops && it.id == id));
        self.end_abandoned_samplers(now);
        sample
    }

    pub(super) fn end_abandoned_samplers(&mut self, now: Moment) {
        self.end_abandoned_taps(now);
        self.samplers.counting.retain(|broker, all| {
            let abandoned = all.extract_if(.., |it| now.since(it.asked) >= TRACE_ABANDONED);
            self.tenants.book(*broker, abandoned.map(|it| it.bytes).sum(), 0);
            !all.is_empty()
        });
    }

    /// A message was published, by the client of `session` or by the one `named`. Callers check [`Samplers::are_on`] first.
    #[inline(never)]
    pub(super) fn sample_publish(
        &mut self,
        broker: BrokerId,
        session: Option<ConnKey>,
        named: Option<&str>,
        message: &Message<'_>,
    ) {
        self.tap_publish(broker, session, named, message);
        let Some(all) = self.samplers.counting.get_mut(&broker) else { return };
        for sampler in all.iter_mut().filter(|it| it.filter.as_ref().is_none_or(|it| matches(it, message.topic))) {
            let Some(weight) = sampler.pick() else { continue };
            let client = named.or_else(|| Some(&**self.clients.client(session?)?.id())).unwrap_or_default();
            let texts = client.len().min(TRACED_TEXT) + message.topic.len().min(TRACED_TEXT);
            // The payloads of a single topic replace each other, so their room is booked with the first one.
            let payload = match sampler.bytes {
                0 => sampler.payload_bytes(),
                _ => message.payload.len().min(PAYLOAD_BYTES),
            };
            let bytes = 2 * size_of::<(String, Flow)>() + texts + payload;
            if self.tenants.may_keep(broker, None, bytes) {
                self.tenants.book(broker, 0, bytes);
                sampler.bytes += bytes;
                sampler.count(self.calendar.at(self.clock), client, message, weight);
            } else {
                sampler.sample.is_estimate = true;
            }
        }
    }

    /// The traffic since the last call, of the brokers that had any.
    pub fn take_traffic(&mut self) -> BTreeMap<BrokerId, super::Traffic> {
        self.tenants.take_traffic()
    }

    /// The counters of those brokers that this worker has served. `wanted` is sorted; `None` means all.
    pub fn counters(&self, wanted: Option<&[BrokerId]>) -> BTreeMap<(BrokerId, NodeId), Counters> {
        let row = |broker| {
            let Figures { counts, connected, .. } = self.tenants.figures(broker);
            let traffic = counts.traffic();
            let counters = Counters {
                connections: connected,
                received: traffic.received_messages,
                sent: traffic.sent_messages,
                dropped: counts.dropped.values().sum(),
                bytes_received: traffic.received_bytes,
                bytes_sent: traffic.sent_bytes,
            };
            ((broker, self.incarnation.node), counters)
        };
        self.tenants.counted().filter(|it| wanted.is_none_or(|all| all.binary_search(it).is_ok())).map(row).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_from_publishers_that_take_turns_is_estimated_from_a_bounded_sample() {
        let mut sampler = Sampler { dice: 7, ..Sampler::default() };
        for (messages, most_picked, tolerance) in
            [(4000, 4000, 0), (1_000_000, 9000, 40_000), (1_000_000, 4500, 20_000)]
        {
            let mut sums = [0_u64; 4];
            (0..messages).for_each(|number| sums[number % 4] += sampler.pick().unwrap_or(0));
            assert!(sampler.picked <= most_picked, "{}", sampler.picked);
            assert!(sums.iter().all(|sum| sum.abs_diff(messages as u64 / 4) <= tolerance), "{sums:?}");
            assert_eq!(sampler.take(Moment::default()).is_estimate, tolerance > 0);
        }
    }
}
