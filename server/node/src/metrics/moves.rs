//! Metrics of the moves of brokers. Every node has the same, from its copy of the metadata.

use rookery_admin::resources::brokers::actions::moves::names;
use rookery_metadata::{BrokerMove, MovePhase, State};
use rookery_telemetry::Page;

pub fn metrics(state: &State, page: &mut Page) {
    let series = |value: fn(&BrokerMove) -> u32| {
        state.moves().map(move |moving| {
            let (namespace, broker) = names(state, moving);
            ([("namespace", namespace), ("broker", broker)], value(moving))
        })
    };
    page.gauges(
        "rookery_move_delayed",
        "Whether the move of a broker has an obstacle. `rookery cluster status` names it.",
        series(|it| u32::from(!it.progress.obstacle.is_empty())),
    );
    page.gauges(
        "rookery_move_paused",
        "Whether the clients of a broker must wait for its move.",
        // A restore takes as long as its upload.
        series(|it| u32::from(it.phase.is_paused() && it.phase != MovePhase::Restoring)),
    );
    page.gauges(
        "rookery_move_pauses",
        "How often the running move of a broker has disconnected its clients.",
        series(|it| it.pauses),
    );
}
