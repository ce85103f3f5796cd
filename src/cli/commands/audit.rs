//! `rookery audit`: prints the audit log, or appends it to a file.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use rookery_admin::api::view::View as _;
use rookery_base::plain::{plain, plain_json};
use rookery_proto::admin::audit_client::AuditClient;
use rookery_proto::admin::{AuditRecord, ReadAuditReply, ReadAuditRequest};
use rookery_telemetry::tell;
use serde_json::Value;

use crate::cli::Failure;
use crate::cli::connect::{Api, ApiOptions, call};
use crate::cli::output::{self, Output};

/// With `--follow`: how long to wait for new records.
const PAUSE: Duration = Duration::from_secs(2);
/// Longer than any line: the texts of a record have at most 4 KiB, and JSON may need six times as much.
const TAIL: u64 = 64 << 10;

#[derive(Debug, Args)]
pub struct AuditCommand {
    #[command(flatten)]
    api: ApiOptions,
    /// Begin after the record with this number.
    #[arg(long, value_name = "NUMBER", conflicts_with = "to")]
    after: Option<u64>,
    /// Append the records to this file, one JSON object a line. Begins after the last record that the file has.
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Keep running, and follow new records.
    #[arg(long)]
    follow: bool,
    /// Show only so many records, the newest first.
    #[arg(long, value_name = "N", conflicts_with_all = ["to", "follow"], value_parser = clap::value_parser!(u32).range(1..=1000))]
    last: Option<u32>,
    #[command(flatten)]
    filter: Filter,
}

#[derive(Clone, Debug, Default, PartialEq, Args)]
struct Filter {
    /// Only records whose author, address, action, subject, details or reason contains this, in any letter case.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Only records with exactly this author.
    #[arg(long, value_name = "NAME")]
    who: Option<String>,
    /// Only records with this outcome.
    #[arg(long, value_parser = ["done", "refused"])]
    outcome: Option<String>,
    /// Only records from this time on, such as 2027-01-31T08:00:00Z.
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Only records before this time.
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
}

pub fn run(command: &AuditCommand) -> Result<(), Failure> {
    let mut file = command.to.as_deref().map(open).transpose()?;
    let mut after = file.as_ref().map_or(command.after.unwrap_or_default(), |(_, last)| *last);
    let mut failing = false;
    loop {
        let reply = match read(command, after) {
            Err(failure) if command.follow && failure.may_pass() => {
                if !std::mem::replace(&mut failing, true) {
                    tell(&format!("rookery: {}; still trying", plain(&failure.to_string())));
                }
                std::thread::sleep(PAUSE);
                continue;
            }
            reply => reply?,
        };
        failing = false;
        if reply.dropped > 0 {
            tell(&format!("rookery: {} older records are no longer kept by the cluster", reply.dropped));
        }
        match &mut file {
            Some((file, _)) => append(file, &reply.records).map_err(|error| failed(command.to.as_deref(), &error))?,
            None => reply.records.iter().for_each(|record| output::print(&shown(command.api.output, record))),
        }
        let more = reply.next > after && command.last.is_none();
        after = reply.next;
        if !more && !command.follow {
            return Ok(());
        }
        if !more {
            std::thread::sleep(PAUSE);
        }
    }
}

/// Finds the server each time: with `--data-dir`, the token is valid only for some minutes.
fn read(command: &AuditCommand, after: u64) -> Result<ReadAuditReply, Failure> {
    let Filter { search, who, outcome, since, until } = command.filter.clone();
    let [search, who, outcome, since, until] = [search, who, outcome, since, until].map(Option::unwrap_or_default);
    let limit = command.last.unwrap_or(0);
    let before = command.last.is_some().then_some(0);
    let message = ReadAuditRequest { after, limit, before, search, who, outcome, since, until };
    let api = Api::find(&command.api)?;
    if command.filter == Filter::default() {
        call!(api, AuditClient.read(message))
    } else {
        call!(api, AuditClient.search(message))
    }
}

