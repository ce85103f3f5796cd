//! The network between the machines. It delays, loses and cuts. As with TCP, a stream loses nothing in the middle: it
//! sends a lost segment again, and the later ones wait behind it.

mod sockets;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use bytes::BytesMut;
use parking_lot::{Mutex, MutexGuard};
use rookery_check::history::Node;
use rookery_net::SharedNet;
use rookery_net::pki::{ALPN_DATA, ALPN_RELAY};

use crate::rng::{Rng, hash};
use crate::time::{Time, ms};

/// After this time a lost segment is sent again.
const RESEND: Duration = ms(200);

/// The address of a machine's port for other nodes.
pub fn address(node: Node) -> SocketAddr {
    ([10, 0, 0, u8::try_from(node).expect("at most 255 machines")], 7000).into()
}

/// The way from one machine to another.
#[derive(Clone, Copy, Default)]
pub struct Link {
    /// How many faults cut it.
    pub cuts: u32,
    /// The usual delay, which varies by a quarter.
    pub distance: Duration,
    /// The most delay that is added at random.
    pub jitter: Duration,
    /// Percent of packets that are lost.
    pub loss: u64,
    /// A firewall answers new connections with a reset.
    pub rejects: bool,
    /// The streams of publishes stand still, and the others do not.
    holds_publishes: bool,
}

enum Segment {
    Open,
    Accepted,
    Data(Vec<u8>),
    End,
    Reset,
}

/// One end of a connection. The other end's number differs in the lowest bit.
struct End {
    node: Node,
    peer: Node,
    /// What it has sent and has not arrived, with the earliest time of arrival.
    sent: VecDeque<(Duration, Segment)>,
    received: BytesMut,
    is_accepted: bool,
    has_sent_end: bool,
    has_received_end: bool,
    is_reset: bool,
    /// The protocol that this end has asked for. Its first bytes name it unencrypted.
    purpose: Option<&'static [u8]>,
    /// Nothing that it sends arrives until the network is healed.
    is_held: bool,
    /// No process has it any more.
    is_closed: bool,
    waker: Option<Waker>,
}

/// What waits at a bound port.
struct Port<T> {
    /// Tells it from a later socket with the same address.
    id: u64,
    waiting: VecDeque<T>,
    waker: Option<Waker>,
}

enum Arrival {
    /// The oldest segment that this end has sent.
    Segment(usize),
    Datagram(Node, Node, Vec<u8>),
}

pub struct State {
    time: Time,
    rng: Rng,
    links: BTreeMap<(Node, Node), Link>,
    /// Machines without power. They answer nothing.
    off: BTreeSet<Node>,
    ends: Vec<End>,
    listeners: BTreeMap<Node, Port<usize>>,
    datagrams: BTreeMap<Node, Port<(Node, Vec<u8>)>>,
    arrivals: BTreeMap<(Duration, u64), Arrival>,
    next_id: u64,
    /// No node reaches another through a third.
    pub holds_relays: bool,
    /// A hash of all that has arrived, and when.
    pub digest: u64,
    /// Packets that have arrived.
    pub packets: u64,
}

#[derive(Clone)]
pub struct Network(Arc<Mutex<State>>);

impl Network {
    pub fn new(time: Time, rng: Rng) -> Self {
        let (links, off, ends, listeners, datagrams, arrivals) = Default::default();
        let (next_id, holds_relays, digest, packets) = (0, false, 0, 0);
        let state = State {
            time,
            rng,
            links,
            off,
            ends,
            listeners,
            datagrams,
            arrivals,
            next_id,
            holds_relays,
            digest,
            packets,
        };
        Self(Arc::new(Mutex::new(state)))
    }

    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// The network as a new process on this machine sees it.
    pub fn for_process(&self, node: Node) -> SharedNet {
        self.lock().off.remove(&node);
        Arc::new(sockets::Sockets { network: self.clone(), node })
    }
}

