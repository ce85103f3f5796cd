//! Which sockets a worker reads next. If more are ready than one turn serves, brokers take turns (R19). So a fleet that
//! connects or hangs up at once does not delay the clients of other brokers.

use std::collections::VecDeque;

use rookery_base::ids::BrokerId;
use rookery_base::quota::RoundRobin;

/// Most ready sockets in one turn. Mail and ticks must not wait for all of them.
const SOCKETS_PER_TURN: usize = 128;

/// The slots of connections whose sockets or timers are ready, each once.
#[derive(Default)]
pub(super) struct Ready {
    /// In the order in which they became ready.
    pub(super) woken: VecDeque<u32>,
    /// Connections that are not authenticated yet count as one more broker.
    backlog: RoundRobin<Option<BrokerId>, u32>,
}

impl Ready {
    pub(super) fn len(&self) -> usize {
        self.woken.len() + self.backlog.len()
    }

    pub(super) fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Returns how many sockets the turn may [take](Self::take).
    pub(super) fn begin_turn(&mut self, broker_of: impl Fn(u32) -> Option<BrokerId>) -> usize {
        if self.woken.len() > SOCKETS_PER_TURN || !self.backlog.is_empty() {
            self.woken.drain(..).for_each(|slot| self.backlog.push(broker_of(slot), slot));
        }
        self.len().min(SOCKETS_PER_TURN)
    }

    pub(super) fn take(&mut self) -> Option<u32> {
        self.woken.pop_front().or_else(|| self.backlog.pop())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUIET: u32 = 5000;

    fn turn(ready: &mut Ready) -> Vec<u32> {
        let count = ready.begin_turn(|slot| Some(BrokerId((slot == QUIET).into())));
        (0..count).filter_map(|_| ready.take()).collect()
    }

    #[test]
    fn a_quiet_broker_does_not_wait_behind_the_backlog_of_another() {
        let mut ready = Ready::default();
        ready.woken.extend(0..1000);
        assert_eq!(turn(&mut ready), Vec::from_iter(0..128));
        ready.woken.extend([1000, QUIET]);
        let mut rest = Vec::from_iter((0..7).flat_map(|_| turn(&mut ready)));
        assert_eq!(rest.remove(1), QUIET);
        assert_eq!((rest, ready.len()), (Vec::from_iter(128..=1000), 0));
    }
}
