//! Resumes the clients that wait at a gate, while the gate has room (R21).

use rookery_base::clock::Moment;

use super::clients::Clients;
use super::gates::{GateId, Turn, Waiting};
use super::parking::Parking;
use super::{ConnectQueues, Core, Effect};

/// The worker buffers the unprocessed input of each waiting publisher. It shortens its reads to keep the total near this
/// many bytes.
const UNREAD_BYTES: usize = 4 << 20;
/// The shortest read.
const LEAST_READ_BYTES: usize = 4 << 10;

/// Returns a function that checks whether a client is still waiting at a gate.
pub(super) fn still_waits(clients: &Clients, parking: &Parking) -> impl Fn(GateId, Waiting) -> bool {
    |gate, who| match who {
        Waiting::Connection(key) => clients.awaits_turn(gate, key),
        Waiting::Parked(key) => parking.waits(key),
        Waiting::HeldMessages => true,
    }
}

impl Core {
    #[inline]
    pub(super) fn give_turns(&mut self, now: Moment, out: &mut Vec<Effect>) {
        if self.gates.is_due() {
            self.give_due_turns(now, out);
        }
    }

    #[inline(never)]
    fn give_due_turns(&mut self, now: Moment, out: &mut Vec<Effect>) {
        while let Some(turn) = self.gates.begin_turn(now, still_waits(&self.clients, &self.parking)) {
            self.end_wait(now, turn, out);
        }
    }

    /// All publishers that wait at the gate try again.
    pub(super) fn retry_publishers(&mut self, now: Moment, gate: GateId, out: &mut Vec<Effect>) {
        for (broker, who) in self.gates.take_waiters(gate) {
            if still_waits(&self.clients, &self.parking)(gate, who) {
                self.end_wait(now, Turn { gate, broker, who }, out);
            }
        }
    }

    fn end_wait(&mut self, now: Moment, Turn { gate, broker, who }: Turn, out: &mut Vec<Effect>) {
        match who {
            Waiting::Connection(key) if gate == GateId::Connects => self.on_turn_to_connect(now, key, out),
            Waiting::Connection(key) if gate == GateId::Disconnects => self.on_turn_to_end(now, key, out),
            Waiting::Connection(key) => {
                self.clients.end_wait_for_turn(key);
                self.resume(now, key, out);
            }
            Waiting::Parked(key) => self.on_turn_of_parked(now, key),
            Waiting::HeldMessages => self.publish_ready_of(now, broker, out),
        }
    }

    /// The state of the waiting CONNECTs.
    pub fn connect_queues(&self, now: Moment) -> ConnectQueues {
        self.gates.connect_queues(now)
    }

    /// The most bytes that the driver should read from a socket at once.
    pub fn read_limit(&self) -> usize {
        (UNREAD_BYTES / self.gates.waiting_publishers().max(1)).max(LEAST_READ_BYTES)
    }
}
