//! `rookery ingest key`.

use clap::Subcommand;
use rookery_proto::ingest::CreateKeyRequest;

use super::{IngestsClient, Which};
use crate::cli::connect::{Api, call};
use crate::cli::pages::{Paging, read_pages};
use crate::cli::{Failure, output};

#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Create a key, which is shown only now.
    Create {
        #[command(flatten)]
        which: Which,
        /// What it allows, separated by commas: to send data, to change the ingest, to read its status.
        #[arg(long, visible_alias = "scopes", value_delimiter = ',', default_value = "ingest", ignore_case = true,
              value_parser = ["ingest", "admin", "metrics"])]
        scope: Vec<String>,
        /// A display name.
        #[arg(long)]
        label: Option<String>,
        /// A filter of the topics that it may publish to; may be repeated, and may have ${clientid}. Default: all.
        #[arg(long, value_name = "FILTER")]
        topic: Vec<String>,
    },
    /// List the keys, without their secrets.
    List {
        #[command(flatten)]
        which: Which,
        #[command(flatten)]
        paging: Paging,
    },
    /// Delete a key. This closes its connections and revokes its access tokens at once.
    Delete {
        #[command(flatten)]
        which: Which,
        /// The key's ID, or the key.
        key: String,
    },
}

pub fn run(api: &Api, command: KeyCommand) -> Result<(), Failure> {
    match command {
        KeyCommand::Create { which, scope: scopes, label, topic: topics } => {
            let (ingest, name) = (Some(which.request("")), label.unwrap_or_default());
            let key = call!(api, IngestsClient.create_key(CreateKeyRequest { ingest, name, scopes, topics }))?;
            output::object(api.output, &["id", "label", "scopes", "topics", "api_key"], &key);
        }
        KeyCommand::List { which, paging } => {
            let keys = read_pages!(api, paging, IngestsClient.list_keys(which.request("")).keys)?;
            output::list(api.output, &["id", "label", "scopes", "topics", "created_on", "revoked"], &keys);
        }
        KeyCommand::Delete { which, key } => {
            call!(api, IngestsClient.delete_key(which.request(&key)))?;
            output::done(api.output, "the key was deleted");
        }
    }
    Ok(())
}
