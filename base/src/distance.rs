//! PURE. Round trips to the other nodes: average and spread, estimated as TCP does it (RFC 6298), and the share of lost
//! probes. The measurements come from the failure detector's probes, so they cost no messages.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::clock::Moment;
use crate::ids::NodeId;

/// Nodes that are kept. A cluster has fewer.
const MAX_PEERS: usize = 1024;
/// A probe without an answer for this long counts as lost.
const LOST_AFTER: Duration = Duration::from_secs(5);
/// Unanswered probes per node that are remembered. A node sends at most one a second.
const OPEN: usize = 5;
/// Number of probes over which loss is counted: one bit each.
const HISTORY: u32 = u64::BITS;
/// After this time TCP repeats the first packet of a connection. A connect that took longer does not measure the
/// distance.
const CONNECT_REPEATED: Duration = Duration::from_secs(1);

/// How much the least round trip may rise with each probe, so that it follows a changed network path.
const LEAST_RISES: Duration = Duration::from_millis(1);

/// Round trip to another node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Distance {
    /// The round trip, smoothed.
    pub round_trip: Duration,
    /// How much single round trips differ from that, on average.
    pub spread: Duration,
    /// The round trip without waits in queues: the shortest one of late.
    pub least: Duration,
    /// Lost probes, percent.
    pub loss: u8,
}

impl Distance {
    /// Answers rarely take longer, unless a packet was lost.
    pub fn at_most(&self) -> Duration {
        self.round_trip + 4 * self.spread
    }
}

/// A node's measured round trip to a peer, as it reports it to all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoundTrip {
    /// The other node.
    pub to: NodeId,
    /// The round trip, smoothed, in tenths of a millisecond.
    pub tenths: u32,
    /// Lost probes, percent.
    pub loss: u8,
}

impl RoundTrip {
    /// The round trip.
    pub fn time(&self) -> Duration {
        Duration::from_micros(u64::from(self.tenths) * 100)
    }

    /// Whether `later` differs enough to be reported: by a quarter and at least 1 ms, or by 5 percentage points of
    /// loss.
    fn is_outdated_by(&self, later: &Self) -> bool {
        let change = self.tenths.abs_diff(later.tenths);
        self.to != later.to || change >= 10 && change > self.tenths / 4 || self.loss.abs_diff(later.loss) >= 5
    }
}

/// Whether `now` differs enough from `told` to be reported again.
pub fn outdated(told: &[RoundTrip], now: &[RoundTrip]) -> bool {
    told.len() != now.len() || told.iter().zip(now).any(|(told, now)| told.is_outdated_by(now))
}

/// The measured round trips of all nodes.
#[derive(Clone, Debug, Default)]
pub struct Distances {
    peers: BTreeMap<NodeId, Peer>,
}

#[derive(Clone, Debug, Default)]
struct Peer {
    /// Unanswered probes, the oldest first.
    open: VecDeque<(u8, Moment)>,
    /// The round trip and its spread.
    estimate: Option<(Duration, Duration)>,
    /// See [`Distance::least`].
    least: Duration,
    /// Whether a probe was answered. From then on connects are not measured, because they may include a DNS look-up.
    answered: bool,
    /// One bit for each finished probe, the newest lowest: 1 if it was lost.
    lost: u64,
    /// Number of valid bits.
    ended: u32,
}

impl Distances {
    /// The failure detector sent `peer` the probe `number`.
    pub fn probed(&mut self, now: Moment, peer: NodeId, number: u8) {
        let Some(peer) = self.peer(peer) else { return };
        while peer.open.len() >= OPEN || peer.open.front().is_some_and(|(_, sent)| now.since(*sent) >= LOST_AFTER) {
            peer.open.pop_front();
            peer.end(true);
        }
        peer.open.push_back((number, now));
    }

    /// `peer` answered the probe `number`.
    pub fn answered(&mut self, now: Moment, peer: NodeId, number: u8) {
        let Some(peer) = self.peers.get_mut(&peer) else { return };
        let Some(at) = peer.open.iter().position(|(open, _)| *open == number) else { return };
        let Some((_, sent)) = peer.open.remove(at) else { return };
        if !peer.answered {
            (peer.answered, peer.estimate) = (true, None);
        }
        peer.end(false);
        peer.measured(now.since(sent));
    }

    /// Connecting to `peer` took one round trip. This is the first estimate, before the failure detector has run.
    pub fn connected(&mut self, peer: NodeId, took: Duration) {
        if let Some(peer) = self.peer(peer).filter(|peer| !peer.answered && took < CONNECT_REPEATED) {
            peer.measured(took);
        }
    }

    /// The distance to `peer`, once it was measured.
    pub fn of(&self, peer: NodeId) -> Option<Distance> {
        self.peers.get(&peer)?.distance()
    }

    /// The distances of all nodes, by node.
    pub fn all(&self) -> Vec<RoundTrip> {
        let told = |(to, peer): (&NodeId, &Peer)| {
            let Distance { round_trip, loss, .. } = peer.distance()?;
            let tenths = u32::try_from(round_trip.as_micros().div_ceil(100)).unwrap_or(u32::MAX);
            Some(RoundTrip { to: *to, tenths, loss })
        };
        self.peers.iter().filter_map(told).collect()
    }

    /// Forgets all nodes but those for which `there` holds.
    pub fn retain(&mut self, there: impl Fn(NodeId) -> bool) {
        self.peers.retain(|peer, _| there(*peer));
    }

