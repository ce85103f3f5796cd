//! One route: its queues, its batches, its credit, and the waiters for acceptance.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;
use rookery_base::limits::{FORWARD_BATCH_BYTES, FORWARD_WINDOW_BYTES, PUBLISH_TIMEOUT};
use rookery_base::quota::{STALLED_AFTER, Ticket};
use rookery_shard::worker_api::{Holder, Retained, Run};
use rookery_shard::{Handshake, Item};

use super::encoding::Encoder;
use super::queue::{Appended, Queues};
use crate::core::gates::{Broadcasts, PUBLISH_FLOOR};
use crate::core::keys::ConnKey;

/// A destination is *late* from this tick without an answer on: after 250 to 500 ms.
const LATE_TICKS: u8 = 2;
/// It is *silent* from this one on: after a second.
const SILENT_TICKS: u8 = 5;

/// A batch, complete and numbered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// Its number on this worker's stream to the receiver, from 1.
    pub seq: u64,
    /// Its publishes.
    pub runs: Vec<Run>,
    /// The credit that they take, bytes.
    pub bytes: usize,
}

/// Who is told when a route's destination has accepted messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waiter {
    /// The client that published a message.
    Publisher {
        /// Its connection.
        conn: ConnKey,
        /// The number of the acknowledgement that it waits for.
        ack: u64,
    },
    /// A program that published a message without a connection, by its ticket.
    Program(u64),
    /// The will that this worker published, by its number in `Wills`.
    Will(u32),
    /// The client events that this worker published, by the number of their batch in `Events`.
    Events(u32),
    /// A claim that is released afterwards, by its number in `HeldClaims`.
    Claim(u32),
    /// The same, for a shard that has publishes of its connection.
    Committed(u32),
    /// The same, for a worker or node that has publishes for which no acknowledgement has waited.
    Delivered(u32),
    /// A client that waits for PUBCOMP.
    Release {
        /// Its connection.
        conn: ConnKey,
        /// The number of that PUBCOMP.
        ack: u64,
    },
    /// A connection that has sent a page of retained messages to its session's queue.
    Page(ConnKey),
    /// A connection that has sent an assigned message to its session's queue.
    Assigned(ConnKey),
}

/// Publishes of one broker that were not accepted. Some of them are for members of shared subscriptions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unaccepted {
    /// The broker.
    pub broker: BrokerId,
    /// The publishes, as they were encoded for the route.
    pub body: Bytes,
    /// The waiters of the publishes for shared subscriptions.
    pub waiters: Vec<Waiter>,
    /// Whether they may have reached the destination.
    pub sent: bool,
}

/// One route.
#[derive(Debug)]
pub(super) struct Route {
    holder: Holder,
    /// Publishes that are not in a batch yet.
    waiting: Queues,
    /// Sequence number of the next batch.
    next_seq: u64,
    /// Batches that wait for credit.
    pending: VecDeque<Batch>,
    /// Numbers and sizes of batches that were sent and are not accepted. Not used for other nodes, because the stream
    /// to them counts the credit.
    outstanding: VecDeque<(u64, usize)>,
    outstanding_bytes: usize,
    /// The waiters of each batch, by its number.
    waiters: VecDeque<(u64, Waiter)>,
    /// The same for those that do not wait for a destination that is late.
    brief_waiters: VecDeque<(u64, Waiter)>,
    /// What the batches count at the route's gate, by their numbers, and the sum.
    tickets: VecDeque<(u64, BrokerId, Ticket)>,
    ticket_bytes: usize,
    /// What the batches count at the route's gate for broadcasts, by their numbers, and the sum.
    broadcasts: VecDeque<(u64, Broadcasts)>,
    weight: usize,
    /// Since when `weight` has been too high for another batch. The stream to a node counts only bytes.
    overweight_since: Option<Moment>,
    /// Since when the destination has had batches to accept, and has accepted none.
    silent_since: Option<Moment>,
    /// When it last accepted a batch.
    progressed: Option<Moment>,
    /// Ticks at which a batch was due, since the destination last accepted one.
    unanswered_ticks: u8,
    /// Whether the destination is in another region.
    pub is_distant: bool,
    /// Unaccepted publishes for members of shared subscriptions, by batch number. The stream uses the same buffers.
    shared: VecDeque<(u64, Unaccepted)>,
    /// All batches up to this number are accepted.
    accepted: u64,
    /// The last batch that may have reached the destination.
    sent: u64,
    congested_since: Option<Moment>,
    /// Whether publishers wait for this route.
    paused: bool,
    /// Whether the next flush looks at it.
    scheduled: bool,
}

