//! Warns of subscribers for which bridges wait.

use std::collections::BTreeSet;

use rookery_base::level::Level;
use rookery_base::topics::Partition;
use rookery_query::backlogs::SlowSubscribers;
use rookery_shard::ClaimKey;
use rookery_shard::worker_api::cut;

use crate::api::{Caller, broker_by_id};

/// Most subscribers that the status names.
const NAMED: usize = 5;

pub(super) async fn warnings(caller: &Caller) -> Vec<String> {
    if caller.state.level() < Level::WORK_QUEUES {
        return Vec::new();
    }
    let replies = caller.queries.ask_all(caller.live_nodes(), SlowSubscribers(NAMED)).await;
    let subscribers = BTreeSet::from_iter(replies.by_node.into_values().flatten());
    subscribers.iter().filter_map(|it| warning(caller, it)).take(NAMED).collect()
}

/// `None` if the broker was deleted.
fn warning(caller: &Caller, subscriber: &ClaimKey) -> Option<String> {
    let (namespace, broker) = broker_by_id(&caller.state, subscriber.broker).ok()?;
    Some(format!(
        "bridges into broker {}/{} wait for the slow subscriber {:?}, which delays their other subscribers: let it catch \
         up, disconnect it, or raise the queue limits",
        namespace.name,
        broker.name,
        cut(&Partition::shown(&subscriber.client)),
    ))
}
