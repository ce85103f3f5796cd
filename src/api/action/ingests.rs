//! What callers can ask for about ingests.

use std::fmt;

use rookery_cluster::metadata::{IngestPatch, IngestView, KeyScope, KeyScopes, Name, Outputs, ViewVersion};
use rookery_cluster::topics::Acl;
use rookery_ingest::view::View;

use super::{Action, ApiError, BrokerRef};
use crate::api::filters::check_rights;

/// Longest name of a key, bytes.
const MAX_KEY_NAME_BYTES: usize = 64;

/// What a caller asks for about one ingest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IngestAction {
    Create(Box<IngestFields>),
    Describe,
    Update(Box<IngestFields>),
    Delete,
    SetView(IngestView),
    RemoveView(String),
    CreateKey(KeyFields),
    ListKeys,
    /// By its ID or its text.
    DeleteKey(Hidden),
}

/// Settings of an ingest, as callers write them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IngestFields {
    pub destination: Option<DestinationFields>,
    /// All other settings.
    pub patch: IngestPatch,
}

/// A destination, as callers write it. What is not given is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DestinationFields {
    pub url: String,
    pub endpoint: String,
    pub region: String,
    pub access_key_id: String,
    pub secret_access_key: Hidden,
    pub profile: String,
}

/// A new key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyFields {
    pub name: String,
    pub scopes: KeyScopes,
    pub topics: Vec<String>,
}

/// A text that may be a secret.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Hidden(pub String);

impl fmt::Debug for Hidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("...")
    }
}

impl IngestAction {
    /// This action for the ingest with the caller's text as its name.
    ///
    /// # Errors
    /// The text is not a name.
    pub fn on(self, broker: BrokerRef, name: &str) -> Result<Action, ApiError> {
        let name = Name::parse(name.trim()).map_err(|bad| ApiError::invalid(format!("name: {bad}")))?;
        Ok(Action::Ingest(self, broker, name))
    }

    /// Sets the view with this definition.
    ///
    /// # Errors
    /// The first mistake in it.
    pub fn set_view(text: String) -> Result<Self, ApiError> {
        let View { name, version, digest, .. } =
            View::parse(&text).map_err(|bad| ApiError::invalid(bad.to_string()))?;
        Ok(Self::SetView(IngestView { version: ViewVersion { name, number: version, digest }, text }))
    }

    /// See [`Action::write_kind`].
    pub fn write_kind(&self) -> Option<&'static str> {
        Some(match self {
            Self::Describe | Self::ListKeys => return None,
            Self::Create(_) => "create ingest",
            Self::Update(_) => "update ingest",
            Self::Delete => "delete ingest",
            Self::SetView(_) => "set view",
            Self::RemoveView(_) => "remove view",
            Self::CreateKey(_) => "create ingest key",
            Self::DeleteKey(_) => "delete ingest key",
        })
    }

    /// Whether a key of the ingest with these scopes allows it.
    pub fn is_allowed_by(&self, scopes: KeyScopes) -> bool {
        match self {
            Self::Create(_) => false,
            Self::Describe => scopes.has(KeyScope::Admin) || scopes.has(KeyScope::Metrics),
            _ => scopes.has(KeyScope::Admin),
        }
    }

    /// What the audit log says of it.
    pub fn details(&self, name: &Name) -> String {
        let more = match self {
            Self::Create(fields) | Self::Update(fields) => {
                let IngestPatch { seal_age_ms, seal_bytes, replicated, outputs, .. } = &fields.patch;
                let set = [
                    fields.destination.as_ref().map(|to| format!(" destination={}", to.url)),
                    seal_age_ms.map(|age| format!(" seal_age_ms={age}")),
                    seal_bytes.map(|bytes| format!(" seal_bytes={bytes}")),
                    replicated.map(|is| format!(" replicated={is}")),
                    outputs.map(|outputs| format!(" outputs={}", output_names(outputs).join(","))),
                ];
                set.into_iter().flatten().collect()
            }
            Self::SetView(view) => format!(" view={} version={}", view.version.name, view.version.number),
            Self::RemoveView(view) => format!(" view={view}"),
            Self::CreateKey(key) => format!(" key={} scopes={}", key.name, key.scopes.names().join(",")),
            Self::Describe | Self::Delete | Self::ListKeys | Self::DeleteKey(_) => String::new(),
        };
        format!("name={name}{more}")
    }
}

impl KeyFields {
    /// Checks what a caller wrote. What is empty gets its default.
    ///
    /// # Errors
    /// The field that is wrong.
    pub fn parse(name: &str, scopes: &[String], topics: Vec<String>) -> Result<Self, ApiError> {
        let name = if name.trim().is_empty() { "default" } else { name.trim() };
        if name.len() > MAX_KEY_NAME_BYTES || name.contains(char::is_control) {
            return Err(ApiError::invalid(format!(
                "name: a key's name is one line of {MAX_KEY_NAME_BYTES} bytes at most"
            )));
        }
        let named: Option<Vec<KeyScope>> = scopes.iter().map(|scope| KeyScope::named(scope)).collect();
        let named = named.ok_or_else(|| ApiError::invalid("scopes: each must be ingest, admin or metrics"))?;
        let scopes = KeyScopes::of(if named.is_empty() { &[KeyScope::Ingest] } else { &named });
        if !scopes.has(KeyScope::Ingest) && topics.iter().any(|filter| filter != "#") {
            return Err(ApiError::invalid("topics: only a key with the scope ingest can publish; leave them out"));
        }
        check_rights(&topics, &[])?;
        let topics = if topics.is_empty() { vec!["#".to_owned()] } else { topics };
        Acl::new(&topics, &[], "device").map_err(|bad| ApiError::invalid(format!("topics: {bad}")))?;
        Ok(Self { name: name.to_owned(), scopes, topics })
    }
}

const OUTPUTS: [&str; 3] = ["segments", "parquet", "views"];

/// The outputs with these names. `None` if there are no names.
///
/// # Errors
/// A name is unknown.
pub fn outputs(names: &[String]) -> Result<Option<Outputs>, ApiError> {
    if !names.iter().all(|name| OUTPUTS.contains(&name.as_str())) {
        return Err(ApiError::invalid("outputs: each must be segments, parquet or views"));
    }
    let [segments, parquet, views] = OUTPUTS.map(|output| names.iter().any(|name| name == output));
    Ok((!names.is_empty()).then_some(Outputs { segments, parquet, views }))
}

/// Reverses [`outputs`].
pub fn output_names(Outputs { segments, parquet, views }: Outputs) -> Vec<String> {
    let all = OUTPUTS.into_iter().zip([segments, parquet, views]);
    all.filter(|(_, is_on)| *is_on).map(|(name, _)| name.to_owned()).collect()
}