impl Route {
    /// A route on which nothing waits.
    pub fn new(holder: Holder) -> Self {
        Self {
            holder,
            waiting: Queues::default(),
            next_seq: 1,
            pending: VecDeque::new(),
            outstanding: VecDeque::new(),
            outstanding_bytes: 0,
            waiters: VecDeque::new(),
            brief_waiters: VecDeque::new(),
            tickets: VecDeque::new(),
            ticket_bytes: 0,
            broadcasts: VecDeque::new(),
            weight: 0,
            overweight_since: None,
            silent_since: None,
            progressed: None,
            unanswered_ticks: 0,
            is_distant: false,
            shared: VecDeque::new(),
            accepted: 0,
            sent: u64::MAX,
            congested_since: None,
            paused: false,
            scheduled: false,
        }
    }

    /// The destination.
    pub fn holder(&self) -> Holder {
        self.holder
    }

    /// See [`super::Routes::append`].
    pub fn append(&mut self, broker: BrokerId, write: impl FnOnce(&mut Encoder)) -> Appended {
        self.waiting.append(broker, write)
    }

    /// See [`Queues::add_weight`].
    pub fn add_weight(&mut self, broker: BrokerId, weight: usize) {
        self.waiting.add_weight(broker, weight);
    }

    /// See [`super::Routes::release`].
    pub fn release(&mut self, broker: BrokerId, handshake: Handshake) -> Appended {
        match self.holder {
            // A shard numbers all items alike.
            Holder::Shard(_) => self.waiting.append(broker, |body| body.put_item(&Item::Release(handshake))),
            _ => self.waiting.append_counting(broker, 0, |body| body.put_release(handshake)),
        }
    }

    /// See [`super::Routes::retain`].
    pub fn retain(&mut self, broker: BrokerId, message: Arc<Retained>) -> Appended {
        self.waiting.retain(broker, message)
    }

    /// See [`super::Routes::mark_shared`].
    pub fn mark_shared(&mut self, appended: Appended) {
        self.waiting.mark_shared(appended);
    }

    /// See [`super::Routes::is_crowded`].
    pub fn is_crowded(&self, broker: BrokerId, now: Moment) -> bool {
        self.waiting.is_crowded(broker) && !self.is_stuck(now)
    }

    /// Whether batches that are made already may be sent.
    pub fn has_credit(&self) -> bool {
        self.congested_since.is_none()
    }

    /// Whether it has no credit for a new batch.
    pub fn is_congested(&self) -> bool {
        !self.has_credit() || self.overweight_since.is_some()
    }

    /// Whether it has had no credit for longer than publishers wait (R10).
    pub fn is_stuck(&self, now: Moment) -> bool {
        self.congested_since.or(self.overweight_since).is_some_and(|since| now.since(since) >= PUBLISH_TIMEOUT)
    }

    /// See [`Queues::count_at_gate`].
    pub fn count_at_gate(&mut self, now: Moment, broker: BrokerId) -> Option<Ticket> {
        self.waiting.count_at_gate(now, broker)
    }

    /// Takes the ticket of the next batch up to `through`.
    pub fn take_ticket(&mut self, through: u64) -> Option<(BrokerId, Ticket)> {
        let &(_, broker, ticket) = self.tickets.front().filter(|(seq, ..)| *seq <= through)?;
        self.tickets.pop_front();
        self.ticket_bytes -= ticket.amount();
        Some((broker, ticket))
    }

    /// Takes all tickets, also those of publishes that are in no batch yet.
    pub fn take_all_tickets(&mut self) -> Vec<(BrokerId, Ticket)> {
        self.seal_all();
        std::iter::from_fn(|| self.take_ticket(u64::MAX)).collect()
    }

    /// See [`Queues::add_broadcast`].
    pub fn add_broadcast(&mut self, now: Moment, broker: BrokerId, weight: usize) -> Option<Broadcasts> {
        self.waiting.add_broadcast(now, broker, weight)
    }

    /// Takes the next broadcasts of the batches up to `through`.
    pub fn take_broadcasts(&mut self, through: u64) -> Option<Broadcasts> {
        let (_, broadcasts) = self.broadcasts.pop_front_if(|(seq, _)| *seq <= through)?;
        self.weight -= broadcasts.weight;
        self.overweight_since = None;
        Some(broadcasts)
    }

    /// Takes all broadcasts, also those that are in no batch yet.
    pub fn take_all_broadcasts(&mut self) -> Vec<Broadcasts> {
        self.seal_all();
        std::iter::from_fn(|| self.take_broadcasts(u64::MAX)).collect()
    }

    /// Whether the destination has accepted a batch in the last `time`.
    pub fn has_progressed(&self, now: Moment, time: Duration) -> bool {
        self.progressed.is_some_and(|last| now.since(last) < time)
    }

