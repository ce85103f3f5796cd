//! `rookery broker issue`: splits the order into calls, and shows the credentials or writes them to a file.

use std::path::{Path, PathBuf};

use rookery_base::ids::is_generated_client_id;
use rookery_base::topics::{Acl, Variables};
use rookery_edge::auth::Clients;
use rookery_proto::admin::brokers_client::BrokersClient;
use rookery_proto::admin::{Credential, DescribeBrokerRequest, IssueReply, IssueRequest};
use rookery_telemetry::tell;
use serde_json::json;

use super::csv::{Row, has_passwords, read_clients};
use super::ledger::Ledger;
use super::show_credentials;
use crate::cli::Failure;
use crate::cli::connect::{Api, call, request_id};
use crate::cli::output::{self, Output};
use crate::cli::terminal::progress;

/// Most credentials of one call.
const PER_CALL: usize = 100;
/// Most bytes of client IDs in one call: the cluster stores them with one command.
const BYTES_PER_CALL: usize = 32 << 10;

/// What to issue, and where the result goes.
pub struct Job {
    /// The request without clients and ID.
    pub request: IssueRequest,
    /// How many credentials with generated client IDs, if no clients are named.
    pub number: usize,
    /// The named clients.
    pub client_ids: Vec<String>,
    /// A file with more clients.
    pub csv_in: Option<PathBuf>,
    /// The file to write.
    pub csv_out: Option<PathBuf>,
    /// See `--details`.
    pub details: bool,
}

pub fn run(api: &Api, job: Job) -> Result<(), Failure> {
    let Job { request, number, mut client_ids, csv_in, csv_out, details } = job;
    if let Some(file) = &csv_in {
        client_ids = from_file(api, &request, file)?;
    }
    let calls = match client_ids.is_empty() {
        // The API also takes 0 for 1.
        true => numbered(number.max(1)),
        false => divided(client_ids),
    };
    match csv_out {
        None => show(api, &request, calls, details),
        Some(file) => save(api, &request, &calls, &file),
    }
}

fn numbered(number: usize) -> Vec<Clients> {
    let calls = (0..number.div_ceil(PER_CALL)).map(|call| Clients::Generate(PER_CALL.min(number - call * PER_CALL)));
    calls.collect()
}

fn divided(names: Vec<String>) -> Vec<Clients> {
    let (mut calls, mut call, mut bytes) = (Vec::new(), Vec::new(), 0);
    for name in names {
        if call.len() == PER_CALL || !call.is_empty() && bytes + name.len() > BYTES_PER_CALL {
            calls.push(Clients::Named(std::mem::take(&mut call)));
            bytes = 0;
        }
        bytes += name.len();
        call.push(name);
    }
    calls.push(Clients::Named(call));
    calls
}

/// The clients of a CSV file, if a credential can be issued for each of them.
fn from_file(api: &Api, request: &IssueRequest, file: &Path) -> Result<Vec<String>, Failure> {
    let refuse = |why: String| Failure::usage(format!("{}: {why}; nothing was issued", file.display()));
    let bytes = std::fs::read(file).map_err(|error| refuse(error.to_string()))?;
    let rows = read_clients(&bytes).map_err(refuse)?;
    if has_passwords(&bytes) {
        tell("the passwords in the file are not used: `issue` makes new ones, and `rookery user import` keeps them");
    }
    let asked = DescribeBrokerRequest { namespace: request.namespace.clone(), broker: request.broker.clone() };
    let broker = call!(api, BrokersClient.describe(asked))?;
    let longest = broker.limits.get("client_id_bytes").and_then(|limit| limit.parse().ok()).unwrap_or(usize::MAX);

    for Row { line, client } in &rows {
        if client.len() > longest && !is_generated_client_id(client) {
            let why = format!("client ID {client:?} is longer than the {longest} bytes that the broker allows");
            return Err(refuse(format!("line {line}: {why}")));
        }
        let values = Variables { certificate: Some(client), ..Variables::named(client, client) };
        Acl::with(&request.publish, &request.subscribe, &values)
            .map_err(|why| refuse(format!("line {line}: client ID {client:?}: {why}")))?;
    }
    Ok(rows.into_iter().map(|row| row.client).collect())
}

