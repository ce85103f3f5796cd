//! What nodes tell administrators about the messages of brokers.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use bytes::Bytes;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, NodeId};
use rookery_storage::retained::Cursor;
use serde::{Deserialize, Serialize};

/// Most samplers of a broker at one time.
pub const SAMPLERS_OF_BROKER: usize = 8;
/// Most topics, and most clients, in a sample.
pub const SAMPLED_ROWS: usize = 4000;
/// Most counters in an answer.
const COUNTERS: usize = 10_000;

/// A question about messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrafficAsked {
    /// The counters of these brokers, which are sorted. `None`: of all.
    Counters(Option<Vec<BrokerId>>),
    /// What was published since the last such question.
    Sample(SampleWanted),
    /// A page of retained messages. Any one worker that serves the broker has the whole answer.
    Retained(RetainedWanted),
}

/// Starts, reads or stops a sampler.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SampleWanted {
    /// Identifies the sampler.
    pub sampler: u64,
    /// The broker.
    pub broker: BrokerId,
    /// Only topics that match it.
    pub filter: Option<String>,
    /// Whether this is the first question.
    pub starts: bool,
    /// Whether this is the last question.
    pub stops: bool,
}

/// Which retained messages are listed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedWanted {
    /// The broker.
    pub broker: BrokerId,
    /// A valid filter.
    pub filter: String,
    /// The end of the previous page.
    pub after: Option<Cursor>,
    /// Most messages.
    pub most: usize,
}

/// The answer of a worker, a node, or all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenTraffic {
    /// For [`TrafficAsked::Counters`].
    pub counters: BTreeMap<(BrokerId, NodeId), Counters>,
    /// For [`TrafficAsked::Sample`].
    pub sample: Sample,
    /// For [`TrafficAsked::Retained`]. `None` while the node may lack some messages.
    pub retained: Option<(Vec<SeenRetained>, Option<Cursor>)>,
}

/// The counters of a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    pub connections: u64,
    pub received: u64,
    pub sent: u64,
    pub dropped: u64,
    pub bytes_received: u64,
    pub bytes_sent: u64,
}

impl Counters {
    /// Adds those of another worker or node.
    pub fn add(&mut self, more: &Self) {
        self.connections += more.connections;
        self.received += more.received;
        self.sent += more.sent;
        self.dropped += more.dropped;
        self.bytes_received += more.bytes_received;
        self.bytes_sent += more.bytes_sent;
    }
}

/// All brokers of a node in one interval of its history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    pub connections: u64,
    pub queued: u64,
    pub received: u64,
    pub sent: u64,
    pub dropped: u64,
}

/// The requests of a node to a broker's hook, or to a hub's event handlers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HookActivity {
    /// When the last request ended, and how long it took.
    pub last: Option<(UnixMillis, Duration)>,
    /// When a request last failed, and why.
    pub error: Option<(UnixMillis, String)>,
}

/// What was published in some time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// That time.
    pub span: Duration,
    /// By topic.
    pub topics: BTreeMap<String, Flow>,
    /// By the publisher's client ID.
    pub clients: BTreeMap<String, Flow>,
    /// Whether some messages were left out.
    pub is_estimate: bool,
    /// Whether a worker has not started the sampler, because the broker has [`SAMPLERS_OF_BROKER`].
    pub is_refused: bool,
}

/// The messages of a topic or a client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flow {
    /// Their number.
    pub messages: u64,
    /// The size of their payloads.
    pub bytes: u64,
    /// For a topic: the time, the first bytes and the size of the last payload.
    pub last: (UnixMillis, Bytes, u64),
}

/// A retained message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenRetained {
    /// When it was published.
    pub at: UnixMillis,
    /// As a PUBLISH of MQTT 5.
    pub packet: Bytes,
}

impl Flow {
    /// Adds later messages, or those of another worker.
    pub fn add(&mut self, more: Self) {
        self.messages += more.messages;
        self.bytes += more.bytes;
        if more.last.0 >= self.last.0 {
            self.last = more.last;
        }
    }
}

