//! The holder's side: a node registers an incarnation, and renews its lease.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rookery_base::clock::Moment;
use rookery_base::ids::{Incarnation, NodeId};
use rookery_base::limits::{LEASE, LEASE_ANSWER, LEASE_ASKS, LEASE_RENEW_EVERY, PROPOSE_TIMEOUT};
use rookery_base::names::named;
use tracing::{error, info, warn};

use super::{Lease, LeaseStatus};
use crate::leases::{Ask, Holder, Renewal, Verdict};

/// Pause after a request that failed. Short enough for several attempts between two renewals.
const RETRY: Duration = Duration::from_millis(200);
/// How long a node waits until it has applied its own registration. Then it registers again, because the lease has run
/// out.
const APPLY_WITHIN: Duration = LEASE.saturating_mul(2);
const _: () = assert!(RETRY.as_millis() * 4 < LEASE_RENEW_EVERY.as_millis());

impl Lease {
    pub(super) async fn hold(self) {
        loop {
            // The sender is part of `self`.
            let _ = self.status().wait_for(|status| status.has_begun).await;
            let incarnation = self.register().await;
            info!(%incarnation, group = %self.0.group, "registered");
            self.0.status.send_modify(|status| status.incarnation = Some(incarnation));
            self.keep(incarnation).await;
            self.0.until.store(0, Ordering::Release);
            // All nodes would wait for the disk of the next incarnation.
            while self.check_disk() {
                tokio::time::sleep(RETRY).await;
            }
            let superseded = self.superseded(incarnation).await;
            self.0.status.send_replace(LeaseStatus { superseded, ..LeaseStatus::default() });
            if let Some(other) = superseded {
                error!(%incarnation, %other, "another process runs as this node; this one serves no more");
                return;
            }
            warn!(%incarnation, group = %self.0.group, "the cluster ended this node's lease");
        }
    }

    /// The later incarnation of another process, if that is what ended `incarnation`. (This process registers none
    /// before the last one has ended.)
    async fn superseded(&self, incarnation: Incarnation) -> Option<Incarnation> {
        // The metadata leader may know of the end before this node does.
        let _known_or_not = tokio::time::timeout(PROPOSE_TIMEOUT, self.ended(incarnation)).await;
        self.0.meta.newest(incarnation.node).filter(|newest| *newest > incarnation)
    }

    async fn ended(&self, incarnation: Incarnation) {
        loop {
            let applied = self.0.meta.applied();
            if self.0.meta.has_ended(incarnation) {
                return;
            }
            self.0.meta.changed(applied).await;
        }
    }

