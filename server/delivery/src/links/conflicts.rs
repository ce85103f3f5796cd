//! Finds the retained topics that both brokers have written at the same time. PURE.
//!
//! The two messages cross, and each overwrites the other broker's value. The link cannot tell that from two writes
//! that follow each other closely. In both cases it is right to send the own broker's value to the other broker, if that
//! value came from there. So the other broker wins a conflict, and a false alarm only repeats a message.
//!
//! Each open conflict has a *note*, a retained message at the own broker. If the link moves to another node, that node
//! reads the notes and finishes the repairs.

use std::collections::BTreeMap;

use rookery_base::topics::{mix, name_hash};
use rookery_broker::mqtt::session::internal::{HASHED_BYTES, payload_hash};
use rookery_metadata::Side;

/// Most writes of each side that are remembered. A conflict with a further one is not found.
const MAX_WRITES: usize = 1 << 18;
/// Maximum size of the conflicts that wait for their repair, and the size of one without its topic, in bytes.
const MAX_CONFLICT_BYTES: usize = 32 << 20;
const CONFLICT_BYTES: usize = 96;
/// How long a write of each side is remembered, in seconds in which the opposite side has no backlog. A false alarm after a
/// write of the other broker sends nothing.
const REMEMBERED_SECONDS: [u8; 2] = [2, 10];
/// The other broker's backlog counts as delivered after a second without a queued message, within these bounds.
const MIN_CATCH_UP_SECONDS: u32 = 3;
const MAX_CATCH_UP_SECONDS: u32 = 600;
/// A repair waits so many seconds for the handshakes of both messages.
const SETTLE_SECONDS: u8 = 3;
/// How often a repair is sent. The other broker may close the connection at it.
const MAX_ATTEMPTS: u8 = 3;
/// Most repairs in a second, and most that wait for an answer.
const REPAIRS_PER_SECOND: usize = 1024;
const MAX_SPARE: u16 = 64;

/// How much of the other broker's Receive Maximum a link keeps for repairs.
pub fn spare_window(window: u16) -> u16 {
    (window / 16).clamp(1, MAX_SPARE).min(window - 1)
}

/// What has held up messages in the last second.
#[derive(Clone, Copy, Debug, Default)]
pub struct Delays {
    /// A message has waited all the time for its answer.
    pub is_stalled: bool,
    /// The own broker's backlog has old messages.
    pub lags: bool,
    /// The other broker has sent queued messages.
    pub is_receiving: bool,
}

#[derive(Clone, Copy, Debug)]
struct Write {
    value: u64,
    seconds_left: u8,
}

#[derive(Clone, Copy, Debug)]
struct Conflict {
    /// The key of its writes.
    key: u64,
    /// The other broker's value.
    value: u64,
    seconds_left: u8,
    attempts: u8,
}

#[derive(Clone, Debug, Default)]
pub struct Conflicts {
    /// The last retained message from each side, by the hash of the two names of its topic.
    writes: [BTreeMap<u64, Write>; 2],
    /// By their topics at the own broker.
    open: BTreeMap<String, Conflict>,
    open_bytes: usize,
    due: Vec<String>,
    /// The topics whose notes are outdated.
    changed: Vec<String>,
    /// For how many seconds the other broker has been delivering its backlog. `None` once it has finished.
    catching_up: Option<u32>,
    /// Whether the other broker has sent a packet since the last tick, and none since the last write to it.
    is_heard: bool,
    is_awaited: bool,
}

/// Identifies a whole payload.
pub fn value_of(payload: &[u8]) -> u64 {
    payload.chunks(HASHED_BYTES).fold(0, |hash, part| mix(hash ^ payload_hash(part)))
}

fn key_of(local: &str, remote: &str) -> u64 {
    mix(name_hash(local)) ^ name_hash(remote)
}

impl Conflicts {
    pub fn begin_connection(&mut self) {
        self.catching_up = Some(0);
        self.due.clear();
        self.open.values_mut().for_each(|it| it.seconds_left = SETTLE_SECONDS);
    }

    /// Whether a conflict waits for its repair.
    pub fn are_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// The other broker has sent a packet.
    pub fn on_packet(&mut self) {
        self.is_heard = true;
        self.is_awaited = false;
    }

    /// The link has passed on a retained message. It has the topic `local` at the own broker, and `remote` at the other one.
    pub fn note(&mut self, from: Side, local: &str, remote: &str, payload: &[u8]) {
        let key = key_of(local, remote);
        let value = value_of(payload);
        self.remember(from, key, value);
        self.compare(from, local, key, value);
    }

