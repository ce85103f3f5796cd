//! Logs and counts panics, and ends the process.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rookery_base::panics;

use super::{Page, flush_log};

/// The process ends after this time, even if the panic has left the log locked.
const END_WITHIN: Duration = Duration::from_secs(3);

static CAUGHT: AtomicU64 = AtomicU64::new(0);

/// From now on, a panic of any thread or task ends the process, unless [`panics::catch`] catches it.
pub fn end_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        let at = panic.location().map(ToString::to_string).unwrap_or_default();
        let text = panic.payload().downcast_ref::<&str>().copied();
        let why = text.or_else(|| panic.payload().downcast_ref::<String>().map(String::as_str)).unwrap_or_default();
        let backtrace = Some(Backtrace::capture()).filter(|it| it.status() == BacktraceStatus::Captured);
        let backtrace = backtrace.map(|it| it.to_string());
        if panics::is_catching() {
            CAUGHT.fetch_add(1, Ordering::Relaxed);
            return tracing::error!(why, backtrace, "this node panicked at {at}, and continues; please report this");
        }
        // Without that thread, the process ends below.
        let _ = std::thread::Builder::new().spawn(|| {
            std::thread::sleep(END_WITHIN);
            std::process::abort()
        });
        tracing::error!(
            why,
            backtrace,
            "this node panicked at {at}, and exits; start it again, and please report this"
        );
        abort()
    }));
}

/// Writes the rest of the log, and ends the process at once.
pub fn abort() -> ! {
    flush_log();
    std::process::abort()
}

pub(super) fn metrics(page: &mut Page) {
    page.counter("rookery_panics_total", "Panics that this node survived.", CAUGHT.load(Ordering::Relaxed));
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use rookery_config::{Config, Flags};

    use super::*;

    /// Set in the process that this test starts.
    const CHILD: &str = "PANICS_TEST_CHILD";

    #[test]
    fn a_task_that_panics_ends_the_process_unless_its_panic_is_caught() {
        if std::env::var_os(CHILD).is_some() {
            crate::start_log(&Config::load(None, [], &Flags::default()).unwrap().log).unwrap();
            end_on_panic();
            let runtime = tokio::runtime::Runtime::new().unwrap();
            runtime.block_on(panics::catch_in(async {
                tokio::task::yield_now().await;
                panic!("first")
            }));
            return drop(runtime.block_on(runtime.spawn(async { panic!("second") })));
        }
        let test = "panics::tests::a_task_that_panics_ends_the_process_unless_its_panic_is_caught";
        let mut child = Command::new(std::env::current_exe().unwrap());
        let ended = child.args(["--exact", test]).env(CHILD, "").env("RUST_BACKTRACE", "0").output().unwrap();
        let log = String::from_utf8_lossy(&ended.stderr);
        let said = |words: [&str; 2]| log.lines().any(|line| words.iter().all(|word| line.contains(word)));
        assert!(said(["and continues", "first"]) && said(["and exits", "second"]), "{log}");
        assert_eq!(ended.status.code(), None, "it was aborted");
    }
}
