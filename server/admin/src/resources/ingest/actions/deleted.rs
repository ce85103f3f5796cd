//! Lists and discards the undelivered data of deleted ingests. Their brokers may be gone too, so this is for
//! administrators of the cluster.

use rookery_base::ids::{BrokerId, IngestId};
use rookery_metadata::State;
use rookery_proto::ingest::{self, DiscardRequest, DiscardResponse, ListDeletedRequest, ListDeletedResponse};
use rookery_query::ingests::{DeletedIngest, DeletedIngests, DiscardIngest};

use crate::api::{Access, ApiError, ApiErrorKind, ApiResult, Call, Caller};

const OPERATOR: Access = Access::ADMIN.of_cluster();

pub async fn list_deleted(call: Call, _: ListDeletedRequest) -> ApiResult<ListDeletedResponse> {
    let caller = call.read(OPERATOR).await?;
    let (replies, absent) = caller.ask_each(DeletedIngests).await;
    let mut ingests = Vec::new();
    for (node, all) in replies {
        // A node may not have learned of a new ingest yet, or of one that was restored.
        for DeletedIngest { id, origin, bytes, error } in
            all.into_iter().filter(|it| caller.state.ingest(it.id).is_none())
        {
            let (broker, name) = origin.unzip();
            ingests.push(ingest::DeletedIngest {
                id: id.to_string(),
                name: name.unwrap_or_default(),
                broker: broker.and_then(|broker| path(&caller.state, broker)).unwrap_or_default(),
                node: caller.node_name(node),
                bytes,
                error: error.unwrap_or_default(),
            });
        }
    }
    ingests.sort_by(|a, b| (&a.id, &a.node).cmp(&(&b.id, &b.node)));
    Ok(ListDeletedResponse { ingests, absent })
}

fn path(state: &State, broker: BrokerId) -> Option<String> {
    let broker = state.broker(broker)?;
    Some(format!("{}/{}", state.namespace(broker.namespace)?.name, broker.name))
}

pub async fn discard(call: Call, r: DiscardRequest) -> ApiResult<DiscardResponse> {
    let unknown =
        |_| ApiError::not_found("there is no deleted ingest with that ID: `rookery ingest deleted` lists them");
    let id = r.id.trim().parse().map(IngestId).map_err(unknown)?;
    let caller = call.audited(OPERATOR, "discard ingest", |it: &Caller| it.about().with(format!("id={id}"))).await?;
    if let Some(ingest) = caller.state.ingest(id) {
        return Err(ApiError::precondition(format!("ingest {} still exists: delete it first", ingest.name)));
    }
    caller.note_intent().await?;
    let (replies, absent) = caller.ask_each(DiscardIngest(id)).await;
    let mut failures =
        Vec::from_iter(absent.iter().map(|node| format!("node {node} does not respond, or is not upgraded yet")));
    let mut bytes = None;
    for (node, reply) in replies {
        match reply {
            Ok(own) => bytes = bytes.into_iter().chain(own).reduce(u64::saturating_add),
            Err(why) => failures.push(format!("node {} failed: {why}", caller.node_name(node))),
        }
    }
    match bytes {
        Some(bytes) if failures.is_empty() => Ok(DiscardResponse { bytes }),
        None if failures.is_empty() => Err(ApiError::not_found(format!("no node has undelivered data of ingest {id}"))),
        _ => {
            let (bytes, failures) = (bytes.unwrap_or(0), failures.join("; "));
            let message = format!("{bytes} bytes were discarded, but more may be left ({failures}): try again later");
            Err(ApiError::new(ApiErrorKind::Unknown, message))
        }
    }
}
