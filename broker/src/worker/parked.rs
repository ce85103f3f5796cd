//! The sockets of [parked](crate::core::Core::park) clients.
//!
//! Registering a socket with the runtime, and removing it again, costs more than probing it twice. So these sockets are
//! probed in rotation, to find the clients that have hung up.

use std::io::ErrorKind;
use std::net::TcpStream;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::arrivals::Arrival;
use crate::core::ParkedKey;
use crate::transport::Incoming;

/// So many slots are probed for each new client. The rotation thus outpaces the arrivals, and about a quarter of the
/// sockets belong to clients that have left.
const PROBES_PER_ARRIVAL: usize = 2;
/// So many slots are probed at once, and at each tick.
const BATCH: usize = 64;

/// What a client has done since its CONNECT, if anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Probe {
    SentMore,
    Left,
}

#[derive(Default)]
pub(super) struct ParkedSockets {
    /// By the slots of their keys.
    slots: Vec<Option<(ParkedKey, Arrival)>>,
    len: usize,
    /// Where the rotation continues.
    next: usize,
    /// Slots that are to be probed.
    owed: usize,
}

impl ParkedSockets {
    pub fn insert(&mut self, key: ParkedKey, arrival: Arrival) {
        let slot = key.index as usize;
        self.slots.resize_with(self.slots.len().max(slot + 1), || None);
        self.slots[slot] = Some((key, arrival));
        self.len += 1;
        self.owed += PROBES_PER_ARRIVAL;
    }

    pub fn remove(&mut self, key: ParkedKey) -> Option<Arrival> {
        let (_, arrival) = self.slots.get_mut(key.index as usize)?.take_if(|(known, _)| *known == key)?;
        self.len -= 1;
        if self.len == 0 {
            *self = Self::default();
        }
        Some(arrival)
    }

    /// Keeps up the rotation while nobody arrives.
    pub fn tick(&mut self) {
        if self.len > 0 {
            self.owed += BATCH;
        }
    }

    /// Whether it is time to probe [the next ones](Self::next_to_probe).
    pub fn is_due(&self) -> bool {
        self.owed >= BATCH
    }

    pub fn next_to_probe(&mut self) -> Vec<ParkedKey> {
        self.owed = self.owed.saturating_sub(BATCH);
        let (earlier, later) = self.slots.split_at(self.next);
        let keys = Vec::from_iter(later.iter().chain(earlier).flatten().take(BATCH).map(|(key, _)| *key));
        self.next = keys.last().map_or(0, |last| last.index as usize + 1);
        keys
    }

    /// Leaves out the clients that have done nothing.
    pub fn probe(&self, keys: &[ParkedKey]) -> Vec<(ParkedKey, Probe)> {
        let sockets = Vec::from_iter(keys.iter().filter_map(|key| Some((*key, self.socket(*key)?))));
        let mut polled = Vec::from_iter(sockets.iter().map(|(_, socket)| PollFd::new(*socket, PollFlags::IN)));
        // After an error, the next probe or the first read finds the end.
        if polled.is_empty() || poll(&mut polled, Some(&Timespec::default())).is_err() {
            return Vec::new();
        }
        let events = sockets.iter().zip(&polled);
        events.filter_map(|((key, socket), polled)| Some((*key, explain(socket, polled.revents())?))).collect()
    }

    fn socket(&self, key: ParkedKey) -> Option<&TcpStream> {
        let (_, arrival) = self.slots.get(key.index as usize)?.as_ref().filter(|(known, _)| *known == key)?;
        let Incoming::Tcp(socket) = &arrival.incoming else { return None };
        socket.as_parked()
    }
}

/// A device may send CONNECT and PUBLISH, and close or reset its socket without waiting. It has not given up.
fn explain(socket: &TcpStream, events: PollFlags) -> Option<Probe> {
    if events.is_empty() {
        return None;
    }
    match socket.peek(&mut [0]) {
        Ok(1..) => Some(Probe::SentMore),
        Err(error) if error.kind() == ErrorKind::WouldBlock => None,
        Ok(0) | Err(_) => Some(Probe::Left),
    }
}
