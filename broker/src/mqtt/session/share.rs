//! Messages of shared subscriptions in a session. When its connection or the session ends, other members get some of
//! them (MQTT 5 §4.8.2).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rookery_base::clock::Moment;

use super::message::Kept;
use super::unacknowledged::{Entry, Source, Stage};
use super::{Message, Session};
use crate::mqtt::codec::QoS;

/// A client that finished a delivery within this time keeps up with its messages.
const KEEPS_UP: Duration = Duration::from_millis(2);

/// A message of a shared subscription that its subscriber did not acknowledge. Another member gets it.
#[derive(Debug)]
pub struct Undelivered {
    /// `$share/name/filter`.
    pub share: Arc<str>,
    kept: Box<Kept>,
}

impl Undelivered {
    /// The message as it was published, with the rest of its Message Expiry Interval; `None` if it has expired.
    pub fn message(&self, now: Moment) -> Option<Message<'_>> {
        let left = self.kept.expiry_left(now).ok()?;
        Some(Message::again(&self.kept, left))
    }

    /// The message as it was published, without its expiry.
    pub fn without_expiry(&self) -> Message<'_> {
        Message::again(&self.kept, None)
    }

    /// Bytes that it counts for in a queue.
    pub fn size(&self) -> usize {
        self.kept.message.size()
    }
}

impl Session {
    /// How many deliveries the client has yet to finish. 0 if it has just finished one: a client that keeps up always
    /// has some unfinished deliveries.
    pub fn load(&self, now: Moment) -> u32 {
        if self.finished.is_some_and(|finished| now.since(finished) < KEEPS_UP) {
            return 0;
        }
        (self.window.unacknowledged.len() + self.window.queue.len()) as u32
    }

    /// The shared subscriptions of which the client has unacknowledged messages.
    pub fn shares(&self) -> BTreeSet<Arc<str>> {
        let inflight = self.window.unacknowledged.iter().filter_map(Entry::kept);
        inflight.chain(self.window.queue.iter()).filter_map(|kept| kept.share.clone()).collect()
    }

    /// How many messages of shared subscriptions are in the middle of a QoS 2 delivery. No other member may get them,
    /// even when the session ends (MQTT-4.8.2-5).
    pub fn shared_unfinished(&self) -> u64 {
        let begun = self.window.unacknowledged.iter().filter(|entry| entry.stage == Stage::Sent(QoS::ExactlyOnce));
        begun.filter(|entry| entry.job().is_some() || entry.kept().is_some_and(|kept| kept.share.is_some())).count()
            as u64
    }

    /// Removes and returns, in order, the unacknowledged messages of these `shares`. To be called once the connection
    /// is gone. Messages in the middle of a QoS 2 delivery stay (MQTT-4.8.2-4).
    pub fn take_shared(&mut self, shares: &BTreeSet<Arc<str>>) -> Vec<Undelivered> {
        let window = &mut self.window;
        let wanted = |kept: &Kept| kept.share.as_ref().is_some_and(|share| shares.contains(share));
        let mut taken: Vec<Box<Kept>> = Vec::new();
        let goes_on = |entry: &Entry| entry.stage == Stage::Sent(QoS::AtLeastOnce) && entry.kept().is_some_and(wanted);
        for entry in window.unacknowledged.take_if(goes_on) {
            if let Source::Direct(Some(kept)) = entry.source {
                taken.push(kept);
            }
        }
        for kept in window.queue.take() {
            if wanted(&kept) {
                window.queued_bytes -= kept.message.size();
                taken.push(Box::new(kept));
            } else {
                window.queue.made().push_back(kept);
            }
        }
        taken.into_iter().filter_map(|kept| Some(Undelivered { share: kept.share.clone()?, kept })).collect()
    }
}
