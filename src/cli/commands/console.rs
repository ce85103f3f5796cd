//! `rookery console`: prints a link that signs in to the console.

use clap::Args;
use rookery_admin::api::view::View as _;
use rookery_base::units::whole_seconds;
use rookery_proto::admin::CreateConsoleLinkRequest;
use rookery_proto::admin::console_client::ConsoleClient;

use super::tokens::require_support;
use crate::cli::Failure;
use crate::cli::connect::{Api, ApiOptions, call, variable};
use crate::cli::output::{self, Output};

#[derive(Debug, Args)]
pub struct ConsoleCommand {
    #[command(flatten)]
    api: ApiOptions,
    /// How long the link works, up to 1d. Until then, whoever has the link can get your API token.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = whole_seconds::<u64>)]
    expiration: u64,
    /// The person who will use the link. Instead of your API token, they get a session of 8 hours with your rights, and
    /// the audit log names them. Needs the role admin. Default with --data-dir: your user name.
    #[arg(long = "for", value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    person: Option<String>,
}

pub fn run(command: &ConsoleCommand) -> Result<(), Failure> {
    let api = &Api::find(&command.api)?;
    if command.person.is_some() {
        require_support(api, "--for")?;
    }
    let person = match &command.person {
        Some(name) => name.clone(),
        // The owner of a data directory has no API token that the link could carry.
        None if command.api.calls_own_node() => {
            ["SUDO_USER", "USER"].into_iter().find_map(variable).unwrap_or_else(|| "operator".to_owned())
        }
        None => String::new(),
    };
    let message = CreateConsoleLinkRequest { expiration: Some(command.expiration), person };
    let link = call!(api, ConsoleClient.create_link(message))?;
    match api.output {
        Output::Table => output::print(&link.url),
        Output::Json => output::json(&link.value()),
    }
    Ok(())
}
