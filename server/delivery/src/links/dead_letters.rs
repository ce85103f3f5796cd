//! Keeps the messages that a link's destination rejects. They wait in a further session of the link's own broker, so the
//! commands for backlogs list, show and remove them.

use std::sync::Arc;
use std::time::Duration;

use rookery_base::topics::Acl;
use rookery_broker::core::{Admitted, Principal, Settings};
use rookery_broker::mqtt::codec::{MessageProperties, Publish, QoS, ReasonCode};
use rookery_edge::local::{Checked, Published, SESSION_EXPIRY};
use rookery_metadata::{Link, Side};
use tokio::time::sleep;

use super::dial::{Dialer, text};
use super::splice::Letter;

/// Most dead letters of a link. Further rejected messages are dropped.
pub const MAX_DEAD_LETTERS: u64 = 10_000;
/// How often the link tries to store a letter before it drops the message, and the pause between two attempts.
const ATTEMPTS: u32 = 3;
const PAUSE: Duration = Duration::from_secs(1);

/// The user properties that a dead letter gets. Those of push subscriptions have the same.
const TOPIC: &str = "rookery-topic";
const ERROR: &str = "rookery-error";
const OMITTED: &str = "rookery-omitted-bytes";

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
        let settings = Arc::new(self.dialer.settings(self.link, Side::Local)?.with_exemptions(&own));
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
}

/// The forms of a dead letter, from the fullest to the smallest.
fn forms(prefix: &str, Letter { message, why, .. }: &Letter) -> impl Iterator<Item = Publish> {
    let added = [(TOPIC.to_owned(), message.topic.clone()), (ERROR.to_owned(), why.clone())];
    let mut whole = MessageProperties { message_expiry: None, ..message.properties.clone() };
    // A publisher must not forge these.
    whole.user_properties.retain(|(name, _)| ![TOPIC, ERROR, OMITTED].contains(&name.as_str()));
    whole.user_properties.extend(added.clone());
    let mut bare = MessageProperties { user_properties: added.into(), ..MessageProperties::default() };
    bare.user_properties.push((OMITTED.to_owned(), message.payload.len().to_string()));
    let contents = [(whole, message.payload.clone()), (bare, <_>::default())];
    let topics = [format!("{prefix}/{}", message.topic), prefix.to_owned()];
    contents.into_iter().flat_map(move |(properties, payload)| {
        topics.clone().map(|topic| {
            let (properties, payload) = (properties.clone(), payload.clone());
            Publish { topic, qos: QoS::AtLeastOnce, properties, payload, ..Publish::default() }
        })
    })
}
