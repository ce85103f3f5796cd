//! Where clients connect: MQTT over TCP, TLS, WebSocket and WebSocket over TLS.
//!
//! Connections are accepted, and their handshakes performed, on separate threads (R18). Then the socket moves once, to
//! the worker with the fewest connections.

mod accept;
mod bind;
pub mod budget;
mod handshake;
mod hello_queue;
mod lost;
mod naming;
pub mod pem;
pub mod proxy;
mod records;
pub mod reload;
mod reroute;
mod schedule;
mod stats;
pub mod tls;
pub mod upgrade;
mod visit;
mod waiting;
pub mod websocket;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::ids::BrokerId;
use rookery_base::limits::CONNECT_DEADLINE;
use rookery_broker::budgets::{Budgets, HTTP_BYTES, SOCKET_BYTES, TLS_BYTES};
use rookery_broker::core::Transport;
use rookery_broker::{Mail, Mailbox, Seats, Tally};
use rookery_config::{CONNECTION_BYTES, LimitsConfig, ListenersConfig, Network, TLS_CONNECTION_BYTES, why_not};
use tokio::io::unix::AsyncFd;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;

use self::accept::Listener;
pub use self::reroute::{Reroutable, Rerouted, Rerouter};
pub use self::stats::{Failure, ListenerStats, Refusal};
use self::tls::ClientTls;
pub use self::visit::{Visit, Visits};

/// Most handshakes in progress at one listener; it accepts no more until one ends. Each needs about 20 KB for TLS. One
/// that makes no progress ends after [`Bounds::deadline`].
pub const MAX_HANDSHAKES: usize = 4096;

/// Most handshakes in progress from one source address (IPv6: from one /64), at all listeners. So one address cannot
/// use up a listener's handshakes. More are closed at once and counted.
pub const MAX_HANDSHAKES_PER_ADDRESS: usize = 1024;

const _: () = assert!(2 * MAX_HANDSHAKES_PER_ADDRESS < MAX_HANDSHAKES);

/// Limits for the connections of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Connections at all listeners together, handshakes included; more are closed at once and counted.
    pub connections: usize,
    /// Memory for those connections while they are idle.
    pub connection_memory: usize,
    /// Connections from one source address (IPv6: from one /64).
    pub per_address: usize,
    /// Handshakes in progress at one listener.
    pub handshakes: usize,
    /// Handshakes in progress from one source address, at all listeners.
    pub handshakes_per_address: usize,
    /// Memory for the clients that wait for a TLS handshake at one listener.
    pub waiting_bytes: usize,
    /// Longest time from accept to the end of all handshakes: PROXY protocol, TLS and WebSocket together.
    pub deadline: Duration,
}

impl Bounds {
    /// The limits in the settings, and the constants of this file. A listener's handshakes take at most half of the
    /// memory for connections without a credential, and its waiting clients a quarter: a storm must not evict them.
    pub fn of(limits: &LimitsConfig) -> Self {
        let handshakes = MAX_HANDSHAKES.min(limits.unauthenticated / 2 / TLS_BYTES);
        let handshakes_per_address = handshakes * MAX_HANDSHAKES_PER_ADDRESS / MAX_HANDSHAKES;
        let per_address = limits.connections_per_address;
        let waiting_bytes = limits.unauthenticated / 4;
        let connection_memory = limits.connection_memory.unwrap_or(usize::MAX);
        Self {
            connection_memory,
            per_address,
            handshakes,
            handshakes_per_address,
            waiting_bytes,
            ..Self::new(limits.connections)
        }
    }

    /// A limit of `connections`, which a single address may use up, and the constants of this file.
    pub fn new(connections: usize) -> Self {
        Self {
            connections,
            connection_memory: usize::MAX,
            per_address: connections,
            handshakes: MAX_HANDSHAKES,
            handshakes_per_address: MAX_HANDSHAKES_PER_ADDRESS,
            waiting_bytes: usize::MAX,
            deadline: CONNECT_DEADLINE,
        }
    }
}

