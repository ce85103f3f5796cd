//! Acknowledgements that a client waits for. They are sent in the order of its publishes (MQTT-4.6.0-2), each once
//! every destination has accepted the message.

use std::collections::{BTreeSet, VecDeque};

use rookery_base::clock::Moment;
use rookery_base::shrink::Shrink;

use crate::mqtt::codec::{PacketId, QoS, ReasonCode};
use crate::rare::Rare;

#[derive(Debug)]
struct Pending {
    packet_id: PacketId,
    qos: QoS,
    reason: ReasonCode,
    /// Destinations that have yet to accept the message.
    waiting: u16,
    /// Confirmations from live nodes that are still missing (P9).
    needed: u16,
    /// Whether the broker's hook has yet to answer.
    held: bool,
    since: Moment,
}

impl Pending {
    /// Whether this entry uses up the client's receive window: QoS 1, and QoS 2 that is refused. An accepted QoS 2
    /// publish uses it up until PUBCOMP, so `Session::received` counts it.
    fn counts(&self) -> bool {
        self.qos == QoS::AtLeastOnce || self.qos == QoS::ExactlyOnce && self.reason.is_error()
    }
}

/// What a publish that needs confirmations still waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owed {
    /// Nothing: it is confirmed or acknowledged, or the connection that waited is gone.
    Nothing,
    /// Some destinations have yet to accept it.
    Acceptance,
    /// Every destination has answered or is gone, but too few nodes confirmed it.
    Unconfirmed,
}

/// A FIFO of acknowledgements.
#[derive(Debug, Default)]
pub struct PendingAcks {
    /// Number of the first entry.
    base: u64,
    queue: Rare<VecDeque<Pending>>,
    /// Entries that use up the receive window, see [`Pending::counts`].
    counted: usize,
}

impl PendingAcks {
    /// Publishes received and not acknowledged.
    pub fn len(&self) -> usize {
        self.queue.len()
    }

    /// Whether nothing is owed.
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Number of the next entry that [`PendingAcks::push`] adds.
    pub fn next_number(&self) -> u64 {
        self.base + self.queue.len() as u64
    }

    /// Entries that use up the client's receive window until they are acknowledged: QoS 1, and refused QoS 2.
    pub fn counted(&self) -> usize {
        self.counted
    }

    /// Adds a publish that `waiting` destinations have yet to accept.
    #[inline(always)]
    pub fn push(&mut self, packet_id: PacketId, qos: QoS, reason: ReasonCode, waiting: u16, now: Moment) {
        let pending = Pending { packet_id, qos, reason, waiting, needed: 0, held: false, since: now };
        self.counted += usize::from(pending.counts());
        self.queue.made().push_back(pending);
    }

    /// Publish `number` is acknowledged only after `confirmations` live nodes have confirmed it.
    pub fn need(&mut self, number: u64, confirmations: u16) {
        if let Some(entry) = self.entry_mut(number) {
            entry.needed = confirmations;
        }
    }

    /// The newest publish waits for the broker's hook. Returns its number.
    pub fn hold(&mut self) -> u64 {
        if let Some(last) = self.queue.existing().and_then(VecDeque::back_mut) {
            last.held = true;
        }
        self.next_number().saturating_sub(1)
    }

    /// The hook has answered for publish `number`, which now waits for `waiting` destinations. Returns the packet
    /// identifier of a QoS 2 publish that is refused.
    pub fn settle(&mut self, number: u64, reason: ReasonCode, waiting: u16, now: Moment) -> Option<PacketId> {
        let at = self.at(number)?;
        let entry = self.queue.existing()?.get_mut(at).filter(|entry| entry.held)?;
        let counted = entry.counts();
        (entry.held, entry.reason, entry.waiting, entry.since) = (false, reason, waiting, now);
        self.counted += usize::from(entry.counts() && !counted);
        (entry.qos == QoS::ExactlyOnce && reason.is_error()).then_some(entry.packet_id)
    }

