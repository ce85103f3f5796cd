//! A subscription whose messages go into an HTTP response.
//!
//! A message is acknowledged only when the response has taken it. What a response has taken may still be lost with its
//! connection. So in a session that is kept, the newest messages stay unacknowledged until later ones are taken. After
//! a break they come again, from the one that the program names.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::SocketAddr;
use std::num::NonZeroU16;

use rookery_broker::core::Admitted;
use rookery_broker::mqtt::codec::{PacketId, Publish, QoS, RetainHandling, SubscribeFilter};
use rookery_broker::mqtt::session::POSITION;

use super::http::HttpConnection;
use super::{Local, Refused};
use crate::auth::{derived_client_id, new_client_id};

/// How many of the newest messages come again after a break.
const HELD: u16 = 100;
/// How many more QoS 1 messages the broker may send before the response has taken them.
const WINDOW: u16 = 100;

/// What a program subscribes to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// The topic filters.
    pub filters: Vec<String>,
    /// Highest QoS, 0 or 1.
    pub qos: QoS,
    /// The session, if it is to outlive the response.
    pub kept: Option<Kept>,
}

/// A session that outlives the response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kept {
    /// Its name. The same program continues the session with the same name and filters.
    pub name: String,
    /// How long it waits, seconds.
    pub expiry: u32,
    /// The last message that the program has got from it, see [`Arrived::id`].
    pub last: Option<String>,
}

/// A message for the program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arrived {
    /// Identifies the message if it may come again.
    pub id: Option<String>,
    /// The message.
    pub message: Publish,
}

/// A subscription while its response lasts.
pub struct Subscription {
    connection: HttpConnection,
    /// Messages that the caller has, and the response may not have taken.
    given: VecDeque<PacketId>,
    /// Messages that the response has taken, and that are not acknowledged yet.
    held: VecDeque<PacketId>,
    /// Most of these.
    hold: usize,
    /// The node does not know the last message that the program has.
    gap: bool,
    /// The session, and the first position that the program does not have. `None` while homes have the queues.
    wanted: Option<Place>,
}

/// A position in the queue of a session. As text, it is the ID of the message there.
#[derive(Clone, Copy, Debug)]
struct Place {
    session: u64,
    position: u64,
}

impl Place {
    fn parse(text: &str) -> Option<Self> {
        let (session, position) = text.split_once('.')?;
        Some(Self { session: session.parse().ok()?, position: position.parse().ok()? })
    }

    /// Where a stream continues if its queue begins here and the program has the events up to `last`, and whether
    /// events may be missing. `offset` is [`rookery_broker::core::Settings::event_id_offset`].
    fn resume_after(self, last: Option<&str>, offset: u64) -> (Self, bool) {
        let session = self.session.wrapping_add(offset);
        // IDs from before cluster version 14 have no offset.
        let known = last.and_then(Self::parse).filter(|last| [session, self.session].contains(&last.session));
        let next = known.map(|last| last.position.saturating_add(1));
        let has_gap = last.is_some() && next.is_none_or(|next| next < self.position);
        (Self { session, position: next.unwrap_or(self.position) }, has_gap)
    }
}

impl Local {
    /// Subscribes with the rights of `by`.
    ///
    /// # Errors
    /// The broker refuses it.
    pub async fn subscribe(&self, by: &Admitted, wanted: &Wanted, from: SocketAddr) -> Result<Subscription, Refused> {
        let id = match &wanted.kept {
            None => new_client_id(self.0.clock.wall(), &*self.0.rng),
            Some(kept) => {
                let own = [&*by.client, &kept.name, if wanted.qos == QoS::AtMostOnce { "0" } else { "1" }];
                derived_client_id(&own.into_iter().chain(wanted.filters.iter().map(String::as_str)).collect::<Vec<_>>())
            }
        };
        let is_shared =
            wanted.filters.iter().any(|it| it.starts_with("$share/") || by.settings.queue_for(it).is_some());
        // A message that one member of a group holds back could not go to another member. And the broker must be able to
        // send more messages than those that are held back.
        let hold = if wanted.kept.is_none() || is_shared { 0 } else { HELD.min(by.settings.send_maximum / 2) };
        let mut connection = self
            .connect_http(by, id.into(), from, |connect| {
                connect.clean_start = wanted.kept.is_none();
                connect.properties.session_expiry = wanted.kept.as_ref().map(|kept| kept.expiry);
                connect.properties.receive_maximum = NonZeroU16::new(hold + WINDOW);
                connect.properties.user_properties.extend((hold > 0).then(|| (POSITION.to_owned(), String::new())));
            })
            .await?;
        // After a break, the program need not get all retained messages again.
        let retain_handling = if wanted.kept.is_some() { RetainHandling::IfNew } else { RetainHandling::Always };
        let filter = |filter: &String| SubscribeFilter { retain_handling, ..SubscribeFilter::new(filter, wanted.qos) };
        connection.subscriber.subscribe(wanted.filters.iter().map(filter).collect()).await?;
        let first =
            connection.properties.iter().find(|(name, _)| name == POSITION).and_then(|(_, it)| Place::parse(it));
        let (given, held, gap, wanted_from) = Default::default();
        let mut subscription = Subscription { connection, given, held, hold: hold.into(), gap, wanted: wanted_from };
        let last = wanted.kept.as_ref().and_then(|kept| kept.last.as_deref());
        match first {
            Some(first) => {
                let (next, has_gap) = first.resume_after(last, by.settings.event_id_offset);
                subscription.wanted = Some(next);
                subscription.gap = has_gap;
            }
            None => subscription.skip_known(last),
        }
        Ok(subscription)
    }
}

