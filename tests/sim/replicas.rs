//! Checks what no client can see. All replicas of a group apply the same commands with the same outcomes, and have the
//! same state. A log that is opened again has all that it has ever reported as durable.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use rookery_base::consensus::{Replicated, UnknownCommand};
use rookery_base::ids::{GroupId, LogIndex};
use rookery_check::history::Node;
use rookery_raft::GroupConfig;
use rookery_storage::log::{Durable, GroupLog, LogState};

use crate::rng::hash;

/// Whole states are compared at each index that is a multiple of this, and at each snapshot.
const COMPARE_EVERY: u64 = 8;

type Watched = Mutex<Box<dyn Replicated>>;

/// Clones share what they know.
#[derive(Clone, Default)]
pub struct Replicas(Arc<Mutex<Seen>>);

#[derive(Default)]
pub struct Seen {
    /// A hash of each entry's commands and outcomes, with the node that applied it first.
    entries: BTreeMap<(GroupId, u64), (u64, Node)>,
    /// The same for the state after an entry.
    states: BTreeMap<(GroupId, u64), (u64, Node)>,
    snapshots: BTreeSet<(Node, GroupId, u64)>,
    machines: BTreeMap<(Node, GroupId), Weak<Watched>>,
    logs: BTreeMap<(Node, GroupId), Written>,
    pub broken: Vec<String>,
    /// Snapshots that a replica got from another one.
    pub installed: u64,
    /// Entries that a new leader has replaced.
    pub truncated: u64,
    /// Entries that were missing after a crash, before the log had reported them as durable.
    pub lost_unsynced: u64,
}

/// What a log was asked to keep. Each write has a number.
#[derive(Default)]
struct Written {
    writes: u64,
    /// All writes up to this one were reported as durable.
    durable: u64,
    entries: BTreeMap<LogIndex, (u64, Bytes)>,
    votes: Vec<(u64, Bytes)>,
}

impl Replicas {
    pub fn lock(&self) -> MutexGuard<'_, Seen> {
        self.0.lock()
    }

    /// A group is recovered from a replica that has applied this index. Other entries may take the places of the later ones.
    pub fn forget_after(&self, group: GroupId, LogIndex(index): LogIndex) {
        let Seen { entries, states, .. } = &mut *self.lock();
        [entries, states].into_iter().for_each(|hashes| hashes.retain(|(of, at), _| *of != group || *at <= index));
    }

    /// Wraps a replica's log and state machine.
    pub fn watch(&self, node: Node, config: GroupConfig) -> GroupConfig {
        let (group, seen) = (config.group, self.clone());
        let log = Arc::new(Log { seen: seen.clone(), of: (node, group), inner: config.log });
        let (applied, open, restored) = (None, BTreeMap::new(), false);
        let inner = Arc::new(Mutex::new(config.machine));
        self.lock().machines.insert((node, group), Arc::downgrade(&inner));
        let machine = Box::new(Machine { seen, node, group, inner, applied, open, restored });
        GroupConfig { log, machine, ..config }
    }

    /// The state of a running replica.
    pub fn snapshot(&self, node: Node, group: GroupId) -> Option<Bytes> {
        let machine = self.lock().machines.get(&(node, group))?.upgrade()?;
        Some(machine.lock().snapshot())
    }

    /// Compares a log that was just opened with what it has reported as durable. From now on, the node relies on all
    /// that it has found in the log, so that counts as durable too.
    pub fn check_log(&self, node: Node, group: GroupId, log: &dyn GroupLog) {
        let seen = &mut *self.lock();
        let Some(written) = seen.logs.get_mut(&(node, group)) else { return };
        let has = |index: LogIndex, entry: &Bytes| {
            log.read(index, LogIndex(index.0 + 1)).is_ok_and(|found| found == [(index, entry.clone())])
        };
        let mut lost = Vec::new();
        written.entries.retain(|index, (write, entry)| {
            let is_there = has(*index, entry);
            match (is_there, *write <= written.durable) {
                (false, true) => lost.push(format!("entry {index}")),
                (false, false) => seen.lost_unsynced += 1,
                (true, _) => *write = 0,
            }
            is_there
        });
        let vote = log.state().vote;
        if let Some(last) = written.votes.iter().rposition(|(write, _)| *write <= written.durable)
            && !written.votes[last..].iter().any(|(_, saved)| Some(saved) == vote.as_ref())
        {
            lost.push("its vote".to_owned());
        }
        written.votes = Vec::from_iter(vote.map(|vote| (0, vote)));
        if let Some(first) = lost.first() {
            seen.broken.push(format!("the log of group {group} at node {node} has lost {first}, which was durable"));
        }
    }
}

