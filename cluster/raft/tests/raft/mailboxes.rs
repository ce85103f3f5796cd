//! A state machine with queues, whose messages are in a message store. Each message follows from its position.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_cluster::clock::SystemClock;
use rookery_cluster::consensus::{Replicated, UnknownCommand};
use rookery_cluster::disk::SystemDisk;
use rookery_cluster::ids::{LogIndex, NodeId, QueueId};
use rookery_cluster::net::SharedPeers;
use rookery_cluster::queues::{Key, Keys, MessageStore, MessageStores, Retention, StoresConfig, Upkeep};
use serde::{Deserialize, Serialize};

use crate::ledger::SharedView;

/// The budget of a node for recent messages.
pub const MEMORY: usize = 1 << 20;

/// Repeating a command changes nothing.
#[derive(Serialize, Deserialize)]
pub enum Command {
    /// Fills a queue up to the position `until`, with messages of `len` bytes.
    Fill { queue: u64, until: u64, len: usize },
    /// Finishes the messages before the position `until`.
    Finish { queue: u64, until: u64 },
}

impl Command {
    pub fn encode(&self) -> Bytes {
        postcard::to_extend(self, Vec::new()).unwrap().into()
    }
}

pub fn key(queue: u64, position: u64) -> Key {
    Key { queue: QueueId(queue), position }
}

pub fn body(Key { queue, position }: Key, len: usize) -> Vec<u8> {
    (queue.0 << 48 | position).to_le_bytes().repeat(len / 8)
}

type Queues = BTreeMap<u64, Range<u64>>;

fn retention_of(snapshot: &[u8]) -> io::Result<Retention> {
    let queues: Queues = postcard::from_bytes(snapshot).map_err(io::Error::other)?;
    let needed = queues.iter().map(|(queue, it)| key(*queue, it.start)..key(*queue, it.end)).collect();
    let finished = queues.iter().map(|(queue, it)| key(*queue, 0)..key(*queue, it.start)).collect();
    Ok(Retention { needed, kept: Keys::all().without(&finished) })
}

/// The stores of one of the nodes 1 to 3.
pub fn stores(node: NodeId, dir: &Path, peers: SharedPeers) -> MessageStores {
    let [pause, snapshot_every, check_every] = [50, 200, 500].map(Duration::from_millis);
    MessageStores::new(StoresConfig {
        disk: Arc::new(SystemDisk),
        dir: dir.join("queues"),
        memory: MEMORY,
        peers,
        clock: Arc::new(SystemClock),
        upkeep: Upkeep { pause, snapshot_every, check_every },
        retention_of,
        other_replicas: Box::new(move |_| Some((1..=3).map(NodeId).filter(|other| *other != node).collect())),
    })
}

pub struct Mailboxes {
    store: Arc<MessageStore>,
    view: SharedView,
    queues: Queues,
}

impl Mailboxes {
    pub fn new(store: Arc<MessageStore>, view: SharedView) -> Self {
        Self { store, view, queues: Queues::new() }
    }
}

impl Replicated for Mailboxes {
    fn apply(&mut self, _: LogIndex, command: &[u8]) -> Result<Bytes, UnknownCommand> {
        match postcard::from_bytes(command).unwrap() {
            Command::Fill { queue, until, len } => {
                let (positions, mut appender) = (self.queues.entry(queue).or_default(), self.store.appender());
                for key in (positions.end..until).map(|position| key(queue, position)) {
                    let body = appender.body(&body(key, len));
                    appender.add(key, 0, body);
                }
                positions.end = positions.end.max(until);
            }
            Command::Finish { queue, until } => {
                let positions = self.queues.entry(queue).or_default();
                positions.start = until.clamp(positions.start, positions.end);
                self.store.note_finished();
            }
        }
        Ok(Bytes::new())
    }

    fn applied(&mut self, applied: LogIndex) {
        self.view.lock().applied = applied;
    }

    fn snapshot(&self) -> Bytes {
        postcard::to_extend(&self.queues, Vec::new()).unwrap().into()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), UnknownCommand> {
        self.queues = postcard::from_bytes(snapshot).unwrap();
        Ok(())
    }
}
