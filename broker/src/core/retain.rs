//! Retained messages: sends them to the stores of all nodes (P9), and reads them for new subscribers (MQTT 5 §3.3.1.3,
//! §3.8.3.1).
//!
//! This node's store has a route, like other workers and nodes. It accepts a batch with a publish of QoS 1 or 2 once
//! the batch is on disk. Two things depend on order:
//! - Batches go to the other workers first, and then to the store. So when a worker reads a message from the store, the
//!   publish is already in the mailbox of every worker.
//! - Batches go to the store before subscribers' reads. So the reads find this worker's own publishes.

mod admit;
mod confirm;
mod copies;
mod read;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::task::Poll;

use bytes::BytesMut;
use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::ids::BrokerId;
use rookery_shard::worker_api::{Holder, Replicas, Retained};
pub(super) use rookery_storage::retained::Publisher;
use rookery_storage::retained::{Record, Time};

use self::admit::PageAdmission;
use self::confirm::Unconfirmed;
use super::keys::{RouteIndex, TenantIndex};
use super::routes::Waiter;
use super::{ConnKey, Core, DropReason, Effect, Unkept};
use crate::mqtt::codec::{QoS, ReasonCode};
use crate::mqtt::session::internal::LINK_NOTES;
use crate::mqtt::session::{Ending, Message};

/// Maximum size of the properties of a deletion that may use the reserve of a disk, in bytes.
const DELETION_PROPERTY_BYTES: usize = 1024;

/// The store of retained messages, for questions that the core must have answered at once.
pub trait Retaining: Send + Sync + fmt::Debug {
    /// The nodes that must accept a message that is published now.
    fn replicas(&self) -> Arc<Replicas>;
    /// The hybrid time for a message that is published now.
    fn time(&self) -> Time;
    /// Checks whether a message may be stored. Returns its hybrid time, and the cluster time, from which its expiry
    /// counts. `bytes`: its stored form; `None` for a deletion.
    ///
    /// # Errors
    /// Why the message is not stored.
    fn admit(&self, broker: BrokerId, topic: &str, bytes: Option<&[u8]>) -> Result<(Time, UnixMillis), Unkept>;
    /// The messages that were admitted so far are sent to the store now.
    fn flushed(&self) {}
    /// False if the store certainly has no message that matches `filter`.
    fn may_match(&self, _broker: BrokerId, _filter: &str) -> bool {
        true
    }
    /// The topic's record in the store: a message or a tombstone. Pending while it is fetched from disk.
    fn record(&self, broker: BrokerId, topic: &str) -> Poll<Option<Record>>;
}

/// What a worker knows about its node's store.
#[derive(Debug, Default)]
pub(super) struct Retention {
    /// The store, if this node keeps retained messages.
    by: Option<Arc<dyn Retaining>>,
    /// Whether new messages get a later time than all that were acknowledged anywhere.
    in_step: bool,
    /// Whether the store has all acknowledged messages.
    complete: bool,
    /// Changes of interest that are applied but not confirmed, because the store lacks earlier publishes.
    unconfirmed: Option<Unconfirmed>,
    /// Connections that may be able to take more retained messages.
    readers: BTreeSet<ConnKey>,
    /// Connections whose next page could not be read. They try again at the next tick.
    delayed: BTreeSet<ConnKey>,
    admission: PageAdmission,
    /// Whether [`Retaining::admit`] was called since the last flush.
    has_admitted: bool,
}

#[cfg(test)]
impl Retention {
    /// Sets whether the store has all acknowledged messages.
    pub fn set_complete(&mut self, complete: bool) {
        self.complete = complete;
    }
}

/// The nodes that must keep a retained publish.
#[derive(Debug)]
pub(super) struct ReplicaRoutes {
    /// The routes to the other nodes, and the one to this node's store.
    routes: Vec<RouteIndex>,
    replicas: Arc<Replicas>,
}

impl ReplicaRoutes {
    /// The routes to all of these nodes, including this node's store.
    pub fn routes(&self) -> &[RouteIndex] {
        &self.routes
    }

