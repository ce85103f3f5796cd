//! PURE. The replays of one shard's partitions, at its leader. Nothing of them is replicated: after a change of the
//! leader, each node says where its replays go on.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::QueueId;
use rookery_base::topics::ReplayFrom;
use rookery_storage::messages::{Amount, Key, Message, Positions};

use super::{MemberKey, TURN, job_of};
use crate::worker_api::{Job, JobCredit};
use crate::{ClaimKey, QueuedMessage, ShardState};

/// The times in a queue come from all nodes, and are only nearly in order. So a search ends this much too early, and the
/// replay skips what is too old.
const DISORDER_MILLIS: u64 = 5000;
/// Replays that have their turn before the shard's workers have theirs again.
const TURNS: usize = 16;

#[derive(Debug, Default)]
pub struct Replays {
    all: BTreeMap<MemberKey, Replay>,
    by_partition: BTreeMap<ClaimKey, BTreeSet<MemberKey>>,
    /// Those that wait for a further message of a queue.
    waiting: BTreeMap<QueueId, BTreeSet<MemberKey>>,
    due: VecDeque<MemberKey>,
    /// Those whose next message could not be read.
    stalled: BTreeSet<MemberKey>,
}

#[derive(Debug)]
struct Replay {
    partition: ClaimKey,
    /// Set once the shard has the partition.
    queue: Option<QueueId>,
    /// It goes on at one of these positions, or at their end. Empty once the search for its time is over.
    place: Range<u64>,
    /// Older messages are skipped.
    since: UnixMillis,
    credit: JobCredit,
    is_due: bool,
}

impl Replay {
    /// What to read next of a queue that has these messages.
    fn next_turn(&mut self, waiting: &Positions, next: u64) -> Option<(u64, Amount)> {
        let first_within = |range| waiting.within(range).find(|found| !found.is_empty());
        // A client may have stored a position before the queue was recreated. Waiting for it would skip messages.
        self.place.start = self.place.start.min(next);
        self.place.end = self.place.end.min(next).max(self.place.start);
        while !self.place.is_empty() {
            let middle = self.place.start.midpoint(self.place.end);
            match first_within(middle..self.place.end) {
                Some(found) => return Some((found.start, Amount { messages: 1, ..TURN })),
                None => self.place.end = middle,
            }
        }
        let found = first_within(self.place.start..u64::MAX)?;
        let most = (found.end - found.start).min(self.credit.messages.max(1) as u64);
        Some((found.start, Amount { messages: most.min(TURN.messages as u64) as usize, ..TURN }))
    }

    /// Takes the messages that [`Replay::next_turn`] has asked for.
    fn take(&mut self, from: Key, messages: Vec<Message>) -> Vec<Job> {
        let mut jobs = Vec::new();
        for (position, Message { body, .. }) in (from.position..).zip(messages) {
            let queued_at = QueuedMessage::decode(&body).map_or(self.since, |message| message.queued_at);
            if !self.place.is_empty() {
                match queued_at.0.saturating_add(DISORDER_MILLIS) < self.since.0 {
                    true => self.place.start = position + 1,
                    false => self.place.end = position,
                }
                break;
            }
            if !self.credit.is_left() {
                break;
            }
            self.place = position + 1..position + 1;
            if queued_at >= self.since {
                self.credit.take(JobCredit::of(&body));
                jobs.push(job_of(Key { position, ..from }, body, None));
            }
        }
        jobs
    }
}

impl Replays {
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn are_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub fn has(&self, member: MemberKey) -> bool {
        self.all.contains_key(&member)
    }

    pub fn members(&self) -> impl Iterator<Item = MemberKey> {
        self.all.keys().copied()
    }

    /// The positions at which the replays of a partition go on.
    pub fn positions(&self, partition: &ClaimKey) -> impl Iterator<Item = u64> {
        let members = self.by_partition.get(partition).into_iter().flatten();
        members.filter_map(|member| Some(self.all.get(member)?.place.start))
    }

    pub fn open(&mut self, member: MemberKey, partition: ClaimKey, from: ReplayFrom, credit: JobCredit) {
        let (place, since) = match from {
            ReplayFrom::Position(position) => (position..position, UnixMillis(0)),
            ReplayFrom::Time(since) => (0..u64::MAX, since),
        };
        self.by_partition.entry(partition.clone()).or_default().insert(member);
        self.all.insert(member, Replay { partition, queue: None, place, since, credit, is_due: false });
        self.wake([member]);
    }

