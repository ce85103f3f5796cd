//! The steps of a connection from its accept to its worker.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::Mutex;
use rookery_broker::budgets::Budgets;
use rookery_broker::core::{Applicant, Attempt, Transport};
use rookery_broker::transport::Movable;
use rookery_broker::{Counted, Mail, Seats, Source, Tally};
use rookery_config::{HUB_CONNECTION_BYTES, Network};
use tokio::io::unix::AsyncFd;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout, timeout_at};

use super::handshake::{Arrived, Shaken, hello, shake, shake_again};
use super::lost::Lost;
use super::naming::Names;
use super::proxy::read_header;
use super::records::Hello;
use super::tls::ClientTls;
use super::{Bounds, Failure, ListenerStats, Refusal, Visit, Visits, Workers, bind, bytes_of, idle_bytes_of, setting};
use crate::refusals;

/// Most connections that are accepted at once and posted together before other tasks run.
const BATCH: usize = 16;

/// One listener.
pub(super) struct Listener {
    pub transport: Transport,
    pub socket: AsyncFd<TcpListener>,
    pub tls: Option<Arc<ClientTls>>,
    /// The networks that proxies with the PROXY protocol connect from. `None`: clients connect directly.
    pub proxies: Option<Arc<[Network]>>,
    /// The host name of its default broker.
    pub default_broker: Option<Arc<str>>,
    pub bounds: Bounds,
    pub seats: Arc<Seats>,
    /// Handshakes in progress at all listeners, by source address.
    pub handshakes: Arc<Tally>,
    pub workers: Arc<dyn Workers>,
    pub visits: Option<Visits>,
    /// What the paths for `visits` begin with.
    pub http_paths: Vec<&'static str>,
    pub budgets: Arc<Budgets>,
    pub stats: Arc<Mutex<ListenerStats>>,
}

/// A connection between accept and its worker.
pub(super) struct Accepted {
    pub socket: Movable,
    pub from: SocketAddr,
    worker: usize,
    /// Counts the handshake for its source address. `None` until a proxy has told the client's address.
    pub handshake: Option<Counted>,
}

/// A connection whose PROXY header and ClientHello are read, as far as its listener has them.
pub(super) struct Greeted {
    pub accepted: Accepted,
    pub caller: Caller,
    pub hello: Hello,
    /// How much of its deadline the client has used.
    spent: Duration,
}

/// A reused HTTP connection, handed back to the listener because its next request needs a different handler.
pub(super) struct Returned {
    visit: Visit,
    caller: Caller,
    worker: usize,
}

/// What is known of a connection's client. The handshakes add to it.
pub(super) struct Caller {
    from: SocketAddr,
    pub names: Names,
    /// See [`super::proxy::Proxied::certified`].
    certified: Option<Arc<str>>,
    /// Whether the connection was handed over before.
    is_counted: bool,
}

impl Listener {
    /// Waits for connections and returns at least one. Their sockets are not registered with this runtime, because most
    /// go to a worker at once.
    pub async fn next(&self) -> io::Result<Vec<(TcpStream, SocketAddr)>> {
        loop {
            let mut readable = self.socket.readable().await?;
            let mut all = Vec::new();
            while all.len() < BATCH {
                match readable.try_io(|listener| bind::accept(listener.get_ref())) {
                    Ok(Ok(accepted)) => all.push(accepted),
                    // If the error is permanent, the next call gets it again.
                    Ok(Err(_)) if !all.is_empty() => break,
                    Ok(Err(error)) => return Err(error),
                    Err(_would_block) => break,
                }
            }
            if !all.is_empty() {
                return Ok(all);
            }
        }
    }

    /// Whether it reads from new connections itself. Otherwise they go to their workers at once.
    pub fn greets(&self) -> bool {
        self.transport != Transport::Tcp || self.proxies.is_some()
    }

