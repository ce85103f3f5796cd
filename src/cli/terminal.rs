//! Questions and progress. Both appear only on a terminal.

use std::io::{IsTerminal as _, Write as _, stderr, stdin, stdout};
use std::time::Duration;

use clap::Args;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use rookery_base::plain::plain;

use super::Failure;
use super::connect::variable;
use super::output::Output;

const REDRAW_EVERY: Duration = Duration::from_millis(120);

/// For a command that cannot be undone.
#[derive(Clone, Copy, Debug, Args)]
pub struct Confirmation {
    /// Do not prompt for confirmation. [env: ROOKERY_YES=1]
    #[arg(long, short)]
    yes: bool,
}

impl Confirmation {
    /// Fails if the user is asked, and does not agree.
    pub(crate) fn ask(self, output: Output, question: &str) -> Result<(), Failure> {
        let is_interactive = stdin().is_terminal() && stdout().is_terminal() && stderr().is_terminal();
        if self.yes || variable("ROOKERY_YES").is_some_and(|it| it == "1") || output == Output::Json || !is_interactive
        {
            return Ok(());
        }
        let mut answer = String::new();
        write!(stderr(), "{} [y/N] ", plain(question))
            .and_then(|()| stdin().read_line(&mut answer))
            .map_err(Failure::refused)?;
        match answer.trim().to_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => Err(Failure::refused("not confirmed: nothing was changed")),
        }
    }
}

/// Shows on standard error what goes on, until it is dropped. With a `total`, it is a bar.
pub(crate) fn progress(what: &str, total: Option<usize>) -> ProgressBar {
    let (bar, template) = match total {
        Some(total) => (ProgressBar::new(total as u64), "{prefix} {wide_bar} {human_pos} of {human_len}, {eta} left"),
        None => (ProgressBar::new_spinner(), "{spinner} {prefix} ({elapsed}) {wide_msg}"),
    };
    let style = ProgressStyle::with_template(template).expect("both templates are valid");
    let bar = bar.with_style(style).with_prefix(plain(what).into_owned()).with_finish(ProgressFinish::AndClear);
    bar.enable_steady_tick(REDRAW_EVERY);
    bar
}

/// Shows progress during `work`.
pub(crate) fn during<T>(what: &str, work: impl FnOnce() -> T) -> T {
    let _shown = progress(what, None);
    work()
}
