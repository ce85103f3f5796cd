//! `rookery config`.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use rookery_base::clock::{Clock as _, SystemClock};
use rookery_config::{Config, Flags, reference};
use rookery_node::lifecycle::config_check;
use rookery_telemetry::tell;

use crate::cli::Failure;
use crate::cli::output::print;

#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Check whether a node on this machine could start with a configuration file, and say what is wrong.
    ///
    /// Prints the settings that differ from their defaults, and where each is set.
    Check {
        /// The configuration file (TOML).
        file: PathBuf,
    },
    /// Print the reference of all settings, in Markdown.
    Reference,
}

pub fn run(command: ConfigCommand) -> Result<(), Failure> {
    match command {
        ConfigCommand::Check { file } => check(&file)?,
        ConfigCommand::Reference => print(reference().trim_end()),
    }
    Ok(())
}

fn check(file: &Path) -> Result<(), Failure> {
    rookery_net::pki::install_crypto();
    let explained = Config::explain(Some(file), std::env::vars_os(), &Flags::default());
    let (config, given) = explained.map_err(Failure::usage)?;
    super::service::become_owner(&config.node.data_dir)?;
    let mistakes = config_check::mistakes(&config, SystemClock.wall());
    if let Some((last, others)) = mistakes.split_last() {
        others.iter().for_each(|mistake| tell(&format!("rookery: {}: {mistake}", file.display())));
        return Err(Failure::usage(format!("{}: {last}", file.display())));
    }
    print(&format!("{}: good", file.display()));
    given.iter().for_each(|given| print(&format!("  {given}  ({})", given.source)));
    Ok(())
}
