//! Sends retained messages to new subscribers, in pages. The next page is read when the client has taken the last one.

use bytes::BytesMut;
use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::ids::BrokerId;
use rookery_base::limits::RETAINED_CHUNK_BYTES;
use rookery_shard::worker_api::{Holder, SeenRetained};
use rookery_shard::{Addressed, Item, Receivers};
use rookery_storage::retained::{Found, Page, Pages};

use super::{ConnKey, Core, DropReason, Effect, Publisher};
use crate::core::routes::Waiter;
use crate::core::tenants::Options;
use crate::mqtt::codec::{
    MAX_PACKET, PublishRef, QoS, RetainHandling, Sender, SubscribeFilter, Version, decode_publish, split,
};
use crate::mqtt::session::{Delivery, LARGE_BYTES, Marks, Message, Settings, stamp};

/// Most messages in a page.
const PAGE_MESSAGES: usize = 256;
/// Most topics that are examined for a page.
const PAGE_STEPS: usize = 4096;
/// Most pages in one flush. Other connections must get their turn (R19).
const READS_PER_FLUSH: usize = 16;
/// No page is read for a client with more waiting output than this, bytes.
const READ_BELOW: usize = 256 << 10;

impl Core {
    /// Whether a flush would request a page.
    pub(in crate::core) fn reads_due(&self) -> bool {
        self.retention.complete
            && !self.retention.readers.is_empty()
            && self.routes.has_credit(Holder::Store)
            && !self.routes.workers_behind()
    }

    /// The bounds of a page for an administrator. `None` while this node may lack some messages.
    pub fn listed_page_bounds(&self, messages: usize) -> Option<Pages> {
        self.retention.complete.then_some(Pages { messages, bytes: RETAINED_CHUNK_BYTES, steps: PAGE_STEPS })
    }

    /// The messages of such a page, as a subscriber would get them.
    pub fn listed_retained(page: &Page) -> Vec<SeenRetained> {
        let seen = |found: &Found| {
            let ((_, publish), mut packet) = (decoded(&found.message)?, BytesMut::new());
            let mut message = Message::new(publish.topic, &publish);
            (message.expiry, message.properties) =
                (seconds_left(found, page.read_at), stamp::removed(message.properties));
            message.encode_transfer(&mut packet).ok()?;
            Some(SeenRetained { at: found.stamp.time.wall(), packet: packet.freeze() })
        };
        page.found.iter().filter_map(seen).collect()
    }

    pub(super) fn read_for_subscribers(&mut self, out: &mut Vec<Effect>) {
        for _ in 0..READS_PER_FLUSH {
            if !self.reads_due() {
                return;
            }
            if let Some(key) = self.retention.readers.pop_first() {
                self.read_next(key, out);
            }
        }
    }

    fn read_next(&mut self, key: ConnKey, out: &mut Vec<Effect>) {
        if self.is_behind(key) {
            return;
        }
        // The client may be gone by now.
        let Some((client, output)) = self.clients.connected(key) else { return };
        let settings = client.settings();
        let mut most = page_bounds(settings);
        if self.tenants[client.tenant()].memory_limit().is_some() {
            most.bytes = most.bytes.min(LARGE_BYTES);
        }
        // Queued messages go first. When the client has taken them, `continue_reads` is called.
        let has_room = output.len() < READ_BELOW.min(settings.outbound_bytes) && client.session().queued_bytes() == 0;
        let has_room = has_room && client.session().feed().is_none_or(|feed| !feed.copies.awaits_commit);
        let Some((filter, after)) = has_room.then(|| client.ask_page()).flatten() else { return };
        out.push(Effect::ReadRetained { conn: key, broker: client.broker(), filter, after, most });
    }

    /// The client may be able to take more retained messages: has the next flush request a page, if one is missing.
    pub(in crate::core) fn continue_reads(&mut self, key: ConnKey) {
        if self.clients.served(key).is_some_and(|client| client.lacks_page()) && !self.retention.delayed.contains(&key)
        {
            self.retention.readers.insert(key);
        }
    }

