//! What callers can ask for about push subscriptions.

use rookery_cluster::metadata::{Name, PushPatch, PushTarget};

use super::{Action, ApiError, BrokerRef};

/// How often a request may fail before its messages are dead letters, unless the caller says otherwise. The pauses
/// between so many attempts take three minutes.
const ATTEMPTS: u32 = 10;

/// What a caller asks for about the push subscriptions of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PushAction {
    Create { name: Name, filter: String, target: PushTarget },
    List,
    Describe(Name),
    Update(Name, PushPatch),
    Pause(Name),
    Resume(Name),
    Delete(Name),
}

/// Where messages go, as callers write it. An empty dead-letter topic is none.
#[derive(Clone, Debug, Default)]
pub struct TargetFields {
    pub url: Option<String>,
    pub dead_letter_topic: Option<String>,
    pub attempts: Option<u32>,
}

impl From<TargetFields> for PushPatch {
    fn from(fields: TargetFields) -> Self {
        let url = fields.url.map(|url| url.trim().to_owned());
        let dead_letter_topic = fields.dead_letter_topic.map(|topic| Some(topic).filter(|topic| !topic.is_empty()));
        Self { url, dead_letter_topic, attempts: fields.attempts, paused: None }
    }
}

impl PushAction {
    /// Creates the subscription `name`.
    pub fn create(name: Name, filter: String, fields: TargetFields) -> Self {
        let PushPatch { url, dead_letter_topic, attempts, .. } = fields.into();
        let (url, attempts) = (url.unwrap_or_default(), attempts.unwrap_or(ATTEMPTS));
        Self::Create {
            name,
            filter,
            target: PushTarget { url, dead_letter_topic: dead_letter_topic.flatten(), attempts },
        }
    }

    /// The action that `make` makes for the subscription with the caller's text as its name.
    ///
    /// # Errors
    /// The text is not a name.
    pub fn named(broker: BrokerRef, name: &str, make: impl FnOnce(Name) -> Self) -> Result<Action, ApiError> {
        let name = Name::parse(name.trim()).map_err(|bad| ApiError::invalid(format!("name: {bad}")))?;
        Ok(Action::Push(make(name), broker))
    }

    /// The name of the subscription that it is about.
    pub fn name(&self) -> Option<&Name> {
        match self {
            Self::List => None,
            Self::Create { name, .. }
            | Self::Describe(name)
            | Self::Update(name, _)
            | Self::Pause(name)
            | Self::Resume(name)
            | Self::Delete(name) => Some(name),
        }
    }

    /// See [`Action::write_kind`].
    pub fn write_kind(&self) -> Option<&'static str> {
        Some(match self {
            Self::List | Self::Describe(_) => return None,
            Self::Create { .. } => "create push subscription",
            Self::Update(..) => "update push subscription",
            Self::Pause(_) => "pause push subscription",
            Self::Resume(_) => "resume push subscription",
            Self::Delete(_) => "delete push subscription",
        })
    }
}
