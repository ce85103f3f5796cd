//! Gives the shards the sessions that this node has kept, from its workers or from its disk.

use std::path::Path;
use std::time::Duration;

use rookery_base::blocking::spawn_blocking;
use rookery_base::disk::SharedDisk;
use rookery_base::ids::Incarnation;
use rookery_broker::{Mail, import_parts};
use rookery_cluster::saved::SavedBy;
use rookery_shard::worker_api::SavedSession;
use tokio::sync::oneshot;

use super::super::homes;
use super::super::services::NodeServices;
use super::ASK_AGAIN;

/// The workers keep their copies until the switch ends. So a node that stops before that can save them.
pub(super) async fn from_workers(services: &NodeServices) {
    let Some(own) = services.incarnation() else { return };
    for mailbox in services.mailboxes() {
        let mut after = None;
        loop {
            let (reply, replied) = oneshot::channel();
            mailbox.post(Mail::Export { after: after.clone(), answer: Box::new(|part| drop(reply.send(part))) });
            let Ok(Some(part)) = replied.await else {
                tokio::time::sleep(ASK_AGAIN).await;
                continue;
            };
            let Some(last) = part.last() else { break };
            after = Some((last.broker, last.client.clone()));
            import(services, own, part, Duration::ZERO).await;
        }
    }
}

/// The file is that of a node that has stopped, or of a backup.
pub(super) async fn from_disk(services: &NodeServices, disk: &SharedDisk, data: &Path) {
    let Some(saved) = homes::open_saved(disk, data) else { return };
    let SavedBy { incarnation, at } = saved.by();
    let (mut rest, mut sessions) = (Some(saved), 0);
    while let Some(saved) = rest.take() {
        let Ok((part, more)) = spawn_blocking(move || homes::read_saved(saved)).await else { return };
        (rest, sessions) = (more, sessions + part.len());
        import(services, incarnation, part, Duration::from_millis(services.clock.wall().0.saturating_sub(at.0))).await;
    }
    tracing::info!(sessions, "saved sessions were loaded from disk");
    homes::remove_saved(disk, data);
}

pub(super) async fn memberships(services: &NodeServices) {
    if let Some(own) = services.incarnation() {
        services.sessions.join_shared_queues(own, homes::shards_here(services)).await;
    }
}

async fn import(services: &NodeServices, home: Incarnation, sessions: Vec<SavedSession>, away: Duration) {
    let now = services.store.shared_time().unwrap_or_else(|| services.clock.wall());
    let parts_of = move |saved: &SavedSession| {
        import_parts(saved, now, away).unwrap_or_else(|error| {
            tracing::error!(client = %saved.client, %error, "queued messages are lost");
            Vec::new()
        })
    };
    let parts = spawn_blocking(move || sessions.iter().flat_map(parts_of).collect()).await;
    match (parts, services.incarnation()) {
        (Ok(parts), Some(own)) => services.sessions.import(own, home, parts).await,
        // The node is ending. It must not say that the shards have its sessions.
        _ => std::future::pending().await,
    }
}
