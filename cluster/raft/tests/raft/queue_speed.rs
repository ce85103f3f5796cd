//! Figures of shards with queues, without workers and clients. They are no tests:
//! `cargo test --release -p rookery-raft --test raft -- --ignored --nocapture --test-threads 1 queue_speed`.

#![expect(clippy::disallowed_methods, reason = "measurements")]

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use rookery_base::consensus::Consensus;
use rookery_base::disk::SystemDisk;
use rookery_base::ids::{GroupId, NodeId};
use rookery_base::limits::RECENT_MESSAGE_BYTES;
use rookery_cluster::message_stores::Upkeep;
use rookery_raft::Groups;
use rookery_shard::Outcome;
use rookery_storage::log::{SegmentLog, SegmentLogConfig};
use rookery_storage::messages::Amount;

use crate::harness::{Cluster, Kept, Node, eventually};
use crate::shard::{BROADCAST, Commands, Storage, key, topic};
use crate::speed::ticks;

const CONTENT: &[u8] = &[7; 100];

/// Nodes with synced logs and the product's sizes.
struct Shards {
    cluster: Cluster,
    logs: Vec<SegmentLog>,
    commands: Vec<Commands>,
    /// Sessions in each shard.
    sessions: u64,
}

fn open_log(node: &mut Node, shards: u32) -> SegmentLog {
    let log = SegmentLog::open(&node.dir.join("shards"), Arc::new(SystemDisk), SegmentLogConfig::default()).unwrap();
    for group in (1..=shards).map(GroupId) {
        node.kept
            .insert(group, Kept { log: log.group(group), snapshot_bytes: 16 << 20, is_shard: true, ..Kept::default() });
    }
    log
}

impl Shards {
    fn new(nodes: u64, shards: u32, sessions: u64) -> Self {
        let mut cluster =
            Cluster::bare_with(nodes, Storage { memory: RECENT_MESSAGE_BYTES, upkeep: Upkeep::default() });
        let logs = cluster.nodes.iter_mut().map(|node| open_log(node, shards)).collect();
        let (members, mut commands) = (Vec::from_iter((1..=nodes).map(NodeId)), Vec::new());
        for group in (1..=shards).map(GroupId) {
            cluster.nodes.iter_mut().for_each(|node| node.add(group).unwrap());
            let mut numbers = Commands::default();
            cluster.nodes[group.0 as usize % members.len()].on(async |groups| {
                groups.initialize(group, &members).await.unwrap();
                for together in numbers.sessions(sessions).chunks(64) {
                    groups.propose_all(group, together.to_vec()).await.unwrap();
                }
            });
            commands.push(numbers);
        }
        Self { cluster, logs, commands, sessions }
    }

    /// Gives each shard `batches` of `batch` publishes from the first node, `in_flight` batches at a time. Prints the
    /// rate of the messages that queues take.
    fn publish(&mut self, what: &str, topics: &[String], (batches, batch, in_flight): (usize, usize, usize)) {
        let receivers = if topics == [BROADCAST] { self.sessions as usize } else { 1 };
        let (began, cpu, messages) =
            (Instant::now(), ticks(), (self.commands.len() * batches * batch * receivers) as f64);
        let to_shard = async |groups: &Groups, group: GroupId, commands: &mut Commands| {
            let (mut topics, end) = (topics.iter().cycle(), commands.published + (batches * batch) as u64);
            let made = (0..batches).map(|_| commands.publish(topics.by_ref().take(batch).map(|it| (&**it, CONTENT))));
            let propose =
                async |command: Bytes| Outcome::decode(&groups.propose(group, command).await.unwrap().outcome);
            let last = stream::iter(made).map(propose).buffered(in_flight).fold(None, async |_, it| it.ok()).await;
            assert_eq!(last, Some(Outcome::Appended { next: end }));
        };
        self.cluster.nodes[0].on(async |groups| {
            join_all((1..).zip(&mut self.commands).map(|(group, commands)| to_shard(groups, GroupId(group), commands)))
                .await
        });
        let (rate, micros) = (messages / began.elapsed().as_secs_f64(), (ticks() - cpu) as f64 * 1e4 / messages);
        println!("{what}: {rate:.0} messages a second, {micros:.2} µs of CPU time each");
    }

    fn own_topics(&self) -> Vec<String> {
        (1..=self.sessions).map(topic).collect()
    }

    /// Kills the only node and starts it again. Prints how long it takes until every shard answers, and the sizes.
    fn restart(&mut self) {
        let (node, shards) = (&mut self.cluster.nodes[0], self.commands.len() as u32);
        node.kill();
        self.logs.clear();
        let began = Instant::now();
        self.logs.push(open_log(node, shards));
        node.restart();
        eventually("all shards answer", || {
            (1..=shards).all(|it| node.on(async |groups| groups.linearize(GroupId(it)).await).is_ok())
        });
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap().trim();
        let size = |folder| {
            std::fs::read_dir(node.dir.join(folder))
                .unwrap()
                .map(|it| it.unwrap().metadata().unwrap().len())
                .sum::<u64>()
                >> 20
        };
        println!(
            "restart: {:.1?}; peak memory: {peak}; files: {} MiB; log: {} MiB",
            began.elapsed(),
            size("queues"),
            size("shards")
        );
    }

    /// Reads all queues of the first shard, which must have `each` messages.
    fn read(&self, each: u64) {
        let (store, began) = (self.cluster.nodes[0].store(), Instant::now());
        for (queue, from) in (1..=self.sessions).flat_map(|queue| (0..each).step_by(256).map(move |from| (queue, from)))
        {
            let most = Amount { messages: (each - from).min(256) as usize, bytes: usize::MAX };
            assert_eq!(store.read(key(queue, from), most).unwrap().len(), most.messages);
        }
        println!("read: {:.0} messages a second", (self.sessions * each) as f64 / began.elapsed().as_secs_f64());
    }
}

#[test]
#[ignore = "manual: a measurement"]
fn three_nodes() {
    let mut shards = Shards::new(3, 16, 3);
    shards.publish("16 shards, batches of 20", &shards.own_topics(), (1000, 20, 3));
    let mut shard = Shards::new(3, 1, 1);
    shard.publish("one shard, batches of 300", &shard.own_topics(), (4000, 300, 3));
    shard.cluster.wires.set_distance(Duration::from_millis(75));
    shard.publish("one shard at a round trip of 150 ms", &shard.own_topics(), (600, 2000, 32));
}

#[test]
#[ignore = "manual: a measurement"]
fn ten_million_messages_for_100_000_sessions() {
    let mut shards = Shards::new(1, 16, 6250);
    shards.publish("queued", &shards.own_topics(), (1250, 500, 2));
    shards.restart();
    shards.read(100);
}

#[test]
#[ignore = "manual: a measurement"]
fn a_thousand_broadcasts_to_100_000_sessions() {
    let mut shards = Shards::new(1, 16, 6250);
    shards.publish("queued", &[BROADCAST.to_owned()], (100, 10, 1));
    shards.restart();
    shards.read(1000);
}
