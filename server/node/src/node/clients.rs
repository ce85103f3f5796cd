//! Answers queries about this node's clients from its workers and shards.

use std::sync::Arc;

use futures_util::future::join_all;
use rookery_base::blocking::spawn_blocking;
use rookery_broker::Mail;
use rookery_query::Query as _;
use rookery_query::clients::join;
use rookery_shard::ClaimKey;
use rookery_shard::worker_api::{ClientsAsked, ClientsFound, Kicked, KickedSession, TrafficAsked};
use tokio::sync::oneshot;

use super::cells::Cells;
use super::services::NodeServices;

/// This node's reply. `None` if a worker does not answer in time.
pub(super) async fn here(cells: &Cells, asked: ClientsAsked) -> Option<ClientsFound> {
    let cells: Vec<_> = cells.running().collect();
    let found = join_all(cells.iter().map(|cell| in_cell(cell, asked.clone()))).await;
    Some(join(&asked, found.into_iter().collect::<Option<_>>()?))
}

async fn in_cell(services: &NodeServices, asked: ClientsAsked) -> Option<ClientsFound> {
    if asked.broker().is_some_and(|broker| !services.is_in_cell(broker)) {
        return Some(ClientsFound::default());
    }
    let in_shards = services.feeds.get().map(|feeds| feeds.clients(&asked)).unwrap_or_default();
    if let ClientsAsked::Kick { client, session: true } = &asked
        && in_shards.iter().any(|found| found.kicked.session == KickedSession::Kept)
    {
        // The claim could reach a shard that has yet to get the session.
        if services.metadata.view().is_paused(client.0) {
            let kicked = Kicked { disconnected: false, session: KickedSession::Refused };
            return Some(ClientsFound { kicked, ..ClientsFound::default() });
        }
        let (reply, replied) = oneshot::channel();
        let answer = Box::new(|found| drop(reply.send(found)));
        services.mailboxes().first()?.post(Mail::Evict { client: client.clone(), answer });
        return tokio::time::timeout(asked.deadline(), replied).await.ok()?.ok();
    }
    let needed = if matches!(asked, ClientsAsked::Traffic(TrafficAsked::Retained(_))) { 1 } else { usize::MAX };
    let asked = Arc::new(asked);
    let workers = services.mailboxes().iter().take(needed).map(|mailbox| {
        let (reply, replied) = oneshot::channel();
        mailbox.post(Mail::Clients { asked: asked.clone(), answer: Box::new(|found| drop(reply.send(found))) });
        replied
    });
    let found = tokio::time::timeout(asked.deadline(), join_all(workers)).await.ok()?;
    let found = found.into_iter().chain(in_shards.into_iter().map(Ok)).collect::<Result<Vec<_>, _>>().ok()?;
    Some(join(&asked, found))
}

/// At most `most` subscribers for which links wait. `None` if a worker has stopped.
pub(super) async fn slow_subscribers(cells: &Cells, most: usize) -> Option<Vec<ClaimKey>> {
    let mut found = Vec::new();
    for cell in Vec::from_iter(cells.running()) {
        if let Some(feeds) = cell.feeds.get().cloned() {
            found.extend(spawn_blocking(move || feeds.slow_subscribers(most)).await.ok()?);
        }
        for mailbox in cell.mailboxes() {
            let (reply, replied) = oneshot::channel();
            mailbox.post(Mail::SlowSubscribers { most, answer: Box::new(|found| drop(reply.send(found))) });
            found.extend(replied.await.ok()?);
        }
    }
    found.truncate(most);
    Some(found)
}
