//! PURE. The shared queues of one shard that have consumers at its leader. This state is not replicated.

mod backlog;
mod members;
mod queue;
mod replays;
#[cfg(test)]
mod tests;
mod unsettled;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, QueueId};
use rookery_base::level::Level;
use rookery_storage::messages::{Amount, Key, Message, Positions};

use self::queue::{Dispatcher, Seen};
pub use self::replays::Replays;
use crate::worker_api::{Consumer, ConsumerOrder, Job, JobCredit, JobId, JobTerms};
use crate::{ATTEMPTED_JOBS, ClaimKey, Command, Queue, QueuedMessage, ShardState};

/// Numbers the links of a shard at its leader.
pub type LinkId = u64;

/// A consumer, and the link of its node.
pub type MemberKey = (LinkId, Consumer);

/// Most messages and bytes that one turn reads.
pub const TURN: Amount = Amount { messages: 256, bytes: 64 << 10 };
/// A command takes no further settlement once it has so many items.
const ITEMS: usize = 16_000;
/// The queues of a broker share [`ATTEMPTED_JOBS`] for the jobs that they set aside, but each may have so many.
const LEAST_ASIDE: usize = 256;

#[derive(Debug, Default)]
pub struct Dispatchers {
    by_share: BTreeMap<ClaimKey, Dispatcher>,
    by_member: BTreeMap<MemberKey, ClaimKey>,
    by_queue: BTreeMap<QueueId, ClaimKey>,
    /// The number of each broker's dispatchers.
    of_broker: BTreeMap<BrokerId, usize>,
    /// Those that must be compared with the shard's state, and may have something to dispatch.
    due: BTreeSet<ClaimKey>,
    /// Those whose next message could not be read.
    stalled: BTreeSet<ClaimKey>,
    /// Those with something for the shard.
    unsettled: BTreeSet<ClaimKey>,
    /// The command in flight, and the dispatchers that have a part in it.
    proposed: Option<(Command, Vec<ClaimKey>)>,
    confirmed: Vec<(MemberKey, JobId)>,
    /// The cluster time, as last heard.
    now: UnixMillis,
    pub replays: Replays,
}

fn job_of(Key { queue, position }: Key, body: Bytes, terms: Option<JobTerms>) -> Job {
    let bytes = QueuedMessage::decode(&body).map_or(0, |message| message.bytes() as u32);
    Job { id: JobId { queue, position, bytes }, assignment: None, body, terms }
}

fn seen<'a>(state: &'a ShardState, share: &ClaimKey) -> Option<Seen<'a>> {
    let shared = state.shared_queues().get(share)?;
    Some(Seen {
        shared,
        queue: state.queue(shared.id)?,
        max_deliveries: state.partitions().get(share).map_or(0, |it| it.options.of_queue.max_deliveries),
        has_terms: state.level() >= Level::WORK_QUEUES,
    })
}

impl Dispatchers {
    pub fn is_empty(&self) -> bool {
        self.by_share.is_empty() && self.replays.is_empty()
    }

    pub fn are_due(&self) -> bool {
        !self.due.is_empty() || self.replays.are_due()
    }

    /// Whether this consumer takes jobs over this link.
    pub fn has_member(&self, member: MemberKey) -> bool {
        self.by_member.contains_key(&member)
    }

    pub fn has_members(&self, share: &ClaimKey) -> bool {
        self.by_share.get(share).is_some_and(Dispatcher::has_members)
    }

    /// The number of its members, and of the messages of `queue` that none of them has.
    pub fn load(&self, share: &ClaimKey, queue: &Queue) -> (usize, u64) {
        self.by_share.get(share).map_or((0, queue.size().messages), |dispatcher| dispatcher.load(queue))
    }

    /// The cluster time is `now`. Delays are measured with it.
    pub fn set_time(&mut self, now: UnixMillis) {
        self.now = now;
    }

