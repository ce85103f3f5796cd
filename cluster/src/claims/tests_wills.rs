//! What a shard's leader reads before it publishes a will.

use std::sync::Arc;

use rookery_base::ids::{GroupId, Nonce, WorkerId};
use rookery_shard::worker_api::{ClaimEvent, ClaimRequest, ClaimWill, ClusterEvent, Leave, WorkerPort};
use tokio::sync::mpsc;

use super::testing::{BROKER, Node, World, request};

/// The shard of all client IDs with one letter.
const SHARD: GroupId = GroupId(2);

struct AllEvents(mpsc::Sender<ClusterEvent>);

impl WorkerPort for AllEvents {
    fn post(&self, event: ClusterEvent) {
        self.0.try_send(event).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_first_will_of_a_term_needs_a_linearizable_read() {
    let world = World::new();
    let (node, (port, mut events)) = (Node::start(&world, 1).await, mpsc::channel(16));
    node.sessions.attach(WorkerId(0), Arc::new(AllEvents(port)));
    let mut reads_after_will_of = async |client: &str, nonce| {
        let will = Some(ClaimWill { message: "offline".into(), delay: 0 });
        node.sessions.claim(ClaimRequest { will, ..request(client, nonce) });
        loop {
            match events.recv().await.unwrap() {
                ClusterEvent::Claim(ClaimEvent::Granted { client, epoch, .. }) => {
                    node.sessions.release(BROKER, client, epoch, Nonce(nonce), Leave { keep: None, fire_will: true });
                }
                ClusterEvent::Will { will, .. } if &*will.client == client => {
                    return world.reads.lock().iter().filter(|group| **group == SHARD).count();
                }
                _ => {}
            }
        }
    };
    assert_eq!([reads_after_will_of("a", 1).await, reads_after_will_of("b", 2).await], [1, 1]);
    world.set_leader(SHARD, Some(node.id));
    assert_eq!([reads_after_will_of("c", 3).await, reads_after_will_of("d", 4).await], [2, 2]);
}
