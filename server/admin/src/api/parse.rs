//! Parses the fields that requests of many resources have.

use std::str::FromStr;
use std::sync::Arc;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{AccountId, BrokerId, NamespaceId, RequestId};
use rookery_edge::auth::Lifetime;
use rookery_metadata::{Broker, Name, Namespace, Preset, State};

use super::time::from_rfc3339;
use super::{ApiError, ApiResult};

/// Longest lifetime, seconds: 100 years, as for all durations.
const MAX_LIFETIME_S: i64 = rookery_base::units::MAX_SECONDS as i64;

/// Something that the caller names by its ID or its name.
#[derive(Clone, Debug)]
pub struct Target<Id> {
    /// Set if the text has 32 hexadecimal digits. It may still be a name.
    id: Option<Id>,
    text: String,
}

impl<Id: FromStr + Copy> Target<Id> {
    /// Parses the caller's text for `what`, which must not be empty.
    pub fn parse(what: &str, text: &str) -> ApiResult<Self> {
        Self::optional(text).ok_or_else(|| ApiError::invalid(format!("{what} is missing")))
    }

    /// `None` if the text is empty.
    pub fn optional(text: &str) -> Option<Self> {
        let text = text.trim();
        (!text.is_empty()).then(|| Self { id: text.parse().ok(), text: text.to_owned() })
    }

    pub fn id(&self) -> Option<Id> {
        self.id
    }

    /// The text as the caller wrote it.
    pub fn text(&self) -> &str {
        &self.text
    }
}

impl Target<NamespaceId> {
    /// The namespace, whoever may see it.
    pub fn find<'a>(&self, state: &'a State) -> Option<&'a Arc<Namespace>> {
        self.id.and_then(|id| state.namespace(id)).or_else(|| state.find_namespace(&self.text))
    }
}

/// A broker and its namespace.
#[derive(Clone, Debug)]
pub struct BrokerRef {
    pub namespace: Target<NamespaceId>,
    pub broker: Target<BrokerId>,
}

impl BrokerRef {
    /// Parses the caller's text for both.
    pub fn parse(namespace: &str, broker: &str) -> ApiResult<Self> {
        Ok(Self { namespace: self::namespace(namespace)?, broker: Target::parse("broker", broker)? })
    }

    /// The broker, whoever may see it.
    pub(super) fn find<'a>(&self, state: &'a State) -> Option<&'a Arc<Broker>> {
        let namespace = self.namespace.find(state)?;
        let by_id = self.broker.id().and_then(|id| state.broker(id)).filter(|it| it.namespace == namespace.id);
        by_id.or_else(|| state.find_broker(namespace.name.as_str(), self.broker.text()))
    }
}

/// Parses the name or ID of a namespace.
pub fn namespace(text: &str) -> ApiResult<Target<NamespaceId>> {
    Target::parse("namespace", text)
}

/// Parses the name of something new.
pub fn new_name(text: &str) -> ApiResult<Name> {
    Name::parse(text.trim()).map_err(|bad| ApiError::invalid(bad.to_string()))
}

/// The same, with an error that begins with `field`.
pub fn name_in(field: &str, text: &str) -> ApiResult<Name> {
    new_name(text).map_err(|error| error.in_field(field))
}

/// Parses a request ID; `None` if it is empty.
pub fn request_id(text: &str) -> ApiResult<Option<RequestId>> {
    let is_uuid = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    let digits = if is_uuid { text.replace('-', "").to_ascii_lowercase() } else { text.to_owned() };
    optional_id("request_id", &digits)
        .map_err(|_| ApiError::invalid("request_id must be a UUID, or have 32 hexadecimal digits"))
}

/// Parses the time at which something was last changed; `None` if it is empty.
pub fn modified_on(text: &str) -> ApiResult<Option<UnixMillis>> {
    match from_rfc3339(text) {
        None if !text.is_empty() => Err(ApiError::invalid("unchanged_since must be the `modified_on` of a response")),
        time => Ok(time),
    }
}

/// Parses an account ID; `None` if it is empty.
pub fn account(text: &str) -> ApiResult<Option<AccountId>> {
    optional_id("account", text)
}

fn optional_id<Id: FromStr>(what: &str, text: &str) -> ApiResult<Option<Id>> {
    if text.is_empty() {
        return Ok(None);
    }
    text.parse().map(Some).map_err(|_| ApiError::invalid(format!("{what} must have 32 hexadecimal digits")))
}

/// Parses a lifetime: seconds, or -1 for never.
pub fn lifetime(seconds: Option<i64>) -> ApiResult<Option<Lifetime>> {
    duration("expiration", seconds)
}

/// The same for the field `what`.
pub fn duration(what: &str, seconds: Option<i64>) -> ApiResult<Option<Lifetime>> {
    match seconds {
        None => Ok(None),
        Some(-1) => Ok(Some(Lifetime::Never)),
        Some(s @ 1..=MAX_LIFETIME_S) => Ok(Some(Lifetime::Seconds(s.unsigned_abs()))),
        Some(_) => Err(ApiError::invalid(format!(
            "{what} must be a number of seconds, above 0 and at most 100 years, or -1 for never"
        ))),
    }
}

/// Parses a preset; `None` if it is empty.
pub fn preset(text: &str) -> ApiResult<Option<Preset>> {
    let name = text.trim().to_ascii_lowercase();
    if name.is_empty() {
        return Ok(None);
    }
    let unknown = || ApiError::invalid(format!("preset {text:?} is neither standard nor beta"));
    Preset::named(&name).map(Some).ok_or_else(unknown)
}

/// Parses a word of the table `known`; `None` if it is empty.
pub fn word<T: Copy>(what: &str, text: &str, known: &[(&str, T)]) -> ApiResult<Option<T>> {
    let text = text.trim();
    if text.is_empty() {
        return Ok(None);
    }
    let found = known.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
    let names = || known.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
    found.map(|(_, it)| Some(*it)).ok_or_else(|| ApiError::invalid(format!("{what} must be one of {}", names())))
}

/// The word for `it` in such a table.
pub fn name_of<T: PartialEq>(it: T, known: &[(&'static str, T)]) -> &'static str {
    known.iter().find(|(_, other)| *other == it).map_or("", |(name, _)| name)
}

/// `None` if the text is empty.
pub fn non_empty(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}