    pub fn on_order(&mut self, member: MemberKey, order: ConsumerOrder) {
        match order {
            ConsumerOrder::Open { terms, credit } => {
                let share = ClaimKey { broker: terms.broker, client: terms.share.clone() };
                if let Some(from) = terms.replay {
                    return self.replays.open(member, share, from, credit);
                }
                self.by_member.insert(member, share.clone());
                for replaced in self.watched(share).open(member, terms, credit) {
                    self.by_member.remove(&replaced);
                }
            }
            ConsumerOrder::Finish { finished, credit } => {
                self.replays.give(member, credit);
                let Some(dispatcher) = self.of_member(member) else {
                    // A later connection of its session has replaced it. Nobody else would answer its node.
                    if !self.replays.has(member) {
                        self.confirmed.extend(finished.into_iter().map(|job| (member, job)));
                    }
                    return;
                };
                dispatcher.give_credit(member, credit);
                finished.into_iter().for_each(|job| dispatcher.finish(member, job));
            }
            ConsumerOrder::Return { jobs, credit } => {
                if let Some(dispatcher) = self.of_member(member) {
                    dispatcher.give_credit(member, credit);
                    jobs.into_iter().for_each(|(job, failure)| dispatcher.take_back(member, job, failure));
                }
            }
            ConsumerOrder::Hold(jobs) => {
                if let Some(dispatcher) = self.of_member(member) {
                    jobs.into_iter().for_each(|(job, terms)| dispatcher.hold(member, job, terms));
                }
            }
            ConsumerOrder::Leave => {
                if let Some(dispatcher) = self.of_member(member) {
                    dispatcher.leave(member);
                }
            }
            ConsumerOrder::Close { touched } => {
                self.replays.close(member);
                if let Some(share) = self.by_member.remove(&member) {
                    self.watched(share).close(member, touched);
                }
            }
        }
    }

    fn of_member(&mut self, member: MemberKey) -> Option<&mut Dispatcher> {
        let share = self.by_member.get(&member)?.clone();
        Some(self.watched(share))
    }

    /// The jobs of the link's consumers go to others, unless their node links again at once. That does not count as a failure.
    pub fn end_link(&mut self, link: LinkId) {
        let members = self.by_member.keys().copied().chain(self.replays.members());
        for member in Vec::from_iter(members.filter(|(of, _)| *of == link)) {
            self.replays.close(member);
            if let Some(share) = self.by_member.remove(&member) {
                self.watched(share).unlink(member);
            }
        }
    }

    /// Has a subscription looked at, also if it has no consumers.
    pub fn watch(&mut self, share: ClaimKey) {
        self.watched(share);
    }

    fn watched(&mut self, share: ClaimKey) -> &mut Dispatcher {
        self.due.insert(share.clone());
        self.by_share.entry(share).or_insert_with_key(|share| {
            *self.of_broker.entry(share.broker).or_default() += 1;
            Dispatcher::default()
        })
    }

    /// The queue has got messages.
    pub fn touch(&mut self, queue: QueueId) {
        self.replays.touch(queue);
        if let Some(share) = self.by_queue.get(&queue).filter(|share| !self.due.contains(share)) {
            self.due.insert(share.clone());
        }
    }

    /// These shared queues have changed.
    pub fn changed(&mut self, shares: BTreeSet<ClaimKey>) {
        shares.iter().for_each(|share| self.replays.changed(share));
        self.due.extend(shares.into_iter().filter(|share| self.by_share.contains_key(share)));
    }

    /// Call it about once a second. Ends delays, and tries again to read what could not be read.
    pub fn tick(&mut self) {
        self.due.append(&mut self.stalled);
        for (share, dispatcher) in &mut self.by_share {
            if dispatcher.tick() {
                self.due.insert(share.clone());
            }
        }
        self.replays.retry_stalled();
    }

    pub fn take_due(&mut self) -> BTreeSet<ClaimKey> {
        std::mem::take(&mut self.due)
    }

    /// Compares a subscription with the shard's state. Returns what to read for [`Dispatchers::dispatch`], up to [`TURN`].
    pub fn look_at(&mut self, share: &ClaimKey, state: &ShardState) -> Option<(QueueId, Positions)> {
        let seen = seen(state, share);
        self.update(share, seen)?;
        let most_aside = LEAST_ASIDE.max(ATTEMPTED_JOBS / self.of_broker.get(&share.broker)?);
        let Seen { shared, queue, .. } = seen?;
        let wanted = self.by_share.get_mut(share)?.next_turn(queue, most_aside);
        (!wanted.is_empty()).then_some((shared.id, wanted))
    }

