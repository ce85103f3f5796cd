//! Delivers the messages of a session whose queue is in its shard. [`Feed`] has their state.

use std::time::Duration;

use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::ids::GroupId;
use rookery_shard::worker_api::{QueueState, Stretch};
use rookery_shard::{Delivery, Progress, QueuedMessage, Stop};

use super::feed::{Arrived, Feed};
use super::internal::POSITION;
use super::message::Kept;
use super::unacknowledged::{Source, Stage};
use super::{DedupKey, Dequeued, Dropped, Ending, Message, OutBuffer, Session};
use crate::mqtt::codec::{Forwardable, QoS, ReasonCode};

/// How long one unacknowledged message may stop its session's deliveries before the client is told.
const STUCK_FOR: Duration = Duration::from_secs(30);
const STUCK: Ending = Ending::with(
    ReasonCode::IMPLEMENTATION_SPECIFIC,
    "one message is still unacknowledged after 32,768 later ones, so no more can be sent; it comes again when you reconnect",
);

/// What only the core knows of a message from a shard.
#[derive(Debug, Default)]
pub struct FedTerms {
    /// Whether the client's credential allows its topic.
    pub is_allowed: bool,
    /// The identifiers of the matching subscriptions, if the shard knows only one of several.
    pub ids: Option<Vec<u32>>,
}

/// When messages arrive from a shard.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reading {
    /// Now.
    pub now: Moment,
    /// The cluster time, if it is known.
    pub time: Option<UnixMillis>,
    /// See [`Settings::queue_age`](super::Settings::queue_age).
    pub age: u32,
    /// Whether the client has yet to get retained messages for a subscription.
    pub reads_retained: bool,
    /// Whether messages are traced.
    pub is_traced: bool,
}

/// The properties of `message`, and further user properties.
pub(super) fn with_properties(message: &Message<'_>, further: &[(&str, impl ToString)]) -> Vec<u8> {
    const USER_PROPERTY: u8 = 0x26;
    let mut properties = Vec::with_capacity(message.properties.len() + 48 * further.len());
    message.properties.copy_to(&mut properties);
    for (name, value) in further {
        properties.push(USER_PROPERTY);
        for text in [*name, &value.to_string()] {
            properties.extend((text.len() as u16).to_be_bytes().into_iter().chain(text.bytes()));
        }
    }
    properties
}

impl Session {
    /// From now on, messages of QoS 1 and 2 for its subscriptions come from this queue.
    pub fn begin_feed(&mut self, shard: GroupId, queue: QueueState) {
        let publishes = queue.publishes.clone();
        let releasing = queue.releasing.clone();
        let feed = Feed::new(shard, queue);
        for position in releasing.ranges().iter().cloned().flatten() {
            let source = Source::Queue { position, bytes: 0, traced: None };
            self.window.unacknowledged.push(feed.packet_id(position), Stage::Releasing, source);
        }
        self.window.begin_feed(feed);
        self.resume_publishes(&publishes);
    }

    /// Its feed, if its queue is in its shard.
    pub fn feed(&self) -> Option<&Feed> {
        self.window.feed.as_deref()
    }

    /// Its feed, if its queue is in its shard.
    pub fn feed_mut(&mut self) -> Option<&mut Feed> {
        self.window.feed.as_deref_mut()
    }

    /// Whether its client is a link.
    pub fn is_link(&self) -> bool {
        self.feed().is_some_and(|feed| feed.link_qos.is_some())
    }

