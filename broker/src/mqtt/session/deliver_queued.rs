//! Delivers the messages of a session whose queue is in its shard. [`Feed`] has their state.

use rookery_cluster::clock::Moment;
use rookery_cluster::handle::{QueueState, Stretch};
use rookery_cluster::ids::GroupId;
use rookery_cluster::sessions::QueuedMessage;

use super::feed::{Arrived, Feed, packet_id};
use super::message::Kept;
use super::{Dropped, Ending, Message, OutBuffer, Session};
use crate::mqtt::codec::{QoS, ReasonCode};

/// What only the core knows of a message from a shard.
#[derive(Debug, Default)]
pub struct FedTerms {
    /// Whether the client's credential allows its topic.
    pub is_allowed: bool,
    /// The identifiers of the matching subscriptions, if the shard knows only one of several.
    pub ids: Option<Vec<u32>>,
}

impl Session {
    /// From now on, messages of QoS 1 and 2 for its subscriptions come from this queue.
    pub fn begin_feed(&mut self, shard: GroupId, queue: QueueState) {
        self.window.begin_feed(Feed::new(shard, queue));
    }

    /// Its feed, if its queue is in its shard.
    pub fn feed(&self) -> Option<&Feed> {
        self.window.feed.as_deref()
    }

    /// Its feed, if its queue is in its shard.
    pub fn feed_mut(&mut self) -> Option<&mut Feed> {
        self.window.feed.as_deref_mut()
    }

    /// Takes messages from the shard. [`Session::pump`] sends them. Returns how many are damaged.
    pub fn take_fed(
        &mut self,
        now: Moment,
        stretch: &Stretch,
        mut terms: impl FnMut(&QueuedMessage<'_>) -> FedTerms,
    ) -> u64 {
        let (Some(feed), mut damaged) = (self.window.feed.as_mut(), 0) else { return 0 };
        for (position, (tag, body)) in (stretch.first..).zip(&stretch.messages) {
            let queued = QueuedMessage::decode(*tag, body);
            let FedTerms { is_allowed, ids } = queued.as_ref().map(&mut terms).unwrap_or_default();
            let kept = queued.as_ref().and_then(|QueuedMessage { delivery, topic, content, .. }| {
                let mut message = Message::of_content(topic, content)?;
                message.share_payload_with(body);
                let (qos, retain) = (QoS::from_u8(delivery.qos)?, message.retain && delivery.retain_as_published);
                let one = Some(delivery.id).filter(|id| *id > 0);
                Some(message.keep(now, qos, retain, ids.as_deref().unwrap_or(one.as_slice())))
            });
            damaged += u64::from(kept.is_none());
            let (bytes, cost) = (queued.map_or(0, |it| it.bytes()) as u32, Stretch::cost_of(body) as u32);
            feed.arrive(Arrived { position, bytes, cost, kept, is_allowed });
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
            && let Some((Arrived { position, bytes, kept, is_allowed, .. }, dup)) =
                self.feed_mut().and_then(Feed::take_next)
        {
            let needs_release = dup && kept.as_ref().is_none_or(|kept| kept.qos == QoS::ExactlyOnce);
            // Once its delivery has begun, a message is not dropped when it expires: the client may have it already.
            let left = |kept: &Kept| kept.expiry_left(now).or(if dup { Ok(Some(1)) } else { Err(()) });
            let sent = match kept.map(|kept| (left(&kept), kept)) {
                None => None,
                Some((Ok(left), kept)) if is_allowed && !self.outgrown(&kept) => {
                    self.write_kept(out, &kept, packet_id(position), left, dup)?;
                    Some(kept.qos)
                }
                Some((left, kept)) => {
                    let why = if left.is_ok() { Dropped::TooLarge } else { Dropped::Expired };
                    self.drop_kept(if is_allowed { why } else { Dropped::Forbidden }, kept);
                    None
                }
            };
            match (self.feed_mut(), sent) {
                (Some(feed), Some(qos)) => feed.sent(position, bytes, qos),
                (Some(feed), None) => feed.skip(position, bytes, needs_release),
                (None, _) => {}
            }
        }
        Ok(())
    }
}
