//! A row of the table of settings, and the kinds of values.

use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use rookery_base::units::{size, whole_seconds};

use super::key_source::{BadKeySource, KeySource};
use super::network::{BadNetwork, Network};

/// Most values in one list.
pub const MAX_LISTED: usize = 32;

/// A section of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Section {
    /// Its name, as in `[name]`.
    pub name: &'static str,
    /// What its settings are about.
    pub doc: &'static str,
}

/// One setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Field {
    /// `section.key`.
    pub key: &'static str,
    /// What kind of value it has.
    pub kind: Kind,
    /// The value if no source sets one, in the form of an environment variable.
    pub default: &'static str,
    /// The meaning of the setting, its relation to other settings, and how to choose a value.
    pub doc: &'static str,
}

/// The kinds of values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Any text, also an empty one.
    Text,
    /// A path; relative ones are relative to the working directory. Empty: none.
    Path,
    /// A DNS name in lower case (RFC 1035 §2.3.1, at most 128 bytes).
    Domain,
    /// Up to [`MAX_LISTED`] such names, separated by commas; may be empty.
    Domains,
    /// Like [`Kind::Domains`], but IP addresses are allowed too.
    Hosts,
    /// A whole number within these limits.
    Integer {
        /// The smallest.
        min: u64,
        /// The largest.
        max: u64,
        /// What the number counts.
        unit: &'static str,
    },
    /// `IP:port`.
    Address,
    /// `IP:port`, or `off`.
    Listener,
    /// Up to [`MAX_LISTED`] times `IP:port`, separated by commas, or `off`.
    Listeners,
    /// Up to [`MAX_LISTED`] [`Network`]s, separated by commas; may be empty.
    Networks,
    /// Up to [`MAX_LISTED`] times `BROKER.NAMESPACE` or `IP:port=BROKER.NAMESPACE`; may be empty.
    Brokers,
    /// `host:port`, or empty.
    Endpoint,
    /// Up to [`MAX_LISTED`] times `host:port`, separated by commas; may be empty.
    Endpoints,
    /// One of these words.
    Choice(&'static [&'static str]),
    /// A [`KeySource`], or empty.
    KeySource,
}

impl Field {
    /// The section's name.
    pub fn section(&self) -> &'static str {
        self.key.split_once('.').map_or(self.key, |(section, _)| section)
    }

    /// The name inside the section.
    pub fn name(&self) -> &'static str {
        self.key.split_once('.').map_or(self.key, |(_, name)| name)
    }

    /// Its environment variable.
    pub fn variable(&self) -> String {
        format!("ROOKERY_{}", self.key.replace('.', "_").to_ascii_uppercase())
    }

    /// Its flag, without the dashes.
    pub fn flag(&self) -> String {
        self.key.replace(['.', '_'], "-")
    }

    /// Checks that `text` is a valid value of this field.
    ///
    /// # Errors
    /// What a valid value looks like.
    pub fn check(&self, text: &str) -> Result<(), String> {
        let good = match self.kind {
            Kind::Text | Kind::Path => true,
            Kind::Domain => is_domain(text),
            Kind::Domains => {
                let is_name = |it: &str| is_domain(it) && it.parse::<IpAddr>().is_err();
                text.is_empty() || listed(text).count() <= MAX_LISTED && listed(text).all(is_name)
            }
            Kind::Hosts => {
                let is_host = |it: &str| is_domain(it) || it.parse::<IpAddr>().is_ok();
                text.is_empty() || listed(text).count() <= MAX_LISTED && listed(text).all(is_host)
            }
            Kind::Integer { min, max, .. } => text.parse().is_ok_and(|n: u64| (min..=max).contains(&n)),
            Kind::Address => text.parse::<SocketAddr>().is_ok(),
            Kind::Listener => text == "off" || text.parse::<SocketAddr>().is_ok(),
            Kind::Listeners => text == "off" || is_list::<SocketAddr>(text),
            Kind::Brokers => {
                text.is_empty() || listed(text).count() <= MAX_LISTED && listed(text).all(|it| broker_at(it).is_some())
            }
            Kind::Networks => text.is_empty() || is_list::<Network>(text),
            Kind::Endpoint => text.is_empty() || is_endpoint(text),
            Kind::Endpoints => text.is_empty() || listed(text).count() <= MAX_LISTED && listed(text).all(is_endpoint),
            Kind::Choice(words) => words.contains(&text),
            Kind::KeySource => text.is_empty() || text.parse::<KeySource>().is_ok(),
        };
        if good {
            return Ok(());
        }
        Err(self.kind.mistake(text).unwrap_or_else(|| format!("{text:?} is not {}", self.kind.describe())))
    }
}

/// The values of a list.
pub(super) fn listed(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim)
}

fn is_list<T: FromStr>(text: &str) -> bool {
    listed(text).count() <= MAX_LISTED && listed(text).all(|value| value.parse::<T>().is_ok())
}

