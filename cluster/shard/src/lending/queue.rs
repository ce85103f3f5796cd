//! PURE. The leader lends the messages of one shared queue to the connected members.
//!
//! Who has borrowed what is not replicated: a new leader lends all unfinished messages again. But a QoS 2 message for a
//! member with a session is *assigned* first. Once the shard has committed that, only this member gets it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use rookery_base::ids::QueueId;
use rookery_base::topics::mix;
use rookery_storage::messages::{Amount, Key, Message, Positions};

use super::LinkId;
use crate::worker_api::{BorrowTerms, Borrower, Lent, Loan, LoanCredit};
use crate::{Assignment, Delivery, Queue, QueuedMessage, Settlement, SharedQueue};

/// Most messages and bytes that one turn reads.
pub(super) const TURN: Amount = Amount { messages: 256, bytes: 64 << 10 };
/// Finished messages that do not wait for the timed settlement, and most of them in one.
const URGENT_FROM: usize = 1000;
const SETTLED_AT_ONCE: usize = 4000;

/// A borrower, and the link of its node.
pub type MemberKey = (LinkId, Borrower);

#[derive(Debug, Default)]
pub struct Lending {
    /// `None` while the subscription has no queue.
    queue: Option<Committed>,
    members: BTreeMap<MemberKey, Member>,
    /// The member that got the last message in turn.
    last: Option<MemberKey>,
    /// The positions that are lent, being assigned, or finished, and that the queue still has.
    out: Positions,
    /// The positions that may be lent.
    available: Positions,
    /// What the shard has yet to be told.
    finished: Vec<Lent>,
    withdrawn: Vec<u64>,
    assigning: Vec<Assigning>,
    /// The assignments of the settlement in flight.
    proposed: Option<Vec<Assigning>>,
    /// Whether the last settlement has said that no member is connected.
    has_said_unserved: bool,
}

/// What the shard has committed.
#[derive(Debug)]
struct Committed {
    id: QueueId,
    is_served: bool,
    assigned: BTreeMap<u64, Assignment>,
}

#[derive(Debug)]
struct Member {
    terms: BorrowTerms,
    credit: LoanCredit,
    /// The part of it that assignments in progress will take.
    reserved: LoanCredit,
    lent: BTreeSet<u64>,
    /// The number of the last assignment that it has got.
    assigned_through: u64,
    /// No earlier connection can have got the assignments after this number. `None` until the queue is known.
    own_after: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Assigning {
    assignment: Assignment,
    member: MemberKey,
    cost: LoanCredit,
}

pub(super) fn loan_of(Key { queue, position }: Key, body: Bytes) -> Loan {
    let bytes = QueuedMessage::decode(&body).map_or(0, |message| message.bytes() as u32);
    Loan { lent: Lent { queue, position, bytes }, assignment: None, body }
}

impl Member {
    fn has_room(&self) -> bool {
        let mut left = self.credit;
        left.take(self.reserved);
        left.is_left()
    }

    /// Its assignments after the number `after`.
    fn assignments<'a>(&self, queue: &'a Committed, after: u64) -> impl Iterator<Item = (u64, Assignment)> + use<'a> {
        let session = self.terms.session.map(|(session, _)| session);
        let later = queue.assigned.range(after.saturating_add(1)..).take_while(move |_| session.is_some());
        later.filter(move |(_, it)| Some(it.to) == session).map(|(number, it)| (*number, *it))
    }

    fn next_assignment(&self, queue: &Committed) -> Option<(u64, Assignment)> {
        self.assignments(queue, self.assigned_through).next().filter(|_| self.credit.is_left())
    }
}

impl Lending {
    pub(super) fn queue(&self) -> Option<QueueId> {
        self.queue.as_ref().map(|queue| queue.id)
    }

    pub(super) fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    /// The number of its members, and of the messages of `queue` that none of them has.
    pub(super) fn load(&self, queue: &Queue) -> (usize, u64) {
        (self.members.len(), queue.waiting().without(&self.out).count())
    }