    /// Has the next flush request the pages that the store could not read, or that did not fit.
    pub(in crate::core) fn retry_reads(&mut self) {
        self.repeat_pages();
        std::mem::take(&mut self.retention.delayed).into_iter().for_each(|key| self.continue_reads(key));
    }

    /// Whether the client gets retained messages for a requested subscription.
    pub(in crate::core) fn brings_retained(&mut self, key: ConnKey, wanted: &SubscribeFilter) -> bool {
        let Some(client) = self.clients.served(key).filter(|_| self.retention.by.is_some()) else { return false };
        brings_retained(wanted, client.has_filter(&wanted.filter), client.settings())
    }

    /// False if no acknowledged retained message matches `filter`.
    pub(in crate::core) fn may_have_retained(&self, broker: BrokerId, filter: &str) -> bool {
        self.retention.by.as_ref().is_some_and(|store| !self.retention.complete || store.may_match(broker, filter))
    }

    /// Delivers a page of retained messages for a subscription.
    pub(in crate::core) fn on_retained(
        &mut self,
        now: Moment,
        key: ConnKey,
        filter: &str,
        page: Page,
        out: &mut Vec<Effect>,
    ) {
        // The client may be gone, or may have subscribed again.
        if !self.clients.active(key).is_some_and(|client| client.takes_page(filter)) {
            return self.continue_reads(key);
        }
        if !self.admit_page(key, filter, &page) {
            return;
        }
        if page.delayed {
            self.retention.delayed.insert(key);
        }
        for found in &page.found {
            self.deliver_retained(now, page.read_at, key, filter, found);
        }
        self.end_queued_page(key, filter, &page, out);
        if let Some(client) = self.clients.active(key) {
            client.page_done(page.next);
        }
        self.clients.mark_dirty(key);
        self.continue_reads(key);
    }

    /// If the page has gone to the session's queue, the next one waits for its commit.
    fn end_queued_page(&mut self, key: ConnKey, filter: &str, page: &Page, out: &mut Vec<Effect>) {
        let Some(client) = self.clients.active(key) else { return };
        let is_queued = self.tenants[client.tenant()].options(key, filter).is_some_and(|it| it.qos != QoS::AtMostOnce);
        let Some(session) = client.session_name().filter(|_| is_queued) else { return };
        // A repeated SUBSCRIBE has marked the subscription again, and only its own read may remove that mark.
        let is_last = page.next.is_none() && !client.reads_after_suback().any(|later| **later == *filter);
        let removes_mark = is_last && !client.has_settled_subscriptions;
        if is_last && !removes_mark && page.found.is_empty() {
            return;
        }
        // A report shares its commit with claims and releases. It could overtake messages, so the page must be empty.
        if removes_mark
            && page.found.is_empty()
            && let Some(report) = client.session_mut().report_retained_queued(self.clock, filter)
        {
            return out.push(Effect::Progress {
                nonce: client.nonce(),
                epoch: client.epoch(),
                progress: report.into(),
            });
        }
        let (route, broker) = (self.routes.to(Holder::Shard(session.shard)), client.broker());
        if removes_mark {
            let done = Item::RetainedQueued { client: client.id(), epoch: client.epoch(), filter };
            self.routes.append(route, broker, |body| body.put_item(&done));
        }
        let waits = self.routes.await_unsent(route, broker, Waiter::Page(key));
        if waits {
            let is_stalled = self.routes.stalled_for(route, self.clock).is_some();
            self.retention.admission.queue(self.clock, key, broker, page, is_stalled);
        }
        client.session_mut().feed_mut().into_iter().for_each(|feed| feed.copies.awaits_commit = waits);
    }

