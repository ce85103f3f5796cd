//! PURE. The leader dispatches the jobs of one shared queue to the connected members.
//!
//! It reads the queue once, from the front. A job that it has read is in one place: at a member, in the [`Backlog`], or in
//! `moving`. Only a member's `Finish` or a commit of the shard removes it.
//!
//! None of this is replicated. The members' nodes tell a new leader what they have, and it dispatches the rest again. But
//! a QoS 2 job for a member with a session is *assigned* first. Once the shard has committed that, only this member gets it.

mod turn;

use std::collections::{BTreeMap, BTreeSet};

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{QueueId, SessionName};

use super::MemberKey;
use super::backlog::{Backlog, Known, Wait};
use super::members::Members;
use super::unsettled::Unsettled;
use crate::worker_api::{ConsumerTerms, JobCredit, JobId, JobTerms};
use crate::{Assignment, FailedJobs, Failure, Queue, Settlement, SharedQueue};

/// How long an exhausted job waits if the dead letters have no room, in milliseconds.
const DEAD_LETTERS_FULL: u64 = 10_000;

/// How long the jobs of a broken link wait for their node to link again, in milliseconds.
const RELINK_WITHIN: u64 = 2000;

/// A shared queue, as the shard has it now.
#[derive(Clone, Copy)]
pub(super) struct Seen<'a> {
    pub shared: &'a SharedQueue,
    pub queue: &'a Queue,
    pub max_deliveries: u32,
    /// Whether the shard and all nodes know [`JobTerms`].
    pub has_terms: bool,
}

#[derive(Debug, Default)]
pub(super) struct Dispatcher {
    /// The queue of all positions here. Members may name it before the leader has looked at the shard.
    id: Option<QueueId>,
    /// `None` while the subscription has no queue.
    committed: Option<Committed>,
    members: Members,
    backlog: Backlog,
    /// Those in the backlog that have come back since the last update, which knows the time.
    given_back: Vec<(u64, Failure)>,
    /// Those in the backlog whose links have ended since then.
    unlinked: Vec<u64>,
    /// The sessions whose members have left, each with the number after which its assignments are untouched. Those that
    /// are being committed get their numbers only afterwards.
    departed: Vec<(SessionName, u64)>,
    /// The jobs that are assigned, or on their way to an assignment or to the dead letters.
    moving: BTreeMap<u64, Known>,
    /// The leader has read the jobs before this position.
    unread: u64,
    /// Later jobs that it knows from members, which got them over an earlier link.
    known_ahead: BTreeSet<u64>,
    unsettled: Unsettled,
    /// The settlement in flight.
    proposed: Option<Unsettled>,
    /// Finished jobs that their members' nodes may forget.
    confirmed: Vec<(MemberKey, JobId)>,
    /// Whether the last settlement has said that no member is connected.
    has_said_unserved: bool,
    /// The cluster time of the last update.
    now: UnixMillis,
    /// Whether the members or the options have changed since the jobs in the backlog got their waits.
    are_waits_stale: bool,
    /// [`Queue::finished`] when the backlog was last compared with the queue, and whether the next update may do that again.
    compared_at: u64,
    may_compare: bool,
}

/// What the shard has committed.
#[derive(Debug)]
struct Committed {
    is_served: bool,
    assigned: BTreeMap<u64, Assignment>,
    max_deliveries: u32,
    has_terms: bool,
}

impl Dispatcher {
    pub fn queue(&self) -> Option<QueueId> {
        self.id.filter(|_| self.committed.is_some())
    }

    pub fn has_members(&self) -> bool {
        self.members.len() > 0
    }

    /// The number of its members, and of the messages of `queue` that none of them has.
    pub fn load(&self, queue: &Queue) -> (usize, u64) {
        let finished: usize = self.not_committed().map(|part| part.finished.len()).sum();
        (self.members.len(), queue.size().messages.saturating_sub((self.members.jobs() + finished) as u64))
    }

    fn not_committed(&self) -> impl Iterator<Item = &Unsettled> {
        self.proposed.iter().chain([&self.unsettled])
    }

