//! `rookery import`: makes a plan from the files of another broker, shows it, and carries it out.

mod acl;
mod apply;
mod bridges;
mod conf;
mod definitions;
mod dynamic;
mod files;
mod limits;
mod listeners;
mod needs;
mod options;
mod passwords;
mod plan;
mod rights;
#[cfg(test)]
mod tests;

use std::num::NonZeroU32;
use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use rookery_base::plain::plain;
use serde_json::json;

use self::files::Setup;
use self::plan::Plan;
use crate::cli::Failure;
use crate::cli::args::Of;
use crate::cli::connect::{Api, ApiOptions};
use crate::cli::output::{self, Output};

#[derive(Debug, Subcommand)]
pub enum ImportCommand {
    /// Import the users, ACLs, limits and bridges of a mosquitto into a broker. The command can be repeated.
    Mosquitto {
        /// The mosquitto.conf to import. If it is a copy, put its password, ACL and other files in the same
        /// directory.
        file: PathBuf,
        #[command(flatten)]
        of: Of,
        #[command(flatten)]
        choices: Choices,
        /// Read absolute paths below this directory. `/` takes the files of this machine.
        #[arg(long, value_name = "DIR")]
        root: Option<PathBuf>,
        /// What to do with the broker's users that are not in the files. By default they stay, but stop an import that would
        /// give them more topics.
        #[arg(long, value_enum, ignore_case = true)]
        other_users: Option<OtherUsers>,
        /// Only show what would be imported. This needs no cluster.
        #[arg(long)]
        dry_run: bool,
        /// Write a file for `rookery apply` instead. This needs no cluster.
        #[arg(long, value_name = "FILE", conflicts_with_all = ["dry_run", "other_users"])]
        to: Option<PathBuf>,
        /// With --to: the second file, for password hashes and the secrets of bridges.
        #[arg(long, value_name = "FILE", requires = "to")]
        secrets: Option<PathBuf>,
    },
}

/// What to take from a configuration.
#[derive(Debug, Default, Args)]
pub struct Choices {
    /// Import only the listener with this port, if the listeners differ; may be repeated.
    #[arg(long, value_name = "PORT")]
    listener: Vec<u16>,
    /// Do not import its bridges. While the mosquitto runs, both would use the same client IDs.
    #[arg(long)]
    no_bridges: bool,
    /// Import `allow_anonymous true` even if mosquitto listens only on localhost, or on certain addresses.
    #[arg(long)]
    anonymous: bool,
    /// Also import the passwords that are not hashed. mosquitto refuses their users.
    #[arg(long)]
    plain_passwords: bool,
    /// The broker's setting for hashing them.
    #[arg(skip)]
    password_rounds: Option<NonZeroU32>,
    /// Import without this option or plugin, even if clients gain rights; may be repeated.
    #[arg(long, value_name = "NAME")]
    ignore: Vec<String>,
}

impl Choices {
    fn ignores(&self, name: &str) -> bool {
        self.ignore.iter().any(|it| it == name)
    }
}

/// What to do with the broker's users that are not in the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OtherUsers {
    Keep,
    Delete,
}

pub fn run(options: &ApiOptions, command: ImportCommand) -> Result<(), Failure> {
    let ImportCommand::Mosquitto { file, of, mut choices, root, other_users, dry_run, to, secrets } = command;
    let dry_run = dry_run || to.is_some();
    let refuse = |why: String| Failure::usage(format!("{}; nothing was imported", plain(&why)));
    let setup = Setup::new(&file, root).map_err(refuse)?;
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    if choices.plain_passwords && !dry_run {
        choices.password_rounds = Some(super::access::password_rounds(&Api::find(options)?, &of)?);
    }
    let mut plan = Plan::read(&setup, &name, &choices).map_err(refuse)?;
    let broker = format!("{}.{}", of.broker, of.namespace);
    plan.needs.push(if choices.listener.is_empty() {
        format!("listeners.default_broker = {broker:?}")
    } else {
        let each = Vec::from_iter(plan.addresses.iter().map(|address| format!("{address}={broker}")));
        format!("listeners.default_broker with {each:?}")
    });
    let files = setup.read();
    if options.output == Output::Table {
        for (title, lines) in [
            ("Read:", &files),
            ("To import:", &plan.makes),
            ("Not imported:", &plan.left_out),
            ("The cluster needs:", &plan.needs),
        ] {
            output::print(&lines.iter().fold(title.to_owned(), |all, line| format!("{all}\n  {}", plain(line))));
        }
    }
    if let Some(to) = &to {
        super::definitions::save(&definitions::of_plan(&plan, &of), Output::Table, Some(to), secrets.as_deref())?;
    }
    if !dry_run {
        apply::carry_out(&Api::find(options)?, &of, &plan, other_users)?;
    }
    let Plan { makes, left_out, needs, .. } = plan;
    match options.output {
        Output::Json => output::json(
            &json!({"files": files, "makes": makes, "left_out": left_out, "needs": needs, "imported": !dry_run}),
        ),
        Output::Table if to.is_some() => output::print("the file is written; `rookery apply` imports it"),
        Output::Table if dry_run => output::print("nothing was changed"),
        Output::Table => output::print("imported"),
    }
    Ok(())
}
