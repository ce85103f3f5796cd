//! The messages that a connection has borrowed from shared queues. When the connection ends, its unfinished messages
//! go to other members.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use rookery_base::clock::Moment;
use rookery_base::ids::GroupId;
use rookery_base::topics::Partition;
use rookery_shard::worker_api::{BorrowOrder, Lent, Loan, LoanCredit};

use super::deliver_queued::{POSITION, with_properties};
use super::message::Kept;
use super::{Dropped, Ending, Message, OutBuffer, Session};
use crate::mqtt::codec::{Forwardable, PacketId, QoS};
use crate::rare::Empty;

/// The user property that has the partition of a replayed message.
const PARTITION: &str = "rookery-partition";
/// Bytes that one subscription may have borrowed. The last message may exceed them.
const CREDIT_BYTES: i64 = 256 << 10;

/// An order for the leader of a shard, with the number of its borrower.
pub type LoanOrder = (GroupId, u32, BorrowOrder);

/// A borrowed message, until it is finished.
#[derive(Clone, Copy, Debug)]
pub struct Debt {
    /// The number of its borrower.
    number: u32,
    lent: Lent,
    cost: LoanCredit,
}

impl Debt {
    /// That of a message for the borrower `number`.
    pub fn of(number: u32, loan: &Loan) -> Self {
        Self { number, lent: loan.lent, cost: LoanCredit::of(&loan.body) }
    }
}

#[derive(Debug, Default)]
pub(super) struct Loans {
    borrowers: BTreeMap<u32, Borrowing>,
    /// The borrowers of each subscription. One to a named queue has a borrower for each partition.
    numbers: BTreeMap<Arc<str>, Vec<u32>>,
    last: u32,
    /// The borrowers that have finished messages since their last order.
    due: Vec<u32>,
    /// Messages that are not sent yet, and those that are not acknowledged.
    arrived: VecDeque<(Debt, Kept)>,
    sent: BTreeMap<PacketId, (Debt, QoS)>,
    /// Assigned messages that are not on their way to the session's queue yet, and those that are.
    assigned: VecDeque<(u32, Loan)>,
    appending: VecDeque<Debt>,
    /// Bytes of `arrived` and `assigned`.
    pub(super) bytes: usize,
}

impl Empty for Loans {
    const EMPTY: &'static Self = &Self {
        borrowers: BTreeMap::new(),
        numbers: BTreeMap::new(),
        last: 0,
        due: Vec::new(),
        arrived: VecDeque::new(),
        sent: BTreeMap::new(),
        assigned: VecDeque::new(),
        appending: VecDeque::new(),
        bytes: 0,
    };
}

/// Where a borrower gets its messages.
#[derive(Clone, Debug)]
pub struct Lender {
    /// The filter of the client's subscription.
    pub filter: Arc<str>,
    /// The shard of the queue.
    pub shard: GroupId,
    /// Set for a named queue.
    pub partition: Option<Partition>,
    /// Whether the borrower only reads the queue.
    pub is_replay: bool,
    /// Whether QoS 2 messages go through the session's own queue.
    pub takes_assignments: bool,
}

#[derive(Debug)]
struct Borrowing {
    lender: Lender,
    finished: Vec<Lent>,
    credit: LoanCredit,
    /// The number of the last assignment that went to the session's queue.
    touched: u64,
    /// See [`Session::pin_loan`]. By position.
    pinned: BTreeMap<u64, Bytes>,
}

impl Loans {
    fn finish(&mut self, Debt { number, lent, cost }: Debt) {
        if let Some(borrowing) = self.borrowers.get_mut(&number) {
            self.due.extend(borrowing.finished.is_empty().then_some(number));
            borrowing.finished.push(lent);
            borrowing.credit.give(cost);
        }
    }

    /// The client has acknowledged the message with this identifier.
    pub(super) fn acknowledge(&mut self, id: PacketId) {
        self.sent.remove(&id).into_iter().for_each(|(debt, _)| self.finish(debt));
    }

