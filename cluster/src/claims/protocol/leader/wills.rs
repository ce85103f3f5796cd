//! A shard's leader gives due wills to the workers of its node to publish (R16).

use std::collections::BTreeMap;

use rookery_base::ids::{Epoch, GroupId};
use rookery_shard::{ClaimKey, Proposal, ShardView};
use rookery_storage::retained::Time;

use super::Action;

/// Wills that may be in progress at a time, of all shards. The others wait in their shards.
const MAX_IN_PROGRESS: usize = 1024;

/// Identifies a will: its shard, the client, and the epoch of the connection that left it.
pub type Name = (GroupId, ClaimKey, Epoch);

/// The wills in progress.
#[derive(Debug, Default)]
pub struct Wills {
    last_token: u64,
    by_token: BTreeMap<u64, (Name, Phase)>,
    tokens: BTreeMap<Name, u64>,
    /// How many are in [`Phase::Confirmed`].
    confirmed: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// A worker publishes it.
    Publishing,
    /// The shard stores its hybrid time.
    StoringTime,
    /// The shard is told that it was published.
    Confirming,
    /// The shard did not answer that, and must be told again.
    Unconfirmed,
    /// The shard knows that it was published. This node may not have applied that yet.
    Confirmed,
}

impl Wills {
    /// Starts to publish wills of `group` that are due, and returns their tokens. Removes those that the shard does not
    /// have any more.
    pub fn due(&mut self, group: GroupId, view: &ShardView) -> Vec<u64> {
        self.retain(|(of, key, epoch)| *of != group || view.firing.contains_key(&(key.clone(), *epoch)));
        let mut due = Vec::new();
        for (key, epoch) in view.firing.keys() {
            if self.by_token.len() - self.confirmed >= MAX_IN_PROGRESS {
                break;
            }
            let name = (group, key.clone(), *epoch);
            if !self.tokens.contains_key(&name) {
                self.last_token += 1;
                self.by_token.insert(self.last_token, (name.clone(), Phase::Publishing));
                self.tokens.insert(name, self.last_token);
                due.push(self.last_token);
            }
        }
        due
    }

    /// Removes the wills of shards that this node does not lead any more. Their new leaders publish them.
    pub fn retain_led(&mut self, leads: impl Fn(GroupId) -> bool) {
        self.retain(|(group, ..)| leads(*group));
    }

    /// The name of a will in progress.
    pub fn name(&self, token: u64) -> Option<Name> {
        self.by_token.get(&token).map(|(name, _)| name.clone())
    }

    /// Has the shard store the time of a will.
    pub fn store_time(&mut self, token: u64, time: Time) -> Option<Action> {
        let (_, key, epoch) = self.name(token)?;
        self.set_phase(token, Phase::StoringTime);
        let proposal = Proposal::WillTimed { key: key.clone(), epoch, time: time.0 };
        Some(Action::ProposeForWill { token, key, proposal })
    }

    /// Tells the shard that a will was published.
    pub fn confirm(&mut self, token: u64) -> Option<Action> {
        let (_, key, epoch) = self.name(token)?;
        self.set_phase(token, Phase::Confirming);
        let proposal = Proposal::WillPublished { key: key.clone(), epoch };
        Some(Action::ProposeForWill { token, key, proposal })
    }

    /// Repeats that for wills whose shards did not answer.
    pub fn confirm_again(&mut self) -> Vec<Action> {
        let unconfirmed = self.by_token.iter().filter(|(_, (_, phase))| *phase == Phase::Unconfirmed);
        let unconfirmed: Vec<u64> = unconfirmed.map(|(token, _)| *token).collect();
        unconfirmed.into_iter().filter_map(|token| self.confirm(token)).collect()
    }

    /// The shard has answered a proposal about a will, or `committed` is false. If the time of the will is stored now,
    /// the will can be published: returns its shard.
    pub fn proposed(&mut self, token: u64, committed: bool) -> Option<GroupId> {
        let ((group, ..), phase) = self.by_token.get(&token)?;
        let group = *group;
        match (phase, committed) {
            (Phase::StoringTime, true) => {
                self.set_phase(token, Phase::Publishing);
                return Some(group);
            }
            (Phase::StoringTime, false) => self.remove(token),
            (Phase::Confirming, true) => self.set_phase(token, Phase::Confirmed),
            (Phase::Confirming, false) => self.set_phase(token, Phase::Unconfirmed),
            (Phase::Publishing | Phase::Unconfirmed | Phase::Confirmed, _) => {}
        }
        None
    }

    /// Removes a will. If its shard still has it, [`Wills::due`] starts again.
    pub fn remove(&mut self, token: u64) {
        if let Some((name, phase)) = self.by_token.remove(&token) {
            self.tokens.remove(&name);
            self.confirmed -= usize::from(phase == Phase::Confirmed);
        }
    }

    fn set_phase(&mut self, token: u64, to: Phase) {
        if let Some((_, phase)) = self.by_token.get_mut(&token) {
            self.confirmed -= usize::from(*phase == Phase::Confirmed);
            self.confirmed += usize::from(to == Phase::Confirmed);
            *phase = to;
        }
    }

    fn retain(&mut self, keep: impl Fn(&Name) -> bool) {
        let gone = self.by_token.iter().filter(|(_, (name, _))| !keep(name));
        let gone: Vec<u64> = gone.map(|(token, _)| *token).collect();
        gone.into_iter().for_each(|token| self.remove(token));
    }
}
