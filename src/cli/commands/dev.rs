//! `rookery dev`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use rookery_webpubsub::names::{HUB_RULE, is_hub};

use super::definitions::{File, apply_quietly};
use super::serve::{control_plane, stop_signal};
use crate::cli::Failure;
use crate::cli::connect::ApiOptions;
use crate::cli::output::{Output, print};
use crate::dev::{self, DevError, DevOptions, Done, Order, PortChoice};

#[derive(Debug, Args)]
pub struct DevCommand {
    /// Number of nodes, 1 to 9. [default: as many as the directory has; in a new one 3, or 3 per region]
    #[arg(long)]
    nodes: Option<u64>,
    /// Spread the nodes over these regions, such as eu,us,ap, with round trips of 80 to 150 ms between them.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    regions: Vec<String>,
    /// The data directory for all nodes.
    #[arg(long, default_value = "rookery-data", alias = "dev-dir", global = true)]
    data_dir: PathBuf,
    /// standard: the usual ports for node 1, and these plus 10000 N for node N up to 5; auto: any free ports.
    #[arg(long, value_enum, default_value = "standard")]
    ports: PortChoice,
    /// Allow anonymous clients on the demo broker, until `rookery broker anonymous --off`.
    #[arg(long)]
    anonymous: bool,
    /// Also create this hub, and print its connection string for Azure Web PubSub applications.
    #[arg(long, value_name = "NAME", value_parser = hub_name)]
    hub: Option<String>,
    /// Apply this YAML file at the start, as `rookery apply` does.
    #[arg(long, value_name = "FILE")]
    apply: Option<PathBuf>,
    /// table: human-readable text; json: one line of JSON.
    #[arg(long, value_enum, default_value = "table", ignore_case = true, global = true)]
    output: Output,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Print commands to try with the running cluster: other MQTT clients, administration and faults.
    Examples,
    #[command(flatten)]
    Order(Order),
}

fn hub_name(text: &str) -> Result<String, &'static str> {
    is_hub(text).then(|| text.to_owned()).ok_or(HUB_RULE)
}

pub fn run(command: DevCommand) -> Result<(), Failure> {
    if let Some(action) = &command.action {
        return act(&command, action);
    }
    let file = command.apply.as_deref().map(File::read).transpose()?;
    let api = ApiOptions::of_dev(&command.data_dir);
    let prepare = async {
        let Some(file) = &file else { return Ok(()) };
        apply_quietly(&api, file).await.map_err(|failure| DevError::Refused(failure.to_string()))
    };
    let options = DevOptions {
        nodes: command.nodes,
        regions: command.regions.iter().map(|name| name.trim().to_owned()).collect(),
        data_dir: command.data_dir,
        ports: command.ports,
        anonymous: command.anonymous,
        hub: command.hub,
        json: command.output == Output::Json,
    };
    control_plane()?.block_on(async { dev::run(options, prepare, stop_signal()?).await.map_err(Failure::refused) })
}

fn act(command: &DevCommand, action: &Action) -> Result<(), Failure> {
    if command.nodes.is_some()
        || !command.regions.is_empty()
        || command.ports != PortChoice::Standard
        || command.anonymous
        || command.apply.is_some()
        || command.hub.is_some()
    {
        return Err(Failure::usage(
            "--anonymous, --apply, --hub, --nodes, --regions and --ports apply only when the cluster starts",
        ));
    }
    let acting = async {
        match action {
            Action::Examples => dev::examples(&command.data_dir).await.map(|text| Done { text, node: None }),
            Action::Order(order) => dev::order(&command.data_dir, order).await,
        }
    };
    let done = control_plane()?.block_on(acting).map_err(|error| match error {
        DevError::NotRunning(_) => Failure::unreachable(error),
        _ => Failure::refused(error),
    })?;
    match command.output {
        Output::Table => print(&done.text),
        Output::Json => print(&serde_json::to_string(&done).map_err(Failure::refused)?),
    }
    Ok(())
}
