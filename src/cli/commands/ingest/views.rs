//! `rookery ingest view`.

use std::fmt::Display;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Subcommand;
use rookery_base::clock::{Clock as _, SystemClock};
use rookery_base::plain::plain;
use rookery_base::text::decode;
use rookery_ingest::sample::{self, MAX_SAMPLE_BYTES, Trial};
use rookery_ingest::view::View;
use rookery_proto::ingest::View as Stored;
use serde_json::{Value, json};

use super::{IngestsClient, Which, rebuild, warn};
use crate::cli::Failure;
use crate::cli::connect::{Api, ApiOptions, call};
use crate::cli::output::{self, Output};

#[derive(Debug, Subcommand)]
pub enum ViewCommand {
    /// Add a view, or replace it by a higher version. It applies to the segments that are sealed from now on.
    #[command(visible_aliases = ["add", "create"])]
    Set {
        #[command(flatten)]
        which: Which,
        /// The definition, in YAML.
        file: PathBuf,
    },
    /// List the views. With --output json, each has its definition.
    List(Which),
    /// Remove a view. Its files stay in the destination.
    Remove {
        #[command(flatten)]
        which: Which,
        /// The name of the view.
        view: String,
    },
    /// Make the files of a view for segments that were delivered without its current version.
    ///
    /// The nodes continue if this command is interrupted. Run it again to watch them, or to finish after a failure.
    Rebuild(rebuild::RebuildCommand),
    /// Check a definition, and show the rows that it makes of a sample. Needs no cluster.
    Test {
        /// The definition, in YAML.
        file: PathBuf,
        /// A segment (.wal or .wal.zst), or the body of a request, such as JSON on each line.
        #[arg(long, value_name = "FRAMES")]
        sample: Option<PathBuf>,
        /// Count each value or line of the sample as an MQTT message with this topic.
        #[arg(long, requires = "sample")]
        topic: Option<String>,
    },
}

pub fn run(options: &ApiOptions, command: ViewCommand) -> Result<(), Failure> {
    let views = match command {
        ViewCommand::Test { file, sample, topic } => {
            return test(options.output, &read(&file)?.1, sample.as_deref(), topic.as_deref());
        }
        ViewCommand::Rebuild(command) => return rebuild::run(&Api::find(options)?, &command),
        ViewCommand::Set { which, file } => set(&Api::find(options)?, &which, &read(&file)?.0)?,
        ViewCommand::List(which) => which.describe(&Api::find(options)?)?.views,
        ViewCommand::Remove { which, view } => {
            call!(Api::find(options)?, IngestsClient.remove_view(which.request(&view)))?.views
        }
    };
    output::list(options.output, &["name", "version"], &views);
    Ok(())
}

/// Sets a view, and returns all views of the ingest.
pub fn set(api: &Api, which: &Which, text: &str) -> Result<Vec<Stored>, Failure> {
    let views = call!(api, IngestsClient.set_view(which.request(text)))?.views;
    warn(views.iter().flat_map(|view| &view.warnings));
    Ok(views)
}

/// The text of a definition, and its view.
pub fn read(file: &Path) -> Result<(String, View), Failure> {
    let bytes = bytes(file)?;
    let text = decode(&bytes).map_err(|why| wrong(file, why))?;
    Ok((text.to_owned(), View::parse(text).map_err(|why| wrong(file, why))?))
}

fn bytes(file: &Path) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let read = File::open(file).and_then(|opened| opened.take(MAX_SAMPLE_BYTES + 1).read_to_end(&mut bytes));
    read.map(|_| bytes).map_err(|error| wrong(file, error))
}

fn wrong(file: &Path, why: impl Display) -> Failure {
    Failure::usage(format!("{}: {why}", file.display()))
}

fn test(output: Output, view: &View, sample: Option<&Path>, topic: Option<&str>) -> Result<(), Failure> {
    warn(view.warnings());
    let Some(file) = sample else {
        output::done(output, &format!("version {} of view {} is valid", view.version, plain(&view.name)));
        return Ok(());
    };
    let sample = sample::read(bytes(file)?, topic, SystemClock.wall()).map_err(|why| wrong(file, why))?;
    let Trial { rows, dead_letters, filtered, files, warnings } = sample::try_view(view, &sample);
    warn(warnings);
    if output == Output::Json {
        output::json(&json!({"rows": rows, "dead_letters": dead_letters, "filtered": filtered, "files": files}));
        return Ok(());
    }
    let columns: Vec<&str> = view.all_columns().map(|column| column.name.as_str()).collect();
    output::list(output, &columns, &rows);
    if !dead_letters.is_empty() {
        output::print("\nDead letters:");
        let readable: Vec<Value> = dead_letters.iter().cloned().map(with_readable_payload).collect();
        output::list(output, &["timestamp_ms", "topic", "column", "error", "payload"], &readable);
    }
    output::print(&format!(
        "\nrows: {}, left out by `where`: {filtered}, dead letters: {}, files: {files}",
        rows.len(),
        dead_letters.len()
    ));
    Ok(())
}

fn with_readable_payload(mut dead_letter: Value) -> Value {
    let payload = STANDARD.decode(dead_letter["payload"].as_str().unwrap_or_default()).unwrap_or_default();
    dead_letter["payload"] = output::preview(&payload).into();
    dead_letter
}