/// The workers that get the connections.
pub trait Workers: Send + Sync + 'static {
    /// How many there are. This never changes.
    fn count(&self) -> usize;
    /// Posts mail to one of them.
    fn post(&self, worker: usize, mail: Vec<Mail>);
    /// Takes note of a connection that none of them gets.
    fn refused(&self, _refusal: crate::refusals::Refusal) {}
    /// Whether a broker has the custom domain `name`, which is in lower case.
    fn is_custom_domain(&self, _name: &str) -> bool {
        false
    }
    /// The broker with this host name.
    fn broker_named(&self, _name: &str) -> Option<BrokerId> {
        None
    }
    /// The cluster's broker, if it has just one.
    fn only_broker(&self) -> Option<BrokerId> {
        None
    }
    /// See [`Mailbox::is_backlogged`]. One worker is enough.
    fn is_backlogged(&self, broker: BrokerId) -> bool;
    /// See [`Mailbox::is_impatient`]. One worker is enough.
    fn is_impatient(&self, broker: BrokerId) -> bool;
}

impl Workers for Vec<Arc<Mailbox>> {
    fn count(&self) -> usize {
        self.len()
    }

    fn post(&self, worker: usize, mail: Vec<Mail>) {
        self[worker].post_all(mail);
    }

    fn is_backlogged(&self, broker: BrokerId) -> bool {
        self.iter().any(|worker| worker.is_backlogged(broker))
    }

    fn is_impatient(&self, broker: BrokerId) -> bool {
        self.iter().any(|worker| worker.is_impatient(broker))
    }
}

/// The listeners of a node. Dropping them stops accepting.
#[derive(Debug)]
pub struct Listeners {
    open: Vec<Open>,
    stats: Counters,
    seats: Arc<Seats>,
}

#[derive(Debug)]
struct Open {
    transport: Transport,
    address: SocketAddr,
    task: AbortHandle,
}

/// The counters of a node's listeners, by kind. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Counters(BTreeMap<Transport, Arc<Mutex<ListenerStats>>>);

impl Counters {
    /// The present values, each with the setting that opens the listener.
    pub fn read(&self) -> Vec<(&'static str, ListenerStats)> {
        self.0.iter().map(|(transport, stats)| (setting(*transport), stats.lock().clone())).collect()
    }
}

impl Listeners {
    /// Opens the listeners in `config` and passes connections to the workers behind `mailboxes`. `tls` has the
    /// certificates; the certificate files in `config` are ignored.
    ///
    /// # Errors
    /// An address cannot be opened, or a listener needs `tls` and there is none. The error names the setting and the
    /// address. Nothing was started.
    pub fn start(
        config: &ListenersConfig,
        bounds: Bounds,
        tls: Option<Arc<ClientTls>>,
        mailboxes: Vec<Arc<Mailbox>>,
        threads: &Handle,
    ) -> io::Result<Self> {
        Self::start_with(config, bounds, tls, Arc::new(mailboxes), None, &Budgets::unlimited(), threads)
    }

    /// As [`Listeners::start`]. Connections that ask for a path of hubs or of `listeners.serve_http` go to `visits`.
    /// All connections take their memory from `budgets`.
    ///
    /// # Errors
    /// The same.
    pub fn start_with(
        config: &ListenersConfig,
        bounds: Bounds,
        tls: Option<Arc<ClientTls>>,
        workers: Arc<dyn Workers>,
        visits: Option<Visits>,
        budgets: &Arc<Budgets>,
        threads: &Handle,
    ) -> io::Result<Self> {
        let seats = Seats::new(workers.count(), bounds.connections, bounds.per_address, bounds.connection_memory);
        let handshakes = Tally::new(bounds.handshakes_per_address);
        let proxies: Arc<[Network]> = config.proxy_from.clone().into();
        let mut stats = Counters::default();
        let http_paths = match visits {
            Some(_) if config.serves_http => [upgrade::HUB_PATHS, upgrade::HTTP_PATHS].concat(),
            Some(_) => upgrade::HUB_PATHS.to_vec(),
            None => Vec::new(),
        };
        let _entered = threads.enter();
        let mut listeners = Vec::new();
        for (transport, address) in wanted(config) {
            listeners.push(Listener {
                transport,
                socket: listen(transport, address, tls.is_some())?,
                tls: tls.clone(),
                proxies: config.proxy.contains(&address).then(|| proxies.clone()),
                default_broker: config.default_broker(address).map(Arc::from),
                bounds,
                seats: seats.clone(),
                handshakes: handshakes.clone(),
                workers: workers.clone(),
                visits: visits.clone(),
                http_paths: http_paths.clone(),
                budgets: budgets.clone(),
                stats: stats.0.entry(transport).or_default().clone(),
            });
        }
        let open = listeners.into_iter().map(|listener| Open::start(listener, threads)).collect::<io::Result<_>>()?;
        Ok(Self { open, stats, seats })
    }

