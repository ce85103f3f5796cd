//! PURE. Which end of a queue of clients with timeouts is served.
//!
//! Once a client has given up, the oldest ones are about to. Serving them would be in vain, so the newest go first.

/// So many clients are served newest first after one has given up. A single one must not starve the oldest.
const TURNS: usize = 512;

/// The order of one queue.
#[derive(Clone, Copy, Debug, Default)]
pub struct Impatience {
    turns_left: usize,
}

impl Impatience {
    /// A client has left before its turn.
    pub fn note_given_up(&mut self) {
        self.turns_left = TURNS;
    }

    /// A client has got its turn.
    pub fn note_served(&mut self) {
        self.turns_left = self.turns_left.saturating_sub(1);
    }

    /// Of a queue in order of arrival, the item that is served next.
    pub fn first<T>(self, mut queue: impl DoubleEndedIterator<Item = T>) -> Option<T> {
        if self.turns_left > 0 { queue.next_back() } else { queue.next() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_go_first_again_when_nobody_gives_up_any_more() {
        let mut order = Impatience::default();
        order.note_given_up();
        for _ in 0..TURNS {
            assert_eq!(order.first(1..=3), Some(3));
            order.note_served();
        }
        assert_eq!(order.first(1..=3), Some(1));
    }
}
