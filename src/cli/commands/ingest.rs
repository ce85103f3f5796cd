//! `rookery ingest`.

pub mod datagen;
mod deleted;
mod keys;
mod rebuild;
mod settings;
pub(crate) mod views;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use rookery_admin::api::view::View as _;
use rookery_admin::resources::ingest::api::Status;
use rookery_base::plain::plain;
use rookery_proto::ingest::ingests_client::IngestsClient;
use rookery_proto::ingest::{Ingest, IngestRequest};
use rookery_telemetry::tell;

use self::settings::Settings;
use crate::cli::Failure;
use crate::cli::args::Of;
use crate::cli::connect::{Api, ApiOptions, call, request_id};
use crate::cli::output::{self, Output};
use crate::cli::pages::{Paging, read_pages};
use crate::cli::terminal::Confirmation;

/// What people see of an ingest, in this order.
const FIELDS: &[&str] = &[
    "name",
    "destination",
    "s3_endpoint",
    "s3_region",
    "s3_access_key_id",
    "s3_profile",
    "seal_age_ms",
    "seal_bytes",
    "replicated",
    "outputs",
    "views",
    "created_on",
    "modified_on",
    "api_key",
];
/// What they see of it in a list.
const COLUMNS: &[&str] = &["name", "destination", "replicated", "views"];
/// What they see of its status.
const STATUS: &[&str] = &[
    "name",
    "state",
    "lag_ms",
    "backlog_bytes",
    "accepted_frames",
    "accepted_bytes",
    "refused_requests",
    "sealed_bytes",
    "delivered_segments",
    "delivered_bytes",
    "view_rows",
    "view_files",
    "median_file_bytes",
    "dead_letters",
    "dlq_rate",
    "delivery_errors",
    "log_errors",
];
/// What they see of each node there.
const NODES: &[&str] = &["node", "state", "lag_ms", "backlog_bytes", "accepted_frames", "copied_bytes", "error"];

/// An ingest and its broker.
#[derive(Clone, Debug, Args)]
pub struct Which {
    /// The name of the ingest.
    name: String,
    #[command(flatten)]
    of: Of,
}

#[derive(Debug, Subcommand)]
pub enum IngestCommand {
    /// Create an ingest and its first key, which is shown only now.
    Create {
        #[command(flatten)]
        which: Which,
        #[command(flatten)]
        settings: Settings,
        /// A YAML file with a view. May be repeated.
        #[arg(long, value_name = "FILE")]
        view: Vec<PathBuf>,
    },
    /// List the ingests of a broker.
    List {
        #[command(flatten)]
        of: Of,
        #[command(flatten)]
        paging: Paging,
    },
    /// Show the settings of an ingest.
    Describe(Which),
    /// Show the lag, the backlog, dead letters and errors, of all nodes.
    Status(Which),
    /// Change settings. The backlog goes to the new destination.
    Update {
        #[command(flatten)]
        which: Which,
        #[command(flatten)]
        settings: Settings,
    },
    /// Delete an ingest and its keys. What was accepted is still delivered, and stays in the destination.
    Delete(Which),
    /// List the deleted ingests that still have undelivered data on a node.
    Deleted,
    /// Remove the undelivered data of a deleted ingest from all nodes.
    Discard {
        /// The ID that `rookery ingest deleted` shows.
        id: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Manage the keys of an ingest.
    #[command(subcommand)]
    Key(keys::KeyCommand),
    /// Manage and try views, which turn records into typed columns.
    #[command(subcommand)]
    View(views::ViewCommand),
}

impl Which {
    fn request(&self, subject: &str) -> IngestRequest {
        let Self { name, of: Of { broker, namespace } } = self.clone();
        IngestRequest {
            namespace,
            broker,
            name,
            subject: subject.to_owned(),
            request_id: request_id(),
            ..<_>::default()
        }
    }

    fn describe(&self, api: &Api) -> Result<Ingest, Failure> {
        call!(api, IngestsClient.describe(self.request("")))
    }
}

pub fn run(options: &ApiOptions, command: IngestCommand) -> Result<(), Failure> {
    let (api, output) = (|| Api::find(options), options.output);
    match command {
        IngestCommand::Create { which, settings, view } => return create(&api()?, &which, &settings, &view),
        IngestCommand::List { of, paging } => {
            let (api, message) = (api()?, Which { name: String::new(), of }.request(""));
            let all = read_pages!(api, paging, IngestsClient.list(message).ingests)?;
            output::list(output, COLUMNS, &all);
        }
        IngestCommand::Describe(which) => show(output, &which.describe(&api()?)?),
        IngestCommand::Status(which) => show_status(output, which.describe(&api()?)?),
        IngestCommand::Update { which, settings } => {
            show(output, &call!(api()?, IngestsClient.update(settings.request(&which)?))?)
        }
        IngestCommand::Delete(which) => {
            call!(api()?, IngestsClient.delete(which.request("")))?;
            output::done(output, &format!("ingest {} was deleted", plain(&which.name)));
        }
        IngestCommand::Deleted => deleted::list(&api()?)?,
        IngestCommand::Discard { id, confirmation } => deleted::discard(&api()?, id, confirmation)?,
        IngestCommand::Key(command) => keys::run(&api()?, command)?,
        IngestCommand::View(command) => views::run(options, command)?,
    }
    Ok(())
}

fn create(api: &Api, which: &Which, settings: &Settings, files: &[PathBuf]) -> Result<(), Failure> {
    let definitions = files.iter().map(|file| views::read(file)).collect::<Result<Vec<_>, _>>()?;
    let mut ingest = call!(api, IngestsClient.create(settings.request(which)?))?;
    let set = definitions.iter().try_for_each(|(text, _)| views::set(api, which, text).map(|all| ingest.views = all));
    // Also after a failure: the key is shown only now.
    show(api.output, &ingest);
    set.map_err(|failure| failure.hint("the ingest was created: add the view with `rookery ingest view set`"))
}

fn show(output: Output, ingest: &Ingest) {
    let object = ingest.value();
    let fields: Vec<&str> = FIELDS.iter().copied().filter(|field| !object[field].is_null()).collect();
    output::object(output, &fields, &object);
    warn(&ingest.warnings);
}

fn warn(warnings: impl IntoIterator<Item = impl AsRef<str>>) {
    warnings.into_iter().for_each(|warning| tell(&format!("warning: {}", plain(warning.as_ref()))));
}

fn show_status(output: Output, ingest: Ingest) {
    let status = Status(ingest).value();
    output::object(output, STATUS, &status);
    if let (Output::Table, Some(nodes)) = (output, status["nodes"].as_array()) {
        output::print("");
        output::list(output, NODES, nodes);
        if let Some(users) = status["users"].as_array().filter(|users| users.iter().any(|it| it["user"] != "")) {
            output::print("");
            output::list(output, &["user", "accepted_frames", "accepted_bytes"], users);
        }
        rebuild::show_last(nodes);
        warn(status["warnings"].as_array().into_iter().flatten().filter_map(|it| it.as_str()));
    }
}
