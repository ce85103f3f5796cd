//! Spreads clients after a node has started or was undrained. A node with more than its share disconnects some, and the
//! load balancer places them again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_base::ids::{CellId, Incarnation};
use rookery_broker::{Mail, Mailbox};
use rookery_metadata::State;
use rookery_query::requests::ClientCount;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::admin::Admin;
use super::cells::Cells;

/// How long the nodes must stay the same first. A load balancer needs time to notice a new node, and a rolling restart
/// should end.
const SETTLE: Duration = Duration::from_secs(30);
const STEP: Duration = Duration::from_secs(1);
/// A node may exceed the average by a tenth, or by this many clients if that is more.
const MIN_TOLERANCE: usize = 5;

/// `rate` is in clients a second.
pub(super) async fn run(admin: Arc<Admin>, rate: usize) {
    if rate == 0 {
        return;
    }
    let mut views = admin.metadata.watch();
    let mut known = BTreeSet::new();
    let mut is_pending = false;
    loop {
        let nodes = neighbours(&admin, &views.borrow_and_update());
        is_pending |= !nodes.is_subset(&known);
        tokio::select! {
            () = shed(&admin, &nodes, rate), if is_pending => is_pending = false,
            is_closed = async { views.wait_for(|view| neighbours(&admin, view) != nodes).await.is_err() } => {
                if is_closed {
                    return;
                }
            }
        }
        known = nodes;
    }
}

/// The nodes of this node's region that take clients and stay in the cluster.
fn neighbours(admin: &Admin, view: &State) -> BTreeSet<Incarnation> {
    let region = view.node(admin.node).map(|own| &own.card.region);
    let nodes = view.taking_clients(CellId::CLUSTER).filter_map(|node| view.node(node));
    nodes.filter(|it| Some(&it.card.region) == region && !view.is_leaving(it.id)).map(|it| it.incarnation()).collect()
}

/// Disconnects each client at most once, so it ends even if all of them come back to this node.
async fn shed(admin: &Admin, nodes: &BTreeSet<Incarnation>, rate: usize) {
    sleep(SETTLE).await;
    let before = admin.links.clock.now();
    let mut total = 0;
    let mut average = 0;
    for step in 0.. {
        sleep(STEP).await;
        let counts = admin.queries.ask_all(nodes.iter().map(|it| it.node).collect(), ClientCount).await;
        if !counts.silent.is_empty() {
            continue;
        }
        let Some(own) = counts.by_node.get(&admin.node) else { break };
        // Clients that have yet to reconnect must not lower the average.
        average = average.max(counts.by_node.values().sum::<usize>() / nodes.len());
        let wanted = own.saturating_sub(average + MIN_TOLERANCE.max(average / 10)).min(rate);
        let workers = workers(&admin.cells);
        let mut moved = 0;
        for worker in workers.iter().cycle().skip(step).take(workers.len()) {
            moved += ask(worker, |answer| Mail::Rebalance { most: wanted - moved, before, answer }).await;
        }
        if moved == 0 {
            break;
        }
        total += moved;
    }
    if total > 0 {
        tracing::info!(clients = total, "disconnected clients so that they spread over the nodes");
    }
}

pub(super) async fn count_clients(cells: Arc<Cells>, _: CellId, _: ClientCount) -> Option<usize> {
    Some(join_all(workers(&cells).iter().map(|worker| ask(worker, Mail::CountClients))).await.into_iter().sum())
}

fn workers(cells: &Cells) -> Vec<Arc<Mailbox>> {
    cells.running().flat_map(|services| services.mailboxes().to_vec()).collect()
}

/// A worker that has ended answers 0.
async fn ask(worker: &Mailbox, mail: impl FnOnce(Box<dyn FnOnce(usize) + Send>) -> Mail) -> usize {
    let (reply, replied) = oneshot::channel();
    worker.post(mail(Box::new(move |count| _ = reply.send(count))));
    replied.await.unwrap_or(0)
}
