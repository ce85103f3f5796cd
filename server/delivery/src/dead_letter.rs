//! What a dead letter of a push subscription or a link has, and how its message is taken out again. PURE.

use bytes::Bytes;
use rookery_base::topics::matches;
use rookery_broker::mqtt::codec::{MessageProperties, Publish, QoS};
use rookery_broker::mqtt::session::internal::{LONG_STAMP, STAMP, SUBSCRIPTION};
use rookery_broker::mqtt::session::stamp::Stamp;
use rookery_metadata::{MAX_CLIENT_ID_BYTES, Push, PushKind};

use crate::push::message::MessageId;

/// The user properties of a dead letter. This one has the topic of its message.
const TOPIC: &str = "rookery-topic";
const ERROR: &str = "rookery-error";
/// The size of a payload that did not fit, in bytes.
const OMITTED: &str = "rookery-omitted-bytes";
/// The ID of a push subscription's message.
pub(crate) const ID: &str = "rookery-id";
/// The client ID of that message's publisher.
pub(crate) const CLIENT: &str = "rookery-client";
/// Names the broker from which a link has got the message. Missing if the link could not read the message.
pub(crate) const FROM: &str = "rookery-from";
/// Says that a link has got the message with RETAIN.
pub(crate) const RETAIN: &str = "rookery-retain";

/// Removes what only Rookery may set. The message may be a dead letter itself, and a publisher must not forge these.
fn remove_labels(properties: &mut MessageProperties) {
    let labels = [TOPIC, ERROR, OMITTED, ID, CLIENT, FROM, RETAIN, SUBSCRIPTION, STAMP, LONG_STAMP];
    properties.user_properties.retain(|(name, _)| !labels.contains(&name.as_str()));
}

/// The properties and the payload of a dead letter: first with all of `message`, and then only with the added properties.
pub(crate) fn contents(message: &Publish, labels: &[(&str, &str)], error: &str) -> [(MessageProperties, Bytes); 2] {
    let labels = [&[(TOPIC, message.topic.as_str())], labels, &[(ERROR, error)]].concat();
    let added = Vec::from_iter(labels.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())));
    let mut whole = MessageProperties { message_expiry: None, ..message.properties.clone() };
    remove_labels(&mut whole);
    whole.user_properties.extend(added.clone());
    let mut bare = MessageProperties { user_properties: added, ..MessageProperties::default() };
    bare.user_properties.push((OMITTED.to_owned(), message.payload.len().to_string()));
    [(whole, message.payload.clone()), (bare, Bytes::new())]
}

pub(crate) fn label<'a>(letter: &'a Publish, name: &str) -> Option<&'a str> {
    letter.properties.user_properties.iter().find(|(it, _)| it == name).map(|(_, value)| value.as_str())
}

/// The message in a dead letter, with QoS 1.
pub(crate) fn open(letter: Publish) -> Result<Publish, String> {
    if label(&letter, OMITTED).is_some() {
        return Err("its payload was too large to be kept".to_owned());
    }
    let topic = label(&letter, TOPIC).ok_or("it is no dead letter")?.to_owned();
    let Publish { payload, mut properties, .. } = letter;
    remove_labels(&mut properties);
    Ok(Publish { topic, qos: QoS::AtLeastOnce, payload, properties, ..Publish::default() })
}

/// The name of the push subscription that a message claims to be a dead letter of.
pub fn subscription_of(letter: &Publish) -> Option<&str> {
    label(letter, SUBSCRIPTION)
}

/// The topic of the letters in [`Push::dead_letter_session`].
pub(crate) fn queue_topic(push: &Push) -> String {
    format!("$push/{}", push.id)
}

/// The message in a dead letter of `push`. Any publisher can copy the properties of one, so its topics must fit too.
///
/// # Errors
/// Why the letter cannot be sent back.
pub fn open_for_push(push: &Push, letter: Publish) -> Result<Publish, String> {
    if push.target.dead_letter_topic.as_ref() != Some(&letter.topic) && letter.topic != queue_topic(push) {
        return Err(format!("its topic is not the dead-letter topic of push subscription {}", push.name));
    }
    let client = label(&letter, CLIENT).filter(|it| it.len() <= usize::from(MAX_CLIENT_ID_BYTES)).unwrap_or_default();
    let message_id = label(&letter, ID).and_then(MessageId::parse).map(|id| id.0);
    let stamp = Stamp { client, message_id, ..Stamp::default() }.long_value();
    let mut message = open(letter)?;
    if push.target.destination.kind != PushKind::Http {
        message.properties.user_properties.insert(0, (LONG_STAMP.to_owned(), stamp));
    }
    if !matches(&push.filter, &message.topic) {
        return Err(format!("its {TOPIC} does not match the filter of push subscription {}", push.name));
    }
    Ok(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_dead_letter_gives_its_message_back() {
        let mut message = Publish { topic: "a/b".into(), qos: QoS::AtLeastOnce, payload: "x".into(), ..<_>::default() };
        message.properties.user_properties.push(("own".into(), "1".into()));
        let mut forging = message.clone();
        forging.properties.user_properties.insert(0, (TOPIC.into(), "forged".into()));
        let letter = |(properties, payload)| Publish { topic: "dead".into(), properties, payload, ..<_>::default() };
        let [whole, bare] = contents(&forging, &[(SUBSCRIPTION, "s")], "500").map(letter);
        assert_eq!(subscription_of(&whole), Some("s"));
        assert_eq!(open(whole), Ok(message.clone()));
        assert_eq!(open(bare), Err("its payload was too large to be kept".to_owned()));
        assert_eq!(open(message), Err("it is no dead letter".to_owned()));
    }
}
