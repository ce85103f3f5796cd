//! Slows down whoever guesses API tokens: from each address, some wrong tokens are refused at once, and after that one a
//! second. Tokens that are valid never wait for wrong ones, so others behind the same address notice nothing.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::clock::Moment;
use rookery_base::rate::Rate;

/// How fast wrong tokens from one address are refused. If a call would have to wait longer than `wait`, it is refused at once,
/// and the node does not ask the cluster about its token.
const WRONG: Rate = Rate { every: Duration::from_secs(1), burst: 20, wait: Duration::from_secs(5) };
/// Most addresses that are remembered. If there are more, the one with the fewest wrong tokens is forgotten.
const MAX_ADDRESSES: usize = 4096;

/// Wrong tokens by the address that they came from.
#[derive(Default)]
pub(super) struct Throttle(Mutex<BTreeMap<IpAddr, Moment>>);

impl Throttle {
    /// Counts a token that looks wrong. Returns how long its answer has to wait; `None` if too many wait already.
    pub(super) fn turn(&self, from: IpAddr, now: Moment) -> Option<Duration> {
        let (from, mut known) = (network(from), self.0.lock());
        if !known.contains_key(&from) && known.len() >= MAX_ADDRESSES {
            known.retain(|_, full| *full > now);
            if known.len() >= MAX_ADDRESSES
                && let Some(least) = known.iter().min_by_key(|(_, full)| **full).map(|(from, _)| *from)
            {
                known.remove(&least);
            }
        }
        WRONG.turn(known.entry(from).or_default(), now)
    }

    /// The token that was counted last is valid after all: this node had not heard of it yet.
    pub(super) fn forgive(&self, from: IpAddr) {
        if let Some(full) = self.0.lock().get_mut(&network(from)) {
            full.0 = full.0.saturating_sub(WRONG.every);
        }
    }
}

/// Whoever has an IPv6 address usually has all that begin with the same 64 bits.
fn network(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Moment = Moment(Duration::from_secs(1000));

    fn address(n: u32) -> IpAddr {
        std::net::Ipv4Addr::from_bits(n).into()
    }

    #[test]
    fn only_the_address_that_guesses_waits() {
        let throttle = Throttle::default();
        let waits: Vec<_> = (0..27).map(|_| throttle.turn(address(1), NOW)).collect();
        assert_eq!((waits[19], waits[20]), (Some(Duration::ZERO), Some(Duration::from_secs(1))));
        assert_eq!((waits[24], waits[25]), (Some(Duration::from_secs(5)), None));
        assert_eq!(throttle.turn(address(2), NOW), Some(Duration::ZERO));
        throttle.forgive(address(1));
        assert_eq!(throttle.turn(address(1), NOW), Some(Duration::from_secs(5)));
    }

    #[test]
    fn one_network_is_one_guesser() {
        let throttle = Throttle::default();
        let of = |last: u16, net: u16| IpAddr::from([0x2001, 0xdb8, 0, net, 0, 0, 0, last]);
        let waits: Vec<_> = (0..25).map(|n| throttle.turn(of(n, 1), NOW)).collect();
        assert_eq!(waits[24], Some(Duration::from_secs(5)));
        assert_eq!(throttle.turn(of(1, 2), NOW), Some(Duration::ZERO));
    }

    #[test]
    fn the_table_has_a_bound_and_keeps_the_worst() {
        let throttle = Throttle::default();
        let worst = (0..30).filter_map(|_| throttle.turn(address(0), NOW)).count();
        assert_eq!(worst, 25);
        (1..MAX_ADDRESSES as u32 + 50).for_each(|n| _ = throttle.turn(address(n), NOW));
        assert_eq!(throttle.0.lock().len(), MAX_ADDRESSES);
        assert_eq!(throttle.turn(address(0), NOW), None);
    }
}
