//! `--away`: publishes while the subscribers are away, and then lets them return. Both are timed.

use std::collections::VecDeque;
use std::time::Duration;

use mio::{Events, Token};
use rookery_base::clock::{Clock, SystemClock};

use super::Load;
use crate::BenchError;
use crate::conn::Conn;
use crate::options::BenchOptions;
use crate::report::{Report, Timing};
use crate::setup::Link;

/// The default of `--count`.
const MESSAGES: usize = 10_000;
/// How long the server may acknowledge nothing.
const PATIENCE: Duration = Duration::from_secs(30);

impl Load {
    /// The subscribers have left already. The latency is that of the acknowledgements.
    pub(super) fn run_away(&mut self, options: &BenchOptions) -> Result<Report, BenchError> {
        let each = options.count.unwrap_or(MESSAGES).div_ceil(self.publishers.len()) as u64;
        self.window = u64::MAX;
        for publisher in &mut self.publishers {
            (publisher.most, publisher.sent_at) = (each, Some(VecDeque::new()));
        }
        let queued = self.fill(each * self.publishers.len() as u64)?;
        let mut drained = Timing::start(&self.pids)?;
        self.drain(Self::bring_back)?;
        drained.stop(self.delivered)?;
        let mut report = self.report(options, queued);
        report.drained = Some(drained);
        Ok(report)
    }

    fn fill(&mut self, messages: u64) -> Result<Timing, BenchError> {
        let (mut timing, mut events) = (Timing::start(&self.pids)?, Events::with_capacity(1024));
        self.start = SystemClock.now();
        let mut progress = (0, self.start);
        while self.latency.len() < messages {
            self.turn(&mut events)?;
            let now = SystemClock.now();
            if self.latency.len() > progress.0 || self.publishers.iter().all(|publisher| publisher.unacked == 0) {
                progress = (self.latency.len(), now);
            } else if now.since(progress.1) > PATIENCE {
                return Err(BenchError::Silent(PATIENCE));
            }
        }
        timing.stop(messages)?;
        Ok(timing)
    }

    fn bring_back(&mut self) -> Result<(), BenchError> {
        let links = self.kept.iter().map(|(server, who)| Link::resume(server, who, self.version));
        for (at, mut link) in links.collect::<Result<Vec<_>, _>>()?.into_iter().enumerate() {
            self.failed += u64::from(!link.welcome()?.session_present);
            self.conns[at] = Conn::new(link, self.poll.registry(), Token(at))?;
            // Messages may have come with the CONNACK, and the socket would not report them.
            self.on_readable(at)?;
        }
        Ok(())
    }
}
