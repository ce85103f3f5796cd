//! Sums up log lines that repeat, see [`Conditions`]. Every log line of Rookery's own crates passes here, so no other
//! code has to count its lines.

use std::fmt::{Debug, Write as _};
use std::io;

use parking_lot::{Condvar, Mutex};
use rookery_base::clock::{Clock as _, SystemClock};
use rookery_base::conditions::{Callsite, Conditions, ENDED, Severity, Summary};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// The target of the summaries.
pub(super) const TARGET: &str = "rookery::log";
/// Targets of Rookery's own crates begin with this. Lines of libraries are never summed up: whoever turns them on wants
/// all.
const OWN: &str = "rookery";
/// Fields that name what a line is about. Lines that differ only in other fields count as repetitions.
const ABOUT: [&str; 14] = [
    "peer",
    "name",
    "node",
    "incarnation",
    "to",
    "group",
    "worker",
    "listener",
    "address",
    "broker",
    "client",
    "client_id",
    "file",
    "refusal",
];

/// The repeated lines of this process.
pub(super) struct Repeats {
    conditions: Mutex<Conditions>,
    /// Notified when a summary may become due.
    news: Condvar,
}

impl Repeats {
    pub(super) const fn new() -> Self {
        Self { conditions: Mutex::new(Conditions::new()), news: Condvar::new() }
    }

    /// Starts the thread that writes the summaries.
    pub(super) fn start(&'static self) -> io::Result<()> {
        std::thread::Builder::new().name("log-repeats".into()).spawn(|| self.sum_up()).map(drop)
    }

    fn sum_up(&self) {
        let mut conditions = self.conditions.lock();
        loop {
            match conditions.next() {
                None => self.news.wait(&mut conditions),
                Some(next) => drop(self.news.wait_for(&mut conditions, next.since(SystemClock.now()))),
            }
            let due = conditions.due(SystemClock.now());
            // The summaries pass through this layer too, so the lock must be free.
            parking_lot::MutexGuard::unlocked(&mut conditions, || due.iter().for_each(write));
        }
    }

    /// Writes the remaining summaries when the process ends.
    pub(super) fn end(&self) {
        let rest = self.conditions.lock().rest(SystemClock.now());
        rest.iter().for_each(write);
    }

    /// Whether to write a line now.
    fn passes(&self, line: &Event<'_>) -> bool {
        let about = line.metadata();
        let Some(severity) = severity(about) else { return true };
        let mut said = Said::default();
        line.record(&mut said);
        let Said { about: thing, message, fields } = said;
        let module = about.module_path().unwrap_or_default();
        let mut conditions = self.conditions.lock();
        if about.target() == ENDED {
            return conditions.ended(module, &thing);
        }
        let callsite = Callsite { at: about.name(), module };
        let written = conditions.happened(SystemClock.now(), callsite, severity, thing, message + &fields);
        drop(conditions);
        if written {
            self.news.notify_one();
        }
        written
    }
}

/// How important a line is; `None` for lines that are never summed up.
fn severity(line: &Metadata<'_>) -> Option<Severity> {
    if !line.target().starts_with(OWN) || line.target() == TARGET {
        return None;
    }
    match *line.level() {
        Level::ERROR => Some(Severity::Error),
        Level::WARN => Some(Severity::Warn),
        Level::INFO => Some(Severity::Info),
        _ => None,
    }
}

fn write(line: &Summary) {
    let Summary { severity, text } = line;
    match severity {
        Severity::Error => tracing::error!(target: TARGET, "{text}"),
        Severity::Warn => tracing::warn!(target: TARGET, "{text}"),
        Severity::Info => tracing::info!(target: TARGET, "{text}"),
    }
}

/// The fields of a line.
#[derive(Default)]
struct Said {
    about: String,
    message: String,
    fields: String,
}

impl Visit for Said {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        // Writing to a String does not fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
        if ABOUT.contains(&field.name()) {
            let _ = writeln!(self.about, "{value:?}");
        }
    }
}

/// Asks [`Repeats`] about each line that the log level allows.
pub(super) struct Readable(pub(super) &'static Repeats);

impl<S: Subscriber> Layer<S> for Readable {
    fn event_enabled(&self, line: &Event<'_>, _context: Context<'_, S>) -> bool {
        self.0.passes(line)
    }
}

#[cfg(test)]
pub mod tests {
    use std::sync::Arc;

    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    #[derive(Clone, Default)]
    pub struct Lines(pub Arc<Mutex<Vec<u8>>>);

    impl io::Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().extend(bytes);
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn refused(node: u64, port: u16) {
        tracing::warn!(node, port, "no connection");
    }

    #[test]
    fn a_line_that_repeats_is_written_once_and_counted() {
        static REPEATS: Repeats = Repeats::new();
        let lines = Lines::default();
        let out = lines.clone();
        let log = tracing_subscriber::fmt().with_ansi(false).without_time().with_writer(move || out.clone()).finish();
        tracing::subscriber::with_default(log.with(Readable(&REPEATS)), || {
            (1..100).for_each(|port| refused(3, port));
            refused(2, 1);
            tracing::info!(target: ENDED, node = 4, "works again");
            tracing::info!(target: ENDED, node = 2, "works again");
            (0..2).for_each(|_| tracing::warn!(target: "openraft::core", "of a library"));
            REPEATS.end();
        });
        let text = String::from_utf8(lines.0.lock().clone()).unwrap();
        let expected = " WARN rookery_telemetry::repeats::tests: no connection node=3 port=1\n \
                        WARN rookery_telemetry::repeats::tests: no connection node=2 port=1\n \
                        INFO rookery::ended: works again node=2\n \
                        WARN openraft::core: of a library\n \
                        WARN openraft::core: of a library\n \
                        WARN rookery::log: still, 98 times in the last 1 s: no connection node=3 port=99\n";
        assert_eq!(text, expected);
    }
}
