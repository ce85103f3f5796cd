//! Messages that administrators remove.

use rookery_base::ids::{GroupId, SessionName};

use super::partitions::jobs;
use super::*;
use crate::worker_api::Fate;

fn removal(shard: &Shard, backlog: Backlog, range: Range<u64>) -> Removal {
    let (queue, _) = shard.state().backlog(&backlog).unwrap();
    Removal { backlog, queue, positions: positions([range]), sizes: Vec::new() }
}

fn remove(shard: &mut Shard, removal: &Removal) -> Removed {
    let Outcome::Removed(removed) = shard.apply(&Command::Remove(removal.clone().into()).encode()) else { panic!() };
    removed
}

#[test]
fn a_repeated_purge_spares_newer_messages_and_the_next_session() {
    let mut shard = Shard::new();
    let client = shard.subscriber("c", &[("t", 1)]);
    shard.publish(&["a", "b"].map(|content| publish("t", content)));
    let purge = removal(&shard, Backlog::Session(client.key.clone()), 0..2);
    assert_eq!(remove(&mut shard, &purge), Removed { messages: 2, reader: Some(client.epoch) });
    shard.publish(&[publish("t", "c")]);
    shard.release(&client, KEEP);
    assert_eq!(remove(&mut shard, &purge), Removed { messages: 0, reader: None });
    assert_eq!(shard.contents(&client), ["c"]);

    let next = shard.connect_at(A, "c", true);
    shard.subscribe(&next, "t", Some(1));
    shard.publish(&[publish("t", "d")]);
    assert_eq!(remove(&mut shard, &purge), Removed::default());
    assert_eq!(shard.contents(&next), ["d"]);
}

#[test]
fn a_removal_cannot_name_the_queue_of_another_client() {
    let mut shard = Shard::new();
    let [own, other] = ["own", "other"].map(|client| shard.subscriber(client, &[("t", 1)]));
    shard.publish(&[publish("t", "a")]);
    let forged = Removal { queue: other.session.into(), ..removal(&shard, Backlog::Session(own.key), 0..1) };
    assert_eq!(remove(&mut shard, &forged), Removed::default());
    assert_eq!(shard.contents(&other), ["a"]);
}

#[test]
fn packet_identifiers_become_unclear_only_if_the_client_may_have_a_removed_message() {
    let mut shard = Shard::new();
    let client = shard.subscriber("c", &[("t", 2)]);
    shard.publish(&["a", "b", "c"].map(|content| Publish { qos: 2, ..publish("t", content) }));
    shard.report(&client, Positions::default(), 0, Some(1));
    shard.release(&client, KEEP);
    let mut unclear_after = |range| {
        let removal = removal(&shard, Backlog::Session(client.key.clone()), range);
        remove(&mut shard, &removal);
        shard.state().queue(client.session).unwrap().state().unclear_before
    };
    assert_eq!(unclear_after(1..2), 0);
    assert_eq!(unclear_after(0..1), 3 + SEND_WINDOW);
}

#[test]
fn a_removed_job_is_counted_loses_its_assignment_and_stays_in_the_log() {
    let mut shard = Shard::new();
    let key = shard.set(&jobs(1, 60, 1000)).remove(0);
    shard.publish(&["a", "long", "c"].map(|content| publish("t", content)));
    let job = Removal { sizes: vec![(1, 5)], ..removal(&shard, Backlog::Jobs(key.clone()), 1..2) };
    let to = SessionName { shard: GroupId(1), id: SessionId(1) };
    let assigned = [(0, 2), (1, 5)].map(|(position, bytes)| Assignment { position, bytes, to }).to_vec();
    let settlement =
        Settlement { queue: job.queue, finished: Vec::new(), withdrawn: Vec::new(), assigned, is_served: true };
    shard.apply(&Command::Settle(vec![settlement]).encode());

    let mut state = shard.state().clone();
    state.apply(Command::Remove(job.clone().into()), &mut Vec::new());
    assert_eq!(state.queues.news.dropped[&BROKER].counts, BTreeMap::from([(Fate::Removed, 1)]));
    assert!(state.queues.news.shared.contains(&key), "the leader must stop lending the job");

    assert_eq!(remove(&mut shard, &job), Removed { messages: 1, reader: None });
    assert_eq!(shard.held(&key), ["ac", "alongc"]);
    assert_eq!(shard.state().queue(job.queue).unwrap().size(), QueueSize { messages: 2, bytes: 4 });
    assert_eq!(Vec::from_iter(shard.state().shared_queues()[&key].assigned.values().map(|it| it.position)), [0]);
}

#[test]
fn removing_a_dead_letter_leaves_the_job_at_the_same_position() {
    let mut shard = Shard::at(Level::WORK_QUEUES, 1);
    let mut queue = jobs(1, 0, 1000);
    queue.options.max_deliveries = 1;
    let key = ClaimKey { broker: BROKER, client: queue.partition_keys().next().unwrap() };
    shard.apply(&Command::for_partition(key.clone(), &queue, LogIndex(0)).encode());
    shard.publish(&["a", "b"].map(|content| publish("t", content)));
    let (work, _) = shard.state().work_of(&key).unwrap();
    let Message { tag, body } = shard.machine.observer().messages[&Key { queue: work, position: 1 }].clone();
    shard.apply(&Command::Move(work, vec![StoredMessage { position: 1, tag, body }]).encode());

    let dead_letter = removal(&shard, Backlog::DeadLetters(key.clone()), 0..1);
    assert_eq!(remove(&mut shard, &dead_letter).messages, 1);
    assert_eq!(shard.held(&key)[0], "a");
    assert_eq!(shard.state().dead_letters_of(&key).unwrap().1.size(), QueueSize::default());
}
