//! Lists and watches the revisions of the metadata.

use futures_util::stream::{self, StreamExt as _};
use rookery_base::clock::Moment;
use rookery_metadata::{MAX_REVISIONS, RevisedKind, Revision, RevisionEvent, Role, Within};
use rookery_proto::admin;

use crate::api::grpc::{HEARTBEAT, Replies};
use crate::api::{Access, ApiError, ApiErrorKind, ApiResult, Call, Caller, rfc3339};

/// Most changes in one reply.
const PER_REPLY: usize = 1000;

pub async fn list(call: Call, r: admin::ChangesRequest) -> ApiResult<admin::ChangesReply> {
    changes(&call.read(Access::VIEWER).await?, r.after)
}

pub async fn watch(call: Call, r: admin::ChangesRequest) -> ApiResult<Replies<admin::ChangesReply>> {
    let caller = call.read(Access::VIEWER).await?;
    let first = changes(&caller, r.after)?;
    let watcher = Watcher { after: first.revision, heartbeat: caller.clock.now() + HEARTBEAT, caller };
    let later = stream::unfold(watcher, |mut watcher| async { Some((watcher.next().await, watcher)) });
    Ok(stream::iter([Ok(first)]).chain(later).boxed())
}

struct Watcher {
    caller: Caller,
    after: u64,
    heartbeat: Moment,
}

impl Watcher {
    async fn next(&mut self) -> ApiResult<admin::ChangesReply> {
        let mut view = self.caller.service().watch();
        loop {
            let (left, after) = (self.heartbeat.since(self.caller.clock.now()), Some(self.after));
            let changed = async { view.wait_for(|state| state.revision() > after).await.is_ok() };
            let is_heartbeat = left.is_zero() || tokio::time::timeout(left, changed).await != Ok(true);
            // A heartbeat asks the majority. Otherwise a node that is cut off would seem to have no changes.
            self.caller = self.caller.again(if is_heartbeat { Access::VIEWER } else { Access::VIEWER.local() }).await?;
            let reply = changes(&self.caller, self.after)?;
            self.after = reply.revision;
            if is_heartbeat || !reply.changes.is_empty() {
                self.heartbeat = self.caller.clock.now() + HEARTBEAT;
                return Ok(reply);
            }
        }
    }
}

fn changes(caller: &Caller, after: u64) -> ApiResult<admin::ChangesReply> {
    let too_early = || ApiError::precondition("changes are numbered only when every node runs this release");
    let newest = caller.state.revision().ok_or_else(too_early)?;
    let later = caller.state.revisions_after(if after == 0 { newest } else { after }).ok_or_else(|| {
        let why = format!(
            "revision {after} is not among the last {MAX_REVISIONS} of this cluster: watch from now, and then list what you need"
        );
        ApiError::new(ApiErrorKind::Changed, why)
    })?;
    let changes = Vec::from_iter(later.filter(|(_, it)| may_see(caller, it)).take(PER_REPLY).map(message));
    Ok(admin::ChangesReply { revision: changes.get(PER_REPLY - 1).map_or(newest, |last| last.revision), changes })
}

fn may_see(caller: &Caller, revision: &Revision) -> bool {
    let is_covered = match caller.within() {
        Within::Cluster => true,
        Within::Account(own) => revision.account == Some(own),
        Within::Namespace(own) => revision.namespace.as_ref().is_some_and(|(id, _)| *id == own),
        Within::Broker(own) => revision.broker_id == Some(own),
    };
    is_covered && (revision.kind != RevisedKind::Token || caller.grant.role == Role::Admin)
}

fn message((revision, it): (u64, &Revision)) -> admin::Change {
    let Revision { at, kind, event, id, name, namespace, broker, .. } = it.clone();
    let kind = match kind {
        RevisedKind::Cluster => "cluster",
        RevisedKind::Node => "node",
        RevisedKind::Account => "account",
        RevisedKind::Token => "token",
        RevisedKind::Namespace => "namespace",
        RevisedKind::Broker => "broker",
        RevisedKind::Hub => "hub",
        RevisedKind::Queue => "queue",
        RevisedKind::Link => "link",
        RevisedKind::Push => "push",
        RevisedKind::Ingest => "ingest",
        RevisedKind::Access => "access",
        RevisedKind::Credentials => "credentials",
        RevisedKind::Revocations => "revocations",
    };
    let event = match event {
        RevisionEvent::Updated => "updated",
        RevisionEvent::Created => "created",
        RevisionEvent::Deleted => "deleted",
        RevisionEvent::Up => "up",
        RevisionEvent::Down => "down",
    };
    let namespace = namespace.map(|(_, name)| name).unwrap_or_default();
    admin::Change { revision, at: rfc3339(at), kind: kind.into(), event: event.into(), id, name, namespace, broker }
}
