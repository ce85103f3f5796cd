//! Tries the destination of a request: before the change if the caller asks for `check`, and otherwise after it.

use std::sync::Arc;

use rookery_base::ids::{BrokerId, IngestId};
use rookery_ingest::store::endpoint;
use rookery_metadata::{Destination, Ingest, IngestSettings, Name};

use crate::api::{ApiError, ApiResult, Caller, Writer};

/// Refuses the change unless this node can deliver to `destination`.
pub async fn check(
    caller: &Writer,
    (broker, id, name): (BrokerId, IngestId, &Name),
    destination: &Destination,
) -> ApiResult<()> {
    // The first try has made the change.
    if caller.is_retry() {
        return Ok(());
    }
    let (name, settings) = (name.clone(), IngestSettings::new(destination.clone()));
    let (views, removed_views, created_on, modified_on) = Default::default();
    let record = Ingest { id, broker, name, settings, views, removed_views, created_on, modified_on };
    let refuse =
        |why| ApiError::precondition(format!("nothing was changed, because delivery to {destination} fails: {why}"));
    tried(caller, Arc::new(record)).await.map_err(refuse)
}

/// What the caller should know of the destination that `record` has just got.
pub async fn warnings(caller: &Caller, record: &Arc<Ingest>, was_checked: bool) -> Vec<String> {
    let (destination, mut warnings) = (&record.settings.destination, Vec::new());
    if !was_checked && let Err(why) = tried(caller, record.clone()).await {
        warnings.push(format!("delivery to {destination} fails, so data will wait on the nodes: {why}"));
        // From now on, the metrics show it too.
        caller.cluster.ingests().and_then(|port| port.log(record.id)).inspect(|log| log.watch_destination());
    }
    if let Destination::Bucket(bucket) = destination
        && let Some(template) = bucket.endpoint.as_ref().and_then(|url| endpoint::as_template(url, &bucket.name))
    {
        warnings.push(format!(
            "if the endpoint is the bucket's own host, write it as {template}, or all keys will begin with {}/",
            bucket.name
        ));
    }
    warnings
}

async fn tried(caller: &Caller, record: Arc<Ingest>) -> Result<(), String> {
    caller.cluster.ingests().ok_or("this node is not ready yet")?.try_destination(record).await
}
