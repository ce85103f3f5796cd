//! Takes searches and taps to this node's workers and shards.

use std::collections::BTreeSet;
use std::sync::Arc;

use rookery_base::blocking::spawn_blocking;
use rookery_base::ids::CellId;
use rookery_base::text::Substring;
use rookery_broker::{Mail, Mailbox};
use rookery_edge::auth::{owner_of_user, owners_named};
use rookery_metadata::State;
use rookery_query::diagnostics::{FindSkipped, Skipped};
use rookery_shard::worker_api::{ClientScan, ClientSearch, Owner, Ranked, TapWanted, Tapped};
use tokio::sync::oneshot;

use super::cells::Cells;

/// [`find_skipped`] checks no further message after it has seen so many sessions.
const MAX_CHECKED_SESSIONS: usize = 100_000;

pub(super) async fn search(cells: Arc<Cells>, _: CellId, search: ClientSearch) -> Option<Vec<Ranked>> {
    let state = cells.cluster().metadata.view();
    let begin = move || {
        let named = matching_owners(&state, &search);
        ClientScan::new(search, named)
    };
    let mut scan = spawn_blocking(begin).await.ok()?;
    for cell in Vec::from_iter(cells.running()) {
        for mailbox in cell.mailboxes() {
            scan = scan_worker(mailbox, scan).await?;
        }
        if let Some(feeds) = cell.feeds.get() {
            scan = feeds.scan_sessions(scan).await?;
        }
    }
    Some(scan.finish())
}

/// The owners whose names match the text of the search.
fn matching_owners(state: &State, search: &ClientSearch) -> BTreeSet<Owner> {
    if search.text.is_empty() {
        return BTreeSet::new();
    }
    let mut text = Substring::new(&search.text);
    let wanted = &search.page.brokers;
    let brokers = state.brokers().filter(|broker| wanted.is_empty() || wanted.binary_search(&broker.id).is_ok());
    let users = brokers.flat_map(|broker| state.users_after(broker.id, "")).filter(|(name, _)| text.is_in(name));
    users.map(|(name, _)| owner_of_user(name)).chain(owners_named(&search.text)).collect()
}

/// Each slice is a mail of its own, so the worker serves its clients in between.
async fn scan_worker(mailbox: &Mailbox, mut scan: ClientScan) -> Option<ClientScan> {
    let mut is_done = false;
    while !is_done {
        let (reply, replied) = oneshot::channel();
        let answer = Box::new(|is_done, scan| drop(reply.send((is_done, scan))));
        mailbox.post(Mail::Scan { scan: Box::new(scan), answer });
        (is_done, scan) = replied.await.ok()?;
    }
    Some(scan)
}

pub(super) async fn tap(cells: Arc<Cells>, _: CellId, wanted: TapWanted) -> Option<Tapped> {
    let wanted = Arc::new(wanted);
    let mut seen = Tapped::default();
    let Some(cell) = cells.running().find(|cell| cell.is_in_cell(wanted.broker)) else { return Some(seen) };
    for mailbox in cell.mailboxes() {
        let (reply, replied) = oneshot::channel();
        mailbox.post(Mail::Tap { wanted: wanted.clone(), answer: Box::new(|seen| drop(reply.send(seen))) });
        seen = Tapped::join([seen, replied.await.ok()?], wanted.most);
    }
    Some(seen)
}

pub(super) async fn find_skipped(cells: Arc<Cells>, _: CellId, asked: FindSkipped) -> Option<Skipped> {
    let FindSkipped { broker, client, messages, most } = asked;
    let mut found = Skipped::default();
    let Some(cell) = cells.running().find(|cell| cell.is_in_cell(broker)) else { return Some(found) };
    let mut checked = 0;
    for (index, message) in messages.into_iter().enumerate() {
        if checked >= MAX_CHECKED_SESSIONS {
            found.missed += 1;
            continue;
        }
        let feeds = cell.feeds.get()?.clone();
        let mut sessions = spawn_blocking(move || feeds.skipped_sessions(broker, &message)).await.ok()?;
        checked += sessions.len();
        sessions.retain(|id| client.as_ref().is_none_or(|wanted| wanted == id));
        let room = most - found.sessions.len();
        found.missed += sessions.len().saturating_sub(room) as u64;
        found.sessions.extend(sessions.into_iter().take(room).map(|id| (id, index)));
    }
    Some(found)
}