struct Machine {
    seen: Replicas,
    node: Node,
    group: GroupId,
    inner: Arc<Watched>,
    applied: Option<u64>,
    /// The hashes of the entries after `applied`.
    open: BTreeMap<u64, u64>,
    restored: bool,
}

impl Machine {
    fn compare_state(&self, index: u64, state: &[u8]) {
        let (Self { node, group, .. }, own, mut seen) = (self, hash(0, state), self.seen.lock());
        let (first, other) = *seen.states.entry((*group, index)).or_insert((own, *node));
        if first != own {
            seen.broken.push(format!("nodes {other} and {node} differ in group {group} after entry {index}"));
        }
    }
}

impl Replicated for Machine {
    fn apply(&mut self, index: LogIndex, command: &[u8]) -> Result<Bytes, UnknownCommand> {
        let outcome = self.inner.lock().apply(index, command)?;
        let entry = self.open.entry(index.0).or_default();
        *entry = hash(hash(*entry, command), &outcome);
        Ok(outcome)
    }

    fn applied(&mut self, LogIndex(index): LogIndex) {
        self.inner.lock().applied(LogIndex(index));
        let (node, group, restored) = (self.node, self.group, std::mem::take(&mut self.restored));
        let first_new = self.applied.replace(index).map_or(0, |before| before + 1);
        let mut seen = self.seen.lock();
        if restored && seen.snapshots.insert((node, group, index)) {
            seen.installed += 1;
        }
        for at in (first_new..=index).filter(|_| !restored) {
            let own = self.open.remove(&at).unwrap_or_default();
            let (first, other) = *seen.entries.entry((group, at)).or_insert((own, node));
            if first != own {
                seen.broken.push(format!("nodes {other} and {node} differ in entry {at} of group {group}"));
            }
        }
        drop(seen);
        if restored || index.is_multiple_of(COMPARE_EVERY) {
            self.compare_state(index, &self.inner.lock().snapshot());
        }
    }

    fn snapshot(&self) -> Bytes {
        let state = self.inner.lock().snapshot();
        if let Some(index) = self.applied {
            self.seen.lock().snapshots.insert((self.node, self.group, index));
            self.compare_state(index, &state);
        }
        state
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), UnknownCommand> {
        self.restored = true;
        self.inner.lock().restore(snapshot)
    }
}

struct Log {
    seen: Replicas,
    of: (Node, GroupId),
    inner: Arc<dyn GroupLog>,
}

impl Log {
    /// Notes a write, and returns its callback for the log.
    fn write(&self, durable: Durable, note: impl FnOnce(&mut Written, u64)) -> Durable {
        let mut seen = self.seen.lock();
        let written = seen.logs.entry(self.of).or_default();
        written.writes += 1;
        let (write, seen, of) = (written.writes, self.seen.clone(), self.of);
        note(written, write);
        Box::new(move |result| {
            if result.is_ok() {
                seen.lock().logs.entry(of).or_default().durable = write;
            }
            durable(result);
        })
    }
}

impl GroupLog for Log {
    fn append(&self, entries: Vec<(LogIndex, Bytes)>, durable: Durable) {
        let durable = self.write(durable, |written, write| {
            written.entries.extend(entries.iter().map(|(index, entry)| (*index, (write, entry.clone()))));
        });
        self.inner.append(entries, durable);
    }

    fn save_vote(&self, vote: Bytes, durable: Durable) {
        let durable = self.write(durable, |written, write| written.votes.push((write, vote.clone())));
        self.inner.save_vote(vote, durable);
    }

    fn truncate_after(&self, last: Option<LogIndex>, durable: Durable) {
        let mut truncated = 0;
        let durable = self.write(durable, |written, _| {
            truncated = written.entries.split_off(&LogIndex(last.map_or(0, |last| last.0 + 1))).len();
        });
        self.seen.lock().truncated += truncated as u64;
        self.inner.truncate_after(last, durable);
    }

    fn purge(&self, upto: LogIndex, log_id: Bytes, durable: Durable) {
        let durable = self.write(durable, |written, _| written.entries.retain(|index, _| *index > upto));
        self.inner.purge(upto, log_id, durable);
    }

    fn state(&self) -> LogState {
        self.inner.state()
    }

    fn save_committed(&self, committed: Option<LogIndex>) {
        self.inner.save_committed(committed);
    }

    fn read(&self, from: LogIndex, to: LogIndex) -> io::Result<Vec<(LogIndex, Bytes)>> {
        self.inner.read(from, to)
    }
}
