//! Copies of session states that were given to another worker. They are kept for a while, because the answer may have
//! been lost.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, ClientId, Epoch, SessionId};
use rookery_base::limits::SESSION_FETCH_TIMEOUT;
use rookery_shard::worker_api::SessionAsked;

use super::Fetched;

/// A copy is kept for at least this long. A worker that got no answer asks again in this time, unless the link between
/// the nodes is broken.
const KEPT_FOR: Duration = SESSION_FETCH_TIMEOUT.saturating_mul(3);
/// A copy is kept for this long if no other one needs the memory.
const KEPT_AT_MOST: Duration = Duration::from_secs(3600);
/// Most bytes of all copies together. A single copy may be larger.
const GIVEN_BYTES: usize = 64 << 20;
/// Most copies.
const GIVEN: usize = 4096;

/// The copies.
#[derive(Debug, Default)]
pub(super) struct Given {
    states: BTreeMap<(BrokerId, ClientId), State>,
    bytes: usize,
}

#[derive(Debug)]
struct State {
    session: SessionId,
    /// The epoch of the claim for which it was given away.
    epoch: Epoch,
    bytes: Bytes,
    at: Moment,
}

impl Given {
    /// Keeps a copy of a state that is about to be given away; `false` if there is no space. Then the state must stay:
    /// if the answer were lost, so would be the state.
    #[must_use]
    pub fn keep(&mut self, now: Moment, asked: &SessionAsked, bytes: &Bytes) -> bool {
        let SessionAsked { broker, ref client, session, epoch, .. } = *asked;
        self.forget(broker, client);
        if !self.has_space(bytes.len()) {
            self.forget_older(now, KEPT_FOR);
        }
        let has_space = self.has_space(bytes.len());
        if has_space {
            self.bytes += bytes.len();
            self.states.insert((broker, client.clone()), State { session, epoch, bytes: bytes.clone(), at: now });
        }
        has_space
    }

    fn has_space(&self, bytes: usize) -> bool {
        self.states.len() < GIVEN && (self.states.is_empty() || self.bytes + bytes <= GIVEN_BYTES)
    }

    /// Answers a repeated request with the copy, unless the state was given away for a later claim.
    pub fn again(&self, asked: &SessionAsked) -> Option<Fetched> {
        let state = self.states.get(&(asked.broker, asked.client.clone()))?;
        let state = (state.session == asked.session).then_some(state)?;
        Some(if state.epoch <= asked.epoch { Fetched::State(state.bytes.clone()) } else { Fetched::Superseded })
    }

    /// Deletes the copy of the client's session.
    pub fn forget(&mut self, broker: BrokerId, client: &ClientId) {
        if let Some(state) = self.states.remove(&(broker, client.clone())) {
            self.bytes -= state.bytes.len();
        }
    }

    /// Deletes old copies.
    pub fn tick(&mut self, now: Moment) {
        self.forget_older(now, KEPT_AT_MOST);
    }

    fn forget_older(&mut self, now: Moment, than: Duration) {
        self.states.retain(|_, state| now.since(state.at) < than);
        self.bytes = self.states.values().map(|state| state.bytes.len()).sum();
    }
}

#[cfg(test)]
impl Given {
    /// Keeps as many copies as are allowed.
    pub fn fill(&mut self, now: Moment) {
        let state = || State { session: SessionId(0), epoch: Epoch(0), bytes: Bytes::new(), at: now };
        self.states.extend((0..GIVEN).map(|n| ((BrokerId(0), n.to_string().into()), state())));
    }
}