    /// Assigns new connections to workers. Returns those that need a handshake first.
    pub fn assign(&self, all: Vec<(TcpStream, SocketAddr)>) -> Vec<Accepted> {
        self.stats.lock().accepted += all.len() as u64;
        let mut pending = Vec::new();
        let mut mail: BTreeMap<usize, Vec<Mail>> = BTreeMap::new();
        for (socket, from) in all {
            let from = SocketAddr::new(from.ip().to_canonical(), from.port());
            match self.admit(socket, from) {
                Ok(accepted) if self.greets() => pending.push(accepted),
                Ok(Accepted { socket, worker, .. }) => {
                    let adopt = self.adopt(Arrived::tcp(socket), &self.caller(from), Duration::ZERO);
                    mail.entry(worker).or_default().extend(adopt);
                }
                Err(lost) => self.count(&lost, &self.caller(from)),
            }
        }
        mail.into_iter().for_each(|(worker, mail)| self.workers.post(worker, mail));
        pending
    }

    fn caller(&self, from: SocketAddr) -> Caller {
        Caller {
            from,
            names: Names {
                default: self.default_broker.clone(),
                own: None,
                proxied: None,
                workers: self.workers.clone(),
            },
            certified: None,
            is_counted: false,
        }
    }

    fn admit(&self, socket: TcpStream, from: SocketAddr) -> Result<Accepted, Lost> {
        if self.proxies.as_ref().is_some_and(|known| !known.iter().any(|network| network.contains(from.ip()))) {
            return Err(Refusal::ProxySource.into());
        }
        let mut seat = self.seats.take().ok_or(Refusal::Connections)?;
        if !seat.hold(idle_bytes_of(self.transport)) {
            return Err(Refusal::Memory.into());
        }
        let worker = seat.worker();
        let charge = self.budgets.unauthenticated(bytes_of(self.transport));
        let accepted = Accepted { worker, socket: Movable::parked(socket, seat, charge), from, handshake: None };
        if self.proxies.is_some() { Ok(accepted) } else { self.count_source(accepted) }
    }

    /// Counts the connection for its client's address.
    fn count_source(&self, accepted: Accepted) -> Result<Accepted, Lost> {
        let Accepted { mut socket, from, worker, .. } = accepted;
        if !socket.settle(Source::of(from.ip())) {
            return Err(Refusal::Address.into());
        }
        // Plain MQTT has no handshake.
        let handshake = match self.transport {
            Transport::Tcp => None,
            _ => Some(self.count_handshake(from)?),
        };
        Ok(Accepted { socket, from, worker, handshake })
    }

    pub fn count_handshake(&self, from: SocketAddr) -> Result<Counted, Refusal> {
        self.handshakes.count(Source::of(from.ip())).ok_or(Refusal::Handshakes)
    }

    /// Reads what tells the client's address and broker. `None` if the connection is lost.
    pub async fn greet(&self, accepted: Accepted) -> Option<Greeted> {
        let mut caller = self.caller(accepted.from);
        let read = self.in_time(Duration::ZERO, self.read_greeting(accepted, &mut caller)).await;
        let ((accepted, hello), spent) = read.inspect_err(|lost| self.count(lost, &caller)).ok()?;
        Some(Greeted { accepted, caller, hello, spent })
    }

    async fn read_greeting(&self, mut accepted: Accepted, caller: &mut Caller) -> Result<(Accepted, Hello), Lost> {
        if self.proxies.is_some() {
            accepted.socket.attach().map_err(|_| Failure::Gone)?;
            let proxied = read_header(&mut accepted.socket).await?;
            accepted.from = proxied.from.unwrap_or(accepted.from);
            (caller.from, caller.names.proxied) = (accepted.from, proxied.server_name);
            caller.certified = proxied.certified;
            accepted = self.count_source(accepted)?;
        }
        let hello = hello(self.transport, &mut accepted.socket, &mut caller.names).await?;
        Ok((accepted, hello))
    }

    /// Performs the handshakes of a connection and posts it to its worker. Returns whether its client has hung up.
    pub async fn receive(&self, greeted: Greeted, returns: &mpsc::Sender<Returned>) -> bool {
        let Greeted { accepted: Accepted { socket, worker, handshake, .. }, mut caller, hello, spent } = greeted;
        let shaking = shake(self.transport, socket, hello, self.tls.as_deref(), &self.http_paths, &mut caller.names);
        let shaken = self.in_time(spent, shaking).await;
        drop(handshake);
        let has_hung_up = matches!(shaken, Err(Lost::Failed(Failure::Gone)));
        match shaken {
            Ok((shaken, spent)) => self.hand_over(shaken, caller, worker, spent, returns),
            Err(lost) => self.count(&lost, &caller),
        }
        has_hung_up
    }