fn issue(api: &Api, request: &IssueRequest, clients: &Clients, id: String) -> Result<Vec<Credential>, Failure> {
    let (number, client_ids) = match clients {
        Clients::Generate(number) => (u32::try_from(*number).unwrap_or(u32::MAX), Vec::new()),
        Clients::Named(names) => (0, names.clone()),
    };
    let message = IssueRequest { number, client_ids, request_id: id, ..request.clone() };
    let issued = call!(api, BrokersClient.issue(message))?;
    // An earlier release does not know the field `type`.
    if request.r#type == "PASSWORD" && issued.credentials.iter().any(|credential| credential.token.contains('.')) {
        return Err(Failure::refused("this node runs an earlier release, which issues only tokens")
            .hint("upgrade every node, then try again"));
    }
    match issued.credentials.len() {
        found if found == clients.count() => Ok(issued.credentials),
        found => Err(Failure::refused(format!("the node issued {found} credentials instead of {}", clients.count()))),
    }
}

/// Shows the credentials. If a call fails, those before it are shown all the same.
fn show(api: &Api, request: &IssueRequest, calls: Vec<Clients>, details: bool) -> Result<(), Failure> {
    let mut credentials = Vec::new();
    let (shown, mut failed) = (progress("issuing", Some(calls.iter().map(Clients::count).sum())), None);
    for clients in calls {
        shown.set_position(credentials.len() as u64);
        match issue(api, request, &clients, request_id()) {
            Ok(issued) => credentials.extend(issued),
            Err(failure) => {
                failed = Some(failure);
                break;
            }
        }
    }
    drop(shown);
    if failed.is_none() || !credentials.is_empty() {
        show_credentials(api.output, details, &IssueReply { credentials });
    }
    failed.map_or(Ok(()), Err)
}

/// Writes the credentials to `file`, call by call. If an earlier run was interrupted, goes on where it stopped.
fn save(api: &Api, request: &IssueRequest, calls: &[Clients], file: &Path) -> Result<(), Failure> {
    let total: usize = calls.iter().map(Clients::count).sum();
    let mut ledger = Ledger::open(file, request, calls)?;
    let (shown, mut before) = (progress("issuing", Some(total)), 0);
    for (call, clients) in (0..).zip(calls) {
        let (from, to) = (before, before + clients.count());
        before = to;
        if to <= ledger.written() {
            continue;
        }
        let again = |failure: Failure| {
            let written = ledger.written();
            let hint = format!(
                "{} has {written} of {total} credentials. Run the same command again: it continues there, and issues none twice",
                file.display()
            );
            failure.hint(hint)
        };
        let issued = match issue(api, request, clients, ledger.request_id(call)) {
            Err(refused) if ledger.is_unused() && !refused.may_pass() => {
                ledger.discard();
                return Err(refused);
            }
            issued => issued.map_err(again)?,
        };
        let missing = issued.get(ledger.written().saturating_sub(from)..).unwrap_or_default();
        ledger.add(missing)?;
        shown.set_position(to as u64);
    }
    drop(shown);
    ledger.finish()?;
    match api.output {
        Output::Json => output::json(&json!({"issued": total, "file": file.display().to_string()})),
        Output::Table => output::print(&format!("wrote {total} credentials to {}. Keep it safe", file.display())),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_orders_are_divided() {
        assert_eq!(numbered(0), []);
        let sizes = |calls: Vec<Clients>| calls.iter().map(Clients::count).collect::<Vec<_>>();
        assert_eq!(sizes(numbered(250)), [100, 100, 50]);
        let names = |number, length: usize| (0..number).map(|n| format!("{n:0length$}")).collect::<Vec<_>>();
        assert_eq!(sizes(divided(names(201, 5))), [100, 100, 1]);
        assert_eq!(sizes(divided(names(70, 1024))), [32, 32, 6]);
    }
}
