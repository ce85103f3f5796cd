//! Repeats revocations until they are carried out (R4).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::{Epoch, GroupId, Incarnation};
use rookery_base::limits::{CLAIM_RESEND, CLAIM_TIMEOUT_IN_STORM, PUBLISH_TIMEOUT};
use rookery_shard::ClaimKey;
use tracing::error;

use super::LedShards;
use crate::control::{Notice, NoticeKind};

/// A revocation that was not carried out for this long is reported (R4). A claim may wait for its
/// connection's last publishes first, and then the release must reach the leader of its shard.
const STUCK_AFTER: Duration = PUBLISH_TIMEOUT.saturating_add(Duration::from_secs(2));
/// While the shard commits other claims and releases of the node, this release may only be waiting behind them. Then the
/// node is slow and not stuck, for up to this long.
const SLOW_AT_MOST: Duration = CLAIM_TIMEOUT_IN_STORM;

/// The revocations that this node has sent as the leader of shards.
#[derive(Debug, Default)]
pub struct Revocations(BTreeMap<(GroupId, ClaimKey), Sent>);

#[derive(Debug)]
struct Sent {
    epoch: Epoch,
    /// When it was first sent, or last reported.
    since: Moment,
    last: Moment,
    /// How many claims the holder's node had in the shard at the last check, and when that last changed.
    claims: Option<u64>,
    progressed: Moment,
}

impl Sent {
    fn new(now: Moment, epoch: Epoch) -> Self {
        Self { epoch, since: now, last: now, claims: None, progressed: now }
    }

    /// Whether to report the node now, which has so many `claims` in the shard.
    fn is_stuck(&mut self, now: Moment, claims: u64) -> bool {
        if self.claims.replace(claims).is_some_and(|before| before != claims) {
            self.progressed = now;
        }
        let is_stuck = now.since(self.progressed) >= STUCK_AFTER || now.since(self.since) >= SLOW_AT_MOST;
        if is_stuck {
            (self.since, self.progressed) = (now, now);
        }
        is_stuck
    }
}

impl Revocations {
    /// A revocation is being sent.
    pub fn sent(&mut self, now: Moment, group: GroupId, key: &ClaimKey, epoch: Epoch) {
        self.0.insert((group, key.clone()), Sent::new(now, epoch));
    }

    /// The revocations to send now: those that were never sent, and those to repeat. Adds the latter to `repeated`.
    pub fn due(&mut self, now: Moment, led: &LedShards, repeated: &mut u64) -> Vec<Notice> {
        self.0.retain(|(group, key), sent| {
            let pending = led.get(group).and_then(|view| view.pending.get(key));
            pending.is_some_and(|revocation| revocation.epoch == sent.epoch)
        });
        let mut due = Vec::new();
        for (group, view) in led {
            for (key, revocation) in &view.pending {
                let epoch = revocation.epoch;
                match self.0.entry((*group, key.clone())) {
                    Entry::Vacant(new) => _ = new.insert(Sent::new(now, epoch)),
                    // The leader checks its shards every `CLAIM_RESEND`, sometimes a little early.
                    Entry::Occupied(old) if now.since(old.get().last) < CLAIM_RESEND * 3 / 4 => continue,
                    Entry::Occupied(mut old) => {
                        old.get_mut().last = now;
                        *repeated += 1;
                    }
                }
                due.push(Notice { to: revocation.holder, key: key.clone(), kind: NoticeKind::Revoked { epoch } });
            }
        }
        due
    }

    /// The incarnations that do not carry out a revocation, each with the shard that it belongs to. Adds the number of
    /// these revocations to `count`.
    pub fn stuck(&mut self, now: Moment, led: &LedShards, count: &mut u64) -> BTreeMap<Incarnation, GroupId> {
        let mut stuck = BTreeMap::new();
        for ((group, key), sent) in &mut self.0 {
            let Some(view) = led.get(group) else { continue };
            let Some(revocation) = view.pending.get(key) else { continue };
            let incarnation = revocation.holder.incarnation;
            let claims = view.incarnations.get(&incarnation).copied().unwrap_or(0);
            if !sent.is_stuck(now, claims) || revocation.has_stopped {
                continue;
            }
            *count += 1;
            error!(%group, %incarnation, client = %key.client, "a node does not close the connection of a client that connected again elsewhere");
            stuck.insert(incarnation, *group);
        }
        stuck
    }
}
