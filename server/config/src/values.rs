//! The values of all settings as texts, each with its source. Every value is checked when it is set.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;

use super::defaults::FIELDS;
use super::error::ConfigError;
use super::field::{Field, Kind, listed};
use super::network::Network;
use super::source::Source;

/// A setting whose value differs from the default.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Given {
    /// `section.key`.
    pub key: &'static str,
    /// What kind of value it has.
    kind: Kind,
    /// The value, in the form of an environment variable.
    text: String,
    /// Where it was set.
    pub source: Source,
}

impl fmt::Display for Given {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            Kind::Integer { .. } => write!(f, "{} = {}", self.key, self.text),
            _ => write!(f, "{} = {:?}", self.key, self.text),
        }
    }
}

/// A value for every setting.
pub(super) struct Values(BTreeMap<&'static str, (String, Source)>);

impl Values {
    /// The defaults.
    pub(super) fn defaults() -> Self {
        Self(FIELDS.iter().map(|field| (field.key, (field.default.to_owned(), Source::Default))).collect())
    }

    /// Sets `field` if `text` is a valid value for it.
    pub(super) fn set(&mut self, field: &Field, text: String, source: Source) -> Result<(), ConfigError> {
        let text = field.kind.converted(&text).map_or(text, |number| number.to_string());
        match field.check(&text) {
            Ok(()) => {
                self.0.insert(field.key, (text, source));
                Ok(())
            }
            Err(problem) => Err(ConfigError::Invalid { at: source, key: field.key, problem }),
        }
    }

    /// The settings that differ from their defaults.
    pub(super) fn changed(&self) -> Vec<Given> {
        let given = FIELDS.iter().filter_map(|field| {
            let (text, source) = self.0.get(field.key)?;
            let given = || Given { key: field.key, kind: field.kind, text: text.clone(), source: source.clone() };
            (text != field.default).then(given)
        });
        given.collect()
    }

    /// An error about `key`, with the source of its value.
    pub(super) fn refuse(&self, key: &'static str, problem: String) -> ConfigError {
        let at = self.0.get(key).map_or(Source::Default, |(_, source)| source.clone());
        ConfigError::Invalid { at, key, problem }
    }

    /// Whether no source has set `key`.
    pub(super) fn is_default(&self, key: &'static str) -> bool {
        self.0.get(key).is_none_or(|(_, source)| *source == Source::Default)
    }

    pub(super) fn text(&self, key: &'static str) -> &str {
        self.0.get(key).map_or("", |(text, _)| text)
    }

    pub(super) fn path(&self, key: &'static str) -> Option<PathBuf> {
        let text = self.text(key);
        (!text.is_empty()).then(|| PathBuf::from(text))
    }

    pub(super) fn integer(&self, key: &'static str) -> Result<u64, ConfigError> {
        self.text(key).parse().map_err(|_| self.refuse(key, "not a number".into()))
    }

    pub(super) fn address(&self, key: &'static str) -> Result<SocketAddr, ConfigError> {
        self.text(key).parse().map_err(|_| self.refuse(key, "not an address".into()))
    }

    /// The value of a [`Kind::Listeners`](super::Kind::Listeners).
    pub(super) fn listeners(&self, key: &'static str) -> Result<Vec<SocketAddr>, ConfigError> {
        if self.text(key) == "off" { Ok(Vec::new()) } else { self.list(key) }
    }

    /// The value of a [`Kind::Networks`](super::Kind::Networks).
    pub(super) fn networks(&self, key: &'static str) -> Result<Vec<Network>, ConfigError> {
        if self.text(key).is_empty() { Ok(Vec::new()) } else { self.list(key) }
    }

    /// The value of a [`Kind::Endpoints`](super::Kind::Endpoints) or another list.
    pub(super) fn texts(&self, key: &'static str) -> Vec<String> {
        listed(self.text(key)).filter(|value| !value.is_empty()).map(str::to_owned).collect()
    }

    fn list<T: FromStr>(&self, key: &'static str) -> Result<Vec<T>, ConfigError> {
        let values = listed(self.text(key)).map(|value| value.parse().map_err(|_| value));
        values.collect::<Result<_, _>>().map_err(|value| self.refuse(key, format!("{value:?} is not valid")))
    }

    pub(super) fn listener(&self, key: &'static str) -> Result<Option<SocketAddr>, ConfigError> {
        if self.text(key) == "off" { Ok(None) } else { self.address(key).map(Some) }
    }
}
