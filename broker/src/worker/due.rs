//! Which connections have something to do, and when.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::task::ArcWake;
use rookery_base::ids::BrokerId;

use super::slots::Slots;
use crate::mailbox::Mailbox;

/// A worker looks for new input after it has served so many connections of a round.
const SLICE: usize = 32;
/// Once so much input has come during a round, the worker finishes it at once. Otherwise output would pile up.
pub(super) const READ_AHEAD_BYTES: usize = 128 << 10;
/// A larger write is hardly cheaper for each byte.
const LARGE_WRITE_BYTES: usize = 32 << 10;

/// The bytes that a worker has handled so far. Both counts wrap.
#[derive(Clone, Copy, Default)]
pub(super) struct Traffic {
    pub input: usize,
    /// What it has copied into the output of connections.
    pub output: usize,
}

/// The slots of the connections that have output or are to be closed, each at most once. Brokers take turns if there are
/// more than a slice.
///
/// They are served in rounds. A write costs about the same for one message as for ten, so a worker takes new input between the
/// slices of a long round: the connections that still wait get those messages with the same write.
#[derive(Default)]
pub(super) struct Due {
    slots: Slots,
    is_due: Vec<bool>,
    left_in_round: usize,
    /// When the round began.
    before: Traffic,
}

impl Due {
    pub(super) fn add(&mut self, slot: u32) {
        let at = slot as usize;
        if at >= self.is_due.len() {
            self.is_due.resize(at + 1, false);
        }
        if !mem::replace(&mut self.is_due[at], true) {
            self.slots.recent.push_back(slot);
        }
    }

    /// How many connections to serve before the next input.
    pub(super) fn next_slice(&mut self, now: Traffic, broker_of: impl Fn(u32) -> Option<BrokerId>) -> usize {
        self.slots.share_above(SLICE, broker_of);
        if self.left_in_round == 0 {
            (self.left_in_round, self.before) = (self.slots.len(), now);
        }
        // With many subscribers, little input makes enough output for a large write to each.
        let may_read = now.input.wrapping_sub(self.before.input) < READ_AHEAD_BYTES
            && now.output.wrapping_sub(self.before.output) < self.slots.len() * LARGE_WRITE_BYTES;
        if may_read { self.left_in_round.min(SLICE) } else { self.left_in_round }
    }

    /// Whether a turn that has read so many bytes should write now, while they are in the processor's cache. Not if many
    /// connections share them: more input would save writes then.
    pub(super) fn has_read_enough(&self, bytes: usize) -> bool {
        bytes >= READ_AHEAD_BYTES.max(self.slots.len() * LARGE_WRITE_BYTES)
    }

    pub(super) fn take(&mut self) -> Option<u32> {
        self.left_in_round = self.left_in_round.saturating_sub(1);
        self.slots.take().inspect(|slot| self.is_due[*slot as usize] = false)
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }
}

/// The waker of one connection, for its socket and its timers.
pub(super) struct Alarm {
    slot: u32,
    has_rung: AtomicBool,
    mailbox: Arc<Mailbox>,
}

impl Alarm {
    pub(super) fn new(slot: u32, mailbox: Arc<Mailbox>) -> Arc<Self> {
        Arc::new(Self { slot, has_rung: AtomicBool::new(false), mailbox })
    }

    /// Returns whether it has rung since the last call.
    pub(super) fn reset(&self) -> bool {
        self.has_rung.load(Ordering::Relaxed) && self.has_rung.swap(false, Ordering::AcqRel)
    }
}

impl ArcWake for Alarm {
    fn wake_by_ref(alarm: &Arc<Self>) {
        if !alarm.has_rung.swap(true, Ordering::AcqRel) {
            alarm.mailbox.post_woken(alarm.slot);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUIET: u32 = 5000;

    fn serve_after(due: &mut Due, traffic: Traffic) -> Vec<u32> {
        let count = due.next_slice(traffic, |slot| Some(BrokerId((slot == QUIET).into())));
        (0..count).filter_map(|_| due.take()).collect()
    }

    fn serve(due: &mut Due, input: usize) -> Vec<u32> {
        serve_after(due, Traffic { input, output: 0 })
    }

    #[test]
    fn a_quiet_broker_does_not_wait_for_the_round_of_a_broadcast() {
        let mut due = Due::default();
        (0..1000).for_each(|slot| due.add(slot));
        serve(&mut due, 0);
        due.add(QUIET);
        assert_eq!(serve(&mut due, 0)[..3], [32, QUIET, 33]);
    }

    #[test]
    fn a_round_is_finished_at_once_when_it_has_a_large_write_for_each_connection() {
        let mut due = Due::default();
        (0..1032).for_each(|slot| due.add(slot));
        serve(&mut due, 0);
        assert_eq!(serve_after(&mut due, Traffic { input: 0, output: 990 * LARGE_WRITE_BYTES }).len(), 32);
        assert_eq!(serve_after(&mut due, Traffic { input: 0, output: 990 * LARGE_WRITE_BYTES }).len(), 968);
    }

    #[test]
    fn a_connection_waits_once_however_many_messages_it_gets() {
        let mut due = Due::default();
        [7, 2, 7, 0, 2].into_iter().for_each(|slot| due.add(slot));
        assert_eq!(serve(&mut due, 0), [7, 2, 0]);
        due.add(7);
        assert_eq!((serve(&mut due, 0), due.len()), (vec![7], 0));
    }

    #[test]
    fn a_turn_stops_reading_only_if_its_writes_are_large() {
        let mut due = Due::default();
        due.add(0);
        assert_eq!([READ_AHEAD_BYTES - 1, READ_AHEAD_BYTES].map(|bytes| due.has_read_enough(bytes)), [false, true]);
        (0..100).for_each(|slot| due.add(slot));
        assert_eq!([99, 100].map(|writes| due.has_read_enough(writes * LARGE_WRITE_BYTES)), [false, true]);
    }

    #[test]
    fn a_flood_of_input_does_not_prolong_a_round() {
        let (mut due, start) = (Due::default(), usize::MAX - 5);
        (0..1000).for_each(|slot| due.add(slot));
        assert_eq!(serve(&mut due, start).len(), SLICE);
        due.add(0);
        assert_eq!(serve(&mut due, start.wrapping_add(READ_AHEAD_BYTES - 1)).len(), SLICE);
        assert_eq!(serve(&mut due, start.wrapping_add(READ_AHEAD_BYTES)), Vec::from_iter(2 * SLICE as u32..1000));
        assert_eq!(serve(&mut due, READ_AHEAD_BYTES), [0]);
    }
}