    /// Adds a member, in place of earlier connections of its session. Returns the members that do not count any more.
    pub(super) fn open(&mut self, key: MemberKey, terms: BorrowTerms, credit: LoanCredit) -> Vec<MemberKey> {
        let rival = |member: &Member| member.terms.session.zip(terms.session).filter(|(one, other)| one.0 == other.0);
        if self.members.values().filter_map(rival).any(|(known, new)| known.1 > new.1) {
            return vec![key];
        }
        let replaced: Vec<_> = self.members.iter().filter(|(_, it)| rival(it).is_some()).map(|(key, _)| *key).collect();
        replaced.iter().for_each(|key| self.close(*key, u64::MAX));
        let (reserved, lent, assigned_through, own_after) = Default::default();
        self.members.insert(key, Member { terms, credit, reserved, lent, assigned_through, own_after });
        replaced
    }

    pub(super) fn finish(&mut self, key: MemberKey, finished: Vec<Lent>, credit: LoanCredit) {
        let (queue, Some(member)) = (self.queue(), self.members.get_mut(&key)) else { return };
        member.credit.give(credit);
        for lent in &finished {
            if queue.is_none_or(|queue| queue == lent.queue) && !member.lent.remove(&lent.position) {
                // It was lent over an earlier link.
                self.out.insert(lent.position..lent.position.saturating_add(1));
            }
        }
        self.finished.extend(finished);
    }

    /// Removes a member. Others get what it has borrowed, and its own assignments after the number `touched`.
    pub(super) fn close(&mut self, key: MemberKey, touched: u64) {
        let Some(member) = self.members.remove(&key) else { return };
        let unassigned = self.assigning.extract_if(.., |it| it.member == key).map(|it| it.assignment.position);
        self.out = self.out.without(&member.lent.iter().copied().chain(unassigned).map(|at| at..at + 1).collect());
        if let Some((queue, own_after)) = self.queue.as_ref().zip(member.own_after) {
            self.withdrawn.extend(member.assignments(queue, touched.max(own_after)).map(|(number, _)| number));
        }
    }

    /// Takes what the shard has now.
    pub(super) fn update(&mut self, now: Option<(&SharedQueue, &Queue)>) {
        if self.queue().is_some_and(|known| now.is_none_or(|(shared, _)| shared.id != known)) {
            for member in self.members.values_mut() {
                (member.reserved, member.lent, member.assigned_through, member.own_after) = Default::default();
            }
            (self.out, self.withdrawn, self.assigning) = Default::default();
            self.proposed.iter_mut().for_each(Vec::clear);
        }
        self.finished.retain(|lent| now.is_some_and(|(shared, _)| shared.id == lent.queue));
        let Some((shared, queue)) = now else { return (self.queue, self.available) = Default::default() };
        self.members.values_mut().for_each(|member| _ = member.own_after.get_or_insert(shared.last_assignment));
        self.out = self.out.without(&self.out.without(queue.waiting()));
        let assigned: Positions = shared.assigned.values().map(|it| it.position..it.position + 1).collect();
        self.available = queue.waiting().without(&self.out).without(&assigned);
        self.queue = Some(Committed { id: shared.id, is_served: queue.is_served(), assigned: shared.assigned.clone() });
    }

    /// What to read for [`Lending::lend`]. `None` if no member can get a message now.
    pub(super) fn next_turn(&self) -> Option<(Key, Amount)> {
        let queue = self.queue.as_ref()?;
        let assigned = self.members.values().filter_map(|member| member.next_assignment(queue)).min_by_key(|it| it.0);
        let (position, messages) = match assigned {
            Some((number, first)) => (first.position, queue.assigned.range(number..).count()),
            None => {
                let next = self.available.ranges().first()?;
                let room = self.members.values().filter(|it| it.has_room()).map(|it| it.credit.messages as u64);
                (next.start, room.reduce(u64::saturating_add)?.min(next.end - next.start) as usize)
            }
        };
        Some((Key { queue: queue.id, position }, Amount { messages: messages.min(TURN.messages), ..TURN }))
    }

    /// Lends or assigns the messages from `from` on, up to the first one that has to wait. Returns how many those are.
    pub(super) fn lend(&mut self, from: Key, messages: Vec<Message>, loans: &mut Vec<(MemberKey, Loan)>) -> usize {
        let placed = (from.position..).zip(messages).map_while(|(position, Message { tag, body })| {
            let loan = loan_of(Key { position, ..from }, body);
            match self.available.contains(position) {
                true => self.offer(loan, Delivery::of_tag(tag), loans),
                false => self.lend_assigned(loan, loans),
            }
        });
        placed.count()
    }

