//! `rookery.admin.v1.Audit`.

use rookery_proto::admin::audit_server::Audit;
use rookery_proto::admin::{AuditRecord, ReadAuditReply, ReadAuditRequest};
use tonic::{Request, Response, Status, async_trait};

use super::{GrpcApi, misplaced};
use crate::api::action::read_audit;
use crate::api::reply::{AuditPage, AuditView, Reply};
use crate::api::time::rfc3339;

#[async_trait]
impl Audit for GrpcApi {
    async fn read(&self, request: Request<ReadAuditRequest>) -> Result<Response<ReadAuditReply>, Status> {
        let (metadata, _, r) = request.into_parts();
        match self.run(&metadata, "", Ok(read_audit(r.after, r.limit.into()))).await? {
            Reply::Audit(AuditPage { records, next, dropped }) => {
                Ok(Response::new(ReadAuditReply { records: records.into_iter().map(message).collect(), next, dropped }))
            }
            _ => Err(misplaced()),
        }
    }
}

fn message(view: AuditView) -> AuditRecord {
    let origin = view.deed.origin;
    AuditRecord {
        number: view.number,
        at: rfc3339(view.at),
        who: origin.name,
        token: origin.token.map(|id| id.to_string()).unwrap_or_default(),
        address: origin.address.map(|address| address.to_string()).unwrap_or_default(),
        door: origin.protocol.name().to_owned(),
        action: view.deed.action,
        subject: view.deed.subject,
        details: view.deed.details,
        outcome: view.outcome.to_owned(),
        reason: view.reason,
        created: view.created.unwrap_or_default(),
    }
}
