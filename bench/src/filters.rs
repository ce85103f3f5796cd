//! A few clients subscribe to many filters. Measures the memory of a filter at their server, and at the other ones.

use super::options::BenchOptions;
use super::report::{Latency, Report, Timing};
use super::stream::Server;
use super::{BenchError, Credentials, idle, setup};

/// The default of `--clients`.
const CLIENTS: usize = 100;
/// The default of `--count`.
const FILTERS: usize = 100_000;
/// Filters in one SUBSCRIBE.
const TOGETHER: usize = 100;

/// Runs the scenario. All clients connect to the first server. The latency is that of one SUBSCRIBE.
pub(super) fn run(options: &BenchOptions) -> Result<Report, BenchError> {
    let server = Server::all(options)?.swap_remove(0);
    let clients = Credentials::load(options.credentials.as_deref())?.take(options.clients.unwrap_or(CLIENTS))?;
    let who: Vec<_> = clients.into_iter().map(|client| (server.clone(), client)).collect();
    let mut links = setup::connect_all(&who, options.version())?;
    let each = options.count.unwrap_or(FILTERS).div_ceil(links.len());
    let last = if options.wildcard { "/+" } else { "" };

    let before = idle::Memory::before(options)?;
    let (mut timing, mut latency) = (Timing::start(&options.pid)?, Latency::histogram());
    for (client, (link, _)) in links.iter_mut().enumerate() {
        let filters: Vec<String> = (0..each).map(|n| format!("cmd/dev-{client}-{n}{last}")).collect();
        for some in filters.chunks(TOGETHER) {
            Latency::time(&mut latency, || link.subscribe(some, options.quality()).and_then(|()| link.subscribed()))?;
        }
    }
    timing.stop((each * links.len()) as u64)?;
    let held = before.after(options, timing.count)?;
    let mut report = Report::new(options, timing, Latency::of(&latency));
    report.held = Some(held);
    links.into_iter().for_each(|(mut link, _)| link.leave());
    Ok(report)
}
