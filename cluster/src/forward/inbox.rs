//! PURE. Tracks which batches of one stream have arrived, and which are accepted.

use std::collections::VecDeque;

use rookery_base::limits;

use super::outbox::Reply;

/// What to do with a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arrival {
    /// Deliver it.
    New,
    /// Drop it, because it has arrived before.
    Seen,
}

/// The sender has broken the rules of the stream. Nothing was changed. Close the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// A number is missing.
    #[error("received batch {got} instead of {expected}")]
    Gap {
        /// The expected number.
        expected: u64,
        /// The received number.
        got: u64,
    },
    /// More bytes are unaccepted than the receiver granted.
    #[error("the sender exceeds its credit")]
    OverCredit,
}

/// The receiving end of a stream. It outlives connections.
#[derive(Debug)]
pub struct Inbox {
    accepted: u64,
    /// The cost of each batch after `accepted`, and whether its workers have finished it.
    open: VecDeque<(usize, bool)>,
    held: usize,
}

impl Inbox {
    /// An inbox that expects `first` as the first number.
    pub fn new(first: u64) -> Self {
        Self { accepted: first.saturating_sub(1), open: VecDeque::new(), held: 0 }
    }

    /// The state of the stream, for the sender.
    pub fn reply(&self) -> Reply {
        Reply { accepted: self.accepted, received: self.received(), window: limits::FORWARD_WINDOW_BYTES }
    }

    /// Handles a new batch. See [`cost`](super::outbox::cost).
    ///
    /// # Errors
    /// The rule that the sender has broken.
    pub fn on_batch(&mut self, seq: u64, cost: usize) -> Result<Arrival, Violation> {
        // The sender chooses the numbers, so this must not overflow.
        match seq.saturating_sub(self.received()) {
            0 => return Ok(Arrival::Seen),
            1 => {}
            _ => return Err(Violation::Gap { expected: self.received() + 1, got: seq }),
        }
        if !self.open.is_empty() && self.held + cost > limits::FORWARD_WINDOW_BYTES {
            return Err(Violation::OverCredit);
        }
        self.held += cost;
        self.open.push_back((cost, false));
        Ok(Arrival::New)
    }

    /// All workers have finished batch `seq`. True if more batches can be acknowledged now.
    pub fn on_done(&mut self, seq: u64) -> bool {
        let index = seq.checked_sub(self.accepted).and_then(|ahead| usize::try_from(ahead.checked_sub(1)?).ok());
        if let Some((_, done)) = index.and_then(|index| self.open.get_mut(index)) {
            *done = true;
        }
        let before = self.accepted;
        while let Some((cost, true)) = self.open.front() {
            self.held -= cost;
            self.accepted += 1;
            self.open.pop_front();
        }
        self.accepted > before
    }

    fn received(&self) -> u64 {
        self.accepted + self.open.len() as u64
    }
}