    /// Records a retained value of the local broker, written at the side `from`. The node that ran the link before may
    /// have forwarded it just before the link moved here.
    pub fn recall(&mut self, from: Side, local: &str, remote: &str, payload: &[u8]) {
        self.remember(from, key_of(local, remote), value_of(payload));
    }

    /// The other broker must get this value, if the own broker still has it. That needs no note, because the next copy
    /// would find it again.
    pub fn restore(&mut self, local: &str, remote: &str, value: u64) {
        if !self.open.contains_key(local) {
            self.insert(local, key_of(local, remote), value);
        }
    }

    /// The own broker has a note with this payload.
    pub fn recall_note(&mut self, payload: &[u8]) {
        let mut fields = str::from_utf8(payload).unwrap_or_default().splitn(3, ' ');
        let numbers = [(); 2].map(|()| u64::from_str_radix(fields.next()?, 16).ok());
        if let ([Some(key), Some(value)], Some(topic)) = (numbers, fields.next()) {
            // The own broker's write may also have replaced a value that still waits in the other broker's queue.
            self.remember(Side::Local, key, !value);
            self.insert(topic, key, value);
        }
    }

    /// The name and the payload of a note that the caller must write. An empty payload deletes it.
    pub fn take_note(&mut self) -> Option<(u64, String)> {
        let topic = self.changed.pop()?;
        let payload = self.open.get(&topic).map(|it| format!("{:x} {:x} {topic}", it.key, it.value));
        Some((name_hash(&topic), payload.unwrap_or_default()))
    }

    fn compare(&mut self, from: Side, local: &str, key: u64, value: u64) {
        let Some(opposite) = self.writes[from.other() as usize].get(&key).map(|it| it.value) else { return };
        if opposite == value {
            self.close(local);
        } else if self.insert(local, key, if from == Side::Remote { value } else { opposite }) {
            self.changed.push(local.to_owned());
        }
    }

    /// Opens a conflict, or begins its wait again. Returns whether that changes its note.
    fn insert(&mut self, topic: &str, key: u64, value: u64) -> bool {
        if !self.open.contains_key(topic) {
            if self.open_bytes >= MAX_CONFLICT_BYTES {
                return false;
            }
            self.open_bytes += CONFLICT_BYTES + topic.len();
        }
        let conflict = Conflict { key, value, seconds_left: SETTLE_SECONDS, attempts: 0 };
        self.open.insert(topic.to_owned(), conflict).is_none_or(|old| old.value != value)
    }

    fn remember(&mut self, from: Side, key: u64, value: u64) {
        let writes = &mut self.writes[from as usize];
        if writes.len() < MAX_WRITES || writes.contains_key(&key) {
            writes.insert(key, Write { value, seconds_left: REMEMBERED_SECONDS[from as usize] });
        }
        self.is_awaited |= from == Side::Local;
    }

    fn close(&mut self, topic: &str) {
        if let Some((topic, _)) = self.open.remove_entry(topic) {
            self.open_bytes -= CONFLICT_BYTES + topic.len();
            self.changed.push(topic);
        }
    }

    /// A second has passed.
    pub fn tick(&mut self, delays: Delays) {
        // A message with QoS 0 gets no answer, so only silence shows that the line has stalled.
        let is_silent = !std::mem::take(&mut self.is_heard) && self.is_awaited;
        if delays.is_stalled {
            self.catching_up = Some(0);
            return;
        }
        let most = if delays.is_receiving { MAX_CATCH_UP_SECONDS } else { MIN_CATCH_UP_SECONDS };
        self.catching_up = self.catching_up.map(|seconds| seconds + 1).filter(|seconds| *seconds < most);
        let may_conflict = [self.catching_up.is_some() || is_silent, delays.lags];
        for (writes, may_conflict) in self.writes.iter_mut().zip(may_conflict) {
            if !may_conflict {
                writes.retain(|_, it| {
                    it.seconds_left -= 1;
                    it.seconds_left > 0
                });
            }
        }
        self.open.values_mut().for_each(|it| it.seconds_left = it.seconds_left.saturating_sub(1));
        let due = self.open.iter().filter(|(_, it)| it.seconds_left == 0);
        self.due = due.take(REPAIRS_PER_SECOND).map(|(topic, _)| topic.clone()).collect();
    }

    /// The topics whose values the caller reads at the own broker, for [`Conflicts::on_read`].
    pub fn take_due(&mut self, most: usize) -> Vec<String> {
        self.due.split_off(self.due.len().saturating_sub(most))
    }

