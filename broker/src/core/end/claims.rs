//! Claims that are released late. After a connection has ended, its claim is held until all nodes and
//! workers have accepted the client's publishes. So the publishes of the next connection cannot overtake them.

use std::collections::BTreeMap;
use std::time::Duration;

use rookery_cluster::clock::Moment;
use rookery_cluster::handle::{ClientKey, Holder};
use rookery_cluster::ids::{BrokerId, GroupId, Nonce};
use rookery_cluster::limits::PUBLISH_TIMEOUT;

use super::{Core, Effect};
use crate::core::routes::Waiter;

/// A claim is held for this long at most. Otherwise a node that accepts nothing would keep the client from connecting
/// elsewhere. That node may then get the client's next publishes first.
const HELD_AT_MOST: Duration = Duration::from_secs(1);

/// The claim of a connection that has ended.
pub(super) struct Releasing {
    pub owner: ClientKey,
    pub nonce: Nonce,
    pub release: Effect,
    /// Goes to the shard first, if all have accepted the client's publishes in time.
    pub report: Option<Effect>,
    /// Whether it waits for the hook, and for all workers and nodes.
    pub awaits_all: bool,
    /// It waits for these shards however long they take. They would otherwise take a repeated QoS 2 message twice.
    pub shards: Vec<GroupId>,
}

/// The claims that are held.
#[derive(Debug, Default)]
pub(in crate::core) struct HeldClaims {
    next: u32,
    held: BTreeMap<u32, Held>,
    /// Releases to be performed with the current step.
    ready: Vec<Effect>,
}

#[derive(Debug)]
struct Held {
    broker: BrokerId,
    nonce: Nonce,
    release: Effect,
    report: Option<Effect>,
    /// How many workers and nodes have yet to accept the publishes, and how many shards have yet to commit them.
    waiting: usize,
    committing: usize,
    until: Moment,
}

impl HeldClaims {
    pub fn len(&self) -> usize {
        self.held.len()
    }

    /// Whether the claim with this nonce is held.
    pub fn has(&self, nonce: Nonce) -> bool {
        self.held.values().any(|held| held.nonce == nonce)
    }

    /// A worker or node has accepted all publishes before the claim's end, or its incarnation is over.
    pub fn accepted(&mut self, number: u32) {
        self.change(number, |held| held.waiting = held.waiting.saturating_sub(1));
    }

    /// One of [`Releasing::shards`] has committed them.
    pub fn committed(&mut self, number: u32) {
        self.change(number, |held| held.committing -= 1);
    }

    fn change(&mut self, number: u32, change: impl FnOnce(&mut Held)) {
        let Some(held) = self.held.get_mut(&number) else { return };
        change(held);
        if held.waiting + held.committing == 0
            && let Some(Held { report, release, .. }) = self.held.remove(&number)
        {
            self.ready.extend(report.into_iter().chain([release]));
        }
    }
}

impl Core {
    /// Releases a claim now, or holds it until it has nothing to wait for.
    pub(super) fn release_when_accepted(&mut self, releasing: Releasing, out: &mut Vec<Effect>) {
        let Releasing { owner, nonce, release, report, awaits_all, shards } = releasing;
        self.held_claims.next = self.held_claims.next.wrapping_add(1);
        let (broker, number) = (owner.0, self.held_claims.next);
        let mut waiting = if awaits_all { self.routes.await_all_everywhere(broker, Waiter::Claim(number)) } else { 0 };
        if self.held.has_of(&owner) {
            waiting += 1;
            self.held.hold_claim(owner, number);
        }
        let mut awaits = |shard: &GroupId| {
            let route = self.routes.to(Holder::Shard(*shard));
            self.routes.await_all(route, broker, Waiter::Committed(number))
        };
        let committing = shards.iter().filter(|shard| awaits(shard)).count();
        if waiting + committing == 0 {
            return out.extend(report.into_iter().chain([release]));
        }
        // Without the report, the client repeats QoS 2 publishes, and subscribers without a session get them twice.
        let until = self.clock + if report.is_some() { PUBLISH_TIMEOUT } else { HELD_AT_MOST };
        self.held_claims.held.insert(number, Held { broker, nonce, release, report, waiting, committing, until });
    }

    /// Releases the claims that need not wait any longer. If the connection is still open, its output is flushed first.
    pub(in crate::core) fn release_ready_claims(&mut self, out: &mut Vec<Effect>) {
        for number in self.held.take_free_claims() {
            // The messages have just been sent to other workers and nodes.
            if let Some(held) = self.held_claims.held.get_mut(&number) {
                held.waiting += self.routes.await_all_everywhere(held.broker, Waiter::Claim(number));
            }
            self.held_claims.accepted(number);
        }
        for mut release in self.held_claims.ready.drain(..) {
            if let Effect::Release { after, .. } = &mut release {
                *after = after.filter(|conn| self.clients.is_open(*conn));
            }
            out.push(release);
        }
    }

    /// Ends the wait of claims that were held for too long.
    pub(in crate::core) fn release_overdue_claims(&mut self, now: Moment) {
        let overdue = self
            .held_claims
            .held
            .iter()
            .filter(|(_, held)| held.waiting > 0 && held.until <= now)
            .map(|(number, _)| *number);
        let overdue: Vec<u32> = overdue.collect();
        self.stats.claims_not_awaited += overdue.len() as u64;
        overdue
            .into_iter()
            .for_each(|number| self.held_claims.change(number, |it| (it.waiting, it.report) = (0, None)));
    }
}
