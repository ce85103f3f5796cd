//! Snapshots with files of messages.

use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use rookery_base::consensus::{Consensus, ProposeError};
use rookery_base::ids::NodeId;
use rookery_shard::QueuedMessage;
use rookery_storage::messages::Amount;

use crate::harness::{Cluster, GROUP, Kept, Node, eventually};
use crate::shard::{Commands, Storage, key, topic};

const LEN: usize = 1000;
/// Messages that one command adds.
const STEP: u64 = 50;

/// Nodes with a shard that has the queues 1 and 2, and the numbers for its commands.
fn cluster(nodes: u64, snapshot_bytes: u64) -> (Cluster, Commands) {
    let cluster = Cluster::with(nodes, |_| Kept { is_shard: true, snapshot_bytes, ..Kept::default() });
    let mut commands = Commands::default();
    commands.sessions(2).into_iter().for_each(|command| propose(&cluster.nodes[0], command));
    (cluster, commands)
}

fn propose(node: &Node, command: Bytes) {
    eventually("the command is applied", || {
        node.on(async |groups| groups.propose(GROUP, command.clone()).await).is_ok()
    });
}

fn content(queue: u64, position: u64) -> Vec<u8> {
    (queue << 48 | position).to_le_bytes().repeat(LEN / 8)
}

/// Adds the messages at these positions with one command.
fn publish(node: &Node, commands: &mut Commands, queue: u64, positions: Range<u64>) {
    let (topic, contents) = (topic(queue), Vec::from_iter(positions.map(|position| content(queue, position))));
    propose(node, commands.publish(contents.iter().map(|content| (&*topic, &**content))));
}

fn fill(node: &Node, commands: &mut Commands, queue: u64, positions: Range<u64>) {
    positions.step_by(STEP as usize).for_each(|first| publish(node, commands, queue, first..first + STEP));
}

/// Whether the node reads the right messages at these positions.
fn has(node: &Node, queue: u64, positions: Range<u64>) -> bool {
    let most = Amount { messages: positions.clone().count(), bytes: usize::MAX };
    let read = node.store().read(key(queue, positions.start), most).unwrap_or_default();
    read.iter()
        .map(|it| QueuedMessage::decode(&it.body).unwrap().content)
        .eq(positions.map(|position| content(queue, position)))
}

fn files(node: &Node, extension: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(node.dir.join("queues")).into_iter().flatten().map(|entry| entry.unwrap().path());
    all.filter(|path| path.extension().unwrap() == extension).collect()
}

/// Flips a bit in the middle of each file.
fn damage(node: &Node) {
    for file in files(node, "messages") {
        let mut content = fs::read(&file).unwrap();
        let middle = content.len() / 2;
        content[middle] ^= 4;
        fs::write(file, content).unwrap();
    }
}

fn follower(cluster: &Cluster) -> NodeId {
    NodeId(cluster.leader().0 % 3 + 1)
}

#[test]
fn messages_outlive_the_log_and_the_death_of_all_nodes() {
    let (mut cluster, mut commands) = cluster(3, 500_000);
    fill(&cluster.nodes[0], &mut commands, 1, 0..3000);
    eventually("all logs are purged", || {
        cluster.nodes.iter().all(|node| node.kept[&GROUP].log.state().purged.is_some())
    });
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes[1..].iter_mut().for_each(Node::restart);
    eventually("both have all messages", || cluster.alive().all(|node| has(node, 1, 0..3000)));
}

#[test]
fn memory_stays_within_its_budget_long_before_the_log_asks_for_a_snapshot() {
    let (mut cluster, mut commands) = cluster(1, 1 << 30);
    let (node, budget) = (&cluster.nodes[0], Storage::SMALL.memory);
    let messages = (budget / LEN) as u64;
    for first in (0..12).map(|step| step * messages) {
        publish(node, &mut commands, 1, first..first + messages);
        assert!(node.memory() < 7 * budget / 2, "{} bytes", node.memory());
    }
    cluster.nodes[0].kill();
    cluster.nodes[0].restart();
    eventually("all messages are back", || has(&cluster.nodes[0], 1, 0..12 * messages));
}

#[test]
fn a_shard_with_many_sessions_writes_no_more_snapshots_than_changes() {
    const MESSAGES: u64 = 1000;
    // With few sessions, the log and the memory would each ask for a snapshot after every 20 messages.
    let storage = Storage { memory: 20 * LEN, ..Storage::SMALL };
    let kept = |_: &_| Kept { is_shard: true, snapshot_bytes: 20 * LEN as u64, ..Kept::default() };
    let (mut cluster, mut commands) = (Cluster::with_storage(1, storage, kept), Commands::default());
    let node = &mut cluster.nodes[0];
    for some in commands.sessions(2000).chunks(100) {
        eventually("they are applied", || {
            node.on(async |groups| groups.propose_all(GROUP, some.to_vec()).await).is_ok()
        });
    }
    let (mut snapshot, mut written) = (Vec::new(), 0);
    for first in (0..MESSAGES).step_by(25) {
        publish(node, &mut commands, 1, first..first + 25);
        eventually("the memory is free", || node.memory() <= storage.memory);
        let saved = fs::read(node.dir.join(format!("{GROUP}.snap"))).unwrap_or_default();
        written += if saved == snapshot { 0 } else { saved.len() };
        snapshot = saved;
    }
    assert!(
        snapshot.len() > 150 * LEN && written < 3 * MESSAGES as usize * LEN,
        "{written} bytes in snapshots of {}",
        snapshot.len()
    );
    node.kill();
    node.restart();
    eventually("all messages are back", || has(node, 1, 0..MESSAGES));
    propose(node, commands.finish(1, 0..MESSAGES));
    eventually("their space is free", || files(node, "messages").is_empty());
}