    /// The addresses of the listeners by kind, in the order of the settings. A port 0 in the settings is a real port
    /// here.
    pub fn local_addrs(&self) -> BTreeMap<Transport, Vec<SocketAddr>> {
        let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
        self.open.iter().for_each(|open| all.entry(open.transport).or_default().push(open.address));
        all
    }

    /// The counters of the listeners, by kind.
    pub fn stats(&self) -> BTreeMap<Transport, ListenerStats> {
        self.stats.0.iter().map(|(transport, stats)| (*transport, stats.lock().clone())).collect()
    }

    /// The counters, to be read later.
    pub fn counters(&self) -> Counters {
        self.stats.clone()
    }

    /// The number of open connections, handshakes included.
    pub fn connections(&self) -> usize {
        self.seats.taken()
    }

    /// Closes the listening sockets and ends handshakes in progress. Connections that workers have stay open.
    pub fn stop_accepting(&self) {
        self.open.iter().for_each(|open| open.task.abort());
    }
}

impl Drop for Listeners {
    fn drop(&mut self) {
        self.stop_accepting();
    }
}

impl Open {
    fn start(listener: Listener, threads: &Handle) -> io::Result<Self> {
        let (transport, address, proxy) =
            (listener.transport, listener.socket.get_ref().local_addr()?, listener.proxies.is_some());
        tracing::info!(listener = setting(transport), %address, proxy, "listening");
        let task = threads.spawn(listener.run()).abort_handle();
        Ok(Self { transport, address, task })
    }
}

fn wanted(config: &ListenersConfig) -> impl Iterator<Item = (Transport, SocketAddr)> {
    let all = [
        (Transport::Tcp, &config.mqtt),
        (Transport::Tls, &config.mqtts),
        (Transport::Ws, &config.ws),
        (Transport::Wss, &config.wss),
    ];
    all.into_iter().flat_map(|(transport, addresses)| addresses.iter().map(move |address| (transport, *address)))
}

fn listen(transport: Transport, address: SocketAddr, has_tls: bool) -> io::Result<AsyncFd<TcpListener>> {
    let name = setting(transport);
    if matches!(transport, Transport::Tls | Transport::Wss) && !has_tls {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("{name} needs a certificate")));
    }
    bind::listen(address).map_err(|error| {
        let why = why_not(address, &error);
        io::Error::new(error.kind(), format!("cannot listen on {address} ({name}): {why}"))
    })
}

/// What a connection of this kind takes before anything is read, bytes.
fn bytes_of(transport: Transport) -> usize {
    match transport {
        Transport::Tcp | Transport::Http => SOCKET_BYTES,
        Transport::Tls => SOCKET_BYTES + TLS_BYTES,
        Transport::Ws => SOCKET_BYTES + HTTP_BYTES,
        Transport::Wss => SOCKET_BYTES + TLS_BYTES + HTTP_BYTES,
    }
}

/// What an idle connection of this kind takes, bytes.
fn idle_bytes_of(transport: Transport) -> usize {
    match transport {
        Transport::Tcp | Transport::Http | Transport::Ws => CONNECTION_BYTES,
        Transport::Tls | Transport::Wss => CONNECTION_BYTES + TLS_CONNECTION_BYTES,
    }
}

/// The setting that opens this kind of listener.
fn setting(transport: Transport) -> &'static str {
    match transport {
        Transport::Tcp => "listeners.mqtt",
        Transport::Tls => "listeners.mqtts",
        Transport::Ws => "listeners.ws",
        Transport::Wss => "listeners.wss",
        Transport::Http => "api.rest",
    }
}