impl State {
    pub fn link(&mut self, from: Node, to: Node) -> &mut Link {
        self.links.entry((from, to)).or_default()
    }

    /// Closes the sockets of a process that has ended. Without power, the other ends hear nothing of it.
    pub fn end_process(&mut self, node: Node, has_power: bool) {
        self.listeners.remove(&node);
        self.datagrams.remove(&node);
        if !has_power {
            self.off.insert(node);
        }
        for id in 0..self.ends.len() {
            let end = &mut self.ends[id];
            if end.node == node && has_power {
                self.close(id);
            } else if end.node == node {
                (end.is_closed, end.has_sent_end) = (true, true);
                end.sent.clear();
            }
        }
    }

    /// Resets the connections between the machines that `chosen` picks, with all that is on its way.
    pub fn reset(&mut self, chosen: impl Fn(Node, Node) -> bool) {
        for end in self.ends.iter_mut().filter(|end| chosen(end.node, end.peer) || chosen(end.peer, end.node)) {
            end.is_reset = true;
            end.sent.clear();
            end.waker.take().into_iter().for_each(Waker::wake);
        }
    }

    /// Stalls the open connections from one machine to another. New connections work.
    pub fn hold_streams(&mut self, from: Node, to: Node) {
        self.ends.iter_mut().filter(|end| (end.node, end.peer) == (from, to)).for_each(|end| end.is_held = true);
    }

    pub fn hold_publishes(&mut self, from: Node, to: Node) {
        self.link(from, to).holds_publishes = true;
    }

    /// Ends all cuts, and lets go of what is held.
    pub fn heal(&mut self) {
        self.links.values_mut().for_each(|link| (link.cuts, link.rejects, link.holds_publishes) = (0, false, false));
        self.ends.iter_mut().for_each(|end| end.is_held = false);
    }

    pub fn next_arrival(&self) -> Option<Duration> {
        self.arrivals.first_key_value().map(|((at, _), _)| *at)
    }

    /// Delivers what is due, and returns the machines that got something.
    pub fn deliver(&mut self) -> Vec<Node> {
        let (now, mut reached) = (self.time.now(), Vec::new());
        while let Some(next) = self.arrivals.first_entry().filter(|next| next.key().0 <= now) {
            reached.extend(match next.remove() {
                Arrival::Segment(from) => self.deliver_segment(from),
                Arrival::Datagram(from, to, bytes) => self.deliver_datagram(from, to, bytes),
            });
        }
        reached
    }

    fn deliver_datagram(&mut self, from: Node, to: Node, bytes: Vec<u8>) -> Option<Node> {
        self.passes(from, to).then(|| self.count(to, &bytes))?;
        self.datagrams.get_mut(&to)?.push((from, bytes));
        Some(to)
    }

    fn deliver_segment(&mut self, from: usize) -> Option<Node> {
        let (now, End { node, peer, .. }) = (self.time.now(), &self.ends[from]);
        let (node, peer, due) = (*node, *peer, self.ends[from].sent.front()?.0);
        if due > now || self.is_held(from) || !self.passes(node, peer) {
            self.arrives(if due > now { due } else { now + RESEND }, Arrival::Segment(from));
            return None;
        }
        let (_, segment) = self.ends[from].sent.pop_front()?;
        if let Some((next, _)) = self.ends[from].sent.front() {
            self.arrives(now.max(*next), Arrival::Segment(from));
        }
        self.count(peer, if let Segment::Data(bytes) = &segment { bytes } else { &[] });
        self.receive(from ^ 1, segment);
        Some(peer)
    }