    /// Adds a member, in place of earlier connections of its session. Returns the members that do not count any more.
    pub fn open(&mut self, key: MemberKey, terms: ConsumerTerms, credit: JobCredit) -> Vec<MemberKey> {
        let Some(replaced) = self.members.replaced_by(&terms) else { return vec![key] };
        for earlier in &replaced {
            self.close(*earlier, u64::MAX);
        }
        self.members.add(key, terms, credit);
        self.are_waits_stale = true;
        replaced
    }

    /// Whether a job that a member names is one of this queue.
    fn is_own(&mut self, job: JobId) -> bool {
        *self.id.get_or_insert(job.queue) == job.queue
    }

    /// The leader must not dispatch this job when it reads that far.
    fn note_ahead(&mut self, position: u64) {
        if position >= self.unread {
            self.known_ahead.insert(position);
        }
    }

    pub fn give_credit(&mut self, key: MemberKey, credit: JobCredit) {
        if let Some(member) = self.members.get_mut(key) {
            member.credit.give(credit);
        }
    }

    /// A member has got a job over an earlier link, and still has it.
    pub fn hold(&mut self, key: MemberKey, job: JobId, terms: JobTerms) {
        if !self.is_own(job) {
            return;
        }
        let mut known = self.take_from_backlog(job.position);
        if job.position >= self.unread && self.known_ahead.insert(job.position) {
            known = Some(Known { key: terms.key, attempts: terms.attempts, declined_by: Vec::new() });
        }
        // Otherwise another member has it by now, or it is finished.
        if let Some(known) = known {
            self.members.give_job(key, job.position, known);
            self.are_waits_stale = true;
        }
    }

    /// A member has finished a job. It may have given it back before, or got it from another leader.
    pub fn finish(&mut self, key: MemberKey, job: JobId) {
        if !self.is_own(job) {
            self.confirmed.push((key, job));
            return;
        }
        if let Some(known) = self.members.take_job(key, job.position) {
            self.renew_first_of(known.key);
        } else {
            self.take_from_backlog(job.position);
            self.moving.remove(&job.position);
            self.note_ahead(job.position);
        }
        self.unsettled.finished.push_back((key, job));
    }

    /// A member gives a job back.
    pub fn take_back(&mut self, key: MemberKey, job: JobId, failure: Failure) {
        if !self.is_own(job) {
            return;
        }
        let Some(mut known) = self.members.take_job(key, job.position) else {
            if failure == Failure::Declined {
                self.withdraw(key, job.position);
            }
            return;
        };
        if failure == Failure::Declined {
            self.members.note_declined(key, &mut known);
        }
        self.backlog.insert(job.position, known, Wait::Blocked);
        self.given_back.push((job.position, failure));
    }

    /// Gives the jobs that have come back their histories and their waits.
    fn count_failures(&mut self, queue: &Queue) {
        for (position, failure) in std::mem::take(&mut self.given_back) {
            let Some(mut known) = self.backlog.remove(position) else { continue };
            let attempts = known.attempts.after(failure, self.now, queue.next());
            if attempts != known.attempts {
                known.attempts = attempts;
                self.unsettled.attempts.insert(position, attempts);
            }
            self.set_aside(position, known);
        }
        for position in std::mem::take(&mut self.unlinked) {
            let Some(mut known) = self.backlog.remove(position) else { continue };
            known.attempts.retry_at = UnixMillis(self.now.0 + RELINK_WITHIN);
            self.set_aside(position, known);
        }
    }

    /// A member cannot get a job that is assigned to it. Others get it once the shard has committed that.
    fn withdraw(&mut self, key: MemberKey, position: u64) {
        let Some((committed, member)) = self.committed.as_ref().zip(self.members.get_mut(key)) else { return };
        let after = member.own_after.unwrap_or(u64::MAX);
        let found = member.assignments(&committed.assigned, after).find(|(_, it)| it.position == position);
        if let Some((number, _)) = found {
            self.unsettled.withdrawn.push(number);
            if let Some(known) = self.moving.get_mut(&position) {
                self.members.note_declined(key, known);
            }
        }
    }

    /// A member has unsubscribed.
    pub fn leave(&mut self, key: MemberKey) {
        if let Some(member) = self.members.get_mut(key) {
            member.is_leaving = true;
            self.are_waits_stale = true;
        }
    }

