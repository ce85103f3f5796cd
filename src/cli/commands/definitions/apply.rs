//! Makes the changes of a plan, one after the other.

use std::time::Duration;

use prost::Message as _;
use rookery_base::plain::plain;
use rookery_proto::admin::definitions_client::DefinitionsClient;
use rookery_proto::admin::{ApplyDefinitionsReply, ApplyDefinitionsRequest, Definition, PlannedChange};
use rookery_telemetry::tell;

use super::file::{File, MESSAGE_BYTES};
use super::label;
use super::plan::check_destinations;
use crate::cli::Failure;
use crate::cli::connect::{Api, ApiOptions};
use crate::cli::terminal::progress;

/// Minimum number of new users for a batch. Fewer are created individually, so the audit log names each one.
const MIN_BATCH: usize = 10;
const MAX_BATCH: usize = 500;
/// Hashing one password can take half a second.
const PASSWORDS_PER_BATCH: usize = 50;
/// One resource can take several calls in the server.
const EXTRA_TIME: Duration = Duration::from_secs(100);

/// Returns whether all changes are confirmed to be in effect.
pub async fn make_changes(options: &ApiOptions, file: &File, changes: &[PlannedChange]) -> Result<bool, Failure> {
    if changes.iter().any(|it| it.kind == "push" && it.action != "delete") {
        check_destinations(options, file).await?;
    }
    let bar = progress("applying", Some(changes.len()));
    let mut is_confirmed = true;
    let mut done = 0;
    while let Some(first) = changes.get(done) {
        let request = next_request(file, &changes[done..]);
        let what = label(&first.kind, &first.path);
        let reply = send(options, &request).await.map_err(|failure| {
            let line = file.entries[first.index as usize].line_of(&failure.to_string());
            // Other exit codes would promise that nothing was changed.
            Failure::unknown(file.at(line, &format!("{what}: {failure}")))
                .hint(format!("{done} of {} changes were made before this one: apply the file again", changes.len()))
        })?;
        for warning in reply.warnings.iter().chain(&reply.unconfirmed) {
            bar.suspend(|| tell(&format!("warning: {what}: {}", plain(warning))));
        }
        is_confirmed &= reply.unconfirmed.is_empty();
        done += request.definitions.len();
        bar.set_position(done as u64);
    }
    Ok(is_confirmed)
}

async fn send(options: &ApiOptions, request: &ApplyDefinitionsRequest) -> Result<ApplyDefinitionsReply, Failure> {
    // The token of --data-dir is short-lived, so each call gets a new one.
    let api = Api::find(options)?.waiting(EXTRA_TIME);
    api.call_async(true, |via| async move { DefinitionsClient::new(via).apply(request.clone()).await }).await
}

/// The request for the first change, or for a run of new users.
fn next_request(file: &File, changes: &[PlannedChange]) -> ApplyDefinitionsRequest {
    let first = &changes[0];
    if first.action == "delete" {
        let definition = Definition { kind: first.kind.clone(), path: first.path.clone(), ..Definition::default() };
        return ApplyDefinitionsRequest { definitions: vec![definition], delete: true };
    }
    let entry = |change: &PlannedChange| &file.entries[change.index as usize];
    let mut bytes = 0;
    let mut passwords = 0;
    let batch = changes.iter().take(MAX_BATCH).take_while(|it| {
        bytes += entry(it).definition.encoded_len();
        passwords += usize::from(entry(it).has_reference("password"));
        let is_new_user = it.kind == "user" && it.action == "create" && it.path.get(..2) == first.path.get(..2);
        is_new_user && bytes <= MESSAGE_BYTES && passwords <= PASSWORDS_PER_BATCH
    });
    let count = match batch.count() {
        ..MIN_BATCH => 1,
        many => many,
    };
    let definitions = changes[..count].iter().map(|it| entry(it).definition.clone()).collect();
    ApplyDefinitionsRequest { definitions, delete: false }
}