    fn receive(&mut self, id: usize, segment: Segment) {
        let end = &mut self.ends[id];
        end.waker.take().into_iter().for_each(Waker::wake);
        match segment {
            Segment::Reset => {
                end.is_reset = true;
                end.sent.clear();
            }
            Segment::Open => {
                let is_rejected = self.links.get(&(end.peer, end.node)).is_some_and(|link| link.rejects);
                let listener = self.listeners.get_mut(&end.node).filter(|_| !is_rejected);
                end.is_closed = listener.is_none();
                let answer = listener.map(|listener| listener.push(id)).map_or(Segment::Reset, |()| Segment::Accepted);
                self.send(id, answer);
            }
            Segment::Accepted | Segment::Data(_) if end.is_closed => self.send(id, Segment::Reset),
            Segment::Accepted => end.is_accepted = true,
            Segment::Data(bytes) => end.received.extend_from_slice(&bytes),
            Segment::End => end.has_received_end = true,
        }
    }

    fn is_held(&self, id: usize) -> bool {
        let End { node, peer, is_held, purpose, .. } = self.ends[id];
        let holds_publishes = || self.links.get(&(node, peer)).is_some_and(|link| link.holds_publishes);
        is_held || purpose == Some(ALPN_RELAY) && self.holds_relays || purpose == Some(ALPN_DATA) && holds_publishes()
    }

    fn passes(&mut self, from: Node, to: Node) -> bool {
        let Link { cuts, loss, .. } = *self.link(from, to);
        cuts == 0 && !self.off.contains(&to) && !self.rng.percent(loss)
    }

    /// The packets are encrypted, so their last bytes depend on all of their content.
    fn count(&mut self, to: Node, bytes: &[u8]) {
        let head = self.time.now().as_micros() as u64 ^ u64::from(to) << 56 ^ (bytes.len() as u64) << 32;
        self.digest = hash(self.digest ^ head, &bytes[bytes.len().saturating_sub(8)..]);
        self.packets += 1;
    }

    fn arrival(&mut self, from: Node, to: Node) -> Duration {
        let Link { distance, jitter, .. } = *self.link(from, to);
        let varies = (distance / 4 + jitter).as_micros() as u64;
        self.time.now() + distance + self.rng.micros(100, 600 + varies)
    }

    fn arrives(&mut self, at: Duration, arrival: Arrival) {
        self.next_id += 1;
        self.arrivals.insert((at, self.next_id), arrival);
    }

    /// Returns the end that connects.
    fn open(&mut self, node: Node, peer: Node) -> usize {
        let id = self.ends.len();
        self.ends.extend([End::new(node, peer, false), End::new(peer, node, true)]);
        self.send(id, Segment::Open);
        id
    }

    fn send(&mut self, id: usize, segment: Segment) {
        let End { node, peer, is_reset: false, .. } = self.ends[id] else { return };
        if let (Segment::Data(hello), None) = (&segment, self.ends[id].purpose) {
            let is_named = |name: &&[u8]| hello.windows(name.len()).any(|bytes| bytes == *name);
            self.ends[id].purpose = Some([ALPN_DATA, ALPN_RELAY].into_iter().find(is_named).unwrap_or_default());
        }
        let at = self.arrival(node, peer);
        if self.ends[id].sent.is_empty() {
            self.arrives(at, Arrival::Segment(id));
        }
        self.ends[id].sent.push_back((at, segment));
    }

    fn shut_down(&mut self, id: usize) {
        if !std::mem::replace(&mut self.ends[id].has_sent_end, true) {
            self.send(id, Segment::End);
        }
    }

    fn close(&mut self, id: usize) {
        if !std::mem::replace(&mut self.ends[id].is_closed, true) {
            self.shut_down(id);
        }
    }
}

impl End {
    fn new(node: Node, peer: Node, is_closed: bool) -> Self {
        let (sent, received, is_accepted, has_sent_end, has_received_end, is_reset, waker) = Default::default();
        let (purpose, is_held) = Default::default();
        Self {
            node,
            peer,
            purpose,
            is_held,
            sent,
            received,
            is_accepted,
            has_sent_end,
            has_received_end,
            is_reset,
            is_closed,
            waker,
        }
    }
}

impl<T> Port<T> {
    fn push(&mut self, item: T) {
        self.waiting.push_back(item);
        self.waker.take().into_iter().for_each(Waker::wake);
    }
}