    /// Registers an incarnation, and waits until this node has applied that. Then the node knows every revocation that
    /// was acknowledged while it was away (P2).
    async fn register(&self) -> Incarnation {
        loop {
            match self.0.meta.register().await {
                Ok(incarnation) => match tokio::time::timeout(APPLY_WITHIN, self.seen(incarnation)).await {
                    Ok(()) => return incarnation,
                    Err(_) => info!(%incarnation, "registered, but the metadata does not arrive; registering again"),
                },
                Err(why) => {
                    info!("not registered with the cluster yet: {why}");
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
    }

    async fn seen(&self, incarnation: Incarnation) {
        loop {
            let applied = self.0.meta.applied();
            if self.0.meta.live().contains(&incarnation) || self.0.meta.has_ended(incarnation) {
                return;
            }
            self.0.meta.changed(applied).await;
        }
    }

    /// Renews the lease of `incarnation` until group 0 has ended it.
    async fn keep(&self, incarnation: Incarnation) {
        let mut holder = Holder::new(incarnation);
        let mut asks = FuturesUnordered::new();
        let mut leader = self.0.consensus.status(self.0.group).leader;
        loop {
            holder.measured(leader.map_or(Duration::ZERO, |leader| self.0.control.distance(leader).round_trip));
            let now = self.0.clock.now();
            let wait = if holder.next_ask() <= now { Duration::ZERO } else { holder.next_ask().lazily().since(now) };
            tokio::select! {
                next = self.next_leader(leader) => {
                    leader = Some(next);
                    // The earlier leader may never answer, and only so many requests may be open.
                    asks.clear();
                    holder.new_leader(self.0.clock.now());
                }
                Some((sent, verdict)) = asks.next() => if self.answered(&mut holder, sent, verdict) {
                    return;
                },
                () = tokio::time::sleep(wait), if asks.len() < LEASE_ASKS => {
                    if self.0.meta.has_ended(incarnation) {
                        drop(asks);
                        return self.await_steady_links(incarnation).await;
                    }
                    if let Some(sent) = self.may_ask(&mut holder) {
                        asks.push(async move { (sent, self.ask(incarnation).await) });
                    }
                }
            }
        }
    }

    /// Goes on asking under an incarnation that has ended, until the leader says that the node is not quarantined. The
    /// leader judges the links by these requests.
    async fn await_steady_links(&self, incarnation: Incarnation) {
        self.0.until.store(0, Ordering::Release);
        self.lapsed();
        // Otherwise the node was removed, or another process has taken its place.
        while self.0.meta.newest(incarnation.node) == Some(incarnation) {
            let verdict = self.ask(incarnation).await;
            self.note_quarantine(verdict);
            if !matches!(verdict, Verdict::Quarantined | Verdict::NotLeader) {
                return;
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    fn note_quarantine(&self, verdict: Verdict) {
        let was = self.0.status.borrow().is_quarantined;
        let is = if verdict == Verdict::NotLeader { was } else { verdict == Verdict::Quarantined };
        if is != was {
            self.0.status.send_modify(|status| status.is_quarantined = is);
            match is {
                true => {
                    error!(
                        "this node keeps losing contact; the others continue without it until its network stops flapping"
                    )
                }
                false => info!("this node may have a lease again"),
            }
        }
    }

    /// Waits until another node than `known` leads group 0.
    async fn next_leader(&self, known: Option<NodeId>) -> NodeId {
        let mut status = self.0.consensus.status(self.0.group);
        loop {
            match status.leader {
                Some(leader) if Some(leader) != known => return leader,
                _ => status = self.0.consensus.changed(self.0.group, status).await,
            }
        }
    }

    /// The moment from which the lease will count. `None` if a worker is stuck: then no request may be sent.
    fn may_ask(&self, holder: &mut Holder) -> Option<Moment> {
        let turns: Vec<u64> = self.0.workers.lock().iter().map(|w| w.load(Ordering::Relaxed)).collect();
        let sent = self.0.clock.now();
        match holder.ask(sent, &turns) {
            Ask::Send => Some(sent),
            Ask::Stuck(workers) => {
                self.0.stats.stuck_workers.fetch_add(1, Ordering::Relaxed);
                error!(?workers, "threads that serve clients hang, so this node's lease is not renewed");
                None
            }
        }
    }

    /// Takes an answer. Returns whether the incarnation has ended.
    fn answered(&self, holder: &mut Holder, sent: Moment, verdict: Verdict) -> bool {
        self.note_quarantine(verdict);
        match verdict {
            Verdict::Granted => {
                holder.granted(sent);
                self.granted(holder.serving_until());
            }
            Verdict::Ended => return true,
            Verdict::Refused | Verdict::Quarantined | Verdict::NotLeader => {
                self.0.stats.not_granted.fetch_add(1, Ordering::Relaxed);
                holder.failed(sent, self.0.clock.now() + RETRY);
            }
        }
        false
    }

    /// Whether the disk hangs. Logs when that changes.
    fn check_disk(&self) -> bool {
        let hangs = self.disk_hangs();
        match (hangs, self.0.disk_logged.swap(hangs.is_some(), Ordering::Relaxed)) {
            (Some(waited), false) => {
                error!(
                    ?waited,
                    "the disk hangs; if most nodes can write, the others continue without this one until its disk works"
                );
            }
            (None, true) => info!("the disk works again"),
            _ => {}
        }
        hangs.is_some()
    }

    async fn ask(&self, incarnation: Incarnation) -> Verdict {
        let disk_hangs = self.check_disk();
        let Some(leader) = self.0.consensus.status(self.0.group).leader else { return Verdict::NotLeader };
        let renewal = Renewal { incarnation, disk_hangs, follows: None };
        if leader == self.0.node {
            let answer = tokio::time::timeout(LEASE_ANSWER, self.renew_for(renewal)).await;
            return answer.unwrap_or(Verdict::NotLeader);
        }
        let follows = self.0.consensus.follows(self.0.group, leader).await;
        match self.0.control.renew(leader, Renewal { follows, ..renewal }).await {
            Ok(verdict) => verdict,
            Err(why) => {
                info!(node = %leader, "node {} did not renew this node's lease: {why}", named(leader));
                Verdict::NotLeader
            }
        }
    }

    fn granted(&self, until: Moment) {
        let nanos = u64::try_from(until.0.as_nanos()).unwrap_or(u64::MAX);
        self.0.until.store(nanos, Ordering::Release);
        self.0.held_until.store(nanos, Ordering::Release);
        let held = self.0.clock.now() < until;
        self.0.status.send_if_modified(|s| std::mem::replace(&mut s.held, held) != held);
    }

    /// Updates the status when the lease lapses. A task of its own, because the others may be waiting for an answer.
    pub(super) async fn watch_lapse(self) {
        let mut status = self.0.status.subscribe();
        loop {
            if status.borrow_and_update().held {
                match self.serving_until().since(self.0.clock.now()) {
                    Duration::ZERO if self.is_uncontested() => tokio::time::sleep(RETRY).await,
                    Duration::ZERO => self.lapsed(),
                    left => tokio::time::sleep(left).await,
                }
            } else if status.changed().await.is_err() {
                return;
            }
        }
    }

    fn lapsed(&self) {
        // Not `may_serve`: it may read the status, which is locked here.
        let has_expired = || self.0.clock.now() >= self.serving_until();
        let lapsed = self.0.status.send_if_modified(|s| has_expired() && std::mem::take(&mut s.held));
        if lapsed {
            self.0.stats.lapsed.fetch_add(1, Ordering::Relaxed);
            warn!(group = %self.0.group, "the lease expired; the clients that depend on it are not served until it is renewed");
        }
    }
}
