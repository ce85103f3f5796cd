//! New homes for sessions that have lost theirs.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_base::consensus::ProposeError;
use rookery_base::ids::{Epoch, GroupId, Nonce};
use rookery_base::level::Level;
use rookery_shard::worker_api::{Home, KeptSession, Subscription};
use rookery_shard::{ClaimKey, Claimant, Outcome, Proposal, Refusal};

use crate::claims::Claims;

/// Pause before a shard that did not answer is asked again.
const RETRY: Duration = Duration::from_millis(50);

/// The answer to a worker that offers to be a session's home.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rehomed {
    /// It is the home now. The epoch is later than that of every earlier claim.
    Here(Epoch),
    /// The session has another home. `None`: the session has no home, and the offer names the wrong former home.
    Elsewhere(Option<Home>),
    /// A connection serves the session, or it has ended.
    NotKept,
    /// The shard does not answer now.
    Unknown,
}

impl Claims {
    /// Up to `max` sessions without a connection or a home, with their last home. Only of shards that this node leads.
    pub fn homeless(&self, max: usize) -> Vec<(KeptSession, Option<Home>)> {
        let mut found = Vec::new();
        for (group, homeless) in self.0.shards.homeless() {
            if self.0.consensus.status(group).leads {
                found.extend(homeless.into_iter().take(max - found.len()).map(|(key, (session, home))| {
                    let ClaimKey { broker, client } = key;
                    (KeptSession { broker, client, session }, home)
                }));
            }
        }
        found
    }

    /// Whether the replicas of this node have any sessions without a connection or a home.
    pub fn has_homeless(&self) -> bool {
        !self.0.shards.homeless().is_empty()
    }

    /// Waits until this node has applied everything that was committed in these shards before the call.
    pub async fn catch_up(&self, shards: Vec<GroupId>) {
        let all = shards.into_iter().map(async |group| {
            while self.0.consensus.linearize(group).await.is_err() {
                tokio::time::sleep(RETRY).await;
            }
        });
        join_all(all).await;
    }

    /// The subscriptions of a session without a connection. `None` if there is no such session, or its shard does not
    /// answer.
    pub async fn describe(&self, of: &KeptSession) -> Option<Vec<Subscription>> {
        let mut all: Vec<Subscription> = Vec::new();
        loop {
            let (key, after) = (key(of), all.last().map(|(filter, _): &(Arc<str>, u64)| filter.clone()));
            match self.ask_shard(Proposal::Describe { key: key.clone(), session: of.session, after }, &key).await {
                Ok(Outcome::Subscriptions { subscriptions, more }) => {
                    all.extend(subscriptions);
                    if !more {
                        return Some(all);
                    }
                }
                _ => return None,
            }
        }
    }

    /// Offers `to`, a worker of this node, as the session's home in place of `from`.
    pub async fn rehome(&self, what: &KeptSession, from: Option<Home>, to: Home) -> Rehomed {
        let key = key(what);
        loop {
            let proposal = Proposal::Rehome { key: key.clone(), session: what.session, from, to };
            return match self.ask_shard(proposal, &key).await {
                Ok(Outcome::Moved { epoch }) => Rehomed::Here(epoch),
                Ok(Outcome::Kept { home }) => Rehomed::Elsewhere(home),
                // That is about this node's incarnation, and says nothing of the session.
                Ok(Outcome::Refused(Refusal::Expired)) => Rehomed::Unknown,
                Ok(Outcome::Refused(_)) => Rehomed::NotKept,
                // The answer to the first copy was lost.
                Ok(Outcome::Spent) => continue,
                Ok(_) | Err(_) => Rehomed::Unknown,
            };
        }
    }

    async fn ask_shard(&self, what: Proposal, key: &ClaimKey) -> Result<Outcome, ProposeError> {
        if self.0.meta.level() < Level::SESSION_HANDOVER {
            return Err(ProposeError::Unavailable);
        }
        let incarnation = self.0.lease.incarnation().ok_or(ProposeError::Unavailable)?;
        self.propose_and_wait(key, Claimant { incarnation, nonce: Nonce(0) }, what).await
    }
}

fn key(of: &KeptSession) -> ClaimKey {
    ClaimKey { broker: of.broker, client: of.client.clone() }
}
