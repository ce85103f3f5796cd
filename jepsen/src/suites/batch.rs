//! Makes runs, each in a process of its own.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, Parser, value_parser};
use futures_util::StreamExt;
use rookery_check::Outcome;
use tokio::process::Command;

use super::cases::Case;
use super::tally::Tally;
use crate::commands::{Judging, abilities, new_folder, or_harness_failure, own_name, program_under_test};
use crate::options::{Programs, RunOptions};
use crate::recorder::now;
use crate::report::{Summary, VERDICT, plain};
use crate::run::{block_on, unless_interrupted};

#[derive(Args)]
pub struct Batch {
    /// How many runs go on at the same time. Each needs about one core
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..=64))]
    jobs: u16,
    /// The folder for the runs' folders [default: a new one in target/chaos-runs]
    #[arg(long, value_name = "FOLDER")]
    out: Option<PathBuf>,
    #[command(flatten)]
    programs: Programs,
}

impl Batch {
    /// Runs the cases until they end or the budget is used up. A case that the machine can do nothing of is skipped.
    pub fn run(
        &self,
        name: &str,
        cases: impl Iterator<Item = Case>,
        budget: Duration,
        judging: &Judging,
    ) -> Result<Outcome> {
        program_under_test(&self.programs)?;
        let (folder, began, mut can) = (new_folder(self.out.clone(), name)?, now(), abilities());
        let mut obstacle = |case: &Case| {
            let options =
                RunOptions::try_parse_from(["run"].into_iter().chain(case.arguments.split_whitespace())).ok()?;
            let plan = RunOptions { programs: self.programs.clone(), ..options }.plan(options.seed?, &mut can).ok()?;
            plan.skipped
                .first()
                .filter(|_| !plan.has(|_| true))
                .map(|(fault, why)| format!("{fault} was skipped: {why}"))
        };
        let runs = (1..).zip(cases.take_while(|_| began.elapsed() < budget)).map(|(number, case)| {
            let (folder, obstacle) = (folder.join(format!("{number:03}")), obstacle(&case));
            async move {
                let summary = if obstacle.is_none() { Some(self.run_one(&case, &folder, judging).await) } else { None };
                (case, folder, summary, obstacle)
            }
        });
        let mut tally = Tally::default();
        let work = futures_util::stream::iter(runs).buffer_unordered(self.jobs.into()).for_each(
            |(case, folder, summary, obstacle)| {
                let (outcome, reasons) = match &summary {
                    Some(Ok(summary)) => case.judge(summary),
                    Some(Err(error)) => (Outcome::HarnessFailure, vec![format!("{error:#}")]),
                    None => (Outcome::Unknown, Vec::from_iter(obstacle)),
                };
                let summary = summary.and_then(Result::ok);
                let seconds = summary.as_ref().map_or(0, |summary| summary.seconds);
                println!("{outcome:8} {seconds:3} s  {}  {}", folder.display(), case.arguments);
                reasons.iter().for_each(|reason| println!("{:16}{}", "", plain(reason)));
                tally.add(&case, outcome, summary, &folder);
                async {}
            },
        );
        let finished = block_on(unless_interrupted(async {
            work.await;
            Ok(Outcome::Ok)
        }));
        let text = tally.to_string();
        print!("{text}");
        let written = fs::write(folder.join("summary.txt"), text).context("cannot write the summary");
        Ok(tally.outcome().max(or_harness_failure(written.and(finished))))
    }

    async fn run_one(&self, case: &Case, folder: &Path, judging: &Judging) -> Result<Summary> {
        let log = folder.with_extension("log");
        let file = File::create(&log)?;
        let mut command = Command::new(std::env::current_exe()?);
        command.arg0(own_name());
        command.arg("run").args(case.arguments.split_whitespace()).arg("--out").arg(folder);
        for (option, path) in [("--program", &self.programs.program), ("--old-program", &self.programs.old_program)] {
            command.args(path.iter().flat_map(|path| [option.as_ref(), path.as_os_str()]));
        }
        command.args(judging.strict.then_some("--strict")).stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        let status = Run(command.spawn()?).0.wait().await?;
        let verdict = fs::read(folder.join(VERDICT));
        let verdict = verdict.with_context(|| format!("the run left no verdict ({status}); see {}", log.display()))?;
        Ok(serde_json::from_slice(&verdict)?)
    }
}

/// A run that is asked to end, and so to clear up, if the batch is interrupted.
struct Run(tokio::process::Child);

impl Drop for Run {
    fn drop(&mut self) {
        if let Some(pid) = self.0.id().and_then(|pid| rustix::process::Pid::from_raw(pid as i32)) {
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
        }
    }
}
