//! Selects records of the audit log.

use std::ops::Range;

use rookery_base::clock::UnixMillis;
use rookery_base::text::Substring;
use rookery_metadata::{AuditRecord, Ended};
use rookery_proto::admin;

use crate::api::parse::word;
use crate::api::search::substring;
use crate::api::time::from_rfc3339;
use crate::api::{ApiError, ApiResult};

pub(super) struct Filter {
    text: Substring,
    who: String,
    is_refused: Option<bool>,
    period: Range<UnixMillis>,
}

impl Filter {
    pub fn parse(r: &admin::ReadAuditRequest) -> ApiResult<Self> {
        Ok(Self {
            text: substring(&r.search)?,
            who: r.who.clone(),
            is_refused: word("outcome", &r.outcome, &[("done", false), ("refused", true)])?,
            period: time("since", &r.since, 0)?..time("until", &r.until, u64::MAX)?,
        })
    }

    pub fn matches(&mut self, AuditRecord { at, event, ended }: &AuditRecord) -> bool {
        let reason = if let Ended::Refused(why) = ended { Some(why) } else { None };
        let mut texts = [&event.origin.name, &event.action, &event.subject, &event.details].into_iter().chain(reason);
        self.period.contains(at)
            && self.is_refused.is_none_or(|wanted| wanted == reason.is_some())
            && (self.who.is_empty() || self.who == event.origin.name)
            && (texts.any(|text| self.text.is_in(text))
                || event.origin.address.is_some_and(|address| self.text.is_in(&address.to_string())))
    }
}

fn time(field: &str, text: &str, default: u64) -> ApiResult<UnixMillis> {
    if text.is_empty() {
        return Ok(UnixMillis(default));
    }
    from_rfc3339(text)
        .ok_or_else(|| ApiError::invalid(format!("{field} must be a time such as 2027-01-31T08:00:00Z, not {text:?}")))
}