fn shown(output: Output, record: &AuditRecord) -> String {
    match output {
        Output::Json => line(record),
        Output::Table => {
            let AuditRecord { at, who, address, door, action, subject, details, reason, .. } = record;
            let words = [action.as_str(), subject].into_iter().filter(|word| !word.is_empty());
            let what = words.collect::<Vec<_>>().join(" ");
            let details = if details.is_empty() { String::new() } else { format!(" ({details})") };
            let refused = if reason.is_empty() { String::new() } else { format!(": refused: {reason}") };
            plain(&format!("{at}  {who} from {address} by {door}: {what}{details}{refused}")).into_owned()
        }
    }
}

/// The record as one line of JSON.
fn line(record: &AuditRecord) -> String {
    plain_json(&record.value().to_string())
}

fn failed(file: Option<&Path>, error: &io::Error) -> Failure {
    Failure::refused(format!("{}: {error}", file.unwrap_or(Path::new("")).display()))
}

/// Opens the file, and finds the number of its last record.
fn open(path: &Path) -> Result<(File, u64), Failure> {
    let file = OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(path);
    file.and_then(|mut file| last_number(&mut file).map(|last| (file, last)))
        .map_err(|error| failed(Some(path), &error))
}

/// The number of the last record. If the last line has no end, its export was interrupted: it is removed, and comes again.
fn last_number(file: &mut File) -> io::Result<u64> {
    let length = file.metadata()?.len();
    let start = length.saturating_sub(TAIL);
    let mut tail = Vec::new();
    file.seek(SeekFrom::Start(start))?;
    file.read_to_end(&mut tail)?;
    let whole = tail.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
    let last = tail[..whole].trim_ascii_end().rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
    let number = match last {
        [] if start == 0 && (whole > 0 || tail.is_empty() || tail.starts_with(b"{")) => Some(0),
        last => serde_json::from_slice::<Value>(last).ok().and_then(|record| record["number"].as_u64()),
    };
    let number = number.ok_or_else(|| io::Error::other("it does not end with a record of an audit log"))?;
    file.set_len(start + whole as u64)?;
    Ok(number)
}

fn append(file: &mut File, records: &[AuditRecord]) -> io::Result<()> {
    let lines: String = records.iter().map(|record| line(record) + "\n").collect();
    file.write_all(lines.as_bytes())?;
    file.sync_data()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(number: u64, subject: &str) -> AuditRecord {
        let (at, who, address) = ("2026-12-21T18:00:00.000000Z".into(), "ci".into(), "10.0.0.5".into());
        let (door, action, outcome) = ("rest".into(), "delete broker".into(), "refused".into());
        let (subject, reason) = (subject.into(), "there is none".into());
        AuditRecord { number, at, who, address, door, action, subject, outcome, reason, ..<_>::default() }
    }

    #[test]
    fn texts_of_others_stay_texts() {
        let record = record(1, "a\n\u{1b}[2J\u{9b}\"b");
        let shown = shown(Output::Table, &record);
        let rest = "delete broker a\\n\\u{1b}[2J\\u{9b}\"b: refused: there is none";
        assert_eq!(shown, format!("2026-12-21T18:00:00.000000Z  ci from 10.0.0.5 by rest: {rest}"));
        let line = line(&record);
        assert!(!line.contains(char::is_control), "{line}");
        assert_eq!(serde_json::from_str::<Value>(&line).unwrap()["subject"], record.subject);
    }

    #[test]
    fn an_export_goes_on_where_the_last_one_ended() {
        let path = std::env::temp_dir().join(format!("rookery-audit-{}", std::process::id()));
        let _ = std::fs::remove_file(&path);
        let (mut file, last) = open(&path).unwrap();
        assert_eq!(last, 0);
        append(&mut file, &[record(7, "a"), record(8, "b")]).unwrap();
        let whole = std::fs::read(&path).unwrap();
        assert_eq!(open(&path).unwrap().1, 8);
        file.write_all(b"{\"number\":9,\"at").unwrap();
        assert_eq!(open(&path).unwrap().1, 8, "the last record was not written to its end");
        assert_eq!(std::fs::read(&path).unwrap(), whole);
        std::fs::write(&path, "{\"numb").unwrap();
        assert_eq!(open(&path).unwrap().1, 0);
        std::fs::write(&path, "my notes\n").unwrap();
        assert!(open(&path).is_err());
        assert_eq!(std::fs::read(&path).unwrap(), b"my notes\n", "another file stays as it is");
        std::fs::remove_file(&path).unwrap();
    }
}
