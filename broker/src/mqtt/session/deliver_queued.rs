//! Delivers the messages of a session whose queue is in its shard. [`Feed`] has their state.

use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::ids::GroupId;
use rookery_shard::worker_api::{QueueState, Stretch};
use rookery_shard::{Delivery, QueuedMessage};

use super::feed::{Arrived, Feed};
use super::message::Kept;
use super::{DedupKey, Dequeued, Dropped, Ending, Message, OutBuffer, Session};
use crate::mqtt::codec::{Forwardable, QoS, ReasonCode};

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
    /// Whether the client has yet to get retained messages for a subscription.
    pub reads_retained: bool,
    /// Whether messages are traced.
    pub is_traced: bool,
}

/// The user property that has a message's position in its queue. It is the message's last property.
pub const POSITION: &str = "rookery-position";

/// The user property in the CONNACK for a hub's task, if its session has a queue in its shard: the session's ID, a dot,
/// and the epoch of the claim.
pub const CLAIM: &str = "rookery-claim";
/// The user property by which a CONNECT says that its client is a link. With the value `2`, the client gets all queued
/// messages with QoS 2. In CONNACK, it has the broker's ID.
pub const LINK: &str = "rookery-link";

/// The properties of `message`, and further user properties.
pub(super) fn with_properties(message: &Message<'_>, further: &[(&str, u64)]) -> Vec<u8> {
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
        self.window.begin_feed(Feed::new(shard, queue));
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
        Reading { now, time, reads_retained, is_traced }: Reading,
        stretch: &Stretch,
        mut terms: impl FnMut(&mut Message<'_>, Delivery) -> FedTerms,
    ) -> u64 {
        let (Some(feed), mut damaged) = (self.window.feed.as_mut(), 0) else { return 0 };
        for (position, (tag, body)) in (stretch.first..).zip(&stretch.messages) {
            let (delivery, queued) = (Delivery::of_tag(*tag), QueuedMessage::decode(body));
            let (bytes, cost) = (queued.as_ref().map_or(0, |it| it.bytes()) as u32, Stretch::cost_of(body) as u32);
            let mut arrived =
                Arrived { position, bytes, cost, kept: None, is_allowed: false, is_expired: false, is_traced };
            match queued.and_then(|it| Dequeued::of(&it, time)).zip(QoS::from_u8(delivery.qos)) {
                None => damaged += 1,
                Some((it, _))
                    if delivery.is_stored_copy && feed.copies.is_outdated(it.message.topic, it.marks.time) => {}
                Some((Dequeued { message, marks, is_expired }, qos)) => {
                    let named = feed.names_positions.then(|| with_properties(&message, &[(POSITION, position)]));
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
        for id in self.feed_mut().map(Feed::on_stored).unwrap_or_default() {
            self.write_pubrel(out, id, ReasonCode::SUCCESS);
        }
        self.pump(now, out)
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
                    self.write_kept(out, &kept, Some(id), left, dup)?;
                    Some(kept)
                }
                Some((left, kept)) => {
                    let why = if left.is_ok() { Dropped::TooLarge } else { Dropped::Expired };
                    self.drop_kept(if is_allowed { why } else { Dropped::Forbidden }, kept);
                    None
                }
            };
            match (self.feed_mut(), sent) {
                (Some(feed), Some(kept)) => {
                    feed.sent(position, bytes, kept.qos);
                    if is_traced {
                        feed.trace(kept.message);
                    }
                }
                (Some(feed), None) => feed.skip(position, bytes, needs_release),
                (None, _) => {}
            }
        }
        Ok(())
    }
}
