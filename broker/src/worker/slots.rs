//! A queue of connections in which brokers can take turns (R19).

use std::collections::VecDeque;

use rookery_base::ids::BrokerId;
use rookery_base::quota::RoundRobin;

/// The slots of connections. A short queue keeps their order, which saves looking up their brokers.
#[derive(Default)]
pub(super) struct Slots {
    /// In the order in which they were added.
    pub(super) recent: VecDeque<u32>,
    /// Connections that are not authenticated count as one more broker.
    backlog: RoundRobin<Option<BrokerId>, u32>,
}

impl Slots {
    pub(super) fn len(&self) -> usize {
        self.recent.len() + self.backlog.len()
    }

    /// Whether brokers take turns.
    pub(super) fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Makes brokers take turns if more than `most` slots wait. That lasts until the queue is empty.
    pub(super) fn share_above(&mut self, most: usize, broker_of: impl Fn(u32) -> Option<BrokerId>) {
        if self.recent.len() > most || self.has_backlog() {
            self.recent.drain(..).for_each(|slot| self.backlog.push(broker_of(slot), slot));
        }
    }

    pub(super) fn take(&mut self) -> Option<u32> {
        self.backlog.pop().or_else(|| self.recent.pop_front())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUIET: u32 = 5000;

    fn turn(slots: &mut Slots) -> Vec<u32> {
        slots.share_above(128, |slot| Some(BrokerId((slot == QUIET).into())));
        (0..128).filter_map(|_| slots.take()).collect()
    }

    #[test]
    fn a_quiet_broker_does_not_wait_behind_the_backlog_of_another() {
        let mut slots = Slots::default();
        slots.recent.extend(0..1000);
        assert_eq!(turn(&mut slots), Vec::from_iter(0..128));
        slots.recent.extend([1000, QUIET]);
        let mut rest = Vec::from_iter((0..7).flat_map(|_| turn(&mut slots)));
        assert_eq!(rest.remove(1), QUIET);
        assert_eq!((rest, slots.len()), (Vec::from_iter(128..=1000), 0));
    }
}
