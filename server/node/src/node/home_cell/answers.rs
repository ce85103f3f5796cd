//! Answers the questions of other nodes about this node's home.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use rookery_base::blocking::spawn_blocking;
use rookery_base::consensus::BoxFuture;
use rookery_base::ids::{CellId, LogIndex};
use rookery_cluster::control::await_everywhere;
use rookery_raft::Groups;
use tokio::time::sleep;

use super::PAUSE;
use crate::homes::calls::{Answers, Question, encode};
use crate::lifecycle::backup;
use crate::node::cells::Cells;
use crate::node::services::NodeServices;
use crate::replicas::shards::Shards;

pub struct HomeAnswers {
    pub cells: Arc<Cells>,
    pub shards: Arc<Shards>,
    pub groups: Groups,
}

impl Answers for HomeAnswers {
    fn answer(&self, home: CellId, question: Question) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            let serving = || self.cells.get(home).filter(|services| services.serves());
            match question {
                Question::Serving(index) => {
                    let has_all = |it: Arc<NodeServices>| it.metadata.view().applied() >= index && it.store.complete();
                    // The caller has a time limit.
                    while !serving().is_some_and(has_all) || self.shards.unserved().iter().any(|it| it.cell() == home) {
                        sleep(PAUSE).await;
                    }
                    Some(Bytes::new())
                }
                Question::Everywhere(index) => everywhere(&*self.cells.get(home)?, index).await.map(|()| Bytes::new()),
                Question::Metadata(known) => {
                    // The order matters: the view must be at least as new as the lease and the contact say.
                    let services = serving()?;
                    let (lost_for, view) = (services.contact.lost_for(services.clock.now()), services.metadata.view());
                    let answer = move || encode(&(lost_for, (view.last_command() > known).then(|| view.snapshot())));
                    spawn_blocking(answer).await.ok()
                }
                Question::SetQueue(queue, as_of) => {
                    let services = serving()?;
                    services.metadata.wait_applied(as_of).await.ok()?;
                    services.feeds.get()?.set_queue(&queue, as_of).await.then(Bytes::new)
                }
                Question::LogEnds => {
                    let cluster = self.cells.cluster();
                    let view = cluster.metadata.read().await.ok()?;
                    let mut held = view.groups_of(cluster.node).map(|group| cluster.consensus.status(group));
                    held.all(|status| status.replica && status.stopped.is_none()).then_some(())?;
                    Some(encode(&BTreeMap::from_iter(
                        view.groups().filter_map(|it| Some((it, self.groups.log_end(it)?))),
                    )))
                }
                Question::Refusals(wanted) => Some(encode(&self.cells.cluster().admission.refusals.list(&wanted))),
                Question::Backlog => Some(encode(&self.cells.cluster().features.ingest.backlog(false).await?)),
                Question::History => Some(encode(&self.cells.cluster().features.history.lock().totals())),
                Question::HookActivity(broker) => Some(encode(&self.cells.cluster().features.activity.of(broker))),
                Question::Retained(broker, after) => {
                    let services = serving().filter(|services| services.store.complete())?;
                    Some(encode(&backup::read_retained(&services.store, broker, after).await.ok()?))
                }
            }
        })
    }
}

/// A node that registers during the wait may get its metadata from one that lacks the change. So this ends only after a
/// wait in which no node has registered.
async fn everywhere(services: &NodeServices, index: LogIndex) -> Option<()> {
    let mut confirmed = Vec::new();
    loop {
        services.metadata.leases(services.cell).read().await.ok()?;
        let live = services.meta.live();
        if live.iter().all(|incarnation| confirmed.contains(incarnation)) {
            return Some(());
        }
        await_everywhere(services.node, &services.meta, &services.calls, services, index).await.ok()?;
        confirmed = live;
    }
}
