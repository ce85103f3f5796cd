//! Clients that connect and disconnect all the time, each in its own thread with a blocking socket. That needs the
//! fewest system calls, and only the server's cost matters.

use std::time::Duration;

use hdrhistogram::Histogram;
use rookery_base::clock::{Clock, Moment, SystemClock};
use rookery_broker::mqtt::codec::{Disconnect, Packet, ReasonCode};

use super::credentials::Fresh;
use super::options::BenchOptions;
use super::report::{Latency, Report, Timing};
use super::setup::Link;
use super::stream::Server;
use super::{BenchError, Credential, Credentials};

/// The default of `--clients`.
const CLIENTS: usize = 50;

/// The measured time. Only what ends within it is counted.
#[derive(Clone, Copy)]
pub(super) struct Span {
    pub(super) from: Moment,
    pub(super) to: Moment,
}

impl Span {
    /// The measured time of a run that begins now.
    pub(super) fn of(options: &BenchOptions) -> Self {
        let from = SystemClock.now() + Duration::from_secs_f64(options.warmup);
        Self { from, to: from + Duration::from_secs_f64(options.seconds) }
    }

    pub(super) fn contains(self, moment: Moment) -> bool {
        self.from <= moment && moment < self.to
    }
}

/// The client of a thread's connections.
enum Who<'a> {
    /// The same client for each connection.
    Always(Credential),
    /// For each connection a client that has not connected yet.
    Next(&'a Fresh),
}

impl Who<'_> {
    fn connects(&self) -> Result<Credential, BenchError> {
        match self {
            Self::Always(one) => Ok(one.clone()),
            Self::Next(fresh) => fresh.next(),
        }
    }
}

/// Runs the scenario.
pub(super) fn run(options: &BenchOptions) -> Result<Report, BenchError> {
    let servers = Server::all(options)?;
    let credentials = Credentials::load(options.credentials.as_deref())?;
    let count = options.clients.unwrap_or(CLIENTS);
    let fresh = Fresh::from(credentials.clone());
    let clients: Vec<Who<'_>> = match options.fresh {
        true => (0..count).map(|_| Who::Next(&fresh)).collect(),
        false => credentials.take(count)?.into_iter().map(Who::Always).collect(),
    };
    let span = Span::of(options);
    let (timing, histograms) = std::thread::scope(|scope| {
        let servers = &servers;
        let threads: Vec<_> = clients
            .into_iter()
            .enumerate()
            .map(|(at, who)| scope.spawn(move || connect_until(span, &servers[at % servers.len()], &who, options)))
            .collect();
        let timing = measure(span, &options.pid);
        let done: Result<Vec<_>, _> = threads.into_iter().map(join).collect();
        Ok::<_, BenchError>((timing?, done?))
    })?;
    let mut timing = timing;
    let mut all = Latency::histogram();
    for histogram in &histograms {
        all += histogram;
    }
    timing.count = all.len();
    Ok(Report::new(options, timing, Latency::of(&all)))
}

/// Waits for the measured time, and reads the CPU times at its start and end.
pub(super) fn measure(span: Span, pids: &[u32]) -> Result<Timing, BenchError> {
    std::thread::sleep(span.from.since(SystemClock.now()));
    let mut timing = Timing::start(pids)?;
    std::thread::sleep(span.to.since(SystemClock.now()));
    timing.stop(0)?;
    Ok(timing)
}

/// The result of a thread. If it panicked, this panics too.
pub(super) fn join<T>(thread: std::thread::ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn connect_until(
    span: Span,
    server: &Server,
    who: &Who<'_>,
    options: &BenchOptions,
) -> Result<Histogram<u64>, BenchError> {
    let mut histogram = Latency::histogram();
    while SystemClock.now() < span.to {
        let who = who.connects()?;
        let began = SystemClock.now();
        let mut link = Link::open(server, &who, options.version())?;
        link.welcome()?;
        let now = SystemClock.now();
        if span.contains(now) {
            histogram.saturating_record(now.since(began).as_micros() as u64);
        }
        let end = Packet::Disconnect(Disconnect::new(ReasonCode::NORMAL_DISCONNECTION));
        link.send(&end).map_err(|_| link.closed(None))?;
        link.await_close();
    }
    Ok(histogram)
}
