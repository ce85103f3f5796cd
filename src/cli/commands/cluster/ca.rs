//! `rookery cluster ca`.

use clap::Subcommand;
use rookery_proto::admin::keys_client::KeysClient;
use rookery_proto::admin::{DescribeCaRequest, RotateCaRequest};
use rookery_telemetry::tell;

use crate::cli::Failure;
use crate::cli::connect::{Api, call, request_id};
use crate::cli::output::{self, Output};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Subcommand)]
pub enum CaCommand {
    /// Show the CA that signs, and the state of its rotation.
    Describe,
    /// Print the certificates that clients should trust, as PEM. There are two during a rotation.
    Export,
    /// Start a rotation: generate a new CA, which nodes trust beside the old one. The old one still signs.
    Start,
    /// Sign with the new CA. Clients that trust only the old one can no longer connect.
    Switch,
    /// Finish the rotation: stop trusting the old CA, and delete its key.
    Finish,
    /// Undo `switch`: sign with the old CA again.
    Revert,
    /// Undo `start`: delete the new CA.
    Cancel,
}

pub fn run(api: &Api, command: CaCommand) -> Result<(), Failure> {
    let rotate = |step: &str| {
        let request = RotateCaRequest { step: step.to_owned(), request_id: request_id() };
        call!(api, KeysClient.rotate_ca(request))
    };
    let ca = match command {
        CaCommand::Describe | CaCommand::Export => call!(api, KeysClient.describe_ca(DescribeCaRequest {})),
        CaCommand::Start => rotate("start"),
        CaCommand::Switch => rotate("switch"),
        CaCommand::Finish => rotate("finish"),
        CaCommand::Revert => rotate("revert"),
        CaCommand::Cancel => rotate("cancel"),
    }?;
    match api.output {
        Output::Json => output::json(&ca),
        Output::Table if command == CaCommand::Export => output::print(ca.bundle.trim_end()),
        Output::Table => {
            output::object(api.output, &["rotation", "fingerprint", "expires_on", "pending_nodes"], &ca);
            match ca.rotation.as_str() {
                "started" => tell(
                    "Next, give all clients the output of `rookery cluster ca export`. Then run `rookery cluster ca switch`.",
                ),
                "switched" => tell(
                    "If all clients can connect, run `rookery cluster ca finish`. Otherwise run `rookery cluster ca revert`.",
                ),
                _ => {}
            }
        }
    }
    Ok(())
}
