//! Makes the workers end the connections of brokers that a move has paused
//! ([why](../../../../docs/internals/moves.md#clients)).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rookery_base::ids::{BrokerId, CellId};
use rookery_broker::{Mail, Mailbox};
use rookery_metadata::{Change, State};
use rookery_query::requests::AwaitMetadata;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::cells::Cells;
use super::services::NodeServices;

/// The longest time for which connections outlast the start of a pause.
const GRACE: Duration = Duration::from_secs(1);
/// How often a worker is asked meanwhile whether programs still wait for it.
const ASK_EVERY: Duration = Duration::from_millis(10);

/// Runs as long as the workers do. They have started with `seen`, or with a later view.
pub(super) async fn follow(mut seen: Arc<State>, services: Arc<NodeServices>) {
    let mut views = services.metadata.watch();
    loop {
        let view = views.borrow_and_update().clone();
        let paused = paused_since(&seen, &view);
        if paused.iter().any(|broker| seen.cell_of(*broker) == services.cell) {
            let _ = timeout(GRACE, prepare(&services, &view, &paused)).await;
        }
        for broker in paused {
            services.mailboxes().iter().for_each(|mailbox| mailbox.post(Mail::Pause(broker)));
        }
        services.told_of_pauses.send_replace(view.applied());
        seen = view;
        if views.changed().await.is_err() {
            return;
        }
    }
}

/// The brokers whose pause has begun between two views. It may be over already.
fn paused_since(seen: &State, view: &State) -> BTreeSet<BrokerId> {
    let was_paused = |broker: &BrokerId| view.last_pause(*broker) > seen.last_pause(*broker);
    let broker_of = |change: &Change| if let Change::Broker { id, .. } = change { Some(*id) } else { None };
    match view.changes_since(seen.applied()) {
        Some(changes) => changes.filter_map(broker_of).filter(was_paused).collect(),
        None => view.brokers().map(|broker| broker.id).filter(was_paused).collect(),
    }
}

/// A node that does not know of the pause would admit a returning client, and disconnect it a second time. And a program
/// whose message is on its way would not learn the outcome. Safety depends on neither wait.
async fn prepare(services: &NodeServices, view: &State, paused: &BTreeSet<BrokerId>) {
    services.queries.ask_all(view.live_set().keys().copied().collect(), AwaitMetadata(view.applied())).await;
    for broker in paused {
        for mailbox in services.mailboxes() {
            while has_programs(mailbox, *broker).await {
                sleep(ASK_EVERY).await;
            }
        }
    }
}

async fn has_programs(mailbox: &Mailbox, broker: BrokerId) -> bool {
    let (reply, replied) = oneshot::channel();
    mailbox.post(Mail::HasPrograms { broker, answer: Box::new(move |has| _ = reply.send(has)) });
    replied.await.unwrap_or(false)
}

pub(super) async fn await_metadata(cells: Arc<Cells>, _: CellId, AwaitMetadata(index): AwaitMetadata) -> Option<()> {
    cells.cluster().metadata.wait_applied(index).await.ok().map(drop)
}
