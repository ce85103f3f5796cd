//! `rookery export`, `diff` and `apply`.

mod apply;
mod emit;
mod file;
mod plan;
mod references;
mod schema;
mod staged;
#[cfg(test)]
mod tests;
mod units;
mod values;
mod write;

use std::path::PathBuf;

use clap::Args;
use rookery_base::plain::plain;
use rookery_proto::admin::ExportDefinitionsRequest;
use rookery_proto::admin::definitions_client::DefinitionsClient;
use rookery_telemetry::tell;

pub use self::file::File;
use self::plan::Plan;
pub use self::write::save;
use crate::cli::Failure;
use crate::cli::connect::{Api, ApiOptions, block_on, call};
use crate::cli::output::{self, Output};
use crate::cli::terminal::Confirmation;

#[derive(Debug, Args)]
pub struct ExportCommand {
    /// Only this namespace. Default: all that the API token covers.
    #[arg(long, visible_alias = "ns")]
    namespace: Option<String>,
    /// Only this broker.
    #[arg(long)]
    broker: Option<String>,
    /// Write this file instead of standard output.
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Write the secrets to this second file, and refer to it. Needs an administrator of the whole cluster.
    #[arg(long, value_name = "FILE")]
    secrets: Option<PathBuf>,
    /// Print the JSON Schema of the file instead, for editors. This needs no cluster.
    #[arg(long, conflicts_with_all = ["broker", "to", "secrets"])]
    schema: bool,
    #[command(flatten)]
    api: ApiOptions,
}

/// The options that `diff` and `apply` share.
#[derive(Debug, Args)]
struct Comparison {
    /// The YAML file, or - for standard input.
    file: PathBuf,
    /// Delete resources that are in the file's namespaces but not in the file.
    #[arg(long)]
    prune: bool,
    #[command(flatten)]
    api: ApiOptions,
}

#[derive(Debug, Args)]
pub struct DiffCommand {
    /// Exit with 1 if `apply` would change something.
    #[arg(long)]
    exit_code: bool,
    #[command(flatten)]
    comparison: Comparison,
}

#[derive(Debug, Args)]
pub struct ApplyCommand {
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    comparison: Comparison,
}

pub fn export(command: ExportCommand) -> Result<(), Failure> {
    let ExportCommand { namespace, broker, to, secrets, schema, api } = command;
    if schema {
        output::json(&schema::of_file());
        return Ok(());
    }
    let api = Api::find(&api)?;
    let request = ExportDefinitionsRequest {
        namespace: namespace.unwrap_or_default(),
        broker: broker.unwrap_or_default(),
        secrets: secrets.is_some(),
    };
    let reply = call!(api, DefinitionsClient.export(request))?;
    for warning in &reply.warnings {
        tell(&format!("warning: {}", plain(warning)));
    }
    save(&reply.definitions, api.output, to.as_deref(), secrets.as_deref())
}

pub fn diff(command: &DiffCommand) -> Result<(), Failure> {
    let Comparison { file, prune, api } = &command.comparison;
    let file = File::read(file)?;
    let plan = block_on(Plan::make(api, &file, *prune))?;
    plan.print(api.output);
    if command.exit_code && !plan.changes.is_empty() {
        return Err(Failure::refused("the cluster differs from the file"));
    }
    Ok(())
}

pub fn apply(command: &ApplyCommand) -> Result<(), Failure> {
    let Comparison { file, prune, api } = &command.comparison;
    let file = File::read(file)?;
    let plan = block_on(Plan::make(api, &file, *prune))?;
    plan.print(api.output);
    if plan.count("delete") > 0 {
        command.confirmation.ask(api.output, "Deleted resources lose their credentials and messages. Apply?")?;
    }
    if !block_on(apply::make_changes(api, &file, &plan.changes))? {
        return Err(Failure::unknown("all changes were made, but those named above are not confirmed to be in effect"));
    }
    if api.output == Output::Table && !plan.changes.is_empty() {
        output::print("applied");
    }
    Ok(())
}

/// Applies a file for `rookery dev`, and prints only warnings.
pub async fn apply_quietly(api: &ApiOptions, file: &File) -> Result<(), Failure> {
    let plan = Plan::make(api, file, false).await?;
    apply::make_changes(api, file, &plan.changes).await.map(drop)
}

/// A resource in messages, such as `queue shop/devices/jobs`.
fn label(kind: &str, path: &[String]) -> String {
    plain(&format!("{kind} {}", path.join("/"))).into_owned()
}
