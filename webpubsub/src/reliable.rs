//! A JSON connection's record of messages and requests, which prevents loss and repetition after a broken socket.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// How long a reliable connection waits for its client after a break.
pub const RECOVERY: Duration = Duration::from_secs(30);
/// Most messages that a client has not acknowledged.
pub const MAX_UNACKNOWLEDGED: usize = 1000;
/// Most bytes of them; the last one may exceed it.
pub const MAX_UNACKNOWLEDGED_BYTES: usize = 16 << 20;
/// Why a reliable connection ends whose queue is full.
pub const OVERFLOWED: &str = "the client has fallen too far behind, or the hub's queues are full";
/// Most runs of consecutive `ackId`s that are remembered. Beyond it, the lowest are forgotten.
const MAX_RUNS: usize = 1024;

/// The frames of messages that the client has not acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unacknowledged {
    /// The `sequenceId` before that of the first frame.
    acknowledged: u64,
    frames: VecDeque<Bytes>,
    bytes: usize,
}

impl Unacknowledged {
    /// The `sequenceId` of the next message.
    pub fn next_sequence(&self) -> u64 {
        self.acknowledged + self.frames.len() as u64 + 1
    }

    /// Keeps the frame of the next message.
    pub fn push(&mut self, frame: Bytes) {
        self.bytes += frame.len();
        self.frames.push_back(frame);
    }

    /// The client has all messages up to `sequence`. It cannot acknowledge one that was not sent.
    pub fn acknowledge(&mut self, sequence: u64) {
        while self.acknowledged < sequence
            && let Some(frame) = self.frames.pop_front()
        {
            self.bytes -= frame.len();
            self.acknowledged += 1;
        }
        if self.frames.capacity() > 4 * self.frames.len() {
            self.frames.shrink_to(2 * self.frames.len());
        }
    }

    /// Whether the next message must wait.
    pub fn is_full(&self) -> bool {
        self.frames.len() >= MAX_UNACKNOWLEDGED || self.bytes >= MAX_UNACKNOWLEDGED_BYTES
    }

    /// The size of all frames, bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The frames, the oldest first.
    pub fn frames(&self) -> impl Iterator<Item = &Bytes> {
        self.frames.iter()
    }
}

/// The `ackId`s of the requests that were carried out. Clients count upwards, so runs need little memory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Done(BTreeMap<u64, u64>);

impl Done {
    /// Whether a request with this ID was carried out.
    pub fn has(&self, id: u64) -> bool {
        self.0.range(..=id).next_back().is_some_and(|(_, last)| id <= *last)
    }

    /// The request with this ID was carried out.
    pub fn add(&mut self, id: u64) {
        if self.has(id) {
            return;
        }
        let last = id.checked_add(1).and_then(|next| self.0.remove(&next)).unwrap_or(id);
        match self.0.range_mut(..id).next_back() {
            Some((_, before)) if *before + 1 == id => *before = last,
            _ => _ = self.0.insert(id, last),
        }
        if self.0.len() > MAX_RUNS {
            self.0.pop_first();
        }
    }
}
