//! Searches the sessions in the shards that this node leads. A shard's lock is released after each step.

use rookery_base::blocking::spawn_blocking;
use rookery_base::ids::{BrokerId, ClientId};
use rookery_shard::worker_api::{ClientScan, TappedMessage};

use super::Feeds;

impl Feeds {
    /// Takes the scan through all sessions. `None` if the node is stopping.
    pub async fn scan_sessions(&self, mut scan: ClientScan) -> Option<ClientScan> {
        let at = (self.0.config.own.node, self.0.config.clock.wall());
        for (_, replica) in Vec::from_iter(self.answering()) {
            let mut is_done = false;
            while !is_done {
                let replica = replica.clone();
                let slice = move || (replica.read(|state| state.scan_sessions(&mut scan, at)), scan);
                (is_done, scan) = spawn_blocking(slice).await.ok()?;
            }
        }
        Some(scan)
    }

    /// The offline sessions that match `message`, but have not queued it because it or their subscription has QoS 0.
    ///
    /// Blocks, and holds each shard's lock for one match of the topic.
    pub fn skipped_sessions(&self, broker: BrokerId, message: &TappedMessage) -> Vec<ClientId> {
        let mut clients = Vec::new();
        for (_, replica) in self.answering() {
            for (queue, delivery) in replica.machine.lock().away_receivers(broker, &message.topic) {
                let is_queued = message.is_queueable && delivery.qos > 0;
                if !is_queued && !delivery.is_shared && queue.left_at() <= message.at {
                    clients.push(queue.owner().client.clone());
                }
            }
        }
        clients
    }
}
