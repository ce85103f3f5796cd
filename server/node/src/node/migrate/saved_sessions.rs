//! Gives the shards the queues in the file `saved-sessions`, which a stopping node of 0.1.0 or a restore has written.

use std::path::Path;
use std::time::Duration;

use rookery_base::blocking::spawn_blocking;
use rookery_base::clock::UnixMillis;
use rookery_base::disk::SharedDisk;
use rookery_base::ids::Incarnation;
use rookery_broker::migrate::import_parts;
use rookery_cluster::migrate::{Saved, SavedBy};
use rookery_shard::ImportPart;

use crate::node::services::NodeServices;

/// Approximate size of the sessions that are read at a time, in bytes.
const READ_BYTES: usize = 4 << 20;

/// Imports the file, if there is one, and then deletes it. An interrupted import can be repeated.
pub async fn import(services: &NodeServices, own: Incarnation, disk: &SharedDisk, data: &Path) {
    let saved = match Saved::open(disk, data) {
        Ok(Some(saved)) => saved,
        Ok(None) => return,
        Err(error) => {
            tracing::error!(%error, "saved sessions cannot be read: messages that were queued in them are lost");
            return;
        }
    };
    let SavedBy { incarnation: home, at } = saved.by();
    let mut rest = Some(saved);
    let mut sessions = 0;
    while let Some(saved) = rest {
        let now = services.store.cluster_time();
        let away = Duration::from_millis(services.clock.wall().0.saturating_sub(at.0));
        let Ok((parts, more)) = spawn_blocking(move || read(saved, now, away)).await else {
            // The node is ending. It must not say that the shards have its sessions.
            return std::future::pending().await;
        };
        rest = more;
        sessions += parts.iter().filter(|part| part.is_last).count();
        services.sessions.import(own, home, parts).await;
    }
    tracing::info!(sessions, "saved sessions were loaded from disk");
    if let Err(error) = Saved::remove(disk, data) {
        tracing::warn!(%error, "the file of saved sessions could not be deleted; this node will ignore it");
    }
}

/// The next sessions of a file that was written `away` ago. Also returns the file if it has more.
fn read(mut saved: Saved, now: UnixMillis, away: Duration) -> (Vec<ImportPart>, Option<Saved>) {
    let mut parts = Vec::new();
    let mut bytes = 0;
    while bytes < READ_BYTES {
        let session = match saved.next_session() {
            Ok(Some(session)) => session,
            Ok(None) => return (parts, None),
            Err(error) => {
                tracing::error!(%error, "the file of saved sessions is damaged: messages queued in the rest of it are lost");
                return (parts, None);
            }
        };
        bytes += size_of_val(&session) + session.state.len();
        match import_parts(&session, now, away) {
            Ok(more) => parts.extend(more),
            Err(error) => tracing::error!(client = %session.client, %error, "queued messages are lost"),
        }
    }
    (parts, Some(saved))
}
