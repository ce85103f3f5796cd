//! PURE. Finds the broker whose messages saturate a worker. QoS 0 messages pass no gate, so no client waits for admission.

use std::collections::BTreeMap;
use std::time::Duration;

use rookery_base::ids::BrokerId;
use rookery_metadata::Usage;

/// A worker cannot keep up if it wants a CPU for this share of the time, in percent.
const SATURATED: u32 = 90;
/// So many bytes take about as much CPU time as one more message.
const BYTES_PER_MESSAGE: u64 = 1024;
/// A broker with fewer messages is not what saturates a worker.
const LEAST_PER_SECOND: f64 = 1000.0;

#[derive(Debug, Default)]
pub struct Floods {
    /// The work of each broker up to the last measurement, if a worker was saturated then.
    before: Option<BTreeMap<BrokerId, u64>>,
}

impl Floods {
    /// Returns the broker with the most traffic, if a worker was saturated in this measurement and in the last one.
    /// `traffic` returns the totals since the node's start.
    pub fn measure(
        &mut self,
        worker_percent: u32,
        elapsed: Duration,
        traffic: impl FnOnce() -> Vec<(BrokerId, Usage)>,
    ) -> Option<BrokerId> {
        let before = self.before.take();
        if worker_percent < SATURATED {
            return None;
        }
        let now = self.before.insert(traffic().iter().map(|(broker, usage)| (*broker, work(usage))).collect());
        let before = before?;
        let added = now.iter().map(|(broker, work)| (work.saturating_sub(*before.get(broker).unwrap_or(&0)), *broker));
        let (most, broker) = added.max()?;
        (most as f64 >= LEAST_PER_SECOND * elapsed.as_secs_f64()).then_some(broker)
    }
}

fn work(usage: &Usage) -> u64 {
    usage.received_messages + usage.sent_messages + (usage.received_bytes + usage.sent_bytes) / BYTES_PER_MESSAGE
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Broker 1 receives small messages, and broker 2 sends large ones.
    fn measure(floods: &mut Floods, worker_percent: u32, received_messages: u64, sent_mib: u64) -> Option<u128> {
        let traffic = vec![
            (BrokerId(1), Usage { received_messages, ..Usage::default() }),
            (BrokerId(2), Usage { sent_messages: sent_mib, sent_bytes: sent_mib << 20, ..Usage::default() }),
        ];
        floods.measure(worker_percent, Duration::from_secs(2), || traffic).map(|broker| broker.0)
    }

    #[test]
    fn the_busiest_broker_is_named_while_a_worker_stays_saturated() {
        let floods = &mut Floods::default();
        assert_eq!(measure(floods, 100, 1_000_000, 0), None, "a burst");
        assert_eq!(measure(floods, 100, 1_100_000, 10), Some(1));
        assert_eq!(measure(floods, 95, 1_200_000, 500), Some(2));
        assert_eq!(measure(floods, 80, 1_900_000, 500), None, "the worker keeps up");
        assert_eq!(measure(floods, 100, 2_900_000, 500), None, "another burst");
        assert_eq!(measure(floods, 100, 2_901_000, 500), None, "something else takes the CPU");
    }
}