    /// Sends a retained message to the session's queue. False if it does not go there.
    fn queue_retained(&mut self, key: ConnKey, options: Options, message: &mut Message<'_>, time: u64) -> bool {
        let Some(client) = self.clients.active(key).filter(|_| message.qos.min(options.qos) != QoS::AtMostOnce) else {
            return false;
        };
        let Some(feed) = client.session_mut().feed_mut() else { return false };
        feed.copies.send(message.topic);
        message.retain = true;
        let route = self.routes.to(Holder::Shard(feed.shard()));
        let (options, reason) =
            (Options { retain_as_published: true, ..options }.to_bits(), Addressed::Retained(client.epoch()));
        let (to, marks) =
            (Receivers::Session { client: client.id(), options, reason }, Marks { time: Some(time), traced: None });
        self.routes.append(route, client.broker(), |body| body.put_queued(message, marks, to));
        true
    }

    fn deliver_retained(&mut self, now: Moment, read_at: UnixMillis, key: ConnKey, filter: &str, found: &Found) {
        let Some(client) = self.clients.served(key) else { return };
        let tenant = client.tenant();
        // The client may have unsubscribed.
        let Some(options) = self.tenants[tenant].options(key, filter) else { return };
        let left = seconds_left(found, read_at);
        if left == Some(0) {
            return;
        }
        let Some((by, publish)) = decoded(&found.message) else {
            return self.count_dropped(tenant, DropReason::Corrupt, 1);
        };
        let mut message = Message::new(publish.topic, &publish);
        message.expiry = left;
        if client.has_seen(&message)
            || client.admitted().acl.hides(message.topic)
            || options.no_local && by.map(Publisher::hash) == Some(Publisher::of(client.id()).hash())
        {
            return;
        }
        if self.queue_retained(key, options, &mut message, found.stamp.time.0) {
            return;
        }
        self.room.hold(self.tenants[tenant].broker(), &mut message);
        message.dedup_key = self.next_dedup_key(publish.qos);
        let ids: Vec<u32> = options.id.into_iter().collect();
        match self.clients.deliver_own(now, key, &mut message, options.qos, true, &ids) {
            Some(Delivery::Written | Delivery::Queued) => {
                self.stats.publishes_delivered += 1;
                self.tenants[tenant].count_delivered(1, message.payload.len() as u64);
            }
            Some(Delivery::Dropped(why)) => self.drop_delivery(tenant, DropReason::Subscriber(why), key, &message),
            None => {}
        }
    }
}

/// Whether a subscription gets retained messages (MQTT-3.3.1-9 to -11). A shared one never does (MQTT 5 §4.8.2).
fn brings_retained(wanted: &SubscribeFilter, known: bool, settings: &Settings) -> bool {
    let asked = match wanted.retain_handling {
        RetainHandling::Always => true,
        RetainHandling::IfNew => !known,
        RetainHandling::Never => false,
    };
    asked && settings.retain() && !wanted.filter.starts_with("$share/") && settings.queue_for(&wanted.filter).is_none()
}

/// A page that certainly fits into the client's queue.
fn page_bounds(settings: &Settings) -> Pages {
    let messages = PAGE_MESSAGES.min(settings.queue_messages / 2).max(1);
    let bytes = RETAINED_CHUNK_BYTES.min(settings.queue_bytes / 2).max(1);
    Pages { messages, bytes, steps: PAGE_STEPS }
}

fn seconds_left(found: &Found, now: UnixMillis) -> Option<u32> {
    found.expires.map(|at| u32::try_from(at.0.saturating_sub(now.0).div_ceil(1000)).unwrap_or(u32::MAX))
}

pub(super) fn decoded(message: &[u8]) -> Option<(Option<Publisher>, PublishRef<'_>)> {
    let (by, message) = Publisher::decode(message)?;
    let frame = split(message, MAX_PACKET).ok()??;
    Some((by, decode_publish(Version::V5, Sender::Client, frame.first_byte, frame.body(message)).ok()?))
}
