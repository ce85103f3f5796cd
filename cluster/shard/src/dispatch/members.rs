//! PURE. The consumers of one shared queue, and the jobs that each of them has.

use std::collections::BTreeMap;
use std::ops::Bound;

use rookery_base::ids::{Nonce, SessionName};
use rookery_base::topics::mix;

use super::MemberKey;
use super::backlog::Known;
use crate::worker_api::{Consumer, ConsumerTerms, JobCredit};
use crate::{Assignment, is_will_key};

/// Sorts before all members.
const FIRST_MEMBER: MemberKey = (0, Consumer { nonce: Nonce(0), number: 0 });

#[derive(Debug)]
pub(super) struct Member {
    terms: ConsumerTerms,
    pub credit: JobCredit,
    /// The part of it that assignments in progress will take.
    pub reserved: JobCredit,
    /// Whether it has unsubscribed.
    pub is_leaving: bool,
    jobs: BTreeMap<u64, Known>,
    /// The number of the last assignment that it has got.
    pub assigned_through: u64,
    /// No earlier connection can have got the assignments after this number. `None` until the queue is known.
    pub own_after: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Members {
    all: BTreeMap<MemberKey, Member>,
    /// The member that got the last job in turn.
    last: Option<MemberKey>,
    /// For each key, the members that have jobs with it, and how many. Only a change of the leader can make them several.
    holders: BTreeMap<(u32, MemberKey), usize>,
}

impl Member {
    /// The session that gets its QoS 2 jobs, if any.
    pub fn session(&self) -> Option<SessionName> {
        self.terms.session.map(|(session, _)| session)
    }

    /// How many more jobs it takes.
    pub fn room(&self) -> usize {
        let mut left = self.credit;
        left.take(self.reserved);
        if left.is_left() && !self.is_leaving { left.messages as usize } else { 0 }
    }

    /// Those of `all` assignments after the number `after` that are for its session.
    pub fn assignments<'a>(
        &self,
        all: &'a BTreeMap<u64, Assignment>,
        after: u64,
    ) -> impl Iterator<Item = (u64, Assignment)> + use<'a> {
        let session = self.session();
        let later = all.range(after.saturating_add(1)..).take_while(move |_| session.is_some());
        later.filter(move |(_, it)| Some(it.to) == session).map(|(number, it)| (*number, *it))
    }

    /// The assignments that it can get now.
    pub fn next_assignments<'a>(
        &self,
        all: &'a BTreeMap<u64, Assignment>,
    ) -> impl Iterator<Item = (u64, Assignment)> + use<'a> {
        let room = if self.credit.is_left() && !self.is_leaving { self.credit.messages as usize } else { 0 };
        self.assignments(all, self.assigned_through).take(room)
    }
}

impl Members {
    pub fn len(&self) -> usize {
        self.all.len()
    }

    /// Notes that a member cannot get a job. Members that have left are forgotten, which bounds the list.
    pub fn note_declined(&self, key: MemberKey, job: &mut Known) {
        job.declined_by.retain(|member| self.all.contains_key(member));
        job.declined_by.push(key);
    }

    /// The positions of the jobs that a member has.
    pub fn positions_of(&self, key: MemberKey) -> impl Iterator<Item = u64> {
        self.all.get(&key).into_iter().flat_map(|member| member.jobs.keys().copied())
    }

    pub fn get_mut(&mut self, key: MemberKey) -> Option<&mut Member> {
        self.all.get_mut(&key)
    }

