//! Brings a node to queues in shards, from the level at which its incarnation begins
//! ([how](../../../../docs/internals/queue-import.md)).

mod import;
mod raise;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_broker::Mail;
use rookery_metadata::Level;
use tokio::task::JoinSet;

pub(super) use self::raise::raise_levels;
use super::homes;
use super::queues::Queues;
use super::services::NodeServices;

/// How long the ports for clients stay closed for the switch, or for the import of saved sessions.
const OPEN_WITHIN: Duration = Duration::from_secs(10);
/// Pause before a worker is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(20);

/// How far this node is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// Its workers have yet to get the sessions on its disk.
    #[default]
    Loading,
    /// It may serve.
    Loaded,
    /// It publishes nothing that is queued, and all that it has published is accepted.
    Drained,
    /// The shards have its sessions.
    Imported,
    /// Its workers use the queues in the shards.
    Done,
}

impl NodeServices {
    /// The highest level to which the cluster may rise for this node.
    pub(super) fn ready_level(&self) -> Level {
        match *self.stage.borrow() {
            // It may be handing sessions over.
            _ if self.stops.load(Ordering::Relaxed) => Level::BEFORE_QUEUES,
            Stage::Loading => Level::BEFORE_QUEUES,
            Stage::Loaded => Level::REPLICATED_QUEUES,
            Stage::Drained => Level::QUEUE_IMPORT,
            Stage::Imported | Stage::Done => Level::QUEUES_IN_USE,
        }
    }
}

/// Runs for as long as the incarnation does. `level` is the level at its beginning.
pub(super) async fn run(services: Arc<NodeServices>, level: Level, queues: Queues) {
    let (mut tasks, (disk, data)) = (JoinSet::new(), queues.folder.clone());
    let reach = |stage| _ = services.stage.send_replace(stage);
    if level < Level::REPLICATED_QUEUES {
        homes::take_up(&services, &disk, &data).await;
        services.is_home.store(true, Ordering::Relaxed);
        tasks.spawn(homes::look_after(services.clone()));
        reach(Stage::Loaded);
        until(&services, Level::REPLICATED_QUEUES).await;
    }
    if level < Level::QUEUES_IN_USE {
        tracing::info!("publishes of QoS 1 and 2 wait until the queues of all sessions have moved to the shards");
        let held = services.mailboxes().iter().map(|mailbox| mailbox.ask(Mail::Hold)).collect::<Vec<_>>();
        accept_publishes(&services);
        if join_all(held).await.iter().any(|answer| *answer != Ok(true)) {
            return;
        }
        reach(Stage::Drained);
        until(&services, Level::QUEUE_IMPORT).await;
        import::from_workers(&services).await;
        import::from_disk(&services, &disk, &data).await;
        import::memberships(&services).await;
        reach(Stage::Imported);
        until(&services, Level::QUEUES_IN_USE).await;
        tracing::info!("the queues of all sessions are in the shards");
    }
    queues.start(&services, &mut tasks);
    services.is_home.store(false, Ordering::Relaxed);
    accept_publishes(&services);
    // This node was stopped during the switch.
    import::from_disk(&services, &disk, &data).await;
    reach(Stage::Done);
    while tasks.join_next().await.is_some() {}
}

/// Returns when the ports for clients may open. If the switch is near, clients need not be disconnected for it.
pub(super) async fn may_open(services: &NodeServices, level: Level) {
    // The sender lives as long as `services`.
    let reached = async |stage| _ = services.stage.subscribe().wait_for(|now| *now >= stage).await;
    if level < Level::REPLICATED_QUEUES {
        reached(Stage::Loaded).await;
    }
    let view = services.metadata.view();
    if (view.level() >= Level::REPLICATED_QUEUES || raise::may_begin(&view))
        && tokio::time::timeout(OPEN_WITHIN, reached(Stage::Done)).await.is_err()
    {
        tracing::warn!(
            "the queues of some sessions are still moving to the shards, which needs all shards and live nodes"
        );
    }
}

pub(super) fn accept_publishes(services: &NodeServices) {
    services.mailboxes().iter().for_each(|mailbox| mailbox.post(Mail::AwaitHomes(false)));
}

async fn until(services: &NodeServices, level: Level) {
    if services.metadata.watch().wait_for(|view| view.level() >= level).await.is_err() {
        std::future::pending().await
    }
}