#[test]
fn finished_messages_free_their_space_while_another_queue_sleeps() {
    let (cluster, mut commands) = cluster(3, 500_000);
    for round in 0..5 {
        fill(&cluster.nodes[0], &mut commands, 1, round * STEP..(round + 1) * STEP);
        fill(&cluster.nodes[0], &mut commands, 2, round * 1000..(round + 1) * 1000);
    }
    propose(&cluster.nodes[0], commands.finish(2, 0..5000));
    let on_disk =
        |node: &Node| files(node, "messages").iter().filter_map(|it| Some(it.metadata().ok()?.len())).sum::<u64>();
    let most = 2 * 5 * STEP * (LEN as u64 + 30);
    eventually("the space is free", || cluster.nodes.iter().all(|node| on_disk(node) < most && node.memory() == 0));
    assert!(cluster.nodes.iter().all(|node| has(node, 1, 0..5 * STEP)));
}

/// The copy takes longer than the leader keeps its log, and the leader rewrites its files meanwhile.
#[test]
fn a_replica_catches_up_under_load() {
    let (mut cluster, mut commands) = cluster(3, 500_000);
    let (leader, away) = (cluster.leader(), follower(&cluster));
    cluster.node(away).kill();
    fill(cluster.node(leader), &mut commands, 1, 0..5000);
    cluster.wires.set_distance(Duration::from_millis(2));
    cluster.node(away).restart();
    let (leader, away) = (&cluster.nodes[leader.0 as usize - 1], &cluster.nodes[away.0 as usize - 1]);
    let (before, has_caught_up) = (leader.status().applied, AtomicBool::new(false));
    let filled = std::thread::scope(|threads| {
        let load = threads.spawn(|| {
            let mut filled = 0;
            while !has_caught_up.load(Ordering::Relaxed) {
                fill(leader, &mut commands, 2, filled..filled + 2 * STEP);
                filled += 2 * STEP;
                propose(leader, commands.finish(2, 0..filled - STEP));
            }
            filled
        });
        let end_load = SetOnDrop(&has_caught_up);
        eventually("the replica has installed a snapshot", || away.status().applied >= before);
        assert!(has(away, 1, 0..4000), "its files came before it");
        drop(end_load);
        load.join().unwrap()
    });
    cluster.settled();
    assert!(has(away, 1, 0..5000) && (filled == 0 || has(away, 2, filled - STEP..filled)));
}

/// Sets its flag also when the test panics.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn damage_is_repaired_from_the_others_at_a_leader_and_at_a_follower_that_reads_nothing() {
    let (mut cluster, mut commands) = cluster(3, 500_000);
    fill(&cluster.nodes[0], &mut commands, 1, 0..3000);
    cluster.settled();
    for node in [follower(&cluster), cluster.leader()] {
        let node = cluster.node(node);
        node.kill();
        damage(node);
        let damaged = files(node, "messages");
        assert!(!damaged.is_empty());
        node.restart();
        eventually("the damaged files are gone", || {
            !damaged.iter().any(|it| it.exists()) && files(node, "damaged").is_empty()
        });
        eventually("all messages are there", || has(node, 1, 0..3000));
    }
}

#[test]
fn a_replica_that_returns_without_its_files_gets_no_vote_before_it_has_them() {
    let (mut cluster, mut commands) = cluster(2, 500_000);
    let leader = cluster.leader();
    let other = NodeId(3 - leader.0);
    let set_members = |cluster: &mut Cluster, voters: Vec<NodeId>, learners: Vec<NodeId>| {
        cluster.node(leader).on(async |groups| groups.change_membership(GROUP, voters, learners).await)
    };
    fill(cluster.node(leader), &mut commands, 1, 0..3000);
    eventually("it is a learner", || set_members(&mut cluster, vec![leader], vec![other]).is_ok());
    cluster.settled();
    eventually("it has files", || !files(cluster.node(other), "messages").is_empty());
    // It leaves and returns. A file in place of its folder keeps it from storing what it copies.
    let (folder, store) = (cluster.node(other).dir.join("queues"), cluster.node(other).store());
    cluster.node(other).on(async |groups| groups.remove_replica(GROUP).await);
    store.clear().unwrap();
    fs::remove_dir(&folder).unwrap();
    fs::write(&folder, "").unwrap();
    cluster.node(other).add(GROUP).unwrap();
    assert_eq!(set_members(&mut cluster, vec![leader, other], vec![]), Err(ProposeError::Unavailable));
    fs::remove_file(&folder).unwrap();
    fs::create_dir(&folder).unwrap();
    eventually("it votes again", || set_members(&mut cluster, vec![leader, other], vec![]).is_ok());
    assert!(store.missing().is_empty() && has(cluster.node(other), 1, 0..2000));
}

#[test]
fn a_message_that_only_a_dead_replica_has_does_not_stop_the_shard() {
    let (mut cluster, mut commands) = cluster(3, 500_000);
    let (leader, behind) = (cluster.leader(), follower(&cluster));
    let dead = NodeId(6 - leader.0 - behind.0);
    cluster.node(behind).kill();
    fill(cluster.node(leader), &mut commands, 1, 0..3000);
    cluster.settled();
    [dead, leader].into_iter().for_each(|node| cluster.node(node).kill());
    damage(cluster.node(leader));
    [leader, behind].into_iter().for_each(|node| cluster.node(node).restart());
    fill(cluster.node(leader), &mut commands, 2, 0..STEP);
    assert!(!has(cluster.node(leader), 1, 0..3000));
    cluster.node(dead).restart();
    eventually("all have all messages", || cluster.nodes.iter().all(|node| has(node, 1, 0..3000)));
}