    fn lend_assigned(&mut self, loan: Loan, loans: &mut Vec<(MemberKey, Loan)>) -> Option<()> {
        let queue = self.queue.as_ref()?;
        let (key, member, number) = self.members.iter_mut().find_map(|(key, member)| {
            let (number, _) = member.next_assignment(queue).filter(|(_, it)| it.position == loan.lent.position)?;
            Some((*key, member, number))
        })?;
        member.assigned_through = number;
        member.credit.take(LoanCredit::of(&loan.body));
        loans.push((key, Loan { assignment: Some(number), ..loan }));
        Some(())
    }

    fn offer(&mut self, loan: Loan, delivery: Delivery, loans: &mut Vec<(MemberKey, Loan)>) -> Option<()> {
        let (Lent { position, bytes, .. }, cost) = (loan.lent, LoanCredit::of(&loan.body));
        let key = self.choose(delivery.id)?;
        let member = self.members.get_mut(&key)?;
        match member.terms.session.filter(|_| delivery.qos == 2) {
            Some((to, _)) => {
                member.reserved.give(cost);
                self.assigning.push(Assigning { assignment: Assignment { position, bytes, to }, member: key, cost });
            }
            None => {
                member.credit.take(cost);
                member.lent.insert(position);
                loans.push((key, loan));
            }
        }
        self.out.insert(position..position + 1);
        self.available.remove_before(position + 1);
        Some(())
    }

    /// The member for a message. With a share key, the message waits for its member, so that the order holds.
    fn choose(&mut self, share_key: u32) -> Option<MemberKey> {
        if share_key > 0 {
            let best = self.members.iter().max_by_key(|(_, it)| mix(it.terms.client ^ u64::from(share_key)));
            return best.filter(|(_, member)| member.has_room()).map(|(key, _)| *key);
        }
        let after = self.members.range((self.last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let next = after.chain(&self.members).find(|(_, member)| member.has_room()).map(|(key, _)| *key)?;
        Some(*self.last.insert(next))
    }

    fn must_say_whether_served(&self) -> bool {
        // A leader that was deposed says it only once, because the next one may have members.
        let is_wrong = self.queue.as_ref().is_some_and(|queue| queue.is_served != self.has_members());
        is_wrong && (self.has_members() || !self.has_said_unserved)
    }

    /// Whether the shard has yet to be told of anything.
    pub(super) fn has_unsettled(&self) -> bool {
        !self.finished.is_empty() || self.is_urgent()
    }

    /// Whether that cannot wait.
    pub(super) fn is_urgent(&self) -> bool {
        self.finished.len() >= if self.has_members() { URGENT_FROM } else { 1 }
            || !self.withdrawn.is_empty()
            || !self.assigning.is_empty()
            || self.must_say_whether_served()
    }

    /// Whether it can be forgotten.
    pub(super) fn is_over(&self) -> bool {
        !self.has_members() && !self.has_unsettled() && self.proposed.is_none()
    }

    /// What to tell the shard. Propose it until it is committed, then call [`Lending::settled`].
    pub(super) fn take_settlement(&mut self) -> Option<Settlement> {
        let queue = self.queue()?;
        let finished = self.finished.drain(..self.finished.len().min(SETTLED_AT_ONCE));
        let finished = finished.map(|lent| (lent.position, lent.bytes)).collect();
        let assigning = self.assigning.drain(..self.assigning.len().min(SETTLED_AT_ONCE)).collect();
        let assigned = self.proposed.insert(assigning).iter().map(|it| it.assignment).collect();
        let (withdrawn, is_served) = (std::mem::take(&mut self.withdrawn), self.has_members());
        self.has_said_unserved = !is_served;
        Some(Settlement { queue, finished, withdrawn, assigned, is_served })
    }

    /// The settlement is committed, or this node does not lead the shard any more. [`Lending::update`] must follow.
    pub(super) fn settled(&mut self) {
        let proposed = self.proposed.take().unwrap_or_default();
        self.out = self.out.without(&proposed.iter().map(|it| it.assignment.position).map(|at| at..at + 1).collect());
        for Assigning { member, cost, .. } in proposed {
            self.members.entry(member).and_modify(|member| member.reserved.take(cost));
        }
    }

    /// This node does not lead the shard any more, and cannot tell the next leader. That one lends the messages again.
    pub(super) fn give_up(&mut self) {
        let members = std::mem::take(&mut self.members);
        *self = Self { members, has_said_unserved: true, ..Self::default() };
        self.members.values_mut().for_each(|member| member.reserved = LoanCredit::default());
    }
}
