//! This node's handlers for the queries that copy retained messages.

use std::sync::Arc;
use std::time::Duration;

use rookery_base::blocking::{blocking_io, run_blocking};
use rookery_base::ids::{CellId, LogIndex, NodeId};
use rookery_cluster::backup::Retained;
use rookery_query::Handlers;
use rookery_storage::retained::store::ImportError;
use rookery_storage::retained::{Pages, Record, Stamp, Time};
use tokio::time::{sleep, timeout};

use super::queries::{CompareRanges, Compared, Mirror, PrepareSource, RestoreInCell, RestorePage};
use super::{name, on_all_nodes, pull};
use crate::node::cells::Cells;
use crate::node::services::NodeServices;

/// How long a query waits for this node's metadata.
const METADATA_WAIT: Duration = Duration::from_secs(5);
/// Pause between two checks whether this node has caught up.
const LOOK_EVERY: Duration = Duration::from_millis(100);

pub(crate) fn add_handlers(table: &mut Handlers, cells: &Arc<Cells>) {
    table.add_numbered(cells, prepare_source);
    table.add_numbered(cells, compare_ranges);
    table.add_numbered(cells, mirror);
    table.add_numbered(cells, restore_in_cell);
    table.add_numbered(cells, restore_page);
}

/// The cell, if its store has caught up and follows the metadata of `index`.
async fn ready(cells: &Cells, cell: CellId, index: LogIndex) -> Option<Arc<NodeServices>> {
    let services = cells.get(cell).filter(|it| it.serves() && it.store.complete())?;
    timeout(METADATA_WAIT, services.sync(index)).await.ok()?;
    Some(services)
}

async fn prepare_source(
    cells: Arc<Cells>,
    cell: CellId,
    PrepareSource(step): PrepareSource,
) -> Option<Result<NodeId, String>> {
    let source = ready(&cells, cell, step.index).await.filter(|it| !it.store.awaits_repair())?;
    let collected = if step.is_last { pull::collect(&source, step).await } else { Ok(()) };
    Some(collected.map(|()| source.node))
}

async fn compare_ranges(
    cells: Arc<Cells>,
    cell: CellId,
    CompareRanges(step, ranges): CompareRanges,
) -> Option<Result<Option<Compared>, String>> {
    let Some(source) = ready(&cells, cell, step.index).await else { return Some(Ok(None)) };
    let store = source.store.clone();
    let read = blocking_io(move || store.differences(step.broker, &ranges, Pages::ANSWER)).await;
    // These checks follow the read, because the caller takes a missing message for a deleted one.
    if source.metadata.view().move_of(step.broker).is_none_or(|it| it.step != step.index) {
        return Some(Err(ImportError::Outdated.to_string()));
    }
    if !source.store.complete() || source.store.awaits_repair() {
        return Some(Ok(None));
    }
    Some(match read {
        Ok(differences) => Ok(Some(Compared { differences, now: source.store.cluster_time() })),
        Err(error) => Err(format!("node {} cannot read its retained messages: {error}", name(&source, source.node))),
    })
}

async fn mirror(cells: Arc<Cells>, cell: CellId, Mirror { step, from }: Mirror) -> Option<Result<(), String>> {
    let target = ready(&cells, cell, step.index).await?;
    Some(pull::mirror(&target, step, from).await)
}

async fn restore_in_cell(
    cells: Arc<Cells>,
    cell: CellId,
    RestoreInCell(page): RestoreInCell,
) -> Option<Result<(), String>> {
    let services = ready(&cells, cell, page.as_of).await?;
    Some(on_all_nodes(&services, page).await)
}

async fn restore_page(cells: Arc<Cells>, cell: CellId, page: RestorePage) -> Option<Result<(), String>> {
    let RestorePage { broker, as_of, messages } = page;
    // A node that is starting delays the restore, until the caller gives up.
    let store = loop {
        match ready(&cells, cell, as_of).await {
            Some(services) => break services.store.clone(),
            None => sleep(LOOK_EVERY).await,
        }
    };
    let records =
        Vec::from_iter(messages.into_iter().map(|Retained { topic, time, node, expires, message, .. }| {
            let expires = expires.map(|date| store.lag().cluster_time_of(date));
            (topic.to_string(), Record { stamp: Stamp { time: Time(time), node }, expires, message: Some(message) })
        }));
    let stored = run_blocking(|| {
        store.room_to_import(broker, &records)?;
        store.copy_version(broker, LogIndex(0), records)
    });
    store.flush().await.ok()?;
    Some(stored.map(drop).map_err(|error| error.to_string()))
}
