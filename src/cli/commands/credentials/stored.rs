//! The commands of `rookery broker` about credentials that the cluster stores.

use std::path::{Path, PathBuf};

use clap::Args;
use rookery_base::plain::plain;
use rookery_proto::admin::brokers_client::BrokersClient;
use rookery_proto::admin::{DeleteCredentialsReply, DeleteCredentialsRequest, ListCredentialsRequest};

use super::csv::read_clients;
use crate::cli::Failure;
use crate::cli::args::WhichBroker;
use crate::cli::connect::{Api, call, request_id};
use crate::cli::output::{self, Output};
use crate::cli::pages::{Paging, read_pages};

/// Most credentials that one call deletes.
const PER_CALL: usize = 100;

/// The credentials to delete.
#[derive(Clone, Debug, Args)]
#[group(required = true, multiple = true)]
pub struct Doomed {
    /// The ID of a credential, a password, or a client ID, which means every password of that client.
    #[arg(value_name = "CREDENTIAL")]
    credentials: Vec<String>,
    /// A CSV file with client IDs, as for `issue`.
    #[arg(long, value_name = "FILE")]
    csv_in: Option<PathBuf>,
}

/// The filters and orders that need a search.
#[derive(Clone, Debug, Default, PartialEq, Args)]
pub struct Selection {
    /// Search by part of a client ID (case-insensitive), or by a whole credential ID.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Only those in this state.
    #[arg(long, value_parser = ["valid", "expired", "revoked"])]
    state: Option<String>,
    /// What to sort by, in ascending order.
    #[arg(long, value_parser = ["client_id", "issued", "expires"])]
    sort: Option<String>,
    /// Reverse the order.
    #[arg(long)]
    reverse: bool,
}

pub fn show(
    api: &Api,
    which: WhichBroker,
    client_id: Option<String>,
    selection: Selection,
    paging: &Paging,
) -> Result<(), Failure> {
    let is_search = selection != Selection::default();
    let message = ListCredentialsRequest {
        namespace: which.namespace,
        broker: which.name,
        client_id: client_id.unwrap_or_default(),
        search: selection.search.unwrap_or_default(),
        state: selection.state.unwrap_or_default(),
        sort: selection.sort.unwrap_or_default(),
        reverse: selection.reverse,
        ..ListCredentialsRequest::default()
    };
    let all = if is_search {
        read_pages!(api, paging, BrokersClient.search_credentials(message).credentials)?
    } else {
        let mut all = read_pages!(api, paging, BrokersClient.list_credentials(message).credentials)?;
        all.sort_by(|a, b| (&a.client_id, &a.jti).cmp(&(&b.client_id, &b.jti)));
        all
    };
    output::list(api.output, &["client_id", "jti", "type", "expires_on", "revoked", "issued_on"], &all);
    Ok(())
}

pub fn delete(api: &Api, which: WhichBroker, doomed: Doomed) -> Result<(), Failure> {
    let mut named: Vec<String> = doomed.credentials.iter().map(|text| text.trim().to_owned()).collect();
    if let Some(file) = &doomed.csv_in {
        named.extend(from_file(file)?);
    }
    let mut not_found = Vec::new();
    for some in named.chunks(PER_CALL) {
        let message = DeleteCredentialsRequest {
            namespace: which.namespace.clone(),
            broker: which.name.clone(),
            credentials: some.to_vec(),
            request_id: request_id(),
        };
        let reply = call!(api, BrokersClient.delete_credentials(message))?;
        not_found.extend(reply.not_found);
    }
    match api.output {
        Output::Json => output::json(&DeleteCredentialsReply { not_found }),
        Output::Table => {
            let missing = not_found.iter().map(|text| format!("no password is stored for {}", plain(text)));
            let deleted = format!("deleted the passwords of {} of {}", named.len() - not_found.len(), named.len());
            output::print(&missing.chain([deleted]).collect::<Vec<_>>().join("\n"));
        }
    }
    Ok(())
}

fn from_file(file: &Path) -> Result<Vec<String>, Failure> {
    let refuse = |why: String| Failure::usage(format!("{}: {why}; nothing was deleted", file.display()));
    let bytes = std::fs::read(file).map_err(|error| refuse(error.to_string()))?;
    Ok(read_clients(&bytes).map_err(refuse)?.into_iter().map(|row| row.client).collect())
}