    /// What the acknowledgement `number` waits for.
    pub fn owed(&self, number: u64) -> Owed {
        match self.entry(number) {
            None | Some(Pending { needed: 0, .. }) => Owed::Nothing,
            Some(Pending { waiting: 0, .. }) => Owed::Unconfirmed,
            Some(_) => Owed::Acceptance,
        }
    }

    /// Publish `number` lacked confirmations and was sent to `waiting` further destinations; `confirmations` of them
    /// must confirm it.
    pub fn wait_again(&mut self, number: u64, waiting: u16, confirmations: u16) {
        if let Some(entry) = self.entry_mut(number) {
            (entry.waiting, entry.needed) = (waiting, confirmations);
        }
    }

    /// Publish `number` was handed to another destination, which has yet to accept it.
    pub fn wait_more(&mut self, number: u64) {
        if let Some(entry) = self.entry_mut(number) {
            entry.waiting += 1;
        }
    }

    /// It is unknown whether publish `number` was delivered. For QoS 2, its PUBREC will carry an error, and its packet
    /// identifier is returned. For QoS 1 nothing changes: the caller has another destination accept it.
    pub fn fail(&mut self, number: u64) -> Option<PacketId> {
        let at = self.at(number)?;
        let entry = self
            .queue
            .existing()?
            .get_mut(at)
            .filter(|entry| entry.qos == QoS::ExactlyOnce && !entry.reason.is_error())?;
        entry.reason = ReasonCode::UNSPECIFIED_ERROR;
        self.counted += 1;
        Some(entry.packet_id)
    }

    /// Publish `number` waits for the hook, and nobody will get it. The client is not told: it repeats the publish after
    /// its next CONNECT. Returns the packet identifier at QoS 2.
    pub fn abandon(&mut self, number: u64) -> Option<PacketId> {
        let at = self.at(number)?;
        let entry = self.queue.existing()?.get_mut(at).filter(|entry| entry.held)?;
        self.counted -= usize::from(entry.counts());
        entry.held = false;
        let qos = std::mem::replace(&mut entry.qos, QoS::AtMostOnce);
        (qos == QoS::ExactlyOnce).then_some(entry.packet_id)
    }

    /// Whether publish `number` has QoS 2 and waits for the hook.
    pub fn holds_exactly_once(&self, number: u64) -> bool {
        let entry = self.entry(number);
        entry.is_some_and(|entry| entry.held && entry.qos == QoS::ExactlyOnce)
    }

    /// The packet identifier of publish `number`.
    pub fn packet_id(&self, number: u64) -> Option<PacketId> {
        self.entry(number).map(|entry| entry.packet_id)
    }

    /// The same, if it has QoS 2 and its PUBREC will refuse it.
    pub fn refuses(&self, number: u64) -> Option<PacketId> {
        let entry = self.entry(number);
        entry.filter(|it| it.qos == QoS::ExactlyOnce && it.reason.is_error()).map(|it| it.packet_id)
    }

    /// The identifiers whose PUBREC is owed. `are_accepted`: only those that wait for more than acceptance.
    pub fn owed_receipts(&self, are_accepted: bool) -> BTreeSet<PacketId> {
        let owed =
            self.queue.iter().filter(|it| it.qos == QoS::ExactlyOnce && (!are_accepted || it.held || it.needed > 0));
        owed.map(|it| it.packet_id).collect()
    }

    fn at(&self, number: u64) -> Option<usize> {
        usize::try_from(number.checked_sub(self.base)?).ok()
    }

    fn entry(&self, number: u64) -> Option<&Pending> {
        self.queue.get(self.at(number)?)
    }

    fn entry_mut(&mut self, number: u64) -> Option<&mut Pending> {
        let at = self.at(number)?;
        self.queue.existing()?.get_mut(at)
    }

