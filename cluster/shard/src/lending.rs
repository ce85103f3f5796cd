//! PURE. The shared subscriptions of one shard that have borrowers at its leader. This state is not replicated.

mod queue;
mod replays;

use std::collections::{BTreeMap, BTreeSet};

use rookery_base::ids::QueueId;
use rookery_storage::messages::{Amount, Key, Message};

pub use self::queue::{Lending, MemberKey};
pub use self::replays::Replays;
use crate::worker_api::{BorrowOrder, Loan, LoanCredit};
use crate::{ClaimKey, Queue, Settlement, ShardState};

/// Numbers the links of a shard at its leader.
pub type LinkId = u64;

/// A command takes no further settlement once it has so many items.
const ITEMS: usize = 16_000;

#[derive(Debug, Default)]
pub struct Lendings {
    by_share: BTreeMap<ClaimKey, Lending>,
    by_member: BTreeMap<MemberKey, ClaimKey>,
    by_queue: BTreeMap<QueueId, ClaimKey>,
    /// Those that must be compared with the shard's state, and may have something to lend.
    due: BTreeSet<ClaimKey>,
    /// Those whose next message could not be read.
    stalled: BTreeSet<ClaimKey>,
    /// Those with something for the shard, and those whose settlements are in flight.
    unsettled: BTreeSet<ClaimKey>,
    proposed: Vec<(ClaimKey, Settlement)>,
    pub replays: Replays,
}

impl Lendings {
    pub fn is_empty(&self) -> bool {
        self.by_share.is_empty() && self.replays.is_empty()
    }

    pub fn are_due(&self) -> bool {
        !self.due.is_empty() || self.replays.are_due()
    }

    pub fn has_members(&self, share: &ClaimKey) -> bool {
        self.by_share.get(share).is_some_and(Lending::has_members)
    }

    /// The number of its members, and of the messages of `queue` that none of them has.
    pub fn load(&self, share: &ClaimKey, queue: &Queue) -> (usize, u64) {
        self.by_share.get(share).map_or((0, queue.size().messages), |lending| lending.load(queue))
    }

    pub fn on_order(&mut self, member: MemberKey, order: BorrowOrder) {
        match order {
            BorrowOrder::Open { terms, credit } => {
                let share = ClaimKey { broker: terms.broker, client: terms.share.clone() };
                if let Some(from) = terms.replay {
                    return self.replays.open(member, share, from, credit);
                }
                self.by_member.insert(member, share.clone());
                let replaced = self.watch(share).open(member, terms, credit);
                replaced.iter().for_each(|member| _ = self.by_member.remove(member));
            }
            BorrowOrder::Finish { finished, credit } => {
                self.replays.give(member, credit);
                if let Some(share) = self.by_member.get(&member).cloned() {
                    self.watch(share).finish(member, finished, credit);
                }
            }
            BorrowOrder::Close { touched } => {
                self.replays.close(member);
                if let Some(share) = self.by_member.remove(&member) {
                    self.watch(share).close(member, touched);
                }
            }
        }
    }

    pub fn end_link(&mut self, link: LinkId) {
        for member in
            Vec::from_iter(self.by_member.keys().copied().chain(self.replays.members()).filter(|(of, _)| *of == link))
        {
            self.on_order(member, BorrowOrder::Close { touched: u64::MAX });
        }
    }

    /// Has a subscription looked at, also if it has no borrowers.
    pub fn watch(&mut self, share: ClaimKey) -> &mut Lending {
        self.due.insert(share.clone());
        self.by_share.entry(share).or_default()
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

    pub fn take_due(&mut self) -> BTreeSet<ClaimKey> {
        std::mem::take(&mut self.due)
    }

    /// Compares a subscription with the shard's state. Returns what to read for [`Lendings::lend`].
    pub fn look_at(&mut self, share: &ClaimKey, state: &ShardState) -> Option<(Key, Amount)> {
        let lending = self.by_share.get_mut(share)?;
        lending.queue().iter().for_each(|queue| _ = self.by_queue.remove(queue));
        lending.update(state.shared_queues().get(share).and_then(|shared| Some((shared, state.queue(shared.id)?))));
        if lending.is_over() {
            self.by_share.remove(share);
            return None;
        }
        self.by_queue.extend(lending.queue().map(|queue| (queue, share.clone())));
        self.unsettled.extend(lending.has_unsettled().then(|| share.clone()));
        lending.next_turn()
    }

    /// Lends the messages that were read from `from` on.
    pub fn lend(&mut self, share: ClaimKey, from: Key, messages: Vec<Message>) -> Vec<(MemberKey, Loan)> {
        let mut loans = Vec::new();
        if messages.is_empty() {
            self.stalled.insert(share);
        } else if self.by_share.get_mut(&share).is_some_and(|lending| lending.lend(from, messages, &mut loans) > 0) {
            self.due.insert(share);
        }
        loans
    }

    /// Tries again to read what could not be read.
    pub fn retry_stalled(&mut self) {
        self.due.append(&mut self.stalled);
        self.replays.retry_stalled();
    }

    pub fn has_unsettled(&self) -> bool {
        !self.unsettled.is_empty()
    }

    /// What to tell the shard now. `timed`: also what could wait. [`Lendings::settled`] must follow, unless it is empty.
    pub fn take_settlements(&mut self, timed: bool) -> Vec<Settlement> {
        let (mut settlements, mut items) = (Vec::new(), 0);
        if !timed && !self.unsettled.iter().any(|share| self.by_share.get(share).is_some_and(Lending::is_urgent)) {
            return settlements;
        }
        while items < ITEMS
            && let Some(share) = self.unsettled.pop_first()
        {
            let lending = self.by_share.get_mut(&share).filter(|lending| lending.has_unsettled());
            let Some(settlement) = lending.and_then(Lending::take_settlement) else { continue };
            items += 1 + settlement.finished.len() + settlement.withdrawn.len() + settlement.assigned.len();
            settlements.push(settlement.clone());
            self.proposed.push((share, settlement));
        }
        settlements
    }

    /// Called when the lender task starts. Returns the settlements that an aborted task has left in flight.
    pub fn resume(&mut self) -> Vec<Settlement> {
        self.due.extend(self.by_share.keys().cloned());
        Vec::from_iter(self.replays.members()).into_iter().for_each(|it| self.replays.give(it, LoanCredit::default()));
        self.proposed.iter().map(|(_, settlement)| settlement.clone()).collect()
    }

    /// The settlements are committed, or were given up.
    pub fn settled(&mut self, are_committed: bool) {
        for (share, _) in std::mem::take(&mut self.proposed) {
            let lending = self.watch(share);
            let queue = lending.queue();
            if are_committed {
                lending.settled()
            } else {
                lending.give_up()
            }
            queue.iter().filter(|_| !are_committed).for_each(|queue| _ = self.by_queue.remove(queue));
        }
    }
}
