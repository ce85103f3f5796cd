//! Clients that connect, subscribe to a topic of their own, and stay silent. Measures the server's memory for each of
//! them.

use std::io::ErrorKind;
use std::time::Duration;

use rookery_base::clock::{Clock, SystemClock};

use super::options::BenchOptions;
use super::process::memory;
use super::report::{Held, Latency, Report, Timing};
use super::setup::{self, Link};
use super::stream::Server;
use super::{BenchError, Credentials};

/// The default of `--clients`.
const CLIENTS: usize = 5_000;

/// The memory of the server's processes before a run.
pub(super) struct Memory(Vec<u64>);

impl Memory {
    pub(super) fn before(options: &BenchOptions) -> Result<Self, BenchError> {
        memory(&options.pid).map(Self)
    }

    /// Waits for `--seconds`, and measures again. The run has made `count` connections, filters or sessions.
    pub(super) fn after(self, options: &BenchOptions, count: u64) -> Result<Held, BenchError> {
        std::thread::sleep(Duration::from_secs_f64(options.seconds));
        Ok(Held { count, before: self.0, after: memory(&options.pid)? })
    }
}

/// Runs the scenario. The latency is that of connecting and subscribing, for each group of clients that does it at the
/// same time.
pub(super) fn run(options: &BenchOptions) -> Result<Report, BenchError> {
    let servers = Server::all(options)?;
    let clients = Credentials::load(options.credentials.as_deref())?.take(options.clients.unwrap_or(CLIENTS))?;
    let who: Vec<_> = servers.iter().cloned().cycle().zip(clients).collect();
    let topic = |n: usize| vec![format!("bench/{}/{n}", std::process::id())];
    let topics: Vec<_> = (0..who.len()).map(topic).collect();
    let topics: Vec<_> = topics.iter().map(Vec::as_slice).collect();

    let before = Memory::before(options)?;
    let mut timing = Timing::start(&options.pid)?;
    let mut latency = Latency::histogram();
    let mut links = Vec::with_capacity(who.len());
    for (who, topics) in who.chunks(options.together).zip(topics.chunks(options.together)) {
        let began = SystemClock.now();
        let mut batch = setup::connect_all(who, options.version())?;
        setup::subscribe_all(&mut batch, topics, options.quality())?;
        latency.saturating_record_n(SystemClock.now().since(began).as_micros() as u64, batch.len() as u64);
        links.extend(batch.into_iter().map(|(link, _)| link));
    }
    timing.stop(links.len() as u64)?;
    let held = before.after(options, links.len() as u64)?;

    let mut report = Report::new(options, timing, Latency::of(&latency));
    report.held = Some(held);
    report.failed = links.iter().filter(|link| !is_open(link)).count() as u64;
    links.iter_mut().for_each(Link::leave);
    Ok(report)
}

/// Whether the connection is open and the server sent nothing.
fn is_open(link: &Link) -> bool {
    let silent = |error: std::io::Error| error.kind() == ErrorKind::WouldBlock;
    link.stream.tcp().set_nonblocking(true).is_ok() && link.stream.tcp().peek(&mut [0]).is_err_and(silent)
}
