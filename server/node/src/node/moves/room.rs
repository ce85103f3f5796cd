//! Checks that a move or a restore does not take the memory and disk space that the target's brokers need.

use std::sync::Arc;

use rookery_base::ids::CellId;
use rookery_base::names::named;
use rookery_metadata::{BrokerMove, BrokerShards};
use rookery_query::transfer::RoomForCopy;

use crate::node::admin::Admin;
use crate::node::cells::Cells;

/// Asks the live nodes with a replica of a target shard, and fails if one of them has no room. Returns the lag of their
/// cell, or `None` if all are silent.
pub(super) async fn check(admin: &Admin, moving: &BrokerMove) -> Result<Option<i64>, String> {
    let (view, cell) = (admin.metadata.view(), moving.target.cell());
    let shards = match &moving.target {
        BrokerShards::Led(shards) => shards.to_vec(),
        BrokerShards::Cell(_) => view.shards_of(cell).collect(),
    };
    let mut nodes = Vec::from_iter(view.live_in(cell));
    nodes.retain(|node| shards.iter().any(|shard| view.replicas(*shard).contains(node)));
    let replies = admin.queries.in_home(cell).ask_all(nodes, RoomForCopy { broker: moving.broker, shards }).await;
    let lags = replies.by_node.into_values().collect::<Result<Vec<_>, String>>()?;
    Ok(lags.first().copied())
}

pub(crate) async fn answer(cells: Arc<Cells>, cell: CellId, query: RoomForCopy) -> Option<Result<i64, String>> {
    let own = cells.get(cell).filter(|own| own.serves())?;
    let feeds = own.feeds.get();
    if let Some(shard) = query.shards.iter().find(|shard| feeds.is_some_and(|it| it.is_disk_low(**shard))) {
        return Some(Err(format!("a disk of shard {shard} is nearly full")));
    }
    if !own.budgets.has_room_for_sessions(query.broker) {
        return Some(Err(format!("node {} has no memory for more sessions of this broker", named(own.node))));
    }
    Some(Ok(own.store.lag().0))
}