    /// See [`super::Routes::stalled_for`].
    #[inline]
    pub fn stalled_for(&self, now: Moment) -> Option<Duration> {
        let since = self.silent_since.filter(|_| self.ticket_bytes >= PUBLISH_FLOOR)?;
        Some(now.since(since)).filter(|silence| *silence >= STALLED_AFTER)
    }

    /// This process has not run, so the time until now says nothing about the destination.
    pub fn restart_timers(&mut self, now: Moment) {
        self.silent_since = self.silent_since.and(Some(now));
        self.progressed = Some(now);
        self.congested_since = self.congested_since.and(Some(now));
        self.overweight_since = self.overweight_since.and(Some(now));
    }

    /// The connections that wait for an acknowledgement until the destination accepts their messages.
    pub fn publishers(&self) -> impl Iterator<Item = ConnKey> {
        self.waiters.iter().map(|(_, waiter)| *waiter).chain(self.waiting.waiters()).filter_map(|waiter| match waiter {
            Waiter::Publisher { conn, .. } | Waiter::Release { conn, .. } => Some(conn),
            _ => None,
        })
    }

    /// The queued bytes of each broker, without those already in batches.
    pub fn waiting(&self) -> impl Iterator<Item = (BrokerId, usize)> {
        self.waiting.by_broker()
    }

    /// See [`super::Routes::await_appended`].
    #[inline(always)]
    pub fn await_appended(&mut self, appended: Appended, waiter: Waiter, shared: bool) {
        self.waiting.await_appended(appended, waiter, shared);
    }

    /// See [`super::Routes::await_briefly`].
    pub fn await_briefly(&mut self, appended: Appended, waiter: Waiter) -> bool {
        let waits = !self.is_distant && self.unanswered_ticks < LATE_TICKS;
        if waits {
            self.waiting.await_briefly(appended, waiter);
        }
        waits
    }

    /// See [`super::Routes::overflows`].
    pub fn overflows(&self, broker: BrokerId) -> bool {
        self.is_silent() && self.waiting.is_crowded(broker)
    }

    /// See [`super::Routes::is_silent`].
    pub fn is_silent(&self) -> bool {
        self.unanswered_ticks >= SILENT_TICKS
    }

    /// A tick has passed. Adds to `told` the waiters that wait no longer. Returns whether the destination has now fallen
    /// silent.
    pub fn tick(&mut self, told: &mut Vec<Waiter>) -> bool {
        if self.accepted >= self.made() {
            return false;
        }
        self.unanswered_ticks = self.unanswered_ticks.saturating_add(1);
        if self.unanswered_ticks == LATE_TICKS {
            told.extend(self.brief_waiters.drain(..).map(|(_, waiter)| waiter));
            told.extend(self.waiting.take_brief_waiters());
        }
        self.unanswered_ticks == SILENT_TICKS
    }

    /// See [`super::Routes::await_unsent`].
    pub fn await_unsent(&mut self, broker: BrokerId, waiter: Waiter) -> bool {
        self.waiting.await_all(broker, waiter)
    }

    /// See [`super::Routes::await_all`].
    pub fn await_all(&mut self, broker: BrokerId, waiter: Waiter) -> bool {
        if self.waiting.await_all(broker, waiter) {
            return true;
        }
        let seq = self.made();
        let waits = seq > self.accepted;
        if waits {
            self.waiters.push_back((seq, waiter));
        }
        waits
    }

    /// Batches after `through` never left this node.
    pub fn only_sent(&mut self, through: u64) {
        self.sent = through;
    }

    /// The next batch that may be sent now, if any. Without credit no batch is made: publishes that arrive later must
    /// still get a fair share of the next batch.
    pub fn next(&mut self, now: Moment) -> Option<Batch> {
        if self.congested_since.is_some() {
            return None;
        }
        let counts = !matches!(self.holder, Holder::Peer(_));
        if self.pending.is_empty() && !self.waiting.is_empty() {
            if !counts && self.weight >= FORWARD_WINDOW_BYTES {
                self.overweight_since.get_or_insert(now);
                return None;
            }
            self.seal();
        }
        let bytes = self.pending.front()?.bytes;
        self.silent_since.get_or_insert(now);
        if counts {
            if self.outstanding_bytes > 0 && self.outstanding_bytes + bytes > FORWARD_WINDOW_BYTES {
                self.congested_since = Some(now);
                return None;
            }
            self.outstanding_bytes += bytes;
        }
        let batch = self.pending.pop_front()?;
        if counts {
            self.outstanding.push_back((batch.seq, bytes));
        }
        Some(batch)
    }

