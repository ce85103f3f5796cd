//! What a leader does while its links change and its settlements are in flight.

use rookery_base::ids::{Epoch, GroupId, LogIndex, NamedQueueId, Nonce, SessionId, SessionName};
use rookery_base::topics::{NamedQueue, QueueOptions};

use super::*;
use crate::worker_api::ConsumerTerms;
use crate::{
    Append, AppendHead, AppendRun, Attempts, Failure, Item, Matching, Publish, QueueLimits, Queued, Receivers,
};

const BROKER: BrokerId = BrokerId(7);

struct Leader {
    state: ShardState,
    share: ClaimKey,
    store: BTreeMap<Key, Message>,
    dispatchers: Dispatchers,
}

fn member(link: LinkId, nonce: u64) -> MemberKey {
    (link, Consumer { nonce: Nonce(nonce), number: 1 })
}

fn credit(messages: i64) -> JobCredit {
    JobCredit { messages, bytes: messages << 10 }
}

impl Leader {
    /// Its queue has three jobs.
    fn new(qos: u8) -> Self {
        let queue = NamedQueue {
            id: NamedQueueId(1),
            broker: BROKER,
            name: "jobs".into(),
            filter: "t".into(),
            keep_s: 0,
            partitions: 1,
            partition_bytes: 1 << 20,
            purges: 0,
            created_on: UnixMillis(0),
            options: QueueOptions::default(),
            updates: 0,
        };
        let share = ClaimKey { broker: BROKER, client: queue.partition_keys().next().expect("a partition") };
        let mut state = ShardState::default();
        state.apply(Command::Level { to: Level::LATEST }, &mut Vec::new());
        state.apply(Command::for_partition(share.clone(), &queue, LogIndex(1)), &mut Vec::new());
        let to = Receivers::Subscribers(Matching::default());
        let items = vec![Item::Publish(Publish { topic: "t", qos, expiry: None, to, content: b"x" }); 3];
        let run = AppendRun { broker: BROKER, limits: QueueLimits::default(), fill: Default::default(), items };
        let mut queued = Queued::default();
        state.append(&Append { head: AppendHead::default(), runs: vec![run] }, &mut queued, &mut Vec::new());
        let stored = |(body, places): (&[u8], &[(Key, u64)])| {
            (places[0].0, Message { tag: places[0].1, body: body.to_vec().into() })
        };
        Self { state, share, store: queued.by_body().map(stored).collect(), dispatchers: Dispatchers::default() }
    }

    fn open(&mut self, member: MemberKey, messages: i64, session: Option<SessionName>) {
        let (share, session) = (self.share.client.clone(), session.map(|name| (name, Epoch(1))));
        let terms = ConsumerTerms { broker: BROKER, share, client: member.1.nonce.0, session, replay: None };
        self.dispatchers.on_order(member, ConsumerOrder::Open { terms, credit: credit(messages) });
    }

    fn job(&self, position: u64) -> JobId {
        JobId { queue: self.state.work_of(&self.share).expect("a queue").0, position, bytes: 2 }
    }

    /// Dispatches until nothing is due. Returns the connections and positions of the jobs.
    fn run(&mut self) -> Vec<(u64, u64)> {
        let mut jobs = Vec::new();
        for _ in 0..100 {
            let Some(share) = self.dispatchers.take_due().pop_first() else { return jobs };
            let Some((queue, wanted)) = self.dispatchers.look_at(&share, &self.state) else { continue };
            let keys = wanted.ranges().iter().cloned().flatten().map(|position| Key { queue, position });
            let messages = keys.map(|key| (key, self.store[&key].clone())).collect();
            let dispatched = self.dispatchers.dispatch(share, &self.state, messages);
            jobs.extend(dispatched.into_iter().map(|((_, consumer), job)| (consumer.nonce.0, job.id.position)));
        }
        panic!("the leader never rests");
    }

    fn commit(&mut self, command: Command) {
        self.state.apply(command, &mut Vec::new());
        self.dispatchers.settled(true);
    }

    fn pass(&mut self, millis: u64) -> Vec<(u64, u64)> {
        self.dispatchers.set_time(UnixMillis(self.dispatchers.now.0 + millis));
        self.dispatchers.tick();
        self.run()
    }
}

#[test]
fn a_job_from_an_earlier_leader_steps_aside_for_jobs_that_are_not_read_yet() {
    let mut leader = Leader::new(1);
    leader.open(member(1, 1), 0, None);
    let terms = JobTerms { attempts: Attempts { deliveries: 1, interruptions: 1, ..<_>::default() }, ..<_>::default() };
    leader.dispatchers.on_order(member(1, 1), ConsumerOrder::Hold(vec![(leader.job(0), terms)]));
    assert_eq!(leader.run(), []);
    let jobs = vec![(leader.job(0), Failure::Crashed)];
    leader.dispatchers.on_order(member(1, 1), ConsumerOrder::Return { jobs, credit: credit(3) });
    assert_eq!(leader.run(), [(1, 1), (1, 2)]);
    assert_eq!(leader.pass(1000), [(1, 0)]);
}

#[test]
fn the_jobs_of_a_broken_link_wait_a_moment_for_their_node() {
    let mut leader = Leader::new(1);
    leader.open(member(1, 1), 3, None);
    assert_eq!(leader.run().len(), 3);
    leader.open(member(2, 2), 3, None);
    leader.dispatchers.end_link(1);
    assert_eq!(leader.run(), []);
    leader.open(member(3, 1), 0, None);
    let held = [0, 1].map(|position| (leader.job(position), JobTerms::default()));
    leader.dispatchers.on_order(member(3, 1), ConsumerOrder::Hold(held.to_vec()));
    assert_eq!(leader.pass(2000), [(2, 2)], "the last one never arrived");
}

#[test]
fn assignments_are_withdrawn_if_their_member_leaves_during_their_commit() {
    let mut leader = Leader::new(2);
    leader.open(member(1, 1), 3, Some(SessionName { shard: GroupId(1), id: SessionId(9) }));
    assert_eq!(leader.run(), []);
    let assigning = leader.dispatchers.take_settlements(false).expect("assignments");
    leader.dispatchers.on_order(member(1, 1), ConsumerOrder::Leave);
    leader.dispatchers.on_order(member(1, 1), ConsumerOrder::Close { touched: 0 });
    leader.open(member(1, 2), 3, None);
    assert_eq!(leader.run(), []);
    leader.commit(assigning);
    assert_eq!(leader.run(), []);
    let withdrawing = leader.dispatchers.take_settlements(false).expect("withdrawals");
    leader.commit(withdrawing);
    assert_eq!(leader.run(), [(2, 0), (2, 1), (2, 2)]);
}
