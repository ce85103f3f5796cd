//! Gives the shards the queues that a node of 0.1.0 has saved.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use rookery_base::ids::{GroupId, Incarnation, Nonce};
use rookery_shard::{Claimant, Command, Import, ImportPart, Outcome, Proposal};

use super::Claims;

/// Pause before a shard is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(50);
/// Sessions that join shared queues at one time.
const JOINS_AT_ONCE: usize = 256;

impl Claims {
    /// Returns when the shards have committed these parts of sessions, however long that takes.
    pub async fn import(&self, by: Incarnation, home: Incarnation, parts: Vec<ImportPart>) {
        let mut by_shard = BTreeMap::<GroupId, Vec<ImportPart>>::new();
        for part in parts {
            by_shard.entry(self.0.meta.group_of(part.key.broker, &part.key.client)).or_default().push(part);
        }
        join_all(by_shard.into_iter().map(|(shard, parts)| self.import_to(shard, Import::all(by, home, parts)))).await;
    }

    async fn import_to(&self, shard: GroupId, commands: Vec<Import>) {
        for command in commands.into_iter().map(|import| Command::Import(import).encode()) {
            let is_done = |outcome: &[u8]| Outcome::decode(outcome) == Ok(Outcome::Done);
            while !self.0.consensus.propose(shard, command.clone()).await.is_ok_and(|it| is_done(&it.outcome)) {
                tokio::time::sleep(ASK_AGAIN).await;
            }
        }
    }

    /// Makes the sessions of these shards members of their shared queues. This node must have replicas of the shards.
    pub async fn join_shared_queues(&self, incarnation: Incarnation, shards: Vec<GroupId>) {
        for shard in &shards {
            while self.0.consensus.linearize(*shard).await.is_err() {
                tokio::time::sleep(ASK_AGAIN).await;
            }
        }
        let (sources, by) = (self.0.shards.sources(), Claimant { incarnation, nonce: Nonce(0) });
        let of_shard = |shard: GroupId| sources.read(shard, |state| state.memberships(shard)).unwrap_or_default();
        let all = Vec::from_iter(shards.into_iter().flat_map(of_shard));
        let joined = stream::iter(all).for_each_concurrent(JOINS_AT_ONCE, |(key, membership)| async move {
            let join = Proposal::Share { key: key.clone(), membership };
            while let Err(_) | Ok(Outcome::NoQueuesYet) = self.propose_and_wait(&key, by, join.clone()).await {
                tokio::time::sleep(ASK_AGAIN).await;
            }
        });
        joined.await;
    }
}
