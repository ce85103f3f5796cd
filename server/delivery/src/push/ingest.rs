//! Sends one batch of a push subscription to this node's log of an ingest. In a cluster, that log keeps a copy on a
//! second node.

use std::sync::Arc;

use rookery_ingest::frame::{Frames, MAX_BODY_BYTES};
use rookery_metadata::{Ingest, Push, State};
use rookery_sinks::Rejected;

use super::Parts;
use super::destination::ingest_in;
use super::message::Taken;

/// The ingest that the subscription names.
fn find<'a>(state: &'a State, push: &Push) -> Result<&'a Arc<Ingest>, String> {
    let name = ingest_in(&push.target.url)?;
    state.find_ingest(push.broker, &name).map_err(|_| format!("the broker has no ingest {name}"))
}

/// Checks that the ingest exists.
pub fn check(state: &State, push: &Push) -> Result<(), String> {
    find(state, push).map(drop)
}

/// Returns the rejected messages once the others are on the disk, or why the log is unavailable.
pub(super) async fn write(
    parts: &Parts,
    state: &State,
    push: &Push,
    batch: &[Arc<Taken>],
) -> Result<Vec<Rejected>, String> {
    let id = find(state, push)?.id;
    let mut frames: Option<Frames> = None;
    let mut rejected = Vec::new();
    for (index, taken) in batch.iter().enumerate().filter(|(_, taken)| taken.ingest != Some(id)) {
        let Taken { message, user, .. } = &**taken;
        if message.payload.len() > MAX_BODY_BYTES {
            rejected
                .push(Rejected { index, error: format!("an ingest takes payloads of up to {MAX_BODY_BYTES} bytes") });
        } else {
            frames.get_or_insert_default().push_mqtt_of(user, &message.topic, &message.payload);
        }
    }
    if let Some(frames) = frames {
        (parts.ingest_log)(id).ok_or("this node has no log of the ingest now")?.write(frames).await?;
    }
    Ok(rejected)
}
