//! Lets clients and requests wait while a move has paused their broker ([why](../../../docs/internals/moves.md#clients)).

use std::sync::Arc;
use std::time::Duration;

use rookery_base::ids::BrokerId;
use rookery_broker::core::PAUSED;
use rookery_broker::mqtt::codec::ReasonCode;
use rookery_broker::mqtt::session::Ending;
use rookery_metadata::State;
use tokio::sync::watch;
use tokio::time::timeout;

/// The longest wait for the end of a pause.
pub const MAX_WAIT: Duration = Duration::from_secs(60);
/// Refuses a client or a request that cannot wait any longer.
pub const STILL_PAUSED: Ending = Ending::with(ReasonCode::SERVER_UNAVAILABLE, PAUSED.what);

/// The first view in which the broker is not paused.
///
/// # Errors
/// There was none within [`MAX_WAIT`], or the node stops.
pub async fn after_pause(mut views: watch::Receiver<Arc<State>>, broker: BrokerId) -> Result<Arc<State>, Ending> {
    match timeout(MAX_WAIT, views.wait_for(|view| !view.is_paused(broker))).await {
        Ok(Ok(view)) => Ok(view.clone()),
        Ok(Err(_)) | Err(_) => Err(STILL_PAUSED),
    }
}

/// Whether the broker was paused at any time from one view of this node to a later one. If not, its shards have neither
/// frozen nor changed in between, because a move waits for each live node.
pub fn was_paused(before: &State, after: &State, broker: BrokerId) -> bool {
    before.is_paused(broker) || after.last_pause(broker) > before.last_pause(broker)
}

/// Runs `work`, which must be repeatable, until no pause has overlapped it.
///
/// # Errors
/// See [`after_pause`].
pub async fn between_pauses<F: Future>(
    views: watch::Receiver<Arc<State>>,
    broker: BrokerId,
    work: impl Fn(Arc<State>) -> F,
) -> Result<F::Output, Ending> {
    loop {
        let before = after_pause(views.clone(), broker).await?;
        let result = work(before.clone()).await;
        if !was_paused(&before, &views.borrow(), broker) {
            return Ok(result);
        }
    }
}
