//! `rookery console`: prints a link that signs in to the console.

use clap::Args;
use rookery_admin::api::view::View as _;
use rookery_base::units::whole_seconds;
use rookery_proto::admin::CreateConsoleLinkRequest;
use rookery_proto::admin::console_client::ConsoleClient;

use crate::cli::Failure;
use crate::cli::connect::{Api, ApiOptions, call};
use crate::cli::output::{self, Output};

#[derive(Debug, Args)]
pub struct ConsoleCommand {
    #[command(flatten)]
    api: ApiOptions,
    /// How long the link works, up to 1d. Until then, whoever has the link can get your API token.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = whole_seconds::<u64>)]
    expiration: u64,
}

pub fn run(command: &ConsoleCommand) -> Result<(), Failure> {
    let (api, message) = (&Api::find(&command.api)?, CreateConsoleLinkRequest { expiration: Some(command.expiration) });
    let link = call!(api, ConsoleClient.create_link(message))?;
    match api.output {
        Output::Table => output::print(&link.url),
        Output::Json => output::json(&link.value()),
    }
    Ok(())
}