    /// The own broker has this payload; an empty one if it has no message. Returns whether the other broker must get it.
    pub fn on_read(&mut self, topic: &str, payload: &[u8]) -> bool {
        let Some(conflict) = self.open.get_mut(topic).filter(|it| it.seconds_left == 0) else { return false };
        let Conflict { key, value, attempts, .. } = *conflict;
        conflict.attempts += 1;
        if value != value_of(payload) || attempts >= MAX_ATTEMPTS {
            self.close(topic);
            return false;
        }
        // The repair may cross a newer message itself.
        self.remember(Side::Local, key, value);
        true
    }

    /// The other broker has the repair, or will never take it.
    pub fn on_repaired(&mut self, topic: &str) {
        if self.open.get(topic).is_some_and(|it| it.seconds_left == 0) {
            self.close(topic);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;

    use super::*;

    /// One topic at two brokers. A broker's message waits in its queue, and then on the line from the link.
    #[derive(Default)]
    struct World {
        conflicts: Conflicts,
        values: [Vec<u8>; 2],
        queues: [VecDeque<Vec<u8>>; 2],
        lines: [VecDeque<Vec<u8>>; 2],
        repairs: usize,
    }

    impl World {
        fn write(&mut self, at: usize, value: &[u8]) {
            self.values[at] = value.to_vec();
            self.queues[at].push_back(value.to_vec());
        }

        fn pass(&mut self, from: usize) {
            if let Some(value) = self.queues[from].pop_front() {
                self.conflicts.note(Side::BOTH[from], "here", "there", &value);
                self.lines[from].push_back(value);
            }
        }

        fn arrive(&mut self, from: usize) {
            if let Some(value) = self.lines[from].pop_front() {
                self.values[1 - from] = value;
            }
        }

        fn tick(&mut self) {
            let is_stalled = self.lines.iter().chain(&self.queues[1..]).any(|it| !it.is_empty());
            self.conflicts.on_packet();
            self.conflicts.tick(Delays { is_stalled, lags: !self.queues[0].is_empty(), is_receiving: false });
            for topic in self.conflicts.take_due(1) {
                if self.conflicts.on_read(&topic, &self.values[0]) {
                    self.lines[0].push_back(self.values[0].clone());
                    self.conflicts.on_repaired(&topic);
                    self.repairs += 1;
                }
            }
        }

        fn settle(&mut self) {
            for _ in 0..100 {
                for from in 0..2 {
                    self.pass(from);
                    self.arrive(from);
                }
                self.tick();
            }
        }
    }

    #[test]
    fn the_other_broker_wins_a_conflict_also_by_a_deletion() {
        for theirs in [&b"theirs"[..], b""] {
            let mut world = World::default();
            world.write(0, b"ours");
            world.write(1, theirs);
            world.settle();
            assert_eq!(world.values, [theirs; 2]);
            assert_eq!((world.repairs, world.conflicts.open_bytes), (1, 0));
        }
    }

    #[test]
    fn a_later_write_wins_and_needs_no_repair() {
        let mut world = World::default();
        world.write(0, b"first");
        world.settle();
        world.write(1, b"second");
        world.pass(1);
        world.arrive(1);
        world.write(0, b"third");
        world.settle();
        assert_eq!((world.values, world.repairs), ([b"third".to_vec(), b"third".to_vec()], 0));
    }

    #[test]
    fn a_write_is_remembered_while_the_other_broker_delivers_its_backlog() {
        let mut conflicts = Conflicts::default();
        conflicts.begin_connection();
        conflicts.note(Side::Local, "t", "t", b"ours");
        for _ in 0..100 {
            conflicts.on_packet();
            conflicts.tick(Delays { is_receiving: true, ..Delays::default() });
        }
        conflicts.note(Side::Remote, "t", "t", b"theirs");
        assert!(conflicts.are_open());
    }

    proptest! {
        #[test]
        fn both_brokers_end_with_the_same_value(steps in prop::collection::vec((0..5_u8, 0..2_usize, 0..3_usize), 0..60)) {
            let mut world = World::default();
            for (step, side, length) in steps {
                match step {
                    0 => world.write(side, &vec![0; length]),
                    1 => world.pass(side),
                    2 => world.arrive(side),
                    _ => (0..=length).for_each(|_| world.tick()),
                }
            }
            world.settle();
            prop_assert_eq!(&world.values[0], &world.values[1]);
        }
    }
}