    /// Whether the PUBREC of `packet_id` is still owed.
    pub fn owes(&self, packet_id: PacketId) -> bool {
        self.queue.iter().any(|pending| pending.packet_id == packet_id && pending.qos == QoS::ExactlyOnce)
    }

    /// Whether the client waits for the PUBACK or PUBREC of `packet_id`.
    pub fn awaited(&self, packet_id: PacketId) -> bool {
        self.queue.iter().any(|pending| pending.packet_id == packet_id && pending.qos != QoS::AtMostOnce)
    }

    /// Whether any PUBREC is still owed.
    pub fn owes_any(&self) -> bool {
        self.queue.iter().any(|pending| pending.qos == QoS::ExactlyOnce)
    }

    /// One destination accepted publish `number` or is gone; `confirmed` if it is a live node that holds the message.
    pub fn accepted(&mut self, number: u64, confirmed: bool) {
        if let Some(entry) = self.entry_mut(number) {
            entry.waiting = entry.waiting.saturating_sub(1);
            entry.needed = entry.needed.saturating_sub(u16::from(confirmed));
        }
    }

    /// Removes the next acknowledgement that can be sent now.
    pub fn pop_due(&mut self) -> Option<(PacketId, QoS, ReasonCode)> {
        if self.queue.front().is_none_or(|front| front.held || front.waiting > 0 || front.needed > 0) {
            return None;
        }
        let due = self.queue.existing()?.pop_front()?;
        self.base += 1;
        self.counted -= usize::from(due.counts());
        Some((due.packet_id, due.qos, due.reason))
    }

    /// Since when the client has waited for its oldest acknowledgement, not counting the time that the hook takes.
    pub fn oldest(&self) -> Option<Moment> {
        self.queue
            .iter()
            .find(|pending| pending.qos != QoS::AtMostOnce)
            .filter(|pending| !pending.held)
            .map(|pending| pending.since)
    }

    pub(super) fn shrink(&mut self) {
        self.queue.shrink();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(n: u16) -> PacketId {
        PacketId::new(n).expect("not zero")
    }

    #[test]
    fn the_head_holds_back_those_behind_it() {
        let mut acks = PendingAcks::default();
        let first = acks.next_number();
        acks.push(id(5), QoS::AtLeastOnce, ReasonCode::SUCCESS, 2, Moment::default());
        let second = acks.next_number();
        acks.push(id(6), QoS::ExactlyOnce, ReasonCode::NO_MATCHING_SUBSCRIBERS, 1, Moment::default());
        assert_eq!((acks.len(), acks.counted(), acks.owes(id(6)), acks.owes(id(7))), (2, 1, true, false));
        assert!(!acks.owes(id(5)), "of qos 1");
        acks.accepted(second, false);
        assert_eq!(acks.pop_due(), None);
        acks.accepted(first, false);
        assert_eq!(acks.pop_due(), None);
        acks.accepted(first, false);
        assert_eq!(acks.pop_due(), Some((id(5), QoS::AtLeastOnce, ReasonCode::SUCCESS)));
        assert_eq!(acks.pop_due(), Some((id(6), QoS::ExactlyOnce, ReasonCode::NO_MATCHING_SUBSCRIBERS)));
        assert_eq!(acks.counted(), 0);
        acks.accepted(first, false);
        assert!(acks.is_empty());
    }

    #[test]
    fn without_a_majority_nothing_is_acknowledged() {
        let mut acks = PendingAcks::default();
        let number = acks.next_number();
        acks.push(id(5), QoS::AtLeastOnce, ReasonCode::SUCCESS, 3, Moment::default());
        acks.need(number, 1);
        for _ in 0..3 {
            acks.accepted(number, false);
        }
        assert_eq!(acks.pop_due(), None);
        acks.push(id(6), QoS::AtLeastOnce, ReasonCode::SUCCESS, 0, Moment::default());
        assert_eq!(acks.pop_due(), None, "nor what came after it");
        acks.accepted(number, true);
        assert!(acks.pop_due().is_some() && acks.pop_due().is_some());
    }
}
