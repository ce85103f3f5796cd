//! The audit log in gRPC, REST and JSON.

use rookery_proto::admin;

use super::actions::{MAX_AUDIT_PART, read, read as search};
use crate::api::Catalog;
use crate::api::grpc::grpc;
use crate::api::rest::fields::{Kind, MAX_NUMBER, query};
use crate::api::rest::{ROOT, routes};
use crate::api::view::{OrNull, Time, view};

view!(admin::AuditRecord as "AuditRecord", |it| {
    number,
    at: Time,
    /// The name of the person or the API token.
    who,
    /// The `iss` claim of the person, if they signed in by OpenID Connect.
    oidc_issuer: OrNull,
    /// Their `sub` claim.
    oidc_subject: OrNull,
    /// The ID of the API token.
    token: OrNull,
    address: OrNull,
    /// How they reached the cluster.
    door,
    action,
    /// The name of what it is about.
    subject,
    details,
    /// `done` or `refused`.
    outcome,
    /// Why it was refused.
    reason,
    /// The ID of what was created.
    created: OrNull,
});

view!(admin::ReadAuditReply, |it| {
    records,
    /// `after` for the records that follow.
    next,
    /// How many records before these are no longer kept.
    dropped,
});

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::audit_server::{Audit, AuditServer} {
        read(ReadAuditRequest) -> ReadAuditReply;
        search(ReadAuditRequest) -> ReadAuditReply;
    });
    routes! { catalog, admin:
        /// Returns records of the audit log, oldest first.
        GET ROOT "/audit", readAuditLog: read(ReadAuditRequest {
            before: query("before", Kind::Number { min: 0, max: 1 << 53 },
                "Read backwards from this record, or with 0 from the end. Then `next` is the next `before`, or 0 at the last part."),
            after: query("after", Kind::Number { min: 0, max: MAX_NUMBER },
                "Begin after the record with this number: `next` of the last response."),
            limit: query("limit", Kind::Number { min: 1, max: MAX_AUDIT_PART as u64 }, "Most records to return."),
            search: query("search", Kind::Text,
                "Only records whose author, address, action, subject, details or reason contains this, in any letter case."),
            who: query("who", Kind::Text, "Only records with exactly this author."),
            outcome: query("outcome", Kind::Word(&["done", "refused"]), "Only records with this outcome."),
            since: query("since", Kind::Text, "Only records from this time on, RFC 3339."),
            until: query("until", Kind::Text, "Only records before this time, RFC 3339."),
        });
    }
}