impl SeenTraffic {
    /// Adds up several answers, within the limits on rows.
    pub fn join(all: Vec<Self>) -> Self {
        let mut sum = Self::default();
        for Self { counters, sample, retained } in all {
            for (key, more) in counters {
                sum.counters.entry(key).or_default().add(&more);
            }
            for (flows, more) in [(&mut sum.sample.topics, sample.topics), (&mut sum.sample.clients, sample.clients)] {
                more.into_iter().for_each(|(name, flow)| flows.entry(name).or_default().add(flow));
            }
            sum.sample.span = sum.sample.span.max(sample.span);
            sum.sample.is_estimate |= sample.is_estimate;
            sum.sample.is_refused |= sample.is_refused;
            sum.retained = sum.retained.or(retained);
        }
        if sum.counters.len() > COUNTERS {
            let mut rows = Vec::from_iter(sum.counters);
            rows.sort_by_key(|(_, row)| Reverse(row.connections));
            sum.counters = rows.into_iter().take(COUNTERS).collect();
        }
        for flows in [&mut sum.sample.topics, &mut sum.sample.clients] {
            sum.sample.is_estimate |= flows.len() > SAMPLED_ROWS;
            thin_out(flows, sum.sample.span);
        }
        sum
    }
}

/// Keeps [`SAMPLED_ROWS`] by priority sampling. Busy rows stay as they are. Quiet ones stay by chance, and also count for
/// those that go. So sums stay right, and a reader who adds up samples sees every topic in the end.
fn thin_out(flows: &mut BTreeMap<String, Flow>, span: Duration) {
    if flows.len() <= SAMPLED_ROWS {
        return;
    }
    // It differs between samples, and between the sum of a node and that of the cluster.
    let salt = (span, flows.len());
    let chance = |name: &str, draw: u8| {
        (BuildHasherDefault::<DefaultHasher>::default().hash_one((salt, name, draw)) as f64 + 1.0) / u64::MAX as f64
    };
    let ranked = |(name, flow): (String, Flow)| (flow.messages as f64 / chance(&name, 0), name, flow);
    let mut rows = Vec::from_iter(std::mem::take(flows).into_iter().map(ranked));
    let mut priorities = Vec::from_iter(rows.iter().map(|row| row.0));
    let threshold = *priorities.select_nth_unstable_by(SAMPLED_ROWS, |a, b| b.total_cmp(a)).1;
    rows.retain(|row| row.0 > threshold);
    *flows = BTreeMap::from_iter(rows.into_iter().map(|(_, name, flow)| {
        // Rounding by chance keeps the sum of small counts.
        let messages = flow.messages.max((threshold + chance(&name, 1)) as u64);
        let bytes = (flow.bytes as f64 * (messages as f64 / flow.messages as f64)) as u64;
        (name, Flow { messages, bytes, ..flow })
    }));
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_sample_with_too_many_rows_keeps_its_sum_and_its_busy_rows_and_hides_none_for_good() {
        let mut seen = BTreeSet::new();
        for round in 0..20 {
            let quiet = (0..5000).map(|topic| (topic.to_string(), 1));
            let flows = quiet
                .chain([("busy".to_owned(), 100)])
                .map(|(name, messages)| (name, Flow { messages, ..Flow::default() }));
            let sample = Sample { span: Duration::from_millis(round), topics: flows.collect(), ..Sample::default() };
            let kept = SeenTraffic::join(vec![SeenTraffic { sample, ..SeenTraffic::default() }]).sample.topics;
            assert_eq!((kept.len(), kept["busy"].messages), (SAMPLED_ROWS, 100));
            assert!(kept.values().map(|it| it.messages).sum::<u64>().abs_diff(5100) < 250);
            seen.extend(kept.into_keys());
        }
        assert_eq!(seen.len(), 5001);
    }
}