    /// Removes a member. Others get its jobs, and its own assignments after the number `touched`.
    pub fn close(&mut self, key: MemberKey, touched: u64) {
        let Some((member, jobs)) = self.members.remove(key) else { return };
        self.unsettled.assigning.retain(|assigning| assigning.member != key);
        // A session that has unsubscribed would never come for those of its earlier connections.
        let after = if member.is_leaving { Some(touched) } else { member.own_after.map(|own| own.max(touched)) };
        self.departed.extend(member.session().zip(after));
        for (position, known) in jobs {
            self.backlog.insert(position, known, Wait::Blocked);
        }
        self.are_waits_stale = true;
    }

    /// Removes a member whose link has ended. It may still be working on its jobs.
    pub fn unlink(&mut self, key: MemberKey) {
        self.unlinked.extend(self.members.positions_of(key));
        self.close(key, u64::MAX);
    }

    /// Withdraws the assignments that members have left untouched, unless their sessions are back.
    fn withdraw_untouched(&mut self, shared: &SharedQueue) {
        self.departed.retain(|(session, _)| self.members.iter().all(|(_, member)| member.session() != Some(*session)));
        if self.proposed.is_some() {
            return;
        }
        for (session, after) in std::mem::take(&mut self.departed) {
            let untouched = shared.assigned.iter().filter(|(number, it)| **number > after && it.to == session);
            self.unsettled.withdrawn.extend(untouched.map(|(number, _)| *number));
        }
    }

    /// What a job that no member has must wait for.
    fn wait_of(&self, position: u64, job: &Known) -> Wait {
        if job.attempts.is_exhausted(self.committed.as_ref().map_or(0, |it| it.max_deliveries)) {
            Wait::DeadLetters
        } else if self.backlog.with_key(job.key).next().is_some_and(|first| first < position) {
            Wait::Blocked
        } else if job.attempts.is_delayed(self.now) {
            Wait::Time(job.attempts.retry_at)
        } else if job.attempts.behind > self.unread {
            Wait::Others(job.attempts.behind)
        } else if self.members.is_for_any(job) {
            Wait::AnyMember
        } else {
            self.members.chosen_for(position, job).map_or(Wait::Blocked, Wait::Member)
        }
    }

    fn renew(&mut self, position: u64) {
        if let Some((job, _)) = self.backlog.get(position) {
            self.backlog.set_wait(position, self.wait_of(position, job));
        }
    }

    /// Of the jobs with a key, only the first in the backlog can go to a member.
    fn renew_first_of(&mut self, key: u32) {
        let first = self.backlog.with_key(key).next();
        if let Some(first) = first {
            self.renew(first);
        }
    }

    fn set_aside(&mut self, position: u64, job: Known) {
        let first = self.backlog.with_key(job.key).next();
        let wait = self.wait_of(position, &job);
        self.backlog.insert(position, job, wait);
        // It may be behind this job now, or its member may be free.
        if let Some(first) = first {
            self.renew(first);
        }
    }

    fn take_from_backlog(&mut self, position: u64) -> Option<Known> {
        let job = self.backlog.remove(position)?;
        self.renew_first_of(job.key);
        Some(job)
    }

    /// Time has passed. Returns whether that can change anything.
    pub fn tick(&mut self) -> bool {
        self.may_compare = true;
        self.backlog.len() > 0
    }

    /// Takes what the shard has now.
    pub fn update(&mut self, seen: Option<Seen<'_>>, now: UnixMillis) {
        self.are_waits_stale |= now < self.now;
        self.now = now;
        if self.id.is_some_and(|id| seen.is_none_or(|seen| seen.shared.id != id)) {
            let mut finished = std::mem::take(&mut self.unsettled.finished);
            finished.extend(self.proposed.iter_mut().flat_map(|proposed| std::mem::take(proposed).finished));
            self.confirmed.extend(finished);
            self.forget_queue();
        }
        let Some(Seen { shared, queue, max_deliveries, has_terms }) = seen else { return };
        for (_, member) in self.members.iter_mut() {
            member.own_after.get_or_insert(shared.last_assignment);
        }
        self.are_waits_stale |= self.committed.as_ref().is_none_or(|known| known.max_deliveries != max_deliveries);
        self.id = Some(shared.id);
        self.withdraw_untouched(shared);
        // A session that returns must not get an assignment whose withdrawal is being committed.
        let mut assigned = shared.assigned.clone();
        for number in self.not_committed().flat_map(|part| &part.withdrawn) {
            assigned.remove(number);
        }
        self.committed = Some(Committed { is_served: queue.is_served(), assigned, max_deliveries, has_terms });
        self.count_failures(queue);
        self.end_moves(shared, queue);
        if std::mem::take(&mut self.may_compare) && self.compared_at != queue.finished() {
            self.compared_at = queue.finished();
            let gone = Vec::from_iter(self.backlog.positions().filter(|position| !queue.waiting().contains(*position)));
            for position in gone {
                self.take_from_backlog(position);
            }
        }
        if std::mem::take(&mut self.are_waits_stale) {
            for position in Vec::from_iter(self.backlog.positions()) {
                self.renew(position);
            }
        }
    }

