//! Asks a node whether the cluster may rise to the next level of the queue migration.

use std::time::Duration;

use rookery_base::ids::Incarnation;
use rookery_base::level::Level;
use rookery_net::{Purpose, SharedPeers};
use rookery_proto::control as wire;
use rookery_proto::control::control_client::ControlClient as Client;

use super::grpc::incarnation_to_wire;

/// Time limit for an answer.
const WITHIN: Duration = Duration::from_secs(2);

/// Asks a peer whether the given incarnation is ready for `level`.
pub async fn is_ready_for(peers: &SharedPeers, incarnation: Incarnation, level: Level) -> bool {
    let Some(channel) = peers.channel(incarnation.node, Purpose::Control) else { return false };
    let (mut client, incarnation) = (Client::new(channel), Some(incarnation_to_wire(incarnation)));
    let answer = client.ready_level(wire::ReadyLevelRequest { incarnation });
    let answer = tokio::time::timeout(WITHIN, answer).await;
    answer.is_ok_and(|answer| answer.is_ok_and(|it| it.get_ref().level >= u32::from(level.0)))
}
