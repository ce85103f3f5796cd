//! Queries that search clients, tap messages and measure nodes.

use std::time::Duration;

use rookery_base::ids::{BrokerId, ClientId};
use rookery_shard::worker_api::{ClientSearch, Ranked, TapWanted, Tapped, TappedMessage};
use serde::{Deserialize, Serialize};

use crate::{Numbered, PROMPT};

impl Numbered for ClientSearch {
    const NUMBER: u8 = 90;
    const DEADLINE: Duration = PROMPT;
    type Response = Vec<Ranked>;

    fn only_broker(&self) -> Option<BrokerId> {
        if let [broker] = self.page.brokers[..] { Some(broker) } else { None }
    }
}

impl Numbered for TapWanted {
    const NUMBER: u8 = 91;
    const DEADLINE: Duration = PROMPT;
    type Response = Tapped;

    fn only_broker(&self) -> Option<BrokerId> {
        Some(self.broker)
    }
}

/// The offline sessions that have missed messages because of QoS 0, in the shards that the node leads.
#[derive(Clone, Serialize, Deserialize)]
pub struct FindSkipped {
    /// The broker.
    pub broker: BrokerId,
    /// Only this session.
    pub client: Option<ClientId>,
    /// Messages that were just published.
    pub messages: Vec<TappedMessage>,
    /// Maximum number of results.
    pub most: usize,
}

/// The reply to [`FindSkipped`].
#[derive(Default, Serialize, Deserialize)]
pub struct Skipped {
    /// Each session with the index of the message that it has missed.
    pub sessions: Vec<(ClientId, usize)>,
    /// The number of further results, and of messages that were not checked.
    pub missed: u64,
}

impl Numbered for FindSkipped {
    const NUMBER: u8 = 92;
    const DEADLINE: Duration = PROMPT;
    type Response = Skipped;
}

/// What the node uses of its machine.
#[derive(Clone, Serialize, Deserialize)]
pub struct ReadResources;

/// The reply to [`ReadResources`]. A figure is `None` if the node cannot measure it.
#[derive(Serialize, Deserialize)]
pub struct Resources {
    /// 100 is one core.
    pub cpu_percent: u32,
    /// The cores that the process may use.
    pub cores: Option<u32>,
    /// Resident memory.
    pub memory_bytes: Option<u64>,
    /// The memory that the process may use.
    pub memory_limit_bytes: Option<u64>,
    /// The free bytes of the data directory's disk, and its size.
    pub disk: Option<(u64, u64)>,
    /// Connected clients of all brokers.
    pub connections: Option<u64>,
}

impl Numbered for ReadResources {
    const NUMBER: u8 = 93;
    const DEADLINE: Duration = PROMPT;
    type Response = Resources;
}