    fn forget_queue(&mut self) {
        self.members.forget_jobs();
        *self = Self {
            members: std::mem::take(&mut self.members),
            proposed: self.proposed.take().map(|_| Unsettled::default()),
            confirmed: std::mem::take(&mut self.confirmed),
            has_said_unserved: self.has_said_unserved,
            now: self.now,
            ..Self::default()
        };
    }

    /// Takes back the jobs whose assignment was withdrawn, or for which the dead letters had no room.
    fn end_moves(&mut self, shared: &SharedQueue, queue: &Queue) {
        if self.moving.is_empty() {
            return;
        }
        let mut going_on = BTreeSet::from_iter(shared.assigned.values().map(|assignment| assignment.position));
        going_on.extend(self.not_committed().flat_map(Unsettled::moving));
        for position in Vec::from_iter(self.moving.keys().copied().filter(|position| !going_on.contains(position))) {
            let Some(job) = self.moving.remove(&position).filter(|_| queue.waiting().contains(position)) else {
                continue;
            };
            match self.wait_of(position, &job) {
                Wait::DeadLetters => {
                    self.backlog.insert(position, job, Wait::Time(UnixMillis(self.now.0 + DEAD_LETTERS_FULL)));
                }
                _ => self.set_aside(position, job),
            }
        }
    }

    fn must_say_whether_served(&self) -> bool {
        // A leader that was deposed says it only once, because the next one may have members.
        let is_wrong = self.committed.as_ref().is_some_and(|queue| queue.is_served != self.has_members());
        is_wrong && (self.has_members() || !self.has_said_unserved)
    }

    /// Whether the shard has yet to be told of anything.
    pub fn has_unsettled(&self) -> bool {
        !self.unsettled.is_empty() || self.must_say_whether_served()
    }

    /// Whether that cannot wait.
    pub fn is_urgent(&self) -> bool {
        self.unsettled.is_urgent() || self.must_say_whether_served() || !self.has_members() && self.has_unsettled()
    }

    /// Whether it can be forgotten.
    pub fn is_over(&self) -> bool {
        let has_exhausted = self.backlog.waiting_for(Wait::DeadLetters).next().is_some();
        !self.has_members() && !self.has_unsettled() && self.proposed.is_none() && !has_exhausted
    }

    /// What to tell the shard, and its size. Propose it until it is committed, then call [`Dispatcher::settled`].
    pub fn take_settlement(&mut self) -> Option<(Settlement, Option<FailedJobs>, usize)> {
        let (queue, is_served) = (self.queue()?, self.has_members());
        self.has_said_unserved = !is_served;
        let proposed = self.proposed.insert(self.unsettled.take_some());
        Some((proposed.settlement(queue, is_served), proposed.failed_jobs(queue), proposed.items()))
    }

    /// The settlement is committed. [`Dispatcher::update`] must follow.
    pub fn settled(&mut self) {
        let proposed = self.proposed.take().unwrap_or_default();
        self.confirmed.extend(proposed.finished);
        for assigning in proposed.assigning {
            if let Some(member) = self.members.get_mut(assigning.member) {
                member.reserved.take(assigning.cost);
            }
        }
    }

    /// This node does not lead the shard any more, and cannot tell the next leader. The members' nodes do that.
    pub fn give_up(&mut self) {
        self.forget_queue();
        self.proposed = None;
        self.has_said_unserved = true;
    }

    /// The finished jobs that need not be repeated to another leader.
    pub fn take_confirmed(&mut self) -> Vec<(MemberKey, JobId)> {
        std::mem::take(&mut self.confirmed)
    }
}
