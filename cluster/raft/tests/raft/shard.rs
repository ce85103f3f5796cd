//! Commands for a real shard, whose sessions each subscribe to one topic and to broadcasts.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_base::clock::SystemClock;
use rookery_base::disk::SystemDisk;
use rookery_base::ids::{BrokerId, Epoch, Incarnation, IncarnationNumber, NodeId, Nonce, QueueId, Sequence};
use rookery_base::level::Level;
use rookery_cluster::message_stores::{MessageStores, StoresConfig, Upkeep};
use rookery_net::SharedPeers;
use rookery_shard::{
    Append, AppendHead, AppendRun, BrokerFill, ClaimKey, Command, Item, Matching, Numbered, Progress, Proposal,
    Publish, QueueLimits, QueueSize, Receivers, retention_of,
};
use rookery_storage::messages::Key;

const BROKER: BrokerId = BrokerId(1);
const INCARNATION: Incarnation = Incarnation { node: NodeId(1), number: IncarnationNumber(1) };
/// The topic that all sessions subscribe to.
pub const BROADCAST: &str = "all";

/// How the message stores of a test's nodes are set up.
#[derive(Clone, Copy)]
pub struct Storage {
    pub memory: usize,
    pub upkeep: Upkeep,
}

impl Storage {
    /// A small budget, and upkeep that a test can wait for.
    pub const SMALL: Self = Self {
        memory: 1 << 20,
        upkeep: Upkeep {
            pause: Duration::from_millis(50),
            after_start: Duration::from_millis(200),
            snapshot_every: Duration::from_millis(200),
            check_every: Duration::from_millis(500),
        },
    };

    /// The stores of one of the nodes 1 to 3.
    pub fn stores(self, node: NodeId, dir: &Path, peers: SharedPeers) -> MessageStores {
        MessageStores::new(StoresConfig {
            disk: Arc::new(SystemDisk),
            dir: dir.join("queues"),
            memory: self.memory,
            peers,
            clock: Arc::new(SystemClock),
            upkeep: self.upkeep,
            is_saturated: Arc::default(),
            retention_of,
            other_replicas: Box::new(move |_| Some((1..=3).map(NodeId).filter(|other| *other != node).collect())),
        })
    }
}

pub fn key(queue: u64, position: u64) -> Key {
    Key { queue: QueueId(queue), position }
}

/// The topic of one session.
pub fn topic(queue: u64) -> String {
    format!("cmd/{queue}")
}

fn client(queue: u64) -> ClaimKey {
    ClaimKey { broker: BROKER, client: format!("device-{queue}").into() }
}

/// Numbers the commands for one shard, so each may be proposed again.
#[derive(Default)]
pub struct Commands {
    proposals: u64,
    /// The number of the next publish.
    pub published: u64,
}

impl Commands {
    fn numbered(&mut self, what: Proposal) -> Bytes {
        self.proposals += 1;
        Command::Numbered(Numbered { incarnation: INCARNATION, number: Sequence(self.proposals), what }).encode()
    }

    /// For a new shard: makes sessions with the queues 1 to `count`.
    pub fn sessions(&mut self, count: u64) -> Vec<Bytes> {
        let mut commands = vec![Command::Level { to: Level::REPLICATED_QUEUES }.encode()];
        for queue in 1..=count {
            let (key, nonce, heard, epoch) = (client(queue), Nonce(queue), Epoch(0), Epoch(queue));
            let claim =
                Proposal::Claim { key: key.clone(), nonce, clean_start: false, session_expiry: 60, heard, will: None };
            let changes = vec![(topic(queue).into(), Some(1)), (BROADCAST.into(), Some(1))];
            commands.extend([claim, Proposal::Subscribe { key, nonce, epoch, changes }].map(|it| self.numbered(it)));
        }
        commands
    }

    /// Publishes these contents to these topics.
    pub fn publish<'a>(&mut self, messages: impl Iterator<Item = (&'a str, &'a [u8])>) -> Bytes {
        let to = Receivers::Subscribers(Matching::default());
        let publish = |(topic, content)| Item::Publish(Publish { topic, qos: 1, expiry: None, to, content });
        let (items, first) = (Vec::from_iter(messages.map(publish)), self.published);
        self.published += items.len() as u64;
        let limits = QueueLimits { most: QueueSize { messages: u64::MAX, bytes: u64::MAX }, ..QueueLimits::default() };
        let runs = vec![AppendRun { broker: BROKER, limits, fill: BrokerFill::Room, items }];
        Append { head: AppendHead { incarnation: INCARNATION, first, ..AppendHead::default() }, runs }.encode()
    }

    /// Finishes messages of a queue.
    pub fn finish(&mut self, queue: u64, positions: Range<u64>) -> Bytes {
        let progress = Progress { finished: [positions].into_iter().collect(), ..Progress::default() };
        self.numbered(Proposal::Progress {
            key: client(queue),
            nonce: Nonce(queue),
            epoch: Epoch(queue),
            progress: progress.into(),
        })
    }
}
