//! Rate limits for keys that outsiders choose, such as addresses, in bounded memory.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::clock::Moment;
use rookery_base::rate::Rate;

/// Maximum number of keys. Beyond it, the tenant with the most keys loses the one with the fewest events.
const MAX_KEYS: usize = 4096;

/// Counts events for each key `K` of each tenant `T`.
pub struct Throttle<K, T = ()> {
    rate: Rate,
    /// The time from which no event of a key counts any more.
    known: Mutex<BTreeMap<(T, K), Moment>>,
}

impl<K: Ord + Clone, T: Ord + Clone> Throttle<K, T> {
    pub fn new(rate: Rate) -> Self {
        Self { rate, known: Mutex::default() }
    }

    /// Counts an event. Returns how long it has to wait; `None` if too many wait already.
    pub fn turn(&self, tenant: T, key: K, now: Moment) -> Option<Duration> {
        let key = (tenant, key);
        let mut known = self.known.lock();
        if known.len() >= MAX_KEYS && !known.contains_key(&key) {
            known.retain(|_, full| *full > now);
            if known.len() >= MAX_KEYS {
                evict(&mut known);
            }
        }
        self.rate.turn(known.entry(key).or_default(), now)
    }

    /// Whether a further event would exceed the rate. It is not counted.
    pub fn is_exceeded(&self, tenant: T, key: K, now: Moment) -> bool {
        let full = self.known.lock().get(&(tenant, key)).copied();
        full.is_some_and(|mut full| self.rate.turn(&mut full, now) != Some(Duration::ZERO))
    }

    /// Takes the last event back.
    pub fn forgive(&self, tenant: T, key: K) {
        if let Some(full) = self.known.lock().get_mut(&(tenant, key)) {
            full.0 = full.0.saturating_sub(self.rate.every);
        }
    }
}

fn evict<T: Ord + Clone, K: Ord + Clone>(known: &mut BTreeMap<(T, K), Moment>) {
    let all = Vec::from_iter(known.iter());
    let tenants = all.chunk_by(|((one, _), _), ((other, _), _)| one == other);
    let largest = tenants.max_by_key(|keys| keys.len()).unwrap_or_default();
    if let Some(least) = largest.iter().min_by_key(|(_, full)| **full).map(|(key, _)| (*key).clone()) {
        known.remove(&least);
    }
}

/// The address, or its IPv6 network: one machine usually has all addresses that begin with the same 64 bits.
pub fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => address.into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Moment = Moment(Duration::from_secs(1000));
    const RATE: Rate = Rate { every: Duration::from_secs(1), burst: 2, wait: Duration::from_secs(2) };

    #[test]
    fn only_the_key_with_many_events_waits() {
        let throttle = Throttle::new(RATE);
        let wait = |key| throttle.turn((), key, NOW).map(|wait| wait.as_secs());
        assert_eq!([1, 1, 1, 1, 1, 2].map(wait), [Some(0), Some(0), Some(1), Some(2), None, Some(0)]);
        assert_eq!([1, 2, 3].map(|key| throttle.is_exceeded((), key, NOW)), [true, false, false]);
        assert!(!throttle.is_exceeded((), 1, NOW + Duration::from_secs(3)));
        throttle.forgive((), 1);
        assert_eq!(wait(1), Some(2));
    }

    #[test]
    fn an_ipv6_network_counts_as_one_address() {
        let of = |text: &str| network(text.parse().unwrap());
        assert_eq!(of("2001:db8:0:1::1"), of("2001:db8:0:1::2"));
        assert_ne!(of("2001:db8:0:1::1"), of("2001:db8:0:2::1"));
        assert_eq!(of("::ffff:192.0.2.1"), of("192.0.2.1"));
    }

    #[test]
    fn a_full_table_keeps_the_worst_key_and_those_of_other_tenants() {
        let throttle = Throttle::new(RATE);
        throttle.turn("quiet", 0, NOW);
        for key in [0].into_iter().chain(0..MAX_KEYS + 50) {
            throttle.turn("busy", key, NOW);
            throttle.turn("busy", key, NOW);
        }
        assert_eq!(throttle.known.lock().len(), MAX_KEYS);
        assert_eq!(throttle.turn("busy", 0, NOW), None);
        throttle.turn("quiet", 0, NOW);
        assert!(throttle.is_exceeded("quiet", 0, NOW));
    }
}
