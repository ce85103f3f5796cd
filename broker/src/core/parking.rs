//! Lets clients wait to connect without a connection in the core (R21).
//!
//! In a storm, most attempts time out before their turn. A *parked* client has only a place at the gate for connects. The
//! driver keeps its socket and its CONNECT, and opens the connection when the client is *called*.

use std::collections::VecDeque;
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, Epoch};
use rookery_base::limits::{CLAIM_TIMEOUT, CLAIM_TIMEOUT_IN_STORM};
use rookery_base::quota::Ticket;
use slab::Slab;

use super::clients::{MAY_HAVE_LEFT, TOO_MANY_AT_ONCE};
use super::gates::{GateId, Waiting};
use super::keys::ParkedKey;
use super::{ConnKey, Core, View};
use crate::mqtt::session::Ending;

/// Hardly any client gives up during a shorter wait, so parking would only read each CONNECT twice.
const LONG_WAIT: Duration = Duration::from_secs(2);

/// The parked clients of a worker.
#[derive(Debug, Default)]
pub(super) struct Parking {
    slots: Slab<Parked>,
    last_generation: u32,
    /// Those that the driver has yet to take.
    called: VecDeque<ParkedKey>,
    /// The one whose CONNECT is being read.
    unparked: Option<(ConnKey, Parked)>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Parked {
    generation: u32,
    broker: BrokerId,
    since: Moment,
    /// The latest epoch of the client's shard that this node knew when the client arrived.
    epoch: Epoch,
    has_sent_more: bool,
    /// Its room in the gate's window, once it has its turn.
    ticket: Option<Ticket>,
    pub refusal: Option<Ending>,
}

impl Parked {
    /// After a long wait, the epoch that this node knew when the wait began (R5).
    pub fn epoch_at_arrival(&self, now: Moment) -> Option<Epoch> {
        (now.since(self.since) >= MAY_HAVE_LEFT).then_some(self.epoch)
    }

    fn is_called(&self) -> bool {
        self.ticket.is_some() || self.refusal.is_some()
    }

    fn is_overdue(&self, now: Moment) -> bool {
        now.since(self.since) >= if self.has_sent_more { CLAIM_TIMEOUT } else { CLAIM_TIMEOUT_IN_STORM }
    }
}

impl Parking {
    /// Whether the client still waits for its turn.
    pub fn waits(&self, key: ParkedKey) -> bool {
        self.slots.get(key.index as usize).is_some_and(|it| it.generation == key.generation && !it.is_called())
    }

    /// Calls all clients to refuse them.
    pub fn refuse_all(&mut self, ending: Ending) {
        self.refuse(ending, |_| true);
    }

    /// Calls the clients that have waited too long, to refuse them.
    pub fn refuse_overdue(&mut self, now: Moment) {
        self.refuse(TOO_MANY_AT_ONCE, |parked| !parked.is_called() && parked.is_overdue(now));
    }

    fn refuse(&mut self, ending: Ending, which: impl Fn(&Parked) -> bool) {
        for (index, parked) in self.slots.iter_mut().filter(|(_, parked)| which(parked)) {
            if !parked.is_called() {
                self.called.push_back(ParkedKey { index: index as u32, generation: parked.generation });
            }
            parked.refusal = Some(ending);
        }
    }

    fn get_mut(&mut self, key: ParkedKey) -> Option<&mut Parked> {
        self.slots.get_mut(key.index as usize).filter(|it| it.generation == key.generation)
    }

    fn remove(&mut self, key: ParkedKey) -> Option<Parked> {
        self.get_mut(key)?;
        let parked = self.slots.remove(key.index as usize);
        if self.slots.is_empty() {
            self.slots = Slab::new();
        }
        Some(parked)
    }
}

impl Core {
    /// Whether new clients would wait so long to connect that the driver should try to [park](Core::park) them.
    pub fn parks(&self) -> bool {
        self.gates.has_backlog_of(GateId::Connects, LONG_WAIT)
    }

    /// Gives a client a place at the gate for connects. `None` if it need not wait there.
    pub fn park(&mut self, now: Moment, broker: BrokerId, client: &str, view: &dyn View) -> Option<ParkedKey> {
        self.gates.closed(GateId::Connects, broker).filter(|_| view.serves_broker(broker))?;
        let generation = self.parking.last_generation.wrapping_add(1);
        self.parking.last_generation = generation;
        let epoch = view.known_epoch(broker, client);
        let parked =
            Parked { generation, broker, since: now, epoch, has_sent_more: false, ticket: None, refusal: None };
        let key = ParkedKey { index: self.parking.slots.insert(parked) as u32, generation };
        let shard = self.feeds.shard_of(broker, client);
        self.gates.wait(now, GateId::Connects, broker, Waiting::Parked(key), Some(shard));
        Some(key)
    }

    /// A parked client has sent more than its CONNECT. The unread bytes would hide a hang-up, so it gets a shorter time limit.
    pub fn parked_has_sent_more(&mut self, key: ParkedKey) {
        if let Some(parked) = self.parking.get_mut(key) {
            parked.has_sent_more = true;
        }
    }

    /// A parked client has hung up.
    pub fn parked_has_left(&mut self, now: Moment, key: ParkedKey) {
        if let Some(Parked { broker, since, ticket: Some(ticket), .. }) = self.parking.remove(key) {
            self.gates.give_up(now, GateId::Connects, broker, ticket, Some(now.since(since)));
        }
    }

    /// Whether [`Core::next_called`] may find somebody.
    pub fn has_called(&self) -> bool {
        !self.parking.called.is_empty()
    }

    /// The next parked client that gets its turn, or is refused. The driver must [unpark](Core::unpark) it, unless it
    /// [has left](Core::parked_has_left).
    pub fn next_called(&mut self) -> Option<ParkedKey> {
        self.parking.called.pop_front()
    }

    /// `conn` is the new connection of a client that was called. The driver passes on its CONNECT, and then calls
    /// [`Core::end_unparking`].
    pub fn unpark(&mut self, key: ParkedKey, conn: ConnKey) {
        self.parking.unparked = self.parking.remove(key).map(|parked| (conn, parked));
    }

    /// A client whose credential was not accepted at once loses its turn. Otherwise revoked credentials could keep the
    /// window full while they are checked.
    pub fn end_unparking(&mut self, conn: ConnKey) {
        self.take_unparked(conn);
    }

    pub(super) fn on_turn_of_parked(&mut self, now: Moment, key: ParkedKey) {
        let Some(parked) = self.parking.get_mut(key) else { return };
        let ticket = *parked.ticket.insert(Ticket::new(now, 1));
        self.gates.begin(now, GateId::Connects, parked.broker, ticket);
        self.parking.called.push_back(key);
    }

    /// If the connection was parked, frees the room that was kept for it.
    pub(super) fn take_unparked(&mut self, conn: ConnKey) -> Option<Parked> {
        let (_, parked) = self.parking.unparked.take_if(|(it, _)| *it == conn)?;
        if let Some(ticket) = parked.ticket {
            self.gates.cancel(GateId::Connects, parked.broker, ticket);
        }
        Some(parked)
    }
}