    /// Runs `step` within the deadline, of which some time is `spent`. Also returns how much is spent afterwards.
    fn in_time<T>(
        &self,
        spent: Duration,
        step: impl Future<Output = Result<T, Lost>>,
    ) -> impl Future<Output = Result<(T, Duration), Lost>> {
        let left = self.bounds.deadline.saturating_sub(spent);
        let deadline = sleep(left).deadline();
        timeout_at(deadline, step)
            .map(move |done| Ok((done.map_err(|_| Failure::Timeout)??, spent + (deadline - left).elapsed())))
    }

    pub async fn reroute(&self, Returned { visit, mut caller, worker }: Returned, returns: &mpsc::Sender<Returned>) {
        let charge = self.budgets.unauthenticated(bytes_of(self.transport));
        let shaken =
            timeout(self.bounds.deadline, shake_again(visit, charge, &self.http_paths, &mut caller.names)).await;
        match shaken.unwrap_or(Err(Failure::Timeout.into())) {
            Ok(shaken) => self.hand_over(shaken, caller, worker, Duration::ZERO, returns),
            Err(lost) => self.count(&lost, &caller),
        }
    }

    fn hand_over(
        &self,
        shaken: Shaken,
        caller: Caller,
        worker: usize,
        spent: Duration,
        returns: &mpsc::Sender<Returned>,
    ) {
        match shaken {
            Shaken::Mqtt(arrived) => self.workers.post(worker, Vec::from_iter(self.adopt(arrived, &caller, spent))),
            Shaken::Http(mut visit) => {
                if visit.is_for_hub() && !visit.socket().hold(idle_bytes_of(self.transport) + HUB_CONNECTION_BYTES) {
                    return self.count(&Refusal::Memory.into(), &caller);
                }
                self.stats.lock().handed_over += u64::from(!caller.is_counted);
                let from = caller.from;
                let caller = Caller { is_counted: true, ..caller };
                let returns = returns.clone();
                // If the listener is full or has stopped, the connection closes.
                visit.on_return = Some(Box::new(move |visit| _ = returns.try_send(Returned { visit, caller, worker })));
                if let Some(visits) = &self.visits {
                    visits(visit, from);
                }
            }
        }
    }

    /// The mail with which the worker gets the connection.
    fn adopt(&self, arrived: Arrived, caller: &Caller, spent: Duration) -> Option<Mail> {
        let Arrived { mut incoming, resumed } = arrived;
        if incoming.park().is_err() {
            self.count(&Failure::Gone.into(), caller);
            return None;
        }
        if !caller.is_counted {
            let mut stats = self.stats.lock();
            stats.handed_over += 1;
            stats.resumed += u64::from(resumed);
        }
        let (from, server_name, is_default) = (caller.from, caller.names.chosen(), caller.names.is_default());
        Some(Mail::Adopt {
            incoming,
            from,
            server_name,
            is_default,
            proxy_certified: caller.certified.clone(),
            transport: self.transport,
            spent,
        })
    }

    pub fn count(&self, lost: &Lost, Caller { from, names, .. }: &Caller) {
        match lost {
            Lost::Refused(refusal) => *self.stats.lock().refused.entry(*refusal).or_default() += 1,
            Lost::Failed(failure) => *self.stats.lock().handshake_failures.entry(*failure).or_default() += 1,
            Lost::Tls(_) => *self.stats.lock().handshake_failures.entry(Failure::Tls).or_default() += 1,
        }
        let Some((kind, why)) = lost.explained() else { return };
        let detail = names.own.as_deref().unwrap_or(setting(self.transport)).to_owned();
        // The client might have named another broker than the default one by its credential.
        let server_name = names.chosen().filter(|_| !names.is_default());
        let who = Applicant { from: *from, server_name, broker: None, client: String::new() };
        self.workers.refused(refusals::Refusal { who, attempt: Attempt::Handshake, kind, why, detail, times: 1 });
    }

    /// Counts an accept error. Returns whether to pause.
    pub fn accept_failed(&self, error: &io::Error) -> bool {
        self.stats.lock().accept_errors += 1;
        // Only this connection failed; the next one may be waiting already.
        if matches!(error.kind(), io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset) {
            return false;
        }
        tracing::warn!(listener = setting(self.transport), %error, "cannot accept a connection");
        true
    }
}