    pub fn give(&mut self, member: MemberKey, credit: JobCredit) {
        self.all.entry(member).and_modify(|replay| replay.credit.give(credit));
        self.wake([member]);
    }

    pub fn close(&mut self, member: MemberKey) {
        if let Some(replay) = self.all.remove(&member) {
            remove(&mut self.by_partition, &replay.partition, member);
            replay.queue.iter().for_each(|queue| remove(&mut self.waiting, queue, member));
            self.stalled.remove(&member);
        }
    }

    fn wake(&mut self, members: impl IntoIterator<Item = MemberKey>) {
        for member in members {
            if let Some(replay) = self.all.get_mut(&member).filter(|it| !it.is_due && it.credit.is_left()) {
                replay.is_due = true;
                self.due.push_back(member);
            }
        }
    }

    /// The queue has got messages.
    pub fn touch(&mut self, queue: QueueId) {
        let waiting = self.waiting.remove(&queue);
        self.wake(waiting.into_iter().flatten());
    }

    /// The shard may have got this partition.
    pub fn changed(&mut self, partition: &ClaimKey) {
        let members = self.by_partition.get(partition).into_iter().flatten();
        self.wake(Vec::from_iter(members.copied().filter(|it| self.all.get(it).is_some_and(|it| it.queue.is_none()))));
    }

    /// Tries again to read what could not be read.
    pub fn retry_stalled(&mut self) {
        let stalled = std::mem::take(&mut self.stalled);
        self.wake(stalled);
    }

    /// Those that have their turn now. Call [`Replays::look_at`] for each.
    pub fn take_due(&mut self) -> Vec<MemberKey> {
        self.due.drain(..self.due.len().min(TURNS)).collect()
    }

    /// What to read for [`Replays::dispatch`].
    pub fn look_at(&mut self, member: MemberKey, state: &ShardState) -> Option<(Key, Amount)> {
        let replay = self.all.get_mut(&member)?;
        replay.is_due = false;
        let (id, queue) = state.replayed(&replay.partition)?;
        replay.queue = Some(id);
        self.waiting.entry(id).or_default().insert(member);
        let (position, most) = replay.next_turn(queue.waiting(), queue.next())?;
        Some((Key { queue: id, position }, most))
    }

    /// Takes the messages that were read from `from` on, and returns those that the member gets.
    pub fn dispatch(&mut self, member: MemberKey, from: Key, messages: Vec<Message>) -> Vec<(MemberKey, Job)> {
        let Some(replay) = self.all.get_mut(&member) else { return Vec::new() };
        if messages.is_empty() {
            self.stalled.insert(member);
            return Vec::new();
        }
        let jobs = replay.take(from, messages);
        self.wake([member]);
        jobs.into_iter().map(|job| (member, job)).collect()
    }
}

fn remove<K: Ord>(from: &mut BTreeMap<K, BTreeSet<MemberKey>>, key: &K, member: MemberKey) {
    if from.get_mut(key).is_some_and(|members| members.remove(&member) && members.is_empty()) {
        from.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_replay_from_a_time_gets_just_the_later_messages_and_reads_few_others(
            messages in proptest::collection::vec((any::<bool>(), 0..DISORDER_MILLIS), 0..300),
            since in 0..310_000_u64,
        ) {
            // One position for each second, some of them finished, and each message a little late.
            let time = |position: u64| UnixMillis(position * 1000 + messages[position as usize].1);
            let kept = Vec::from_iter((0..messages.len() as u64).filter(|position| messages[*position as usize].0));
            let waiting: Positions = kept.iter().map(|position| *position..position + 1).collect();
            let (since, credit) = (UnixMillis(since), JobCredit { messages: 1000, bytes: 1 << 20 });
            let (partition, place) = (ClaimKey::default(), 0..u64::MAX);
            let mut replay = Replay { partition, queue: None, place, since, credit, is_due: false };

            let (mut got, mut read) = (Vec::new(), 0);
            while let Some((position, most)) = replay.next_turn(&waiting, messages.len() as u64) {
                let body = |at| QueuedMessage { queued_at: time(at), lifetime: 0, topic: "t", content: &[] }.encode();
                let found = (position..).take(most.messages).map(|at| Message { tag: 0, body: body(at) }).collect();
                got.extend(replay.take(Key { queue: QueueId(1), position }, found).iter().map(|it| it.id.position));
                read += most.messages;
            }
            prop_assert!(read <= got.len() + 30, "{read} reads for {} messages", got.len());
            prop_assert_eq!(got, Vec::from_iter(kept.into_iter().filter(|position| time(*position) >= since)));
        }
    }
}
