//! This node's handler for each query.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_base::blocking::{run_blocking, spawn_blocking};
use rookery_base::consensus::{Consensus as _, LogEnd};
use rookery_base::ids::{BrokerId, CellId, GroupId};
use rookery_cluster::control::await_everywhere;
use rookery_cluster::feeds::{LastDrop, MessagesPart, PinError, PinId, Sources};
use rookery_query::Handlers;
use rookery_query::backlogs::{
    FindBacklog, LargestShared, ReadBacklog, RecentDrops, RemoveFromBacklog, RetryDeadLetters, SeenEntry,
    SlowSubscribers,
};
use rookery_query::certificates::{CertificateWarnings, HostNames};
use rookery_query::clients::HubCommand;
use rookery_query::ingests::{DeletedIngests, DiscardIngest};
use rookery_query::requests::{
    AwaitApplied, AwaitServing, ChangePin, CopyMetadata, CopyPinnedMessages, CopyPinnedOwners, CopyRetained, History,
    HookStatus, IngestBacklog, LogEnds, OfflineSessions, Refusals, RetainedPart, SetQueue,
};
use rookery_query::status::{IngestStatus, LinkStatus, NodeStatus, PushStatus};
use rookery_query::transfer::DiffShard;
use rookery_query::usage::CurrentUsage;
use rookery_shard::Part;
use rookery_shard::worker_api::ClientsAsked;
use rookery_storage::messages::Amount;
use rookery_storage::retained::Lag;

use super::admin::Admin;
use super::cells::Cells;
use super::send_back::send_back;
use super::services::NodeServices;
use super::{clients, diagnostics, resources};
use crate::lifecycle::backup;

/// Pause between two checks whether this node serves its home.
const LOOK_EVERY: Duration = Duration::from_millis(100);

pub fn handlers(admin: &Arc<Admin>) -> Handlers {
    let Admin { cells, features, links, .. } = &**admin;
    let mut table = Handlers::default();
    table.add(links, async |links, _, NodeStatus| Some(links.report()));
    table.add(cells, async |cells, _, asked: ClientsAsked| clients::here(&cells, asked).await);
    table.add(features, async |features, _, PushStatus(broker)| Some(features.push.answer(broker)));
    table.add(features, async |features, _, LinkStatus(broker)| Some(features.links.answer(broker)));
    table.add(features, async |features, _, IngestStatus(id)| features.ingest.own_progress(id).await);
    table.add(features, async |features, _, command: HubCommand| features.hubs.answer(command.bytes).await);
    table.add_numbered(features, async |features, _, IngestBacklog| features.ingest.backlog(false).await);
    table.add_numbered(features, async |features, _, DeletedIngests| features.ingest.deleted());
    table.add_numbered(features, async |features, _, DiscardIngest(id)| Some(features.ingest.discard(id).await));
    table.add_numbered(features, async |features, _, History| Some(features.history.lock().totals()));
    table.add_numbered(features, async |features, _, HookStatus(broker)| Some(features.activity.of(broker)));
    table
        .add_numbered(cells, async |cells, _, Refusals(filter)| Some(cells.cluster().admission.refusals.list(&filter)));
    table.add_numbered(admin, async |admin, _, CertificateWarnings| Some(admin.certificates.warnings()));
    table.add_numbered(admin, async |admin, _, HostNames| Some(admin.certificates.names.clone()));
    table.add_numbered(admin, log_ends);
    table.add_numbered(cells, super::rebalance::count_clients);
    table.add_numbered(admin, await_serving);
    table.add_numbered(cells, await_applied);
    table.add_numbered(cells, super::pauses::await_metadata);
    table.add_numbered(cells, copy_metadata);
    table.add_numbered(cells, copy_retained);
    table.add_numbered(cells, set_queue);
    table.add_numbered(cells, super::moves::room::answer);
    table.add_numbered(admin, change_pin);
    table.add_numbered(cells, copy_pinned_owners);
    table.add_numbered(cells, copy_pinned_messages);
    table.add_numbered(cells, async |cells, cell, FindBacklog(backlog)| {
        cells.get(cell)?.feeds.get()?.backlog_head(&backlog).await
    });
    table.add_numbered(cells, async |cells, cell, DiffShard { shard, request, target_lag }| {
        cells.get(cell)?.feeds.get()?.diff(shard, request, Lag(target_lag)).await
    });
    table.add_numbered(cells, diagnostics::search);
    table.add_numbered(cells, diagnostics::tap);
    table.add_numbered(cells, diagnostics::find_skipped);
    table.add_numbered(admin, resources::read);
    table.add_numbered(cells, read_backlog);
    table.add_numbered(cells, async |cells, _, LargestShared(broker)| {
        let own = cells.running().filter(|cell| cell.is_in_cell(broker));
        let queues = own.filter_map(|cell| Some(cell.feeds.get()?.shared_backlogs(broker)));
        Some(run_blocking(|| LargestShared::join(queues.flatten())))
    });
    table.add_numbered(cells, offline_sessions);
    table.add_numbered(cells, async |cells, _, CurrentUsage(brokers)| {
        spawn_blocking(move || super::usage::here(&cells, |broker| brokers.contains(&broker))).await.ok()
    });
    table.add_numbered(cells, async |cells, cell, RemoveFromBacklog(removal)| {
        cells.get(cell)?.feeds.get()?.remove_from_backlog(removal).await
    });
    table.add_numbered(cells, async |cells, cell, RetryDeadLetters { partition, queue, positions }| {
        cells.get(cell)?.feeds.get()?.retry_dead_letters(partition, queue, positions.into()).await
    });
    table.add_numbered(cells, recent_drops);
    table.add_numbered(cells, async |cells, _, SlowSubscribers(most)| clients::slow_subscribers(&cells, most).await);
    table.add_numbered(admin, send_back);
    super::moves::retained::add_handlers(&mut table, cells);
    table
}