    pub fn iter(&self) -> impl Iterator<Item = (MemberKey, &Member)> {
        self.all.iter().map(|(key, member)| (*key, member))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (MemberKey, &mut Member)> {
        self.all.iter_mut().map(|(key, member)| (*key, member))
    }

    /// The members that are earlier connections of the session in `terms`. `None` if one is a later connection.
    pub fn replaced_by(&self, terms: &ConsumerTerms) -> Option<Vec<MemberKey>> {
        let Some((session, epoch)) = terms.session else { return Some(Vec::new()) };
        let mut replaced = Vec::new();
        for (key, member) in &self.all {
            match member.terms.session {
                Some((other, later)) if other == session && later > epoch => return None,
                // The connection has subscribed again, and its client still has the jobs of the earlier subscription.
                Some((_, same)) if same == epoch && member.is_leaving => {}
                Some((other, _)) if other == session => replaced.push(*key),
                _ => {}
            }
        }
        Some(replaced)
    }

    pub fn add(&mut self, key: MemberKey, terms: ConsumerTerms, credit: JobCredit) {
        let member = Member {
            terms,
            credit,
            reserved: JobCredit::default(),
            is_leaving: false,
            jobs: BTreeMap::new(),
            assigned_through: 0,
            own_after: None,
        };
        self.all.insert(key, member);
    }

    /// Returns the member, and the jobs that it had.
    pub fn remove(&mut self, key: MemberKey) -> Option<(Member, BTreeMap<u64, Known>)> {
        let mut member = self.all.remove(&key)?;
        let jobs = std::mem::take(&mut member.jobs);
        for job in jobs.values() {
            self.holders.remove(&(job.key, key));
        }
        Some((member, jobs))
    }

    /// The members stay, but what they have is no longer in their queue.
    pub fn forget_jobs(&mut self) {
        self.holders.clear();
        for member in self.all.values_mut() {
            member.jobs.clear();
            member.reserved = JobCredit::default();
            member.assigned_through = 0;
            member.own_after = None;
        }
    }

    /// The number of jobs that members have.
    pub fn jobs(&self) -> usize {
        self.all.values().map(|member| member.jobs.len()).sum()
    }

    pub fn give_job(&mut self, to: MemberKey, position: u64, job: Known) {
        let key = job.key;
        if self.all.get_mut(&to).is_some_and(|member| member.jobs.insert(position, job).is_none()) && key > 0 {
            *self.holders.entry((key, to)).or_default() += 1;
        }
    }

    pub fn take_job(&mut self, from: MemberKey, position: u64) -> Option<Known> {
        let job = self.all.get_mut(&from)?.jobs.remove(&position)?;
        if let Some(count) = self.holders.get_mut(&(job.key, from)) {
            *count -= 1;
            if *count == 0 {
                self.holders.remove(&(job.key, from));
            }
        }
        Some(job)
    }

    /// How many more jobs all members take.
    pub fn room(&self) -> usize {
        self.all.values().map(Member::room).fold(0, usize::saturating_add)
    }

    /// The next member in turn that has room.
    pub fn next_in_turn(&mut self) -> Option<MemberKey> {
        let after = self.all.range((self.last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let (next, _) = after.chain(&self.all).find(|(_, member)| member.room() > 0)?;
        Some(*self.last.insert(*next))
    }

    /// The members that have jobs with this key.
    fn holders_of(&self, key: u32) -> impl Iterator<Item = MemberKey> {
        let holders = self.holders.range((key, FIRST_MEMBER)..).take_while(move |((of, _), _)| *of == key);
        holders.map(|((_, holder), _)| *holder)
    }

    /// Whether every member may get a job.
    pub fn is_for_any(&self, job: &Known) -> bool {
        job.declined_by.is_empty()
            && (job.key == 0 || is_will_key(job.key) && self.holders_of(job.key).next().is_none())
    }

    /// The member for a job that not every member may get. `None` if there is none, or if another member still has earlier
    /// jobs with its key.
    pub fn chosen_for(&self, position: u64, job: &Known) -> Option<MemberKey> {
        let hash = if job.key > 0 { u64::from(job.key) } else { position };
        let able = self.iter().filter(|(key, member)| !member.is_leaving && !job.declined_by.contains(key));
        let has_will = |member| is_will_key(job.key) && self.holders.contains_key(&(job.key, member));
        let (chosen, _) = able.max_by_key(|(key, member)| (has_will(*key), mix(member.terms.client ^ hash)))?;
        self.holders_of(job.key).all(|holder| holder == chosen).then_some(chosen)
    }
}
