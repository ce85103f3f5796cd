//! Claims that are released late. After a connection was lost or replaced, its claim is held until all nodes and
//! workers have accepted the client's publishes. So the publishes of the next connection cannot overtake them.

use std::collections::BTreeMap;
use std::time::Duration;

use rookery_cluster::clock::Moment;
use rookery_cluster::handle::ClientKey;
use rookery_cluster::ids::{BrokerId, Nonce};

use super::{Core, Effect};
use crate::core::routes::Waiter;

/// A claim is held for this long at most. Otherwise a node that accepts nothing would keep the client from connecting
/// elsewhere. That node may then get the client's next publishes first.
const HELD_AT_MOST: Duration = Duration::from_secs(1);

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
    /// How many workers and nodes have yet to accept the publishes.
    waiting: usize,
    until: Moment,
}

impl HeldClaims {
    /// Whether the claim with this nonce is held.
    pub fn has(&self, nonce: Nonce) -> bool {
        self.held.values().any(|held| held.nonce == nonce)
    }

    /// A worker or node has accepted all publishes before the claim's end, or its incarnation is over.
    pub fn accepted(&mut self, number: u32) {
        if let Some(held) = self.held.get_mut(&number) {
            held.waiting -= 1;
            if held.waiting == 0 {
                self.make_ready(number);
            }
        }
    }

    fn make_ready(&mut self, number: u32) {
        self.ready.extend(self.held.remove(&number).map(|held| held.release));
    }
}

impl Core {
    /// Holds `release`, which ends the claim `nonce` of `owner`, until no hook has to decide about the client's publishes,
    /// and all workers and nodes have accepted this worker's publishes of the broker. Returns it if that is so already.
    pub(super) fn hold_claim(&mut self, owner: ClientKey, nonce: Nonce, release: Effect) -> Option<Effect> {
        self.held_claims.next = self.held_claims.next.wrapping_add(1);
        let broker = owner.0;
        let number = self.held_claims.next;
        let mut waiting = self.routes.await_all_everywhere(owner.0, Waiter::Claim(number));
        if self.held.has_of(&owner) {
            waiting += 1;
            self.held.hold_claim(owner, number);
        }
        if waiting == 0 {
            return Some(release);
        }
        let until = self.clock + HELD_AT_MOST;
        self.held_claims.held.insert(number, Held { broker, nonce, release, waiting, until });
        None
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
        let overdue = self.held_claims.held.iter().filter(|(_, held)| held.until <= now).map(|(number, _)| *number);
        let overdue: Vec<u32> = overdue.collect();
        self.stats.claims_not_awaited += overdue.len() as u64;
        overdue.into_iter().for_each(|number| self.held_claims.make_ready(number));
    }
}