impl Subscription {
    /// Skips the messages up to `last` while homes have the queues. They repeat their messages before the SUBACK.
    fn skip_known(&mut self, last: Option<&str>) {
        let messages = &mut self.connection.subscriber.early;
        let is_last = |message: &Publish| message.dup && last.is_some_and(|last| id(message).as_deref() == Some(last));
        let known = messages.iter().rposition(is_last).map_or(0, |at| at + 1);
        self.gap = last.is_some() && known == 0;
        // They stay unacknowledged until later ones are taken. Otherwise `last` would be unknown after the next break.
        self.held.extend(messages.drain(..known).filter_map(|message| message.packet_id));
    }

    /// Whether messages may be missing after the last one that the program has: it is not among the newest ones of the
    /// session, or the session was lost.
    pub fn has_gap(&self) -> bool {
        self.gap
    }

    /// The response has taken all messages that [`Subscription::next`] returned.
    pub fn taken(&mut self) {
        self.held.append(&mut self.given);
        while self.held.len() > self.hold {
            if let Some(packet_id) = self.held.pop_front() {
                self.connection.subscriber.acknowledge(packet_id);
            }
        }
    }

    /// Waits for the next message. Can be cancelled without losing one.
    ///
    /// # Errors
    /// The subscription has ended.
    pub async fn next(&mut self) -> Result<Arrived, Refused> {
        loop {
            let mut message = self.connection.subscriber.next().await?;
            let id = match self.wanted.zip(message.packet_id) {
                Some((Place { session, position: wanted }, packet_id)) => {
                    let position = message.properties.user_properties.pop().and_then(|(_, it)| it.parse::<u64>().ok());
                    // Only a message that was sent before can be one that the program has.
                    if message.dup && position.is_some_and(|position| position < wanted) {
                        self.connection.subscriber.acknowledge(packet_id);
                        continue;
                    }
                    position.map(|position| format!("{session}.{position}"))
                }
                None => id(&message).filter(|_| self.hold > 0),
            };
            self.given.extend(message.packet_id);
            return Ok(Arrived { id, message });
        }
    }
}

/// The ID of a message from a home: its packet identifier, which stays the same if it comes again, and a hash. The identifier alone
/// would take a new message for an old one if the session was lost meanwhile.
fn id(message: &Publish) -> Option<String> {
    let packet_id = message.packet_id?;
    let mut hasher = DefaultHasher::new();
    (&message.topic, &message.payload).hash(&mut hasher);
    Some(format!("{packet_id}-{:08x}", hasher.finish() as u32))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_id_of_this_session_since_the_last_restore_skips_events() {
        for (case, last, position, has_gap) in [
            ("the first request", None, 10, false),
            ("a held event", Some("1007.14"), 15, false),
            ("from before the upgrade", Some("7.14"), 15, false),
            ("too old", Some("1007.3"), 4, true),
            ("of an ended session", Some("1006.14"), 10, true),
            ("from before a restore", Some("2007.500"), 10, true),
        ] {
            let (next, gap) = Place { session: 7, position: 10 }.resume_after(last, 1000);
            assert_eq!((next.session, next.position, gap), (1007, position, has_gap), "{case}");
        }
    }
}
