//! Gives new connections to the core. While many clients wait to connect, it [parks](crate::core::Core::park) those of
//! plain TCP first.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

use rookery_base::clock::Moment;

use super::parked::Probe;
use super::turns::Turns;
use crate::budgets::{FREE_BYTES, Payer};
use crate::core::{AuthRequest, Input, ParkedKey, Transport};
use crate::mqtt::codec::{Connect, Packet, ReasonCode, Sender, decode, split};
use crate::transport::Incoming;

/// One turn parks at most this many clients, and unparks at most as many, so that a storm does not delay other sockets.
const PER_TURN: usize = 32;

/// A connection from a listener, as in [`Mail::Adopt`](crate::Mail::Adopt).
pub(super) struct Arrival {
    pub incoming: Incoming,
    pub from: SocketAddr,
    pub server_name: Option<Arc<str>>,
    pub is_default: bool,
    pub proxy_certified: Option<Arc<str>>,
    pub transport: Transport,
    /// The time limit for its CONNECT counts from here.
    pub accepted: Moment,
    /// What was read from it so far.
    pub read: Box<[u8]>,
}

impl Arrival {
    fn credentials(&self) -> Option<AuthRequest> {
        let Connect { client_id, user_name, password, .. } = *lone_connect(&self.read)?;
        Some(AuthRequest {
            server_name: self.server_name.clone(),
            is_default: self.is_default,
            client_id,
            user_name,
            password,
            certificates: None,
            from: self.from,
            presence: None,
            proxy_certified: self.proxy_certified.clone(),
            is_http: false,
        })
    }
}

/// New connections that may be parked.
#[derive(Default)]
pub(super) struct Arrivals {
    due: VecDeque<(Arrival, Read)>,
    /// Those that had sent nothing at the first read. A CONNECT often comes just after the accept.
    silent: Vec<Arrival>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Read {
    First,
    Second,
}

impl Arrivals {
    /// The silent ones are read again.
    pub fn tick(&mut self) {
        self.due.extend(self.silent.drain(..).map(|arrival| (arrival, Read::Second)));
    }
}

/// `None` unless the bytes are one valid CONNECT.
fn lone_connect(bytes: &[u8]) -> Option<Box<Connect>> {
    let frame = split(bytes, FREE_BYTES).ok()?.filter(|frame| frame.total == bytes.len())?;
    match decode(None, Sender::Client, frame.first_byte, frame.body(bytes)) {
        Ok(Packet::Connect(connect)) => Some(connect),
        _ => None,
    }
}

impl Turns {
    pub(super) fn arrive(&mut self, arrival: Arrival) {
        if matches!(arrival.incoming, Incoming::Tcp(_)) && self.shared.core.borrow().parks() {
            self.arrivals.due.push_back((arrival, Read::First));
        } else {
            self.open(arrival, None);
        }
    }

    /// Whether [`Turns::serve_arrivals`] has something to do.
    pub(super) fn has_arrivals(&self) -> bool {
        !self.arrivals.due.is_empty() || self.parked.is_due() || self.shared.core.borrow().has_called()
    }

    pub(super) fn serve_arrivals(&mut self) {
        for _ in 0..PER_TURN {
            let Some((arrival, read)) = self.arrivals.due.pop_front() else { break };
            self.park_or_open(arrival, read);
        }
        if self.parked.is_due() {
            let keys = self.parked.next_to_probe();
            self.probe(&keys);
        }
        self.unpark_called();
    }

    /// Ends all connections, including those that the core does not know yet.
    pub(super) fn close_all(&mut self, reason: ReasonCode) {
        self.arrivals.tick();
        while let Some((arrival, _)) = self.arrivals.due.pop_front() {
            self.open(arrival, None);
        }
        self.shared.step(Input::CloseAll { reason });
    }

    fn park_or_open(&mut self, mut arrival: Arrival, read: Read) {
        if let Incoming::Tcp(socket) = &mut arrival.incoming {
            let buffer = &mut self.shared.buffer.get_mut()[..FREE_BYTES];
            let count = socket.read_parked(buffer);
            arrival.read = buffer[..count].into();
        }
        if arrival.read.is_empty() && read == Read::First {
            return self.arrivals.silent.push(arrival);
        }
        let services = &self.shared.config.services;
        let place = arrival.credentials().and_then(|request| services.bearer(&request)).and_then(|(broker, client)| {
            let key = self.shared.core.borrow_mut().park(self.shared.now(), broker, &client, services.view())?;
            Some((key, broker))
        });
        let Some((key, broker)) = place else { return self.open(arrival, None) };
        if let Some(charge) = arrival.incoming.charge() {
            charge.authenticate(Payer::Broker(broker));
        }
        self.parked.insert(key, arrival);
    }

    /// Closes the sockets of those that have hung up.
    fn probe(&mut self, keys: &[ParkedKey]) {
        let now = self.shared.now();
        for (key, probe) in self.parked.probe(keys) {
            match probe {
                Probe::SentMore => self.shared.core.get_mut().parked_has_sent_more(key),
                Probe::Left => {
                    self.parked.remove(key);
                    self.shared.core.get_mut().parked_has_left(now, key);
                }
            }
        }
    }

    fn unpark_called(&mut self) {
        let core = self.shared.core.get_mut();
        let called = Vec::from_iter(std::iter::from_fn(|| core.next_called()).take(PER_TURN));
        self.probe(&called);
        for key in called {
            if let Some(arrival) = self.parked.remove(key) {
                self.open(Arrival { accepted: self.shared.now(), ..arrival }, Some(key));
            }
        }
    }

    fn open(&mut self, arrival: Arrival, parked: Option<ParkedKey>) {
        let Arrival { mut incoming, from, server_name, is_default, proxy_certified, transport, accepted, read } =
            arrival;
        let core = self.shared.core.get_mut();
        if let Err(error) = incoming.attach() {
            parked.into_iter().for_each(|key| core.parked_has_left(accepted, key));
            return tracing::warn!(%error, "a new connection cannot be served");
        }
        let conn = core.open(accepted, from, server_name, transport);
        if is_default {
            core.named_by_default(conn);
        }
        if let Some(name) = proxy_certified {
            core.certified_by_proxy(conn, name);
        }
        if let Some(certificates) = incoming.certificates() {
            core.certified(conn, certificates);
        }
        if let Some(key) = parked {
            core.unpark(key, conn);
        }
        if !read.is_empty() {
            // If that evicts the connection, its next read fails.
            let _ = incoming.charge().map(|charge| charge.received(read.len()));
            self.shared.step(Input::Read { conn, bytes: &read });
            self.shared.core.get_mut().end_unparking(conn);
        }
        self.adopt(conn, incoming);
    }
}
