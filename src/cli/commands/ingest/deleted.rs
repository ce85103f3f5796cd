//! `rookery ingest deleted` and `rookery ingest discard`.

use rookery_proto::ingest::ingests_client::IngestsClient;
use rookery_proto::ingest::{DiscardRequest, ListDeletedRequest};

use crate::cli::Failure;
use crate::cli::commands::clients::warn;
use crate::cli::connect::{Api, call};
use crate::cli::output::{self, Output};
use crate::cli::terminal::Confirmation;

pub(super) fn list(api: &Api) -> Result<(), Failure> {
    let reply = call!(api, IngestsClient.list_deleted(ListDeletedRequest {}))?;
    match api.output {
        Output::Json => output::json(&reply),
        Output::Table => {
            output::list(api.output, &["id", "name", "broker", "node", "bytes", "error"], &reply.ingests);
            warn(&reply.absent);
        }
    }
    Ok(())
}

pub(super) fn discard(api: &Api, id: String, confirmation: Confirmation) -> Result<(), Failure> {
    confirmation.ask(api.output, &format!("The undelivered data of ingest {id} cannot be recovered. Discard it?"))?;
    // A repetition would not report what the first call has discarded.
    let reply =
        api.call_once(|via| async { IngestsClient::new(via).discard(DiscardRequest { id: id.clone() }).await })?;
    match api.output {
        Output::Json => output::json(&reply),
        Output::Table => output::done(api.output, &format!("{} bytes were discarded", reply.bytes)),
    }
    Ok(())
}
