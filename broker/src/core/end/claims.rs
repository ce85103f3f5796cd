//! Claims that are released late. After a connection has ended, its claim is held until all nodes and
//! workers have accepted the client's publishes. So the publishes of the next connection cannot overtake them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, GroupId, Nonce};
use rookery_base::limits::PUBLISH_TIMEOUT;
use rookery_shard::worker_api::{ClientKey, Holder};

use super::{Core, Effect};
use crate::core::keys::RouteSet;
use crate::core::routes::Waiter;

/// How long a claim waits for the hook, and for routes that may carry nothing of its client. Otherwise one node that
/// accepts nothing would keep all publishers from reconnecting.
const BRIEF_WAIT: Duration = Duration::from_secs(1);

/// The claim of a connection that has ended.
pub(super) struct Releasing {
    pub owner: ClientKey,
    pub nonce: Nonce,
    pub release: Effect,
    /// Goes to the shard first, if all have accepted the client's publishes in time.
    pub report: Option<Effect>,
    /// Whether it waits for the hook, and for all workers and nodes.
    pub awaits_all: bool,
    /// If so, it waits for these as long as a publish would: until their nodes answer, or have no lease.
    pub routes: RouteSet,
    /// Whether `routes` may lead to shards, because the client may have published birth messages.
    pub has_births: bool,
    /// It waits for these shards however long they take. They would otherwise take a repeated QoS 2 message twice.
    pub shards: Vec<GroupId>,
}

/// The claims that are held.
#[derive(Debug, Default)]
pub(in crate::core) struct HeldClaims {
    next: u32,
    held: BTreeMap<u32, Held>,
    nonces: BTreeSet<Nonce>,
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
    /// How many of [`Releasing::routes`] have yet to accept them.
    delivering: usize,
    since: Moment,
}

impl Held {
    /// What `waiting` and `delivering` are without the waits that have run out.
    fn still_awaited(&self, now: Moment) -> (usize, usize) {
        match now.since(self.since) {
            waited if waited >= PUBLISH_TIMEOUT => (0, 0),
            // Without the report, the client repeats QoS 2 publishes, and subscribers without a session get them twice.
            waited if waited >= BRIEF_WAIT && self.report.is_none() => (0, self.delivering),
            _ => (self.waiting, self.delivering),
        }
    }
}

impl HeldClaims {
    pub fn len(&self) -> usize {
        self.held.len()
    }

    /// Whether the claim with this nonce is held.
    pub fn has(&self, nonce: Nonce) -> bool {
        self.nonces.contains(&nonce)
    }

    /// A worker or node has accepted all publishes before the claim's end, or its incarnation is over.
    pub fn accepted(&mut self, number: u32) {
        self.change(number, |held| held.waiting = held.waiting.saturating_sub(1));
    }

    /// The same for one of [`Releasing::routes`].
    pub fn delivered(&mut self, number: u32) {
        self.change(number, |held| held.delivering = held.delivering.saturating_sub(1));
    }

    /// One of [`Releasing::shards`] has committed them.
    pub fn committed(&mut self, number: u32) {
        self.change(number, |held| held.committing -= 1);
    }

    fn change(&mut self, number: u32, change: impl FnOnce(&mut Held)) {
        let Some(held) = self.held.get_mut(&number) else { return };
        change(held);
        if held.waiting + held.delivering + held.committing == 0
            && let Some(Held { report, release, nonce, .. }) = self.held.remove(&number)
        {
            self.nonces.remove(&nonce);
            self.ready.extend(report.into_iter().chain([release]));
        }
    }
}

impl Core {
    /// Releases a claim now, or holds it until it has nothing to wait for.
    pub(super) fn release_when_accepted(&mut self, releasing: Releasing, out: &mut Vec<Effect>) {
        let Releasing { owner, nonce, release, report, awaits_all, routes, has_births, shards } = releasing;
        self.held_claims.next = self.held_claims.next.wrapping_add(1);
        let (broker, number) = (owner.0, self.held_claims.next);
        let mut waiting = if awaits_all { self.routes.await_all_everywhere(broker, Waiter::Claim(number)) } else { 0 };
        let delivering = if waiting > 0 {
            self.routes.await_all_on(routes, has_births, broker, Waiter::Delivered(number))
        } else {
            0
        };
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
        let held = Held { broker, nonce, release, report, waiting, committing, delivering, since: self.clock };
        self.held_claims.held.insert(number, held);
        self.held_claims.nonces.insert(nonce);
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
        let overdue = |(number, held): (&u32, &Held)| {
            let left = held.still_awaited(now);
            (left != (held.waiting, held.delivering)).then_some((*number, left))
        };
        for (number, (waiting, delivering)) in Vec::from_iter(self.held_claims.held.iter().filter_map(overdue)) {
            self.stats.claims_not_awaited += u64::from(delivering == 0);
            self.held_claims.change(number, |it| (it.waiting, it.delivering, it.report) = (waiting, delivering, None));
        }
    }
}
