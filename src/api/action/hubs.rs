//! What callers can ask for about hubs.

use rookery_cluster::ids::NamespaceId;
use rookery_cluster::metadata::{HubHandler, Name};
use rookery_webpubsub::events::SYSTEM_EVENTS;
use rookery_webpubsub::names::{GROUP_RULE, HUB_RULE, is_event, is_group, is_hub};
use rookery_webpubsub::rest::is_mqtt;
use rookery_webpubsub::token::{Identity, MINUTES};
use rookery_webpubsub::url;

use super::{Action, ApiError, Target, optional};

/// A hub.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HubRef {
    /// Its namespace. `None`: the only one that fits.
    pub namespace: Option<Target<NamespaceId>>,
    /// Its name; empty for a list.
    pub name: String,
}

/// What a caller asks for about a hub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HubAction {
    /// `keys_from` names a hub of the same namespace.
    Create {
        anonymous: bool,
        keys_from: Option<String>,
    },
    List,
    Describe,
    /// `None` leaves a field as it is.
    Update {
        anonymous: Option<bool>,
        client_certificates: Option<bool>,
    },
    Delete,
    Keys,
    RegenerateKey {
        secondary: bool,
    },
    SetHandler(HubHandler),
    RemoveHandler(Name),
    Token {
        identity: Identity,
        minutes: u32,
        mqtt: bool,
    },
    Refusals,
}

/// An event handler, as callers write it.
#[derive(Clone, Debug, Default)]
pub struct HandlerFields {
    pub name: String,
    pub url: String,
    pub user_events: Vec<String>,
    pub system_events: Vec<String>,
}

impl HubAction {
    /// This action on the hub that the caller's texts name.
    ///
    /// # Errors
    /// No hub can have this name.
    pub fn on(self, namespace: &str, hub: &str) -> Result<Action, ApiError> {
        if self != Self::List && !is_hub(hub.trim()) {
            return Err(ApiError::invalid(HUB_RULE));
        }
        Ok(Action::Hub(self, HubRef { namespace: optional("namespace", namespace)?, name: hub.trim().to_owned() }))
    }

    /// Creates a hub. `keys_from` may be empty.
    pub fn create(anonymous: bool, keys_from: &str) -> Self {
        Self::Create { anonymous, keys_from: Some(keys_from.trim().to_owned()).filter(|name| !name.is_empty()) }
    }

    /// Replaces the key that the caller's text names.
    pub fn regenerate(key: &str) -> Result<Self, ApiError> {
        match key.trim().to_ascii_lowercase().as_str() {
            "primary" => Ok(Self::RegenerateKey { secondary: false }),
            "secondary" => Ok(Self::RegenerateKey { secondary: true }),
            _ => Err(ApiError::invalid("key must be primary or secondary")),
        }
    }

    /// Adds or replaces an event handler.
    pub fn set_handler(fields: HandlerFields) -> Result<Self, ApiError> {
        let HandlerFields { name, url, user_events, system_events } = fields;
        let mistake = if user_events.is_empty() && system_events.is_empty() {
            "the handler would get no event: name user events or system events"
        } else if !user_events.iter().all(|name| name == "*" || is_event(name)) {
            "user_events: a name is *, or a letter and then up to 127 letters, digits and characters of _.-"
        } else if !system_events.iter().all(|name| SYSTEM_EVENTS.contains(&name.as_str())) {
            "system_events: a name is connect, connected or disconnected"
        } else if url::split(&url).is_some_and(|(_, authority, _)| authority.contains('{')) {
            "url: {hub} and {event} may stand in its path and its query, not in its host"
        } else {
            let (name, url) = (handler_name(&name)?, url.trim().to_owned());
            return Ok(Self::SetHandler(HubHandler { name, url, user_events, system_events }));
        };
        Err(ApiError::invalid(mistake))
    }

    /// Removes an event handler.
    pub fn remove_handler(name: &str) -> Result<Self, ApiError> {
        handler_name(name).map(Self::RemoveHandler)
    }

    /// Makes a client's token. `protocol` and `user` may be empty, and `minutes` may be 0.
    pub fn token(
        protocol: &str,
        user: &str,
        roles: Vec<String>,
        groups: Vec<String>,
        minutes: u32,
    ) -> Result<Self, ApiError> {
        let mqtt = is_mqtt(protocol).ok_or_else(|| ApiError::invalid("client_protocol must be default or mqtt"))?;
        if !groups.iter().all(|group| is_group(group)) {
            return Err(ApiError::invalid(GROUP_RULE));
        }
        let identity = Identity { user: Some(user.to_owned()).filter(|user| !user.is_empty()), roles, groups };
        Ok(Self::Token { identity, minutes: if minutes == 0 { MINUTES } else { minutes }, mqtt })
    }

    /// See [`Action::write_kind`].
    pub fn write_kind(&self) -> Option<&'static str> {
        Some(match self {
            Self::List | Self::Describe | Self::Keys | Self::Token { .. } | Self::Refusals => return None,
            Self::Create { .. } => "create hub",
            Self::Update { .. } => "update hub",
            Self::Delete => "delete hub",
            Self::RegenerateKey { .. } => "regenerate hub key",
            Self::SetHandler(_) => "set event handler",
            Self::RemoveHandler(_) => "remove event handler",
        })
    }

    /// What the audit log says of it. A handler's URL may have a secret.
    pub fn details(&self) -> String {
        match self {
            Self::Create { anonymous, keys_from: Some(other) } => format!("anonymous={anonymous}, keys_from={other}"),
            Self::Create { anonymous, .. } => format!("anonymous={anonymous}"),
            Self::Update { anonymous, client_certificates } => {
                let set = [("anonymous", anonymous), ("client_certificates", client_certificates)];
                set.iter().filter_map(|(name, on)| on.map(|on| format!("{name}={on}"))).collect::<Vec<_>>().join(", ")
            }
            Self::RegenerateKey { secondary } => if *secondary { "secondary" } else { "primary" }.to_owned(),
            Self::SetHandler(HubHandler { name, .. }) | Self::RemoveHandler(name) => format!("name={name}"),
            Self::Token { identity: Identity { user, roles, .. }, minutes, .. } => {
                format!("user={}, minutes={minutes}, roles={}", user.as_deref().unwrap_or_default(), roles.join(" "))
            }
            Self::List | Self::Describe | Self::Delete | Self::Keys | Self::Refusals => String::new(),
        }
    }
}

fn handler_name(text: &str) -> Result<Name, ApiError> {
    Name::parse(text.trim()).map_err(|bad| ApiError::invalid(format!("the handler's name: {bad}")))
}