    /// Takes messages from the shard. [`Session::pump`] sends them. Returns how many are damaged.
    pub fn take_fed(
        &mut self,
        Reading { now, time, age, reads_retained, is_traced }: Reading,
        stretch: &Stretch,
        mut terms: impl FnMut(&mut Message<'_>, Delivery) -> FedTerms,
    ) -> u64 {
        let (Some(feed), mut damaged) = (self.window.feed.as_mut(), 0) else { return 0 };
        for (position, (tag, body)) in (stretch.first..).zip(&stretch.messages) {
            let delivery = Delivery::of_tag(*tag);
            let (queued, original_time) = QueuedMessage::decode_with_original_time(body).unzip();
            let (bytes, cost) = (queued.as_ref().map_or(0, |it| it.bytes()) as u32, Stretch::cost_of(body) as u32);
            let queued_at = original_time.map_or(0, |time| time.0);
            let mut arrived =
                Arrived { position, bytes, cost, kept: None, is_allowed: false, is_expired: false, is_traced };
            match queued.and_then(|it| Dequeued::of(&it.at_most(age), time)).zip(QoS::from_u8(delivery.qos)) {
                None => damaged += 1,
                Some((it, _))
                    if delivery.is_stored_copy && feed.copies.is_outdated(it.message.topic, it.marks.time) => {}
                Some((Dequeued { message, marks, is_expired }, qos)) => {
                    let named = if self.gets_stamps {
                        Some(with_properties(&message, &[(POSITION, format_args!("{position}.{queued_at}"))]))
                    } else {
                        feed.names_positions.then(|| with_properties(&message, &[(POSITION, position)]))
                    };
                    let mut message = message;
                    message.properties = named.as_deref().map_or(message.properties, Forwardable::stored);
                    message.dedup_key = DedupKey::of_value(marks.traced.unwrap_or(0));
                    if marks.time.is_some() && !delivery.is_stored_copy {
                        feed.copies.note_publish(message.topic, marks.time, reads_retained);
                    }
                    message.share_payload_with(body);
                    let FedTerms { is_allowed, ids } = terms(&mut message, delivery);
                    let (one, retain) =
                        (Some(delivery.id).filter(|id| *id > 0), message.retain && delivery.retain_as_published);
                    // A birth message keeps its QoS 0, except for push subscriptions and streams, which show no QoS.
                    let qos = if self.gets_stamps || feed.names_positions { qos } else { qos.min(message.qos) };
                    let qos = feed.link_qos.map_or(qos, |least| qos.max(least));
                    let kept = message.keep(now, qos, retain, ids.as_deref().unwrap_or(one.as_slice()));
                    arrived = Arrived { kept: Some(kept), is_allowed, is_expired, ..arrived };
                }
            }
            feed.arrive(arrived);
        }
        damaged
    }

    /// The shard has stored the feed's oldest unanswered report.
    ///
    /// # Errors
    /// As [`Session::pump`].
    pub fn on_progress_stored(&mut self, now: Moment, out: &mut OutBuffer) -> Result<(), Ending> {
        let Some(stored) = self.feed_mut().map(|feed| feed.on_stored(now)) else { return Ok(()) };
        let mut released = Vec::new();
        for entry in self.window.unacknowledged.iter_mut().filter(|entry| entry.stage == Stage::Reporting(stored)) {
            entry.stage = Stage::Releasing;
            released.push(entry.id);
        }
        for id in released {
            self.write_pubrel(out, id, ReasonCode::SUCCESS);
        }
        self.pump(now, out)
    }

    /// The feed's next report that is due. `timed`: also one that could wait, unless an earlier one is unanswered.
    pub fn take_report(&mut self, now: Moment, timed: bool) -> Option<Progress> {
        self.window.feed.as_mut()?.take_report(now, timed, &self.window.unacknowledged)
    }

    /// Reports that all retained messages for `filter` are queued. `None` if acknowledgements wait to be reported, or too
    /// many reports are in flight.
    pub fn report_retained_queued(&mut self, now: Moment, filter: &str) -> Option<Progress> {
        self.window.feed.as_mut()?.report_retained_queued(now, filter, &self.window.unacknowledged)
    }

    /// The reports of a connection that ends.
    pub fn last_reports(&mut self, now: Moment, stop: Stop) -> Vec<Progress> {
        let Some(feed) = &mut self.window.feed else { return Vec::new() };
        feed.last_reports(now, stop, &self.window.unacknowledged)
    }

    /// See [`Session::check_deadlines`].
    pub(super) fn check_feed(&mut self, now: Moment, is_read: bool) -> Result<(), Ending> {
        let Some(feed) = &mut self.window.feed else { return Ok(()) };
        let first =
            self.window.unacknowledged.iter().filter(|entry| entry.position().is_some()).min_by_key(|it| it.position());
        let awaits_client = first.is_some_and(|entry| !matches!(entry.stage, Stage::Reporting(_)));
        if !(is_read && awaits_client && feed.lacks_identifier() && feed.awaits_no_report()) {
            feed.stuck_since = None;
            return Ok(());
        }
        if now.since(*feed.stuck_since.get_or_insert(now)) >= STUCK_FOR { Err(STUCK) } else { Ok(()) }
    }

    pub(super) fn pump_feed(&mut self, now: Moment, out: &mut OutBuffer) -> Result<(), Ending> {
        while self.window.feed.is_some()
            && self.window.open(out)
            && let Some((Arrived { position, bytes, kept, is_allowed, is_expired, is_traced, .. }, dup)) =
                self.feed_mut().and_then(Feed::take_next)
        {
            let Some(id) = self.feed().map(|feed| feed.packet_id(position)) else { break };
            let needs_release = dup && kept.as_ref().is_none_or(|kept| kept.qos == QoS::ExactlyOnce);
            // Once its delivery has begun, a message is not dropped when it expires: the client may have it already.
            let has_begun = self.feed().is_some_and(|feed| position < feed.sent_before);
            let left = |kept: &Kept| match kept.expiry_left(now) {
                left if has_begun => left.or(Ok(Some(1))),
                left => left.and_then(|left| if is_expired { Err(()) } else { Ok(left) }),
            };
            let sent = match kept.map(|kept| (left(&kept), kept)) {
                None => None,
                Some((Ok(left), kept)) if is_allowed && !self.outgrown(&kept) => {
                    if kept.qos == QoS::ExactlyOnce && !dup && self.feed_mut().is_some_and(|it| it.must_clear(position))
                    {
                        self.write_pubrel(out, id, ReasonCode::SUCCESS);
                    }
                    let id = (kept.qos != QoS::AtMostOnce).then_some(id);
                    self.write_kept(out, &kept, id, left, dup && id.is_some())?;
                    Some(kept)
                }
                Some((left, kept)) => {
                    let why = if left.is_ok() { Dropped::TooLarge } else { Dropped::Expired };
                    self.drop_kept(if is_allowed { why } else { Dropped::Forbidden }, kept);
                    None
                }
            };
            let Some(feed) = self.feed_mut() else { break };
            if sent.is_none() && !needs_release {
                feed.skip(position, bytes);
                continue;
            }
            if sent.as_ref().is_some_and(|kept| kept.qos == QoS::AtMostOnce) {
                feed.sent_birth(position, bytes);
                self.finish_births();
                continue;
            }
            feed.sent();
            let qos = sent.as_ref().map_or(QoS::ExactlyOnce, |kept| kept.qos);
            let is_dropped = sent.is_none();
            let traced = sent.filter(|_| is_traced).map(|kept| kept.message);
            self.window.unacknowledged.push(id, Stage::Sent(qos), Source::Queue { position, bytes, traced });
            // The client may have it from an earlier connection. Without a PUBREL, it would take the next message with
            // this identifier for a repetition.
            if is_dropped {
                self.receive(id);
            }
        }
        Ok(())
    }
}