async fn log_ends(admin: Arc<Admin>, _: CellId, _: LogEnds) -> Option<BTreeMap<GroupId, LogEnd>> {
    let view = admin.metadata.read().await.ok()?;
    let mut held = view.groups_of(admin.node).map(|group| admin.groups.status(group));
    if held.any(|status| !status.replica || status.stopped.is_some()) {
        return None;
    }
    Some(view.groups().filter_map(|group| Some((group, admin.groups.log_end(group)?))).collect())
}

fn serving(cells: &Cells, home: CellId) -> Option<Arc<NodeServices>> {
    cells.get(home).filter(|services| services.serves())
}

/// Waits until the caller gives up.
async fn await_serving(admin: Arc<Admin>, home: CellId, AwaitServing(index): AwaitServing) -> Option<()> {
    let has_all =
        |services: Arc<NodeServices>| services.metadata.view().applied() >= index && services.store.complete();
    let lacks_leader = || admin.links.shards.unserved().iter().any(|shard| shard.cell() == home);
    while !serving(&admin.cells, home).is_some_and(has_all) || lacks_leader() {
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Some(())
}

/// A node that registers during the wait may get its metadata from one that lacks the change. So this ends only after a
/// wait in which no node has registered.
async fn await_applied(cells: Arc<Cells>, home: CellId, AwaitApplied(index): AwaitApplied) -> Option<()> {
    let services = cells.get(home)?;
    let mut confirmed = Vec::new();
    loop {
        services.metadata.leases(home).read().await.ok()?;
        let live = services.meta.live();
        if live.iter().all(|incarnation| confirmed.contains(incarnation)) {
            return Some(());
        }
        await_everywhere(services.node, &services.meta, &services.calls, &*services, index).await.ok()?;
        confirmed = live;
    }
}

async fn copy_metadata(
    cells: Arc<Cells>,
    home: CellId,
    CopyMetadata(known): CopyMetadata,
) -> Option<(Duration, Option<Bytes>)> {
    // The order matters: the view must be at least as new as the lease and the contact say.
    let services = serving(&cells, home)?;
    let lost_for = services.contact.lost_for(services.clock.now());
    let view = services.metadata.view();
    let snapshot = spawn_blocking(move || (view.last_command() > known).then(|| view.snapshot())).await.ok()?;
    Some((lost_for, snapshot))
}

async fn copy_retained(
    cells: Arc<Cells>,
    home: CellId,
    CopyRetained(broker, after): CopyRetained,
) -> Option<RetainedPart> {
    let services = serving(&cells, home).filter(|services| services.store.complete())?;
    backup::read_retained(&services.store, broker, after).await.ok()
}

async fn set_queue(cells: Arc<Cells>, home: CellId, SetQueue { id, broker, as_of, .. }: SetQueue) -> Option<()> {
    let services = serving(&cells, home)?;
    services.metadata.wait_applied(as_of).await.ok()?;
    let view = services.metadata.view();
    let queue = view.queues_of(broker)?.iter().find(|queue| queue.id == id)?;
    services.feeds.get()?.set_queue(queue, view.applied()).await.then_some(())
}

fn replicas_for(cells: &Cells, pin: PinId) -> Option<Sources> {
    Some(cells.get(pin.shard.cell())?.shards.sources())
}

async fn change_pin(admin: Arc<Admin>, _: CellId, ChangePin(pin, step): ChangePin) -> Option<Result<(), PinError>> {
    Some(replicas_for(&admin.cells, pin)?.change_pin(&admin.backups.consensus, pin, step).await)
}

async fn copy_pinned_owners(
    cells: Arc<Cells>,
    _: CellId,
    CopyPinnedOwners(pin, from, only): CopyPinnedOwners,
) -> Option<Result<Part, PinError>> {
    Some(replicas_for(&cells, pin)?.copy_pinned_owners(pin, from, only))
}

async fn copy_pinned_messages(
    cells: Arc<Cells>,
    _: CellId,
    CopyPinnedMessages(pin, from, only): CopyPinnedMessages,
) -> Option<Result<MessagesPart, PinError>> {
    Some(replicas_for(&cells, pin)?.copy_pinned_messages(pin, from, only).await)
}

async fn read_backlog(cells: Arc<Cells>, cell: CellId, asked: ReadBacklog) -> Option<Vec<SeenEntry>> {
    let ReadBacklog { backlog, queue, positions, messages, bytes, payload_bytes } = asked;
    let services = cells.get(cell)?;
    let entries = services.feeds.get()?.read_backlog(&backlog, queue, positions, Amount { messages, bytes }).await?;
    Some(entries.iter().map(|entry| SeenEntry::of(entry, payload_bytes)).collect())
}

async fn recent_drops(cells: Arc<Cells>, _: CellId, asked: RecentDrops) -> Option<Vec<LastDrop>> {
    let find = move || asked.join(cells.running().filter_map(|cell| Some(cell.feeds.get()?.recent_drops())).flatten());
    spawn_blocking(find).await.ok()
}

async fn offline_sessions(
    cells: Arc<Cells>,
    _: CellId,
    OfflineSessions(brokers): OfflineSessions,
) -> Option<BTreeMap<(BrokerId, GroupId), u64>> {
    let count = move || {
        let mut counts = BTreeMap::new();
        for cell in cells.running() {
            let Some(feeds) = cell.feeds.get() else { continue };
            for &broker in &brokers {
                counts.extend(feeds.offline_sessions(broker).map(|(shard, count)| ((broker, shard), count)));
            }
        }
        counts
    };
    spawn_blocking(count).await.ok()
}
