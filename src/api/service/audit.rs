//! The audit log: has changes written to it together with the change, and reads it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_cluster::clock::Moment;
use rookery_cluster::ids::NamespaceId;
use rookery_cluster::metadata::{Administer, AuditEvent, AuditRecord, CommandBody, Created, Ended, Scope};
use rookery_cluster::rate::Rate;

use super::{Caller, Service};
use crate::api::error::{ApiError, ApiErrorKind};
use crate::api::reply::{AuditPage, AuditView, Reply};

/// How many refused calls of one tenant a node writes to the audit log. Each of them costs the cluster a write, and
/// drops an older record. The next record says how many are missing.
const REFUSALS: Rate = Rate { every: Duration::from_secs(60), burst: 60, wait: Duration::ZERO };
/// Above this number, the tenants are forgotten that may have all these refusals again.
const REMEMBERED_TENANTS: usize = 1024;

/// What the audit log gets to know of one call.
#[derive(Default)]
pub(super) struct Trail {
    /// `None` if the call changes nothing, or if a node does not know the audit log yet.
    pub(super) deed: Option<AuditEvent>,
    /// Whether it was proposed.
    told: AtomicBool,
}

impl Trail {
    pub(super) fn new(deed: Option<AuditEvent>) -> Self {
        Self { deed: deed.map(AuditEvent::cut), told: AtomicBool::new(false) }
    }

    /// The change, together with its record.
    pub(super) fn with(&self, change: CommandBody) -> CommandBody {
        self.mark_told();
        match self.deed.clone() {
            Some(deed) => CommandBody::Administer(Administer::Audited { event: deed, change: Box::new(change) }),
            None => change,
        }
    }

    /// The log has the call, or gets it with the change. So a later refusal is not written as well.
    pub(super) fn mark_told(&self) {
        self.told.store(true, Ordering::Relaxed);
    }
}

/// What the API token of a caller covers.
pub(super) type Tenant = (Scope, Option<NamespaceId>);

/// For each tenant: its rate of refused calls, and how many were not written to the log.
#[derive(Default)]
pub(super) struct Refusals(Mutex<BTreeMap<Tenant, (Moment, u64)>>);

impl Refusals {
    /// Whether one more may be written, and how many are missing before it.
    fn turn(&self, tenant: Tenant, now: Moment) -> Option<u64> {
        let mut all = self.0.lock();
        if all.len() >= REMEMBERED_TENANTS && !all.contains_key(&tenant) {
            all.retain(|_, (full, _)| *full > now);
        }
        let (full, missing) = all.entry(tenant).or_default();
        match REFUSALS.turn(full, now) {
            Some(_) => Some(std::mem::take(missing)),
            None => {
                *missing += 1;
                None
            }
        }
    }
}

impl Service {
    /// Writes to the log that the caller gets something that changes no metadata, such as credentials. The caller must not
    /// get it if this fails.
    pub(super) async fn note(&self, caller: Caller<'_>, details: String) -> Result<(), ApiError> {
        self.check_again(caller)?;
        caller.trail.mark_told();
        let Some(deed) = caller.trail.deed.clone() else { return Ok(()) };
        let note = Administer::Note { event: AuditEvent { details, ..deed }.cut(), ended: Ended::Done };
        let written = self.0.metadata.propose(CommandBody::Administer(note)).await;
        written.map(drop).map_err(|error| self.explained(error))
    }

    /// Writes to the log that a call was refused before its change was proposed.
    pub(super) async fn note_refusal(&self, tenant: Tenant, trail: &Trail, error: &ApiError) {
        let refused = match error.kind {
            ApiErrorKind::Invalid
            | ApiErrorKind::Forbidden
            | ApiErrorKind::NotFound
            | ApiErrorKind::AlreadyExists
            | ApiErrorKind::Precondition
            | ApiErrorKind::Changed
            | ApiErrorKind::LimitReached => !trail.told.load(Ordering::Relaxed),
            _ => false,
        };
        let Some(mut deed) = trail.deed.clone().filter(|_| refused) else { return };
        let Some(missing) = self.0.refusals.turn(tenant, self.0.clock.now()) else { return };
        if missing > 0 {
            deed.details = format!("{missing} refused calls before this one are not in the log; {}", deed.details);
        }
        let note = Administer::Note { event: deed.cut(), ended: Ended::refused(error.message.clone()) };
        // The caller is refused in any case.
        let _ = self.0.metadata.propose(CommandBody::Administer(note)).await;
    }
}

impl Caller<'_> {
    /// The next records after the one with the number `after`, `limit` at most.
    pub(super) fn read_audit(self, after: u64, limit: usize) -> Result<Reply, ApiError> {
        let newest = self.state.newest_audit();
        if after > newest {
            let message = format!(
                "the audit log ends at record {newest}, before record {after}: was the cluster restored from a backup? Read on after {newest}"
            );
            return Err(ApiError::new(ApiErrorKind::Precondition, message));
        }
        let (mut records, mut next, mut dropped) = (Vec::new(), after, 0);
        for (number, record) in self.state.audit_after(after) {
            if records.len() == limit {
                break;
            }
            dropped += number - next - 1;
            next = number;
            records.extend(self.may_read(record).then(|| view(number, record)));
        }
        Ok(Reply::Audit(AuditPage { records, next, dropped }))
    }

    fn may_read(self, record: &AuditRecord) -> bool {
        match (self.scope, self.grant.namespace) {
            (Scope::All, None) => true,
            (Scope::Account(own), None) => record.event.account == Some(own),
            (_, own) => record.event.namespace == own,
        }
    }
}

fn view(number: u64, record: &AuditRecord) -> AuditView {
    let AuditRecord { at, event: deed, ended } = record.clone();
    let (outcome, reason, created) = match ended {
        Ended::Done => ("done", String::new(), None),
        Ended::Created(created) => ("done", String::new(), Some(id(&created))),
        Ended::Refused(why) => ("refused", why, None),
    };
    AuditView { number, at, deed, outcome, reason, created }
}

fn id(created: &Created) -> String {
    match created {
        Created::Account(id) => id.to_string(),
        Created::Namespace(id) => id.to_string(),
        Created::Broker(id) => id.to_string(),
        Created::Key(id) => id.to_string(),
        Created::Token(id) => id.to_string(),
        Created::Node(id) => id.to_string(),
    }
}
