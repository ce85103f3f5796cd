//! The moving averages below `$SYS/broker/load`, as mosquitto has them.

use std::time::Duration;

use rookery_base::clock::Moment;

use crate::core::Figures;

/// The time between two samples. All workers have reported by the first one.
const SAMPLE_EVERY: Duration = Duration::from_secs(1);
/// The topic and the time constant of each average, in seconds.
const SPANS: [(&str, f64); 3] = [("1min", 60.0), ("5min", 300.0), ("15min", 900.0)];
/// The topics of each of the [`counters`].
const TOPICS: [&[&str]; 6] = [
    &["messages/received", "publish/received"],
    &["messages/sent", "publish/sent"],
    &["publish/dropped"],
    &["bytes/received"],
    &["bytes/sent"],
    &["connections"],
];

fn counters(Figures { counts, .. }: &Figures) -> [u64; 6] {
    let dropped = counts.dropped.values().sum();
    [counts.received, counts.sent, dropped, counts.bytes_received, counts.bytes_sent, counts.connections]
}

/// The rates of a broker on this node, since it has had a subscriber to `$SYS`.
#[derive(Clone, Debug, Default)]
pub struct Load {
    /// The time of the last sample, or of the start.
    sampled: Option<Moment>,
    last: Option<[u64; 6]>,
    /// For each span, the weighted sums of all rates.
    sums: [[f64; 6]; 3],
    /// For each span, the sum of the weights. Dividing by it keeps young averages from being too low.
    weights: [f64; 3],
    /// The most connections in a sample.
    pub(super) peak: u64,
}

impl Load {
    /// Takes a sample of `figures` if one is due.
    pub(super) fn sample(&mut self, now: Moment, figures: impl FnOnce() -> Figures) {
        let elapsed = now.since(*self.sampled.get_or_insert(now));
        if elapsed < SAMPLE_EVERY {
            return;
        }
        let figures = figures();
        let current = counters(&figures);
        self.sampled = Some(now);
        self.peak = self.peak.max(figures.connected);
        let Some(last) = self.last.replace(current) else { return };
        let seconds = elapsed.as_secs_f64();
        for ((sums, weight), (_, span)) in self.sums.iter_mut().zip(&mut self.weights).zip(SPANS) {
            let kept = (-seconds / span).exp();
            *weight = *weight * kept + 1.0 - kept;
            for ((sum, current), last) in sums.iter_mut().zip(current).zip(last) {
                let per_minute = current.saturating_sub(last) as f64 * 60.0 / seconds;
                *sum = *sum * kept + per_minute * (1.0 - kept);
            }
        }
    }

    /// The topics below `load`, with their rates per minute. There are none before the second sample.
    pub(super) fn values(&self) -> Vec<(String, String)> {
        let mut all = Vec::new();
        for ((sums, weight), (span, _)) in self.sums.iter().zip(self.weights).zip(SPANS) {
            if weight > 0.0 {
                for (sum, topics) in sums.iter().zip(TOPICS) {
                    all.extend(topics.iter().map(|topic| (format!("{topic}/{span}"), format!("{:.2}", sum / weight))));
                }
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn a_steady_rate_is_right_at_once_and_fades_when_it_ends() {
        let mut load = Load::default();
        let mut rates_at = |seconds: u64, received: u64| {
            let mut figures = Figures::default();
            figures.counts.received = received;
            load.sample(Moment(Duration::from_secs(seconds)), || figures);
            let values = BTreeMap::from_iter(load.values());
            SPANS.map(|(span, _)| values.get(&format!("publish/received/{span}")).cloned().unwrap_or_default())
        };
        assert_eq!([rates_at(0, 0), rates_at(1, 5000)], [["", "", ""]; 2]);
        assert_eq!(rates_at(2, 5010), ["600.00"; 3]);
        assert_eq!(rates_at(100_002, 1_005_010), ["600.00"; 3]);
        assert_eq!(rates_at(100_062, 1_005_010), ["220.73", "491.24", "561.30"]);
    }
}
