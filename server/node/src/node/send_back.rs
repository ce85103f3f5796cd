//! Gives dead letters back to their push subscription or link, on the leader of its session's shard.

use std::sync::Arc;

use futures_util::future::join_all;
use rookery_base::ids::CellId;
use rookery_delivery::dead_letter::open_for_push;
use rookery_delivery::links::feature::Returned;
use rookery_delivery::push::dead_letter_queue::{enqueue, has_kept_all};
use rookery_query::backlogs::{SeenMessage, SendBack};
use rookery_shard::{Backlog, ClaimKey};

use super::admin::Admin;

/// `None` unless this node is that leader.
pub(super) async fn send_back(admin: Arc<Admin>, cell: CellId, asked: SendBack) -> Option<Vec<Result<(), String>>> {
    let SendBack { session, letters } = asked;
    let services = admin.cells.get(cell)?;
    let (feeds, worker) = (services.feeds.get()?, services.mailboxes().first()?);
    let backlog = Backlog::Session(session.clone());
    let Some(before) = feeds.backlog_head(&backlog).await? else {
        return Some(vec![Err("its push subscription or bridge has no session yet".to_owned()); letters.len()]);
    };
    let returns = letters.into_iter().map(async |letter| match unpack(&admin, &session, letter).await? {
        Returned::Published => Ok(false),
        Returned::ForQueue(message) => enqueue(worker, &session, *message).await.map(|()| true),
    });
    let queued: Vec<Result<bool, String>> = join_all(Vec::from_iter(returns)).await;
    // A shard acknowledges a message that a full queue drops, so the queue must have dropped none.
    let after = feeds.backlog_head(&backlog).await.flatten();
    let has_all = has_kept_all(&before, after.as_ref());
    let outcome = |queued| match queued {
        Ok(true) if !has_all => {
            Err("the queue that it goes to is full or has moved, so it may not have arrived".to_owned())
        }
        other => other.map(drop),
    };
    Some(queued.into_iter().map(outcome).collect())
}

async fn unpack(admin: &Admin, session: &ClaimKey, letter: SeenMessage) -> Result<Returned, String> {
    let (state, letter) = (admin.metadata.view(), letter.into_packet());
    if let Some(push) = state.pushes_of(session.broker).find(|push| push.client_id() == session.client) {
        return Ok(Returned::ForQueue(Box::new(open_for_push(push, letter)?)));
    }
    let link = state.links_of(session.broker).find(|link| link.client_id() == session.client);
    let link = link.ok_or("its push subscription or bridge was deleted")?;
    admin.features.links.send_back(link, letter).await
}
