//! The log, on standard error.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::time::Duration;

use rookery_config::{LogConfig, LogFormat};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer, Registry};

use super::Page;
use super::escape::{JsonLines, TextFields};
use super::lines::Lines;
use super::repeats::{self, Readable, Repeats};

/// How long a process that ends waits until its last lines are written.
const LAST_LINES: Duration = Duration::from_secs(1);

static LINES: Lines = Lines::new();
static REPEATS: Repeats = Repeats::new();

/// Starts the log of this process. A second call changes nothing. Logging never blocks, see [`Lines`].
///
/// # Errors
/// The thread that writes the log cannot be started.
pub fn start_log(config: &LogConfig) -> io::Result<()> {
    // The settings have checked the level already.
    let mut filter = EnvFilter::try_new(&config.level).unwrap_or_else(|_| EnvFilter::new("info"));
    // The summaries of repeated lines must be visible at every level at which these lines are.
    if let Ok(always) = format!("{}=info", repeats::TARGET).parse() {
        filter = filter.add_directive(always);
    }
    let format = format(config.format, io::stderr().is_terminal(), || &LINES);
    if Registry::default().with(format).with(filter).with(Readable(&REPEATS)).try_init().is_err() {
        return Ok(());
    }
    if let Some(mistake) = config.mistake() {
        tracing::warn!("{mistake}");
    }
    REPEATS.start()?;
    // `std::io::stderr` has a lock, for which other threads would wait while a write hangs.
    let out = File::from(io::stderr().as_fd().try_clone_to_owned()?);
    let missing = |lines: u64, error: &str| {
        tracing::warn!(lines, error, "the log could not be written; some lines are missing here");
    };
    std::thread::Builder::new().name("log".into()).spawn(move || LINES.write_to(out, missing))?;
    Ok(())
}

/// Formats each event as one line, and gives it to `out`.
fn format<W: Write + 'static>(
    format: LogFormat,
    colours: bool,
    out: impl Fn() -> W + Send + Sync + 'static,
) -> Box<dyn Layer<Registry> + Send + Sync> {
    let layer = tracing_subscriber::fmt::layer();
    match format {
        LogFormat::Text => layer.with_ansi(colours).fmt_fields(TextFields).with_writer(out).boxed(),
        LogFormat::Json => layer.json().with_writer(move || JsonLines(out())).boxed(),
    }
}

/// Waits until the log is written, but at most [`LAST_LINES`]. To be called before the process ends.
pub fn flush_log() {
    REPEATS.end();
    LINES.flush(LAST_LINES);
}

/// Writes a line to standard error. Unlike `eprintln`, it does not panic if that fails.
pub fn tell(what: &str) {
    let _ = writeln!(io::stderr(), "{what}");
}

/// Writes the metric of lost lines.
pub(super) fn metrics(page: &mut Page) {
    page.counters(
        "rookery_log_lines_lost_total",
        "Log lines that could not be written, by reason.",
        LINES.lost().map(|(why, n)| ([("reason", why.to_owned())], n)),
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repeats::tests::Lines as Written;

    const HOSTILE: &str = "a\nb\r\u{1b}[31m\u{9b}\u{85}\u{2028}\u{202e}z";

    #[test]
    fn outsiders_text_stays_text_in_each_format() {
        for kind in [LogFormat::Text, LogFormat::Json] {
            let written = Written::default();
            let out = written.clone();
            tracing::subscriber::with_default(
                Registry::default().with(format(kind, false, move || out.clone())),
                || {
                    let _span = tracing::info_span!("connection", client = %HOSTILE).entered();
                    tracing::error!("{HOSTILE}");
                    tracing::debug!(shown = %HOSTILE, text = HOSTILE, "fields");
                    tracing::trace!(target: "library", error = &io::Error::other(HOSTILE) as &dyn std::error::Error);
                },
            );
            let log = String::from_utf8(written.0.lock().clone()).unwrap();
            assert_eq!(log.lines().count(), 3, "{log:?}");
            assert!(log.lines().all(|line| line.bytes().all(|byte| (b' '..=b'~').contains(&byte))), "{log:?}");
            if matches!(kind, LogFormat::Json) {
                let first: serde_json::Value = serde_json::from_str(log.lines().next().unwrap()).unwrap();
                assert_eq!(first["fields"]["message"], HOSTILE);
            }
        }
    }
}