impl Kind {
    /// A value such as `2GiB` or `5m` as a whole number of the setting's own unit. `None` if `text` has no unit that fits.
    pub(super) fn converted(&self, text: &str) -> Option<u64> {
        match self {
            _ if !text.ends_with(char::is_alphabetic) => None,
            Kind::Integer { unit: "MiB", .. } => {
                size(text).ok().filter(|it| it.is_multiple_of(1 << 20)).map(|it| it >> 20)
            }
            Kind::Integer { unit: "seconds", .. } => whole_seconds(text).ok(),
            _ => None,
        }
    }

    /// Whether a settings file may give a list.
    pub fn is_list(&self) -> bool {
        matches!(self, Kind::Listeners | Kind::Networks | Kind::Endpoints | Kind::Brokers | Kind::Domains | Kind::Hosts)
    }

    /// What exactly is wrong with an address or with a host and port, if it is a known mistake in a single value.
    fn mistake(&self, text: &str) -> Option<String> {
        if *self == Kind::KeySource {
            return Some(BadKeySource.to_string());
        }
        if *self == Kind::Networks && listed(text).count() <= MAX_LISTED {
            let wrong = listed(text).find(|value| value.parse::<Network>().is_err())?;
            return Some(format!("{wrong:?} is {BadNetwork}"));
        }
        let address = matches!(self, Kind::Address | Kind::Listener | Kind::Listeners);
        let known = address || matches!(self, Kind::Endpoint | Kind::Endpoints);
        if !known || self.is_list() && listed(text).count() > MAX_LISTED {
            return None;
        }
        let good = |value: &&str| if address { value.parse::<SocketAddr>().is_ok() } else { is_endpoint(value) };
        let value = if self.is_list() { listed(text).find(|value| !good(value))? } else { text };
        let port = |port: &str| port.parse::<u16>().is_ok();
        let bare = value.parse::<IpAddr>().is_ok();
        match value.rsplit_once(':') {
            _ if bare && value.contains(':') => Some(format!("{value:?} needs a port: write [{value}]:PORT")),
            _ if bare => Some(format!("{value:?} needs a port: write {value}:PORT")),
            Some((_, number)) if !port(number) && !number.is_empty() && number.bytes().all(|b| b.is_ascii_digit()) => {
                Some(format!("{value:?}: a port is 1 to 65535"))
            }
            Some((host, number)) if address && port(number) && is_domain(&host.to_ascii_lowercase()) => {
                Some(format!("{value:?}: {host} is a name; write an IP address of this machine, or 0.0.0.0 for all"))
            }
            _ => None,
        }
    }

    /// What a value looks like, for the reference page and for errors.
    pub fn describe(&self) -> String {
        match self {
            Kind::Text => "a string".into(),
            Kind::Path => "a path".into(),
            Kind::Domain => "a name of lower-case letters, digits, hyphens and dots".into(),
            Kind::Domains => {
                format!("a list of up to {MAX_LISTED} host names in lower case (an array, or a comma-separated string)")
            }
            Kind::Hosts => format!(
                "a list of up to {MAX_LISTED} IP addresses or host names in lower case (an array, or a comma-separated string)"
            ),
            Kind::Integer { min, max, unit } => format!("a number of {unit} from {min} to {max}"),
            Kind::Address => "an address such as 127.0.0.1:PORT or [::]:PORT".into(),
            Kind::Listener => "an address such as 0.0.0.0:PORT or [::]:PORT, or \"off\"".into(),
            Kind::Listeners => format!(
                "a list of up to {MAX_LISTED} addresses such as 0.0.0.0:PORT or [::]:PORT (an array, or a \
                 comma-separated string), or \"off\""
            ),
            Kind::Brokers => format!(
                "a list of up to {MAX_LISTED} brokers such as hello.demo or 0.0.0.0:1883=hello.demo (an array, or a comma-separated string)"
            ),
            Kind::Networks => {
                format!(
                    "a list of up to {MAX_LISTED} networks such as 10.0.0.0/8 or 2001:db8::/32 (an array, or a comma-separated string)"
                )
            }
            Kind::Endpoint => "a host and port such as node1.example.com:7946".into(),
            Kind::Endpoints => {
                format!(
                    "a list of up to {MAX_LISTED} hosts and ports such as node1.example.com:7946 (an array, or a comma-separated string)"
                )
            }
            Kind::Choice(words) => format!("one of {}", words.join(", ")),
            Kind::KeySource => "`file:PATH`, `env:NAME` or `command:PROGRAM ARGUMENTS`".into(),
        }
    }
}

/// Splits a value of a [`Kind::Brokers`].
pub(super) fn broker_at(text: &str) -> Option<(Option<SocketAddr>, &str)> {
    let (at, broker) = match text.split_once('=') {
        Some((at, broker)) => (Some(at.trim().parse().ok()?), broker.trim()),
        None => (None, text),
    };
    (is_domain(broker) && broker.split('.').count() == 2).then_some((at, broker))
}

fn is_domain(text: &str) -> bool {
    let label = |l: &str| {
        (1..=63).contains(&l.len())
            && l.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
            && !l.starts_with('-')
            && !l.ends_with('-')
    };
    text.len() <= 128 && text.split('.').all(label)
}

fn is_endpoint(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok_and(|p| p > 0))
}
