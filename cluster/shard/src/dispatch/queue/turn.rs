//! PURE. One turn of a dispatcher: which jobs the leader reads from the store, and who gets them.

use std::collections::BTreeSet;

use rookery_storage::messages::{Key, Message, Positions};

use super::Dispatcher;
use crate::dispatch::backlog::{Known, Wait};
use crate::dispatch::unsettled::Assigning;
use crate::dispatch::{MemberKey, TURN, job_of};
use crate::worker_api::{Job, JobCredit, JobTerms};
use crate::{Assignment, Delivery, Queue, StoredMessage};

impl Dispatcher {
    /// The positions to read for [`Dispatcher::dispatch`]. Empty if no job can move now. The leader reads no further new jobs
    /// while its backlog has `most_aside`.
    pub fn next_turn(&mut self, queue: &Queue, most_aside: usize) -> Positions {
        let has_new = queue.waiting().within(self.unread..u64::MAX).next().is_some();
        let reads_on = has_new && self.backlog.len() < most_aside;
        self.end_waits(if reads_on { self.unread } else { u64::MAX });
        loop {
            let mut wanted = self.assignments_to_read();
            if wanted.is_empty() {
                wanted = self.backlog_to_read();
            }
            let gone = Vec::from_iter(wanted.iter().copied().filter(|position| !queue.waiting().contains(*position)));
            if gone.is_empty() && !wanted.is_empty() {
                return wanted.into_iter().map(|position| position..position + 1).collect();
            }
            if gone.into_iter().filter_map(|position| self.take_from_backlog(position)).count() == 0 {
                break;
            }
        }
        let mut room = if reads_on { self.members.room().min(TURN.messages) as u64 } else { 0 };
        let new = queue.waiting().within(self.unread..u64::MAX).map_while(|range| {
            let count = room.min(range.end - range.start);
            room -= count;
            (count > 0).then(|| range.start..range.start + count)
        });
        new.collect()
    }

    /// Renews the waits that are over, now that the queue has been read up to `read`.
    fn end_waits(&mut self, read: u64) {
        for position in Vec::from_iter(self.backlog.due(self.now, read)) {
            let Some(mut job) = self.backlog.remove(position) else { continue };
            if job.attempts.behind <= read {
                job.attempts.behind = 0;
            }
            self.set_aside(position, job);
        }
    }

    /// A member gets its assignments in the order of their numbers, and a turn in the order of positions.
    fn assignments_to_read(&self) -> BTreeSet<u64> {
        let mut wanted = BTreeSet::new();
        let Some(committed) = self.committed.as_ref().filter(|it| !it.assigned.is_empty()) else { return wanted };
        for (_, member) in self.members.iter() {
            let mut last = None;
            for (_, Assignment { position, .. }) in member.next_assignments(&committed.assigned) {
                if wanted.len() >= TURN.messages || last.replace(position) > Some(position) {
                    break;
                }
                wanted.insert(position);
            }
        }
        wanted
    }

    fn backlog_to_read(&self) -> BTreeSet<u64> {
        let mut wanted = BTreeSet::new();
        if self.backlog.len() == 0 {
            return wanted;
        }
        if self.unsettled.takes_exhausted() {
            wanted.extend(self.backlog.waiting_for(Wait::DeadLetters).take(TURN.messages));
        }
        wanted.extend(self.backlog.waiting_for(Wait::AnyMember).take(self.members.room().min(TURN.messages)));
        for (key, member) in self.members.iter() {
            let with_followers = |first: u64| {
                let key = self.backlog.get(first).map_or(0, |(job, _)| job.key);
                [first].into_iter().chain(self.backlog.with_key(key).skip(1))
            };
            let own = self.backlog.waiting_for(Wait::Member(key)).flat_map(with_followers);
            wanted.extend(own.take(member.room().min(TURN.messages.saturating_sub(wanted.len()))));
        }
        wanted
    }

    /// Takes the messages of a turn, or some first ones of them. Adds the jobs for members to `jobs`.
    pub fn dispatch(&mut self, queue: &Queue, messages: Vec<(Key, Message)>, jobs: &mut Vec<(MemberKey, Job)>) {
        let assigned: BTreeSet<u64> =
            self.committed.iter().flat_map(|it| it.assigned.values()).map(|it| it.position).collect();
        for (Key { position, queue: id }, message) in messages {
            if Some(id) != self.queue() || !queue.waiting().contains(position) {
                continue;
            }
            let key = Key { queue: id, position };
            if assigned.contains(&position) {
                self.pass_assigned(key, message, queue, jobs);
            } else if let Some(&(_, wait)) = self.backlog.get(position) {
                // A member may have got it from an earlier leader, and given it back.
                if self.is_next_unread(position, queue) {
                    self.pass_over(position);
                }
                if let Some(to) = self.destination(wait)
                    && let Some(job) = self.backlog.remove(position)
                {
                    let of_key = job.key;
                    self.hand_over(to, key, message, job, jobs);
                    self.renew_first_of(of_key);
                }
            } else if self.is_next_unread(position, queue) && !self.take_new(key, message, queue, jobs) {
                break;
            }
        }
    }