    /// The routes for the publish itself: to known `subscribers`, and to all other nodes that keep the message. Such a
    /// node may have a new subscriber that this worker does not know yet. The subscriber may have read the old message
    /// from the store, and then must get the new one.
    pub fn with<'a>(&self, subscribers: &'a [RouteIndex]) -> Cow<'a, [RouteIndex]> {
        let mut all = Cow::Borrowed(subscribers);
        for route in &self.routes[..self.replicas.peers.len()] {
            if !subscribers.contains(route) {
                all.to_mut().push(*route);
            }
        }
        all
    }

    /// Whether enough other nodes are live to confirm the message.
    pub fn suffice(&self) -> bool {
        self.replicas.peers.len() >= usize::from(self.replicas.needed)
    }

    /// How many other nodes must confirm the message.
    pub fn needed(&self) -> u16 {
        self.replicas.needed
    }
}

impl Core {
    /// Keeps retained messages in the store `by` from now on.
    pub fn retain(&mut self, by: Arc<dyn Retaining>) {
        self.retention.by = Some(by);
        self.routes.to(Holder::Store);
    }

    /// The nodes that must keep a retained publish; `None` if this worker has no store.
    pub(super) fn replica_routes(&mut self) -> Option<ReplicaRoutes> {
        let replicas = self.retention.by.as_ref()?.replicas();
        let peers = replicas.peers.iter().map(|&peer| Holder::Peer(peer));
        let routes = peers.chain([Holder::Store]).map(|holder| self.routes.to(holder)).collect();
        Some(ReplicaRoutes { routes, replicas })
    }

    /// Whether a retained publish has to wait, because its time could be older than that of an acknowledged one (R15).
    pub(super) fn is_behind_store(&self) -> bool {
        self.retention.by.is_some() && !self.retention.in_step
    }

    /// The hybrid time for a message that is published now; `None` if this node keeps none.
    pub(super) fn retained_time(&self) -> Option<Time> {
        self.retention.by.as_ref().map(|retaining| retaining.time())
    }

    /// The time for a message that waits before it is published. A retained message gets the time of its arrival, and
    /// therefore cannot replace a message that was published during the wait.
    pub(super) fn time_on_arrival(&self, retain: bool) -> Option<Time> {
        if retain && !self.is_behind_store() { self.retained_time() } else { None }
    }

    /// New messages get a correct time from now on, so their publishers continue.
    pub(super) fn on_retained_in_step(&mut self) {
        self.retention.in_step = true;
        let store = self.routes.to(Holder::Store);
        if self.clients.is_any_blocked_on(store) {
            self.unblock(store);
        }
    }

    /// This node has every acknowledged retained message, so subscribers can get theirs.
    pub(super) fn on_retained_complete(&mut self) {
        self.on_retained_in_step();
        self.retention.complete = true;
        self.clients.keys().into_iter().for_each(|key| self.continue_reads(key));
    }

