//! A shard's leader gives due wills to the workers of its node to publish (R16).

use std::collections::BTreeMap;
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, Epoch, GroupId};
use rookery_base::limits::ADMISSION_DELAY;
use rookery_base::quota::{Ticket, Window};
use rookery_shard::{ClaimKey, Proposal, ShardView};
use rookery_storage::retained::Time;

use super::Action;

/// Wills that may be in progress at a time, of all shards. The others wait in their shards.
const MAX_IN_PROGRESS: usize = 1024;
/// Wills of one broker that may always be in progress. Beyond that, admission control paces them (R21). With fewer,
/// wills fall behind the connections that are admitted, and the returning clients have to wait for them.
const FLOOR: usize = 32;
/// A will takes up to so many steps, each with a delay like that of a publish: storing its time, publishing, confirming.
const STEPS: u32 = 3;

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
    /// Only for brokers with wills in progress, or recently published.
    windows: BTreeMap<BrokerId, Window>,
    /// The wills in progress that count in those windows.
    tickets: BTreeMap<u64, Ticket>,
    /// The longest round trip to another node.
    round_trip: Duration,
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
    pub fn due(&mut self, now: Moment, group: GroupId, view: &ShardView) -> Vec<u64> {
        self.remove_published(now, group, view);
        let before = self.last_token;
        // A connection waits for these, and has passed admission control itself.
        for key in &view.awaited_wills {
            for (key, epoch) in
                view.firing.range((key.clone(), Epoch(0))..=(key.clone(), Epoch(u64::MAX))).map(|it| it.0)
            {
                self.start((group, key.clone(), *epoch));
            }
        }
        let mut next = view.firing.get_min().map(|((key, _), _)| key.broker);
        while let Some(broker) = next.filter(|_| self.has_room()) {
            self.start_paced(now, group, view, broker);
            let later = broker.0.checked_add(1).and_then(|id| view.firing.range(first_of(BrokerId(id))..).next());
            next = later.map(|((key, _), _)| key.broker);
        }
        (before + 1..=self.last_token).collect()
    }

    fn remove_published(&mut self, now: Moment, group: GroupId, view: &ShardView) {
        let is_published = |(of, key, epoch): &Name| *of == group && !view.firing.contains_key(&(key.clone(), *epoch));
        let published = self.by_token.iter().filter(|(_, (name, _))| is_published(name));
        for (token, broker) in Vec::from_iter(published.map(|(token, ((_, key, _), _))| (*token, key.broker))) {
            if let Some((ticket, window)) = self.tickets.remove(&token).zip(self.windows.get_mut(&broker)) {
                window.finish(now, ticket);
            }
            self.remove(token);
        }
        let target = STEPS * (ADMISSION_DELAY + 2 * self.round_trip);
        self.windows.retain(|_, window| {
            window.expire(now, target);
            !window.is_unused()
        });
    }

    /// Starts as many of the broker's wills as its window has room for.
    fn start_paced(&mut self, now: Moment, group: GroupId, view: &ShardView, broker: BrokerId) {
        let wills = view.firing.range(first_of(broker)..).map(|(name, _)| name);
        for (key, epoch) in wills.take_while(|(key, _)| key.broker == broker) {
            if !self.has_room() || self.windows.get(&broker).is_some_and(|window| !window.has_room()) {
                return;
            }
            if let Some(token) = self.start((group, key.clone(), *epoch)) {
                let ticket = Ticket::new(now, 1);
                self.windows.entry(broker).or_insert_with(|| Window::new(FLOOR)).begin(ticket);
                self.tickets.insert(token, ticket);
            }
        }
    }

    fn has_room(&self) -> bool {
        self.by_token.len() - self.confirmed < MAX_IN_PROGRESS
    }

    /// Returns the will's token, unless it is in progress already or has to wait.
    fn start(&mut self, name: Name) -> Option<u64> {
        if !self.has_room() || self.tokens.contains_key(&name) {
            return None;
        }
        self.last_token += 1;
        self.by_token.insert(self.last_token, (name.clone(), Phase::Publishing));
        self.tokens.insert(name, self.last_token);
        Some(self.last_token)
    }

    /// Takes note of the longest round trip to another node.
    pub fn measured(&mut self, round_trip: Duration) {
        self.round_trip = round_trip;
    }

    /// Removes the wills of shards that this node does not lead any more. Their new leaders publish them.
    pub fn retain_led(&mut self, leads: impl Fn(GroupId) -> bool) {
        let gone = self.by_token.iter().filter(|(_, ((group, ..), _))| !leads(*group));
        let gone: Vec<u64> = gone.map(|(token, _)| *token).collect();
        gone.into_iter().for_each(|token| self.remove(token));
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
            if let Some((ticket, window)) = self.tickets.remove(&token).zip(self.windows.get_mut(&name.1.broker)) {
                window.cancel(ticket);
            }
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
}

/// Comes before all wills of the broker.
fn first_of(broker: BrokerId) -> (ClaimKey, Epoch) {
    (ClaimKey { broker, client: "".into() }, Epoch(0))
}