    /// `None` if the subscription has no dispatcher any more.
    fn update(&mut self, share: &ClaimKey, seen: Option<Seen<'_>>) -> Option<&mut Dispatcher> {
        let dispatcher = self.by_share.get_mut(share)?;
        if let Some(queue) = dispatcher.queue() {
            self.by_queue.remove(&queue);
        }
        dispatcher.update(seen, self.now);
        self.confirmed.append(&mut dispatcher.take_confirmed());
        if dispatcher.is_over() {
            self.by_share.remove(share);
            let count = self.of_broker.get_mut(&share.broker)?;
            *count -= 1;
            if *count == 0 {
                self.of_broker.remove(&share.broker);
            }
            return None;
        }
        self.by_queue.extend(dispatcher.queue().map(|queue| (queue, share.clone())));
        if dispatcher.has_unsettled() {
            self.unsettled.insert(share.clone());
        }
        self.by_share.get_mut(share)
    }

    /// Takes the messages that were read, in order. Returns the jobs for the members.
    pub fn dispatch(
        &mut self,
        share: ClaimKey,
        state: &ShardState,
        messages: Vec<(Key, Message)>,
    ) -> Vec<(MemberKey, Job)> {
        let mut jobs = Vec::new();
        if messages.is_empty() {
            self.stalled.insert(share);
            return jobs;
        }
        // Members may have come or gone during the read.
        let seen = seen(state, &share);
        if let Some((dispatcher, seen)) = self.update(&share, seen).zip(seen) {
            dispatcher.dispatch(seen.queue, messages, &mut jobs);
            self.due.insert(share);
        }
        jobs
    }

    /// The finished jobs that their consumers' nodes need not repeat to another leader.
    pub fn take_confirmed(&mut self) -> Vec<(MemberKey, JobId)> {
        std::mem::take(&mut self.confirmed)
    }

    pub fn has_unsettled(&self) -> bool {
        !self.unsettled.is_empty()
    }

    /// What to tell the shard now. `timed`: also what could wait. [`Dispatchers::settled`] must follow.
    pub fn take_settlements(&mut self, timed: bool) -> Option<Command> {
        if !timed && !self.unsettled.iter().any(|share| self.by_share.get(share).is_some_and(Dispatcher::is_urgent)) {
            return None;
        }
        let (mut settlements, mut failed, mut shares) = (Vec::new(), Vec::new(), Vec::new());
        let mut items = 0;
        while items < ITEMS
            && let Some(share) = self.unsettled.pop_first()
        {
            let dispatcher = self.by_share.get_mut(&share).filter(|dispatcher| dispatcher.has_unsettled());
            let Some((settlement, failures, size)) = dispatcher.and_then(Dispatcher::take_settlement) else { continue };
            items += size;
            settlements.push(settlement);
            failed.extend(failures);
            shares.push(share);
        }
        if shares.is_empty() {
            return None;
        }
        let command = Command::for_settlements(settlements, failed);
        self.proposed = Some((command.clone(), shares));
        Some(command)
    }

    /// Called when the driver starts. Returns the command that an aborted driver has left in flight.
    pub fn resume(&mut self) -> Option<Command> {
        self.due.extend(self.by_share.keys().cloned());
        for member in Vec::from_iter(self.replays.members()) {
            self.replays.give(member, JobCredit::default());
        }
        self.proposed.as_ref().map(|(command, _)| command.clone())
    }

    /// The settlements are committed, or were given up.
    pub fn settled(&mut self, are_committed: bool) {
        for share in self.proposed.take().into_iter().flat_map(|(_, shares)| shares) {
            let dispatcher = self.watched(share);
            if are_committed {
                dispatcher.settled();
                continue;
            }
            let queue = dispatcher.queue();
            dispatcher.give_up();
            if let Some(queue) = queue {
                self.by_queue.remove(&queue);
            }
        }
    }
}