    /// Makes the stored form of a publish. `by`: the client that published it. `at`: its time, if that is fixed
    /// already. Returns `None` if the message is only delivered and not kept.
    ///
    /// # Errors
    /// Why the publish is refused. It had no effect.
    pub(super) fn retained(
        &mut self,
        tenant: TenantIndex,
        replica_routes: &ReplicaRoutes,
        by: Option<Publisher>,
        message: &Message<'_>,
        at: Option<Time>,
    ) -> Result<Option<Arc<Retained>>, Ending> {
        let Some(retaining) = &self.retention.by else { return Ok(None) };
        let durable = message.qos != QoS::AtMostOnce;
        if durable && !replica_routes.suffice() {
            let why = "too few nodes are live to store the message safely";
            return Err(Ending::with(ReasonCode::IMPLEMENTATION_SPECIFIC, why));
        }
        let mut body = BytesMut::new();
        if !message.payload.is_empty() {
            by.into_iter().for_each(|by| by.encode(&mut body));
            message.encode_transfer(&mut body).map_err(|_| {
                Ending::with(ReasonCode::IMPLEMENTATION_SPECIFIC, "a retained message cannot be encoded")
            })?;
        }
        let bytes = (!body.is_empty()).then_some(&body[..]);
        let broker = self.tenants[tenant].broker();
        let lacks_disk = self.feeds.refusals().lacks_any_disk(broker);
        let admitted = if lacks_disk && !body.is_empty() {
            Err(Unkept::DiskFull)
        } else if lacks_disk && self.is_unknown_topic(broker, message.topic) {
            // There is nothing to delete, and tombstones for ever new topics would use up the disk's reserve.
            return Ok(None);
        } else {
            self.retention.has_admitted = true;
            retaining.admit(broker, message.topic, bytes)
        };
        let (time, now) = match admitted {
            // If the time is fixed already, the expiry interval begins at that time.
            Ok((time, now)) => at.map_or((time, now), |at| (at, at.wall().min(now))),
            Err(unkept) => {
                let (counter, why) = unkept.outcome();
                self.count_dropped(tenant, counter, 1);
                return if durable { Err(why) } else { Ok(None) };
            }
        };
        let expires = message.expiry.map(|seconds| UnixMillis(now.0.saturating_add(u64::from(seconds) * 1000)));
        let kept = (!body.is_empty()).then(|| body.freeze());
        // A link has no packet identifier to spare for its note, and needs the note after a crash.
        let durable = durable || kept.is_some() && message.topic.starts_with(LINK_NOTES);
        Ok(Some(Arc::new(Retained { time, by: None, topic: message.topic.into(), expires, message: kept, durable })))
    }

    /// Whether a publish deletes a retained message. Queues then take it even if their disk is nearly full.
    pub(super) fn frees_disk(&self, broker: BrokerId, message: &Message<'_>) -> bool {
        let Some(retaining) = &self.retention.by else { return false };
        if !message.retain || !message.payload.is_empty() || message.properties.len() > DELETION_PROPERTY_BYTES {
            return false;
        }
        match retaining.record(broker, message.topic) {
            Poll::Ready(record) => record.is_some_and(|record| record.message.is_some()),
            Poll::Pending => true,
        }
    }

    /// Whether the topic has no acknowledged record, and none that this worker has yet to store.
    fn is_unknown_topic(&self, broker: BrokerId, topic: &str) -> bool {
        self.retention.complete
            && !self.routes.has_unsent(Holder::Store)
            && self.retention.by.as_ref().is_some_and(|it| it.record(broker, topic) == Poll::Ready(None))
    }

    /// Sends a message to all nodes that must keep it. Returns how many more acceptances `waiter` waits for. Routes in
    /// `delivered` are not counted: they also get the publish itself, whose acceptance is waited for already.
    pub(super) fn forward_retained(
        &mut self,
        now: Moment,
        waiter: Option<Waiter>,
        tenant: TenantIndex,
        replica_routes: &ReplicaRoutes,
        delivered: &[RouteIndex],
        message: &Arc<Retained>,
    ) -> u16 {
        let broker = self.tenants[tenant].broker();
        let mut waiting = 0;
        for &route in &replica_routes.routes {
            if self.routes.is_stuck(route, now) {
                self.count_dropped(tenant, DropReason::DestinationStuck, 1);
                continue;
            }
            let appended = self.routes.retain(route, broker, Arc::clone(message));
            if let Some(waiter) = waiter
                && !delivered.contains(&route)
            {
                self.routes.await_appended(route, appended, waiter, false);
                waiting += 1;
            }
        }
        waiting
    }

    /// Sends waiting messages to the store, and then requests pages for subscribers. Does neither while batches for
    /// other workers wait, because these must go first.
    pub(super) fn flush_store(&mut self, now: Moment, out: &mut Vec<Effect>) {
        let Some(store) = self.routes.find(Holder::Store) else { return };
        if self.routes.workers_behind() {
            return self.confirm_kept(now, out);
        }
        self.send_batches(now, store, out);
        if std::mem::take(&mut self.retention.has_admitted)
            && let Some(retaining) = &self.retention.by
        {
            retaining.flushed();
        }
        self.confirm_kept(now, out);
        if self.routes.may_unpause(store) {
            self.unblock(store);
        }
        self.read_for_subscribers(out);
    }
}