    fn peer(&mut self, peer: NodeId) -> Option<&mut Peer> {
        let room = self.peers.len() < MAX_PEERS || self.peers.contains_key(&peer);
        room.then(|| self.peers.entry(peer).or_default())
    }
}

impl Peer {
    fn end(&mut self, lost: bool) {
        self.lost = self.lost << 1 | u64::from(lost);
        self.ended = HISTORY.min(self.ended + 1);
    }

    /// Samples are seconds apart, so each weighs twice as much as in TCP.
    fn measured(&mut self, sample: Duration) {
        self.least = if self.estimate.is_some() { sample.min(self.least + LEAST_RISES) } else { sample };
        self.estimate = Some(match self.estimate {
            None => (sample, sample / 2),
            Some((round_trip, spread)) => {
                ((3 * round_trip + sample) / 4, (3 * spread + round_trip.abs_diff(sample)) / 4)
            }
        });
    }

    fn distance(&self) -> Option<Distance> {
        let (round_trip, spread) = self.estimate?;
        let loss = (self.lost.count_ones() * 100).checked_div(self.ended).unwrap_or(0);
        Some(Distance { round_trip, spread, least: self.least, loss: loss as u8 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(2);

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Sends a probe each second; `trip` gives the round trip in ms, `None` for a lost one.
    fn probe(distances: &mut Distances, seconds: std::ops::Range<u64>, trip: impl Fn(u64) -> Option<u64>) {
        for second in seconds {
            let sent = Moment(Duration::from_secs(second));
            distances.probed(sent, PEER, second as u8);
            if let Some(trip) = trip(second) {
                distances.answered(sent + ms(trip), PEER, second as u8);
            }
        }
    }

    #[test]
    fn a_steady_distance_has_no_spread() {
        let mut distances = Distances::default();
        assert_eq!(distances.of(PEER), None);
        probe(&mut distances, 0..100, |_| Some(80));
        let distance = distances.of(PEER).unwrap();
        assert_eq!((distance.round_trip, distance.loss), (ms(80), 0));
        assert!(distance.at_most() < ms(81), "{distance:?}");
    }

    #[test]
    fn the_bound_follows_at_once_when_the_distance_grows() {
        let mut distances = Distances::default();
        probe(&mut distances, 0..100, |_| Some(1));
        probe(&mut distances, 100..101, |_| Some(300));
        assert!(distances.of(PEER).unwrap().at_most() >= ms(300));
        probe(&mut distances, 101..140, |_| Some(300));
        let distance = distances.of(PEER).unwrap();
        assert!(distance.round_trip > ms(299) && distance.spread < ms(2), "{distance:?}");
    }

    #[test]
    fn lost_probes_are_counted_over_the_last_ones() {
        let mut distances = Distances::default();
        probe(&mut distances, 0..200, |second| (second % 10 > 0).then_some(20));
        let distance = distances.of(PEER).unwrap();
        assert!((9..=11).contains(&distance.loss), "{distance:?}");
        assert_eq!(distance.round_trip, ms(20), "a lost probe does not change the round trip");
        probe(&mut distances, 200..300, |_| Some(20));
        assert_eq!(distances.of(PEER).unwrap().loss, 0);
        probe(&mut distances, 300..400, |_| None);
        assert_eq!(distances.of(PEER).unwrap().loss, 100);
    }

    #[test]
    fn a_late_answer_counts_and_a_second_one_does_not() {
        let mut distances = Distances::default();
        distances.probed(Moment(ms(0)), PEER, 1);
        distances.probed(Moment(ms(1000)), PEER, 2);
        distances.answered(Moment(ms(1200)), PEER, 1);
        assert_eq!(distances.of(PEER).unwrap().round_trip, ms(1200));
        distances.answered(Moment(ms(1300)), PEER, 1);
        distances.answered(Moment(ms(1300)), NodeId(3), 2);
        assert_eq!(distances.of(PEER).unwrap().round_trip, ms(1200));
    }

    #[test]
    fn the_others_hear_of_a_distance_when_it_has_changed() {
        let mut distances = Distances::default();
        probe(&mut distances, 0..100, |_| Some(80));
        let told = distances.all();
        assert_eq!(told, [RoundTrip { to: PEER, tenths: 800, loss: 0 }]);
        assert_eq!(told[0].time(), ms(80));
        probe(&mut distances, 100..200, |_| Some(90));
        assert!(!outdated(&told, &distances.all()));
        probe(&mut distances, 200..300, |_| Some(120));
        assert!(outdated(&told, &distances.all()) && outdated(&told, &[]));
        let near = |tenths| [RoundTrip { to: PEER, tenths, loss: 0 }];
        assert!(!outdated(&near(3), &near(12)), "less than a millisecond");
    }

    #[test]
    fn connects_count_until_a_probe_is_answered() {
        let mut distances = Distances::default();
        distances.connected(PEER, ms(1300));
        assert_eq!(distances.of(PEER), None, "its first packet may have been repeated");
        distances.connected(PEER, ms(310));
        assert_eq!(distances.of(PEER).unwrap().round_trip, ms(310));
        probe(&mut distances, 0..1, |_| Some(250));
        distances.connected(PEER, ms(900));
        assert_eq!(distances.of(PEER).unwrap().round_trip, ms(250));
        distances.retain(|_| false);
        assert_eq!(distances.of(PEER), None);
    }
}