    /// The number of the last batch.
    pub fn made(&self) -> u64 {
        self.next_seq - 1
    }

    /// Whether publishes wait that are not in a batch yet.
    pub fn has_more(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether publishes or batches wait to be sent.
    pub fn has_unsent(&self) -> bool {
        self.has_more() || !self.pending.is_empty()
    }

    fn seal_all(&mut self) {
        while !self.waiting.is_empty() {
            self.seal();
        }
    }

    fn seal(&mut self) {
        let (chunks, bytes) = self.waiting.take(FORWARD_BATCH_BYTES);
        let seq = self.next_seq;
        self.next_seq += 1;
        let mut runs = Vec::with_capacity(chunks.len());
        for chunk in chunks {
            self.waiters.extend(chunk.waiters.into_iter().map(|waiter| (seq, waiter)));
            self.brief_waiters.extend(chunk.brief_waiters.into_iter().map(|waiter| (seq, waiter)));
            if chunk.ticket.amount() > 0 {
                self.tickets.push_back((seq, chunk.broker, chunk.ticket));
                self.ticket_bytes += chunk.ticket.amount();
            }
            if let Some(broadcasts) = chunk.broadcasts {
                self.broadcasts.push_back((seq, broadcasts));
                self.weight += broadcasts.weight;
            }
            let body = chunk.body.into_body().freeze();
            if chunk.shared && matches!(self.holder, Holder::Peer(_)) {
                let (broker, body, waiters) = (chunk.broker, body.clone(), chunk.shared_waiters);
                self.shared.push_back((seq, Unaccepted { broker, body, waiters, sent: true }));
            }
            runs.push(Run { broker: chunk.broker, count: chunk.count, body, retained: chunk.retained });
        }
        self.pending.push_back(Batch { seq, runs, bytes });
    }

    /// There was no credit for `batch`. It waits in its order.
    pub fn refused(&mut self, batch: Batch, now: Moment) {
        let at = self.pending.partition_point(|waiting| waiting.seq < batch.seq);
        self.pending.insert(at, batch);
        self.congested_since.get_or_insert(now);
    }

    /// There is credit again.
    pub fn credited(&mut self) {
        self.congested_since = None;
    }

    /// All batches up to `through` are accepted. Calls `tell` for each of their waiters.
    pub fn accepted(&mut self, now: Moment, through: u64, mut tell: impl FnMut(Waiter)) {
        if through > self.accepted {
            self.silent_since = (through < self.made()).then_some(now);
            self.progressed = Some(now);
        }
        (self.accepted, self.unanswered_ticks) = (self.accepted.max(through), 0);
        while let Some((_, bytes)) = self.outstanding.pop_front_if(|(seq, _)| *seq <= through) {
            self.outstanding_bytes -= bytes;
            self.congested_since = None;
        }
        while self.shared.front().is_some_and(|(seq, _)| *seq <= through) {
            self.shared.pop_front();
        }
        for waiters in [&mut self.waiters, &mut self.brief_waiters] {
            while let Some((_, waiter)) = waiters.pop_front_if(|(seq, _)| *seq <= through) {
                tell(waiter);
            }
        }
    }

    /// See [`super::Routes::expired`].
    pub fn expired(&mut self, mut tell: impl FnMut(Waiter)) -> (u64, Vec<Unaccepted>) {
        self.seal_all();
        let dropped = self.pending.iter().flat_map(|b| &b.runs).map(|r| u64::from(r.count)).sum::<u64>();
        for (_, waiter) in self.waiters.drain(..).chain(self.brief_waiters.drain(..)) {
            tell(waiter);
        }
        let sent = self.sent;
        let shared = mem::take(&mut self.shared).into_iter();
        let shared = shared.map(|(seq, unaccepted)| Unaccepted { sent: seq <= sent, ..unaccepted }).collect();
        let (holder, paused, scheduled) = (self.holder, self.paused, self.scheduled);
        *self = Self { paused, scheduled, is_distant: self.is_distant, ..Self::new(holder) };
        (dropped, shared)
    }

    /// Whether publishers wait for this route.
    pub fn is_paused(&self) -> bool {
        self.paused
    }

    /// Notes whether publishers wait for this route.
    pub fn set_paused(&mut self, paused: bool) {
        self.paused = paused;
    }

    /// Notes that the next flush must look at the route; `false` if that was noted already.
    pub fn schedule(&mut self) -> bool {
        !mem::replace(&mut self.scheduled, true)
    }

    /// Notes that the flush has looked at the route.
    pub fn unschedule(&mut self) {
        self.scheduled = false;
    }
}

#[cfg(test)]
mod tests;
