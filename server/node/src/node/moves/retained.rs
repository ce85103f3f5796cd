//! Brings a broker's retained messages to all nodes of a cell, from another cell or from a backup
//! ([how](../../../../../docs/internals/moves.md#retained-messages)).

mod answers;
mod pull;
mod queries;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::stream::{self, StreamExt as _};
use rookery_base::ids::{BrokerId, CellId, NodeId};
use rookery_cluster::backup::Retained;
use rookery_metadata::{BrokerMove, State};
use rookery_query::{Queries, Query};

pub(crate) use self::answers::add_handlers;
use self::queries::{Mirror, PrepareSource, RestoreInCell, RestorePage, Step};
use crate::node::admin::Admin;
use crate::node::services::NodeServices;

/// The nodes that copy at one time. This bounds the memory of the node that they copy from.
const NODES_AT_ONCE: usize = 9;

/// Brings what differs to all live nodes of the target.
pub(super) async fn copy(admin: &Admin, target: &Arc<NodeServices>, moving: &BrokerMove) -> Result<(), String> {
    pass(admin, target, moving, false).await
}

/// The last pass, after the broker's last publish. Then every live node of the target has the source's messages on disk.
pub(super) async fn finish(admin: &Admin, target: &Arc<NodeServices>, moving: &BrokerMove) -> Result<(), String> {
    pass(admin, target, moving, true).await
}

/// The number of messages in this node's copy.
pub(super) fn count(target: &NodeServices, broker: BrokerId) -> u64 {
    target.store.totals_of(broker).messages as u64
}

/// Writes about 1 MiB of a backup's messages to the disks of all live nodes of the broker's cell. Can be repeated.
pub(crate) async fn restore(
    queries: &Queries,
    view: &State,
    broker: BrokerId,
    page: Vec<Retained>,
) -> Result<(), String> {
    let page = RestorePage { broker, as_of: view.last_command(), messages: page };
    let reply = queries.ask_any(view.cell_of(broker), RestoreInCell(page)).await;
    reply.ok_or("no node that stores the broker's retained messages responds")?
}

async fn pass(admin: &Admin, target: &NodeServices, moving: &BrokerMove, is_last: bool) -> Result<(), String> {
    let step = Step { broker: moving.broker, index: moving.step, source: moving.source.cell(), is_last };
    let prepared = admin.queries.ask_any(step.source, PrepareSource(step)).await;
    let from = prepared.ok_or("no node that has all retained messages of the broker responds")??;
    on_all_nodes(target, Mirror { step, from }).await
}

/// Succeeds when `query` has succeeded on a majority of the cell, and on every live node. A node that becomes live
/// afterwards copies from these.
async fn on_all_nodes(cell: &NodeServices, query: impl Query<Reply = Result<(), String>>) -> Result<(), String> {
    let mut view = cell.metadata.view();
    let mut done = BTreeSet::new();
    loop {
        let missing = Vec::from_iter(view.live_in(cell.cell).filter(|node| !done.contains(node)));
        if missing.is_empty() {
            break;
        }
        let ask = |node| {
            let reply = ask_while_live(cell, cell.cell, node, query.clone());
            async move { (node, reply.await) }
        };
        let mut replies = stream::iter(Vec::from_iter(missing.into_iter().map(ask))).buffer_unordered(NODES_AT_ONCE);
        while let Some((node, reply)) = replies.next().await {
            if let Some(result) = reply? {
                result.map_err(|why| format!("node {} cannot copy the retained messages: {why}", name(cell, node)))?;
                done.insert(node);
            }
        }
        let read = cell.metadata.leases(cell.cell).read().await;
        view = read.map_err(|error| format!("cannot find out which nodes are live: {error}"))?;
    }
    let members = view.counted_nodes(cell.cell);
    let stored = members.intersection(&done).count();
    if 2 * stored <= members.len() {
        return Err(format!("retained messages need a majority of {} nodes, but {stored} are live", members.len()));
    }
    Ok(())
}

/// The reply of `node`, or `None` as soon as it is not live in `cell`. Fails if a live node is silent.
async fn ask_while_live<Q: Query>(
    own: &NodeServices,
    cell: CellId,
    node: NodeId,
    query: Q,
) -> Result<Option<Q::Reply>, String> {
    let mut views = own.metadata.watch();
    let queries = own.queries.in_home(cell);
    tokio::select! {
        biased;
        () = async { _ = views.wait_for(|view| view.live_in(cell).all(|live| live != node)).await } => Ok(None),
        reply = queries.ask(node, query) => {
            reply.map(Some).ok_or_else(|| format!("node {} does not respond, or is starting", name(own, node)))
        }
    }
}

fn name(own: &NodeServices, node: NodeId) -> String {
    own.metadata.view().node(node).map_or_else(|| node.to_string(), |it| it.name.to_string())
}