    /// Whether the leader has read all jobs before this one, but not this one.
    fn is_next_unread(&self, position: u64, queue: &Queue) -> bool {
        position == self.unread
            || position > self.unread && queue.waiting().within(self.unread..position).next().is_none()
    }

    /// Returns false if the job stays unread, because no member has room.
    fn take_new(&mut self, at: Key, message: Message, queue: &Queue, jobs: &mut Vec<(MemberKey, Job)>) -> bool {
        if self.known_ahead.contains(&at.position) {
            self.pass_over(at.position);
            return true;
        }
        let job = known(at.position, &message, queue);
        match self.destination(self.wait_of(at.position, &job)) {
            Some(to) => self.hand_over(to, at, message, job, jobs),
            None if self.members.room() == 0 => return false,
            None => self.set_aside(at.position, job),
        }
        self.pass_over(at.position);
        true
    }

    fn pass_over(&mut self, position: u64) {
        self.unread = position + 1;
        while self.known_ahead.first().is_some_and(|first| *first <= position) {
            self.known_ahead.pop_first();
        }
    }

    /// Where a job with this wait can go now.
    fn destination(&mut self, wait: Wait) -> Option<Destination> {
        match wait {
            Wait::DeadLetters => self.unsettled.takes_exhausted().then_some(Destination::DeadLetters),
            Wait::AnyMember => self.members.next_in_turn().map(Destination::Member),
            Wait::Member(key) => (self.members.get_mut(key)?.room() > 0).then_some(Destination::Member(key)),
            Wait::Time(_) | Wait::Others(_) | Wait::Blocked => None,
        }
    }

    fn hand_over(
        &mut self,
        to: Destination,
        at: Key,
        message: Message,
        known: Known,
        jobs: &mut Vec<(MemberKey, Job)>,
    ) {
        let Message { tag, body } = message;
        let Destination::Member(key) = to else {
            self.unsettled.exhausted.push(StoredMessage { position: at.position, tag, body });
            self.moving.insert(at.position, known);
            return;
        };
        let job = job_of(at, body, self.terms_of(&known, tag));
        let cost = JobCredit::of(&job.body);
        let member = self.members.get_mut(key).expect("the destination is a member");
        if let Some(to) = member.session().filter(|_| Delivery::of_tag(tag).qos == 2) {
            member.reserved.give(cost);
            let assignment = Assignment { position: at.position, bytes: job.id.bytes, to };
            self.unsettled.assigning.push(Assigning { assignment, member: key, cost });
            self.moving.insert(at.position, known);
        } else {
            member.credit.take(cost);
            self.members.give_job(key, at.position, known);
            jobs.push((key, job));
        }
    }

    fn terms_of(&self, job: &Known, tag: u64) -> Option<JobTerms> {
        let has_terms = self.committed.as_ref().is_some_and(|it| it.has_terms);
        let has_qos = Delivery::of_tag(tag).qos > 0;
        has_terms.then_some(JobTerms { key: job.key, attempts: job.attempts, may_have_begun: false, has_qos })
    }

    /// Gives an assigned job to its member, if that waits for it.
    fn pass_assigned(&mut self, at: Key, message: Message, queue: &Queue, jobs: &mut Vec<(MemberKey, Job)>) {
        let job = known(at.position, &message, queue);
        let terms = self.terms_of(&job, message.tag);
        // An earlier leader may have assigned it.
        if self.take_from_backlog(at.position).is_some() || self.is_next_unread(at.position, queue) {
            if !self.known_ahead.contains(&at.position) {
                self.moving.insert(at.position, job);
            }
            if at.position >= self.unread {
                self.pass_over(at.position);
            }
        }
        let Some(committed) = &self.committed else { return };
        for (key, member) in self.members.iter_mut() {
            let next = member.next_assignments(&committed.assigned).next();
            if let Some((number, _)) = next.filter(|(_, assignment)| assignment.position == at.position) {
                member.assigned_through = number;
                member.credit.take(JobCredit::of(&message.body));
                let may_have_begun = member.own_after.is_none_or(|own_after| number <= own_after);
                let terms = terms.map(|terms| JobTerms { may_have_begun, ..terms });
                jobs.push((key, Job { assignment: Some(number), ..job_of(at, message.body, terms) }));
                return;
            }
        }
    }
}

#[derive(Clone, Copy)]
enum Destination {
    Member(MemberKey),
    DeadLetters,
}

fn known(position: u64, message: &Message, queue: &Queue) -> Known {
    Known { key: Delivery::of_tag(message.tag).id, attempts: queue.attempts(position), declined_by: Vec::new() }
}