    /// Removes a borrower. Other members get its unacknowledged QoS 1 messages, also if its connection `goes_on`, because
    /// the client may never acknowledge them. QoS 2 messages count as finished: no other member may get them (MQTT-4.8.2-5).
    fn close(&mut self, number: u32, goes_on: bool) -> impl Iterator<Item = LoanOrder> + use<> {
        let sent = self.sent.values().filter(|(_, qos)| *qos == QoS::ExactlyOnce).map(|(debt, _)| debt);
        let begun = sent.chain(self.appending.iter().filter(|_| goes_on)).filter(|debt| debt.number == number);
        Vec::from_iter(begun.copied()).into_iter().for_each(|debt| self.finish(debt));
        self.arrived.retain(|(debt, _)| debt.number != number);
        self.assigned.retain(|(of, _)| *of != number);
        let assigned = self.assigned.iter().map(|(_, loan)| LoanCredit::of(&loan.body));
        self.bytes = self.arrived.iter().map(|(debt, _)| debt.cost).chain(assigned).map(|it| it.bytes as usize).sum();
        let (finish, closed) = (self.order(number), self.borrowers.remove(&number));
        finish.into_iter().chain(closed.map(|it| (it.lender.shard, number, BorrowOrder::Close { touched: it.touched })))
    }

    fn order(&mut self, number: u32) -> Option<LoanOrder> {
        let borrowing = self.borrowers.get_mut(&number).filter(|it| !it.finished.is_empty())?;
        let (finished, credit) = (std::mem::take(&mut borrowing.finished), std::mem::take(&mut borrowing.credit));
        for lent in &finished {
            borrowing.pinned.remove(&lent.position);
        }
        Some((borrowing.lender.shard, number, BorrowOrder::Finish { finished, credit }))
    }
}

impl Session {
    /// Whether it borrows for this subscription, and if so, whether it takes assignments.
    pub fn borrows(&self, filter: &str) -> Option<bool> {
        Some(self.lender(*self.loans.numbers.get(filter)?.first()?)?.takes_assignments)
    }

    /// Where a borrower gets its messages.
    pub fn lender(&self, number: u32) -> Option<&Lender> {
        self.loans.borrowers.get(&number).map(|it| &it.lender)
    }

    /// Those of all borrowers.
    pub fn lenders(&self) -> impl ExactSizeIterator<Item = &Lender> {
        self.loans.borrowers.values().map(|it| &it.lender)
    }

    /// Adds a borrower, one of `count` for its subscription. Returns its number and its credit.
    pub fn begin_borrowing(&mut self, lender: Lender, count: usize) -> (u32, LoanCredit) {
        let (loans, (finished, credit, touched)) = (self.loans.made(), Default::default());
        loans.last = loans.last.wrapping_add(1);
        loans.numbers.entry(lender.filter.clone()).or_default().push(loans.last);
        loans.borrowers.insert(loans.last, Borrowing { lender, finished, credit, touched, pinned: BTreeMap::new() });
        let (messages, bytes) = (self.window.size().div_ceil(count) as i64, CREDIT_BYTES / count as i64);
        (loans.last, LoanCredit { messages, bytes })
    }

    /// Removes the borrowers of a subscription, and returns their last orders. `goes_on`: the connection does.
    pub fn end_borrowing(&mut self, filter: &str, goes_on: bool) -> Vec<LoanOrder> {
        let Some(loans) = self.loans.existing() else { return Vec::new() };
        let numbers = loans.numbers.remove(filter).unwrap_or_default();
        numbers.into_iter().flat_map(|number| loans.close(number, goes_on)).collect()
    }

    /// How many QoS 2 messages the client has yet to answer. They are lost if its connection ends now.
    pub fn unfinished_loans(&self) -> u64 {
        self.loans.sent.values().filter(|(_, qos)| *qos == QoS::ExactlyOnce).count() as u64
    }

