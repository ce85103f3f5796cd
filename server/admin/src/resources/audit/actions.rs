//! Reads the audit log.

mod filter;

use std::sync::Arc;

use rookery_metadata::{AuditRecord, Created, Ended, Scope};
use rookery_proto::admin;

use self::filter::Filter;
use crate::api::{Access, ApiError, ApiResult, Call, Caller, rfc3339};

/// Most records of the audit log in one answer: 1.5 MiB, if all their texts are as long as possible.
pub const MAX_AUDIT_PART: usize = 1000;

pub async fn read(call: Call, r: admin::ReadAuditRequest) -> ApiResult<admin::ReadAuditReply> {
    let filter = Filter::parse(&r)?;
    let caller = call.read(Access::ADMIN).await?;
    caller.scan(|| page(&caller, &r, filter)).await
}

fn page(caller: &Caller, r: &admin::ReadAuditRequest, mut filter: Filter) -> ApiResult<admin::ReadAuditReply> {
    let mut is_shown = |record: &AuditRecord| may_read(caller, record) && filter.matches(record);
    let limit = if r.limit == 0 { MAX_AUDIT_PART } else { MAX_AUDIT_PART.min(r.limit as usize) };
    let (after, newest) = (r.after, caller.state.newest_audit());
    if after > newest {
        return Err(ApiError::precondition(format!(
            "the audit log ends at record {newest}, before record {after}: was the cluster restored from a backup? Read on after {newest}"
        )));
    }
    if let Some(before) = r.before {
        let wanted =
            |(number, record): &(u64, &Arc<AuditRecord>)| (before == 0 || *number < before) && is_shown(record);
        let all = Vec::from_iter(caller.state.audit_after(after).filter(wanted));
        let records = Vec::from_iter(all.iter().rev().take(limit).map(|(number, record)| message(*number, record)));
        let next = records.last().filter(|_| all.len() > limit).map_or(0, |record| record.number);
        return Ok(admin::ReadAuditReply { records, next, dropped: 0 });
    }
    let (mut records, mut next, mut dropped) = (Vec::new(), after, 0);
    for (number, record) in caller.state.audit_after(after) {
        if records.len() == limit {
            break;
        }
        dropped += number - next - 1;
        next = number;
        records.extend(is_shown(record).then(|| message(number, record)));
    }
    Ok(admin::ReadAuditReply { records, next, dropped })
}

fn may_read(caller: &Caller, record: &AuditRecord) -> bool {
    if let Some(own) = caller.grant.broker {
        // A refusal of somebody who sees more may name another broker.
        let may_name_others = matches!(record.ended, Ended::Refused(_)) && !record.event.origin.has_one_broker;
        return record.event.broker == Some(own) && !may_name_others;
    }
    match (caller.scope, caller.grant.namespace) {
        (Scope::All, None) => true,
        (Scope::Account(own), None) => record.event.account == Some(own),
        (_, own) => record.event.namespace == own,
    }
}

fn message(number: u64, record: &AuditRecord) -> admin::AuditRecord {
    let AuditRecord { at, event, ended } = record.clone();
    let (outcome, reason, created) = match ended {
        Ended::Done => ("done", String::new(), String::new()),
        Ended::Created(created) => ("done", String::new(), id(&created)),
        Ended::Refused(why) => ("refused", why, String::new()),
    };
    let person = event.origin.person.unwrap_or_default();
    admin::AuditRecord {
        number,
        at: rfc3339(at),
        who: event.origin.name,
        token: event.origin.token.map(|id| id.to_string()).unwrap_or_default(),
        address: event.origin.address.map(|address| address.to_string()).unwrap_or_default(),
        door: event.origin.protocol.name().to_owned(),
        action: event.action,
        subject: event.subject,
        details: event.details,
        outcome: outcome.to_owned(),
        reason,
        created,
        oidc_issuer: person.issuer,
        oidc_subject: person.subject,
    }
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
