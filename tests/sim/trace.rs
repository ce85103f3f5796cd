//! With `SIM_TRACE`, a run prints its history and the logs of its nodes. The value is the level, such as `info`.

use std::cell::Cell;
use std::fmt::{Debug, Write};
use std::time::Duration;

use rookery_check::history::Node;
use tracing::field::Field;
use tracing::{Event, Level, Metadata, Subscriber, span};

thread_local! {
    /// The true time, and the node that runs.
    static RUNNING: Cell<(Duration, Node)> = const { Cell::new((Duration::ZERO, 0)) };
}

/// Starts to print the nodes' logs, if that was asked for. Returns whether it was.
pub fn begin() -> bool {
    let Ok(level) = std::env::var("SIM_TRACE") else { return false };
    let log = Log { level: level.parse().unwrap_or(Level::INFO), libraries: std::env::var("SIM_TRACE_ALSO").ok() };
    tracing::subscriber::set_global_default(log).is_ok()
}

pub fn now_runs(now: Duration, node: Node) {
    RUNNING.set((now, node));
}

pub fn print(now: Duration, line: impl std::fmt::Display) {
    eprintln!("{:>11.6} {line}", now.as_secs_f64());
}

/// It makes no hash map, since each one uses up a random number, and the trace would be that of another run.
struct Log {
    level: Level,
    /// Lines of the library with this name are printed too.
    libraries: Option<String>,
}

impl Subscriber for Log {
    fn enabled(&self, line: &Metadata<'_>) -> bool {
        let is_of = |name: &str| line.target().starts_with(name);
        line.is_event()
            && *line.level() <= self.level
            && (is_of("rookery") || self.libraries.as_deref().is_some_and(is_of))
    }

    fn event(&self, event: &Event<'_>) {
        let (now, node) = RUNNING.get();
        let mut line = format!("  node {node} {}", event.metadata().level());
        event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
            "message" => _ = write!(line, " {value:?}"),
            name => _ = write!(line, " {name}={value:?}"),
        });
        print(now, line);
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}
