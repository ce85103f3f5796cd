//! What nodes tell administrators about the links that they run.

use std::time::Duration;

use bytes::Bytes;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, LinkId, NodeId};
use rookery_proto::control::clients_request::Asked;
use serde::{Deserialize, Serialize};
use tonic::Status;

use crate::numbered::decode;
use crate::{Peer, Query, clients};

/// Stands for the last fields of [`LinkProgress`], which 0.2.0 does not send.
const LATER_FIELDS: [u8; 3] = [0; 3];

/// A link that a node runs. Fields are only ever appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenLink {
    /// The link.
    pub id: LinkId,
    /// The node.
    pub node: NodeId,
    /// How it goes.
    pub progress: LinkProgress,
}

/// How a link goes. A node knows this only for the time since it has run the link.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkProgress {
    /// The version of the link's record that the node goes by.
    pub modified_on: UnixMillis,
    /// The QoS that both brokers allow. `None` unless both have admitted the link and granted its subscriptions.
    pub qos: Option<u8>,
    /// Attempts that have failed since the link last worked.
    pub failures: u32,
    /// Messages that wait in this cluster.
    pub backlog: u64,
    /// About how long the oldest of them has waited.
    pub lag: Duration,
    /// The messages of the link's own broker, and those of the other one.
    pub messages: [LinkCounts; 2],
    /// When something last went wrong, and what.
    pub error: Option<(UnixMillis, String)>,
    /// Rejected messages that the link's broker keeps.
    pub dead_letters: u64,
    /// Whether the last connection to the other broker had MQTT 3.1.1.
    pub is_mqtt_311: bool,
    /// What keeps the connected link from doing all that its owner has asked for.
    pub warnings: Vec<String>,
}

/// What became of the messages of one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkCounts {
    /// Their destination has acknowledged them, or they were sent with QoS 0.
    pub carried: u64,
    /// Set aside or dropped, because their destination will never take them.
    pub refused: u64,
    /// Left out, because they have been at their destination before.
    pub looped: u64,
}

/// The links of a broker that the node runs. While one moves, two nodes may name it.
#[derive(Clone)]
pub struct LinkStatus(pub BrokerId);

impl Query for LinkStatus {
    type Reply = Vec<SeenLink>;

    fn broker(&self) -> Option<BrokerId> {
        Some(self.0)
    }

    async fn send(self, to: Peer<'_>) -> Result<Self::Reply, Status> {
        let response = clients::call(to, Asked::Links(Bytes::copy_from_slice(&self.0.0.to_be_bytes()))).await?;
        response.links.iter().map(|link| decode(&[&link[..], &LATER_FIELDS].concat())).collect()
    }
}