    /// Takes a borrowed message. [`Session::pump`] sends it. `hold` gets it with its final properties.
    pub fn take_loan(
        &mut self,
        now: Moment,
        debt: Debt,
        message: Message<'_>,
        (qos, retain): (QoS, bool),
        ids: &[u32],
        hold: impl FnOnce(&mut Message<'_>),
    ) {
        let replayed = self.lender(debt.number).filter(|it| it.is_replay).and_then(|it| it.partition);
        let place = replayed.map(|it| [(PARTITION, it.topics.number.into()), (POSITION, debt.lent.position)]);
        let properties = place.map(|place| with_properties(&message, &place));
        let mut message = message;
        message.properties = properties.as_deref().map_or(message.properties, Forwardable::stored);
        hold(&mut message);
        let loans = self.loans.made();
        loans.bytes += debt.cost.bytes as usize;
        loans.arrived.push_back((debt, message.keep(now, qos, retain, ids)));
    }

    /// Keeps `body` until the leader is told that the message is finished.
    pub fn pin_loan(&mut self, debt: Debt, body: Bytes) {
        if let Some(borrowing) = self.loans.made().borrowers.get_mut(&debt.number) {
            borrowing.pinned.insert(debt.lent.position, body);
        }
    }

    /// A borrowed message needs nothing more.
    pub fn finish_loan(&mut self, debt: Debt) {
        self.loans.made().finish(debt);
    }

    /// Takes a message that is assigned to this session.
    pub fn take_assigned(&mut self, number: u32, loan: Loan) {
        let loans = self.loans.made();
        loans.bytes += LoanCredit::of(&loan.body).bytes as usize;
        loans.assigned.push_back((number, loan));
    }

    /// Whether the next assigned message may go into the session's queue. A slow client does not hoard them there.
    pub fn has_room_for_assigned(&self) -> bool {
        !self.loans.assigned.is_empty() && self.feed().is_some_and(|feed| feed.waiting().0 == 0)
    }

    /// The next assigned message. Call [`Session::assigned_is_queued`] for each, in order.
    pub fn next_assigned(&mut self) -> Option<(u32, Loan)> {
        let loans = self.loans.existing()?;
        let (number, loan) = loans.assigned.pop_front()?;
        let debt = Debt::of(number, &loan);
        loans.bytes -= debt.cost.bytes as usize;
        loans.appending.push_back(debt);
        loans.borrowers.entry(number).and_modify(|it| it.touched = it.touched.max(loan.assignment.unwrap_or(0)));
        Some((number, loan))
    }

    /// The session's shard has the oldest assigned message that was on its way. `is_last`: the newest one needs no commit.
    pub fn assigned_is_queued(&mut self, is_last: bool) {
        let Some(loans) = self.loans.existing() else { return };
        let debt = if is_last { loans.appending.pop_back() } else { loans.appending.pop_front() };
        debt.into_iter().for_each(|debt| loans.finish(debt));
    }

    /// Whether [`Session::take_loan_orders`] has something, or assigned messages may go on.
    pub fn are_loans_due(&self) -> bool {
        !self.loans.due.is_empty() || self.has_room_for_assigned()
    }

    /// Says what was finished since the last call.
    pub fn take_loan_orders(&mut self) -> Vec<LoanOrder> {
        let Some(loans) = self.loans.existing() else { return Vec::new() };
        std::mem::take(&mut loans.due).into_iter().filter_map(|number| loans.order(number)).collect()
    }

    pub(super) fn pump_loans(&mut self, now: Moment, out: &mut OutBuffer) -> Result<(), Ending> {
        while !self.loans.arrived.is_empty()
            && self.window.idle()
            && self.window.open(out)
            && let Some((debt, kept)) = self.loans.made().arrived.pop_front()
        {
            self.loans.made().bytes -= debt.cost.bytes as usize;
            match kept.expiry_left(now) {
                Ok(left) if !self.outgrown(&kept) => {
                    let id = (kept.qos != QoS::AtMostOnce).then(|| self.window.begin(kept.qos, None));
                    match id {
                        Some(id) => _ = self.loans.made().sent.insert(id, (debt, kept.qos)),
                        None => self.finish_loan(debt),
                    }
                    self.write_kept(out, &kept, id, left, false)?;
                }
                left => {
                    self.finish_loan(debt);
                    self.drop_kept(if left.is_ok() { Dropped::TooLarge } else { Dropped::Expired }, kept);
                }
            }
        }
        Ok(())
    }
}
