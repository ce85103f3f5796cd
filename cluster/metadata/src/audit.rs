//! The audit log. Each record says who changed something, from which address, and whether it was refused. The cluster
//! keeps the last ones; administrators export what they want to keep longer.
//!
//! Since [`Level::TENANT_SHARES`], a record counts for its author: what the API token that caused it covers. When a
//! broker, namespace or account is at its limit, a new record replaces that tenant's oldest record. So one tenant
//! cannot remove the last [`MAX_AUDIT_RECORDS`] records of everybody else.

use std::net::IpAddr;
use std::sync::Arc;

use imbl::OrdMap;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{AccountId, BrokerId, NamespaceId, TokenId};
use rookery_base::level::Level;
use rookery_base::text::prefix;
use serde::{Deserialize, Serialize};

use super::administration::Administer;
use super::apply::{self, Answer, Cx};
use super::authors::{self, Author, Authors};
use super::command::CommandBody;
use super::outcome::{Created, Outcome};
use super::provenance::Person;
use super::state::State;

/// Most records of one namespace. Below [`Level::TENANT_SHARES`], most records of the cluster.
pub const MAX_AUDIT_RECORDS: usize = 10_000;
/// Most records of the cluster. Every node has them in memory.
const MAX_OF_CLUSTER: usize = (authors::ACCOUNT_TIMES + 1) * MAX_AUDIT_RECORDS;
/// Longest text in a record, bytes. A longer one is cut, and ends with `...`.
pub const MAX_AUDIT_TEXT: usize = 512;

/// How somebody reached the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdminProtocol {
    /// The gRPC API, which the command line uses too.
    #[default]
    Grpc,
    /// The REST API.
    Rest,
    /// The port at which nodes join.
    Join,
}

impl AdminProtocol {
    /// Its name for users.
    pub fn name(self) -> &'static str {
        match self {
            Self::Grpc => "grpc",
            Self::Rest => "rest",
            Self::Join => "join",
        }
    }
}

/// Who asks for something, and from where.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The API token, if they have one.
    pub token: Option<TokenId>,
    /// The name of the API token; without one, who they are instead.
    pub name: String,
    /// The address from which they connected.
    pub address: Option<IpAddr>,
    /// How they reached the cluster.
    pub protocol: AdminProtocol,
    /// The person who has signed in, if any.
    pub person: Option<Box<Person>>,
    /// Their API token or ingest key covers only one broker.
    pub has_one_broker: bool,
}

/// What somebody does or tries to do. None of its texts is a secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEvent {
    /// Who it is.
    pub origin: Origin,
    /// The kind of change, such as `create broker`.
    pub action: String,
    /// The name of what is changed.
    pub subject: String,
    /// What else is worth knowing.
    pub details: String,
    /// The account that it concerns, whose administrators may read the record.
    pub account: Option<AccountId>,
    /// The namespace that it concerns, whose administrators may read the record too.
    pub namespace: Option<NamespaceId>,
    /// The only broker that it concerns, whose administrators may read the record too.
    pub broker: Option<BrokerId>,
}

impl AuditEvent {
    /// The same with texts of at most [`MAX_AUDIT_TEXT`] bytes. Callers choose some of them, and a command has a limit.
    #[must_use]
    pub fn cut(mut self) -> Self {
        for text in [&mut self.origin.name, &mut self.action, &mut self.subject, &mut self.details] {
            cut(text);
        }
        self
    }
}

/// What came of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ended {
    /// It was done.
    Done,
    /// It was done, and made this.
    Created(Created),
    /// It was refused for this reason.
    Refused(String),
}

impl Ended {
    /// It was refused for this reason, of which the first [`MAX_AUDIT_TEXT`] bytes count.
    pub fn refused(mut why: String) -> Self {
        cut(&mut why);
        Self::Refused(why)
    }
}

impl From<&Answer> for Ended {
    fn from(answer: &Answer) -> Self {
        match answer {
            Ok(Outcome::Done) => Self::Done,
            Ok(Outcome::Created(created)) => Self::Created(created.clone()),
            Ok(Outcome::Refused(refused)) | Err(refused) => Self::refused(refused.message.clone()),
        }
    }
}

/// A record of the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRecord {
    /// When it happened, by the clock of the node that was asked.
    pub at: UnixMillis,
    /// Who did what.
    pub event: AuditEvent,
    /// What came of it.
    pub ended: Ended,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct AuditLog {
    /// By number.
    records: OrdMap<u64, Arc<AuditRecord>>,
    /// The number of the newest record; 0 if there never was one.
    newest: u64,
    pub(super) authors: Authors,
}

impl State {
    /// The records of the audit log with a number above `after`, oldest first.
    pub fn audit_after(&self, after: u64) -> impl Iterator<Item = (u64, &Arc<AuditRecord>)> {
        let records = &self.audit.records;
        records.range(after.saturating_add(1)..).map(|(number, record)| (*number, record))
    }

    /// The number of the newest record; 0 if there never was one.
    pub fn newest_audit(&self) -> u64 {
        self.audit.newest
    }
}

impl CommandBody {
    /// Who has asked for this command, if the audit log is to know.
    pub(super) fn event(&self) -> Option<&AuditEvent> {
        match self {
            Self::Administer(Administer::Audited { event, .. } | Administer::Note { event, .. }) => Some(event),
            _ => None,
        }
    }
}

/// Carries out `change`, and writes down what came of it.
pub(super) fn carry_out(state: &mut State, cx: Cx, event: &AuditEvent, change: &CommandBody) -> Answer {
    let answer = apply::run(state, cx, change);
    note(state, cx, event, Ended::from(&answer));
    answer
}

/// Writes down something that is done already, or refused.
pub(super) fn note(state: &mut State, cx: Cx, event: &AuditEvent, ended: Ended) {
    let event = event.clone().cut();
    let ended = if let Ended::Refused(why) = ended { Ended::refused(why) } else { ended };
    let author = authors::of(state, &event);
    push(state, state.newest_audit() + 1, AuditRecord { at: cx.at, event, ended }, author);
}

/// Adds a record of a backup. Does nothing if the log has this one or a later one.
pub(super) fn restore(state: &mut State, number: u64, record: &AuditRecord) {
    if number > state.newest_audit() {
        push(state, number, record.clone(), None);
    }
}

fn push(state: &mut State, number: u64, record: AuditRecord, author: Option<Author>) {
    let most = if state.level < Level::TENANT_SHARES { MAX_AUDIT_RECORDS } else { MAX_OF_CLUSTER };
    let log = &mut state.audit;
    log.records.insert(number, Arc::new(record));
    log.newest = number;
    author.into_iter().for_each(|author| log.authors.insert(number, author));
    let oldest = || log.records.get_min().map(|(number, _)| *number).filter(|_| log.records.len() > most);
    if let Some(dropped) = author.and_then(|author| log.authors.surplus(author, MAX_AUDIT_RECORDS)).or_else(oldest) {
        log.records.remove(&dropped);
        log.authors.remove(dropped);
    }
}

fn cut(text: &mut String) {
    const MORE: &str = "...";
    if text.len() > MAX_AUDIT_TEXT {
        text.truncate(prefix(text, MAX_AUDIT_TEXT - MORE.len()).len());
        text.push_str(MORE);
    }
}
