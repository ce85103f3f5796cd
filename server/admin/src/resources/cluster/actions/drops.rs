//! Warns of brokers whose queues have dropped messages at a limit within the last hour.

use rookery_base::level::Level;
use rookery_base::topics::Partition;
use rookery_cluster::feeds::LastDrop;
use rookery_query::backlogs::RecentDrops;
use rookery_shard::worker_api::cut;

use crate::api::{Caller, broker_by_id, rfc3339};

/// Most brokers that the status names.
const NAMED_BROKERS: usize = 5;

pub(super) async fn warnings(caller: &Caller) -> Vec<String> {
    if caller.state.level() < Level::WORK_QUEUES {
        return Vec::new();
    }
    let query = RecentDrops(NAMED_BROKERS + 1);
    let replies = caller.queries.ask_all(caller.live_nodes(), query.clone()).await;
    let drops = query.join(replies.by_node.into_values().flatten());
    let mut warnings = Vec::from_iter(drops.iter().take(NAMED_BROKERS).filter_map(|it| warning(caller, it)));
    if drops.len() > NAMED_BROKERS {
        warnings.push("further brokers have dropped queued messages at a limit within the last hour".to_owned());
    }
    warnings
}

/// `None` if the broker was deleted.
fn warning(caller: &Caller, last: &LastDrop) -> Option<String> {
    let (namespace, broker) = broker_by_id(&caller.state, last.broker).ok()?;
    Some(format!(
        "broker {}/{} has dropped queued messages at a limit, last for {:?} at {}: `rookery client describe` and \
         `rookery queue describe` count them; raise the queue limits, or let the consumers catch up",
        namespace.name,
        broker.name,
        cut(&Partition::shown(&last.owner)),
        rfc3339(last.at)
    ))
}
