//! Keeps the messages that a link's destination rejects. They wait in a further session of the link's own broker, so the
//! commands for backlogs list, show, remove and retry them.

use std::sync::Arc;
use std::time::Duration;

use rookery_base::topics::Acl;
use rookery_broker::core::{Admitted, Principal, Settings};
use rookery_broker::mqtt::codec::{Publish, QoS, ReasonCode};
use rookery_broker::mqtt::session::internal::Route;
use rookery_edge::local::{Checked, Published, SESSION_EXPIRY};
use rookery_metadata::{Link, Side};
use tokio::time::sleep;

use super::dial::{Dialer, text};
use super::splice::Letter;
use super::topics::Topics;
use crate::dead_letter::{self, FROM, RETAIN, label};

/// Most dead letters of a link. Further rejected messages are dropped.
pub const MAX_DEAD_LETTERS: u64 = 10_000;
/// How often the link tries to store a letter before it drops the message, and the pause between two attempts.
const ATTEMPTS: u32 = 3;
const PAUSE: Duration = Duration::from_secs(1);

/// Stands for the link's own broker in [`FROM`].
const LOCAL: &str = "local";

/// What has become of a dead letter that is sent back.
pub enum Returned {
    /// It came from the other broker, and the link's own broker has taken it now.
    Published,
    /// It came from the link's own broker, so this message belongs in the link's queue there.
    ForQueue(Box<Publish>),
}

pub struct DeadLetters<'a> {
    pub dialer: &'a Dialer,
    pub link: &'a Link,
}

impl DeadLetters<'_> {
    /// The topic of a letter is this, and if possible the message's own topic.
    fn prefix(&self) -> String {
        format!("$link/{}", self.link.id)
    }

    fn filter(&self) -> String {
        format!("{}/#", self.prefix())
    }

    /// The client that stands for the session. `None` if the broker was deleted.
    pub fn admitted(&self) -> Option<Admitted> {
        let own = Settings { max_session_expiry: SESSION_EXPIRY, send_maximum: 1, ..Settings::default() };
        // It connects only for a moment, and must not need a second place beside its link.
        let settings = Arc::new(Settings {
            connections: 0,
            ..self.dialer.settings(self.link, Side::Local)?.with_exemptions(&own)
        });
        let (client, filters) = (self.link.dead_letter_session(), [self.filter()]);
        let acl = Arc::new(Acl::new(&filters, &filters, &client).ok()?);
        Some(Admitted { acl, ..Admitted::new(self.link.broker, client, Principal::Link, settings) })
    }

    /// Begins the session, or keeps it from expiring.
    ///
    /// # Errors
    /// The broker refuses it.
    pub async fn renew(&self) -> Result<Admitted, String> {
        let by = self.admitted().ok_or("the broker was deleted")?;
        self.dialer.local.resume(&by, &self.filter()).await.map_err(text)?;
        Ok(by)
    }

    /// How many letters the session has. `None` if a node does not answer.
    pub async fn count(&self) -> Option<u64> {
        self.dialer.waiting(self.link.broker, self.link.dead_letter_session()).await
    }

    /// Removes the letters that it has stored from `letters`.
    ///
    /// # Errors
    /// Why the others were not stored.
    pub async fn store(&self, letters: &mut Vec<Letter>) -> Result<(), String> {
        for _ in 1..ATTEMPTS {
            if self.try_to_store(letters).await.is_ok() {
                return Ok(());
            }
            sleep(PAUSE).await;
        }
        self.try_to_store(letters).await
    }

    async fn try_to_store(&self, letters: &mut Vec<Letter>) -> Result<(), String> {
        let by = self.renew().await?;
        // The worker checks a letter against the broker's limits, without the exemptions of `by`.
        let limits = self.dialer.settings(self.link, Side::Local).ok_or("the broker was deleted")?;
        let limited = Admitted { settings: Arc::new(limits), ..by.clone() };
        let packet = |letter| forms(&self.prefix(), letter).find_map(|it| Checked::new(&limited, it).ok());
        let packets = letters.iter().map(packet).collect::<Option<Vec<_>>>().ok_or("the broker's limits forbid it")?;
        let mut outcomes = self.dialer.local.publish_checked(&by, &packets).await.into_iter();
        let mut failure = None;
        letters.retain(|_| {
            let why = match outcomes.next() {
                Some(Published::Taken(ReasonCode::NO_MATCHING_SUBSCRIBERS)) => "its session has ended".to_owned(),
                Some(Published::Taken(_)) => return false,
                Some(Published::Refused(why)) => why.to_string(),
                Some(Published::Unknown) | None => "another node does not respond".to_owned(),
            };
            failure.get_or_insert(why);
            true
        });
        failure.map_or(Ok(()), Err)
    }

    /// Gives the message of a letter another try.
    ///
    /// # Errors
    /// Why the letter must stay.
    pub async fn send_back(&self, letter: Publish) -> Result<Returned, String> {
        let from = label(&letter, FROM).ok_or("the bridge could not read its message")?.to_owned();
        let retain = label(&letter, RETAIN).is_some();
        let mut message = Publish { retain, ..dead_letter::open(letter)? };
        let (topics, no_rule) = (Topics::of(self.link), "no rule of the bridge matches its topic any more");
        if from == LOCAL {
            let is_carried = topics.carries(Side::Local, &message.topic);
            return if is_carried { Ok(Returned::ForQueue(Box::new(message))) } else { Err(no_rule.to_owned()) };
        }
        let by = self.dialer.admitted(self.link, Side::Local).ok_or("the broker was deleted")?;
        // With its route, the link does not carry it back to where it came from.
        let route = Route::take(&mut message);
        if !topics.translate(Side::Remote, &mut message) {
            return Err(no_rule.to_owned());
        }
        route.put(&mut message, &from);
        message.qos = by.settings.qos().min(QoS::AtLeastOnce);
        message.retain &= by.settings.retain();
        match self.dialer.local.publish(&by, vec![message]).await.map(|mut outcomes| outcomes.pop()) {
            Ok(Some(Published::Taken(_))) => Ok(Returned::Published),
            Ok(Some(Published::Refused(why))) | Err((_, why)) => Err(format!("the broker refuses it: {why}")),
            Ok(Some(Published::Unknown) | None) => Err("a node does not respond, so it may have arrived".to_owned()),
        }
    }
}

/// The forms of a dead letter, from the fullest to the smallest.
fn forms(prefix: &str, Letter { message, why, source_name, receipt }: &Letter) -> impl Iterator<Item = Publish> {
    let from = source_name.as_deref().map(|name| (FROM, if receipt.source == Side::Local { LOCAL } else { name }));
    let labels = Vec::from_iter(from.into_iter().chain(message.retain.then_some((RETAIN, "1"))));
    let contents = dead_letter::contents(message, &labels, why);
    let topics = [format!("{prefix}/{}", message.topic), prefix.to_owned()];
    contents.into_iter().flat_map(move |(properties, payload)| {
        topics.clone().map(|topic| {
            let (properties, payload) = (properties.clone(), payload.clone());
            Publish { topic, qos: QoS::AtLeastOnce, properties, payload, ..Publish::default() }
        })
    })
}
