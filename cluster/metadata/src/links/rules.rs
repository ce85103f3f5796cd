//! A link's rules select the messages to forward and rewrite their topics.

use std::fmt;

use rookery_base::topics::{QueueFilter, bridge_of_state_topic, matches, validate_filter, validate_topic};
use serde::{Deserialize, Serialize};

use super::invalid;
use crate::BrokerLimits;
use crate::outcome::Refused;
use crate::pushes::check_filter;

/// Longest prefix, bytes.
const MAX_PREFIX_BYTES: usize = 256;
/// First levels to which only a broker of this cluster itself publishes.
const RESERVED: [&str; 6] = ["$SYS", "$events", "$dropped", "$link", "$queue", "$replay"];

/// One rule of a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkRule {
    /// Selects topics by their part after the prefix. If it is empty, the prefixes are whole topics.
    pub filter: String,
    /// Which way.
    pub direction: Direction,
    /// How the topics begin at the link's own broker.
    pub local_prefix: String,
    /// How the topics begin at the other broker.
    pub remote_prefix: String,
    /// The highest QoS with which the messages travel.
    pub qos: u8,
}

/// Which way a rule carries messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Direction {
    /// To the other broker.
    Out,
    /// From the other broker.
    In,
    /// Both ways.
    Both,
}

/// One of a link's brokers. As a number, it is the index in a pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Side {
    /// The broker that owns the link.
    Local,
    Remote,
}

impl Side {
    pub const BOTH: [Self; 2] = [Self::Local, Self::Remote];

    #[must_use]
    pub fn other(self) -> Self {
        if self == Self::Local { Self::Remote } else { Self::Local }
    }

    /// For the link's owner.
    pub fn name(self) -> &'static str {
        if self == Self::Local { "this broker" } else { "the other broker" }
    }
}

impl LinkRule {
    fn prefix(&self, side: Side) -> &str {
        if side == Side::Local { &self.local_prefix } else { &self.remote_prefix }
    }

    fn filter_at(&self, side: Side) -> String {
        [self.prefix(side), &self.filter].concat()
    }

    /// The whole filter at `side`, if the rule carries messages from there.
    pub fn source_filter(&self, side: Side) -> Option<String> {
        let unused_by = if side == Side::Local { Direction::In } else { Direction::Out };
        (self.direction != unused_by).then(|| self.filter_at(side))
    }

    /// The whole filter at `side`, if the rule carries messages to there.
    pub fn destination_filter(&self, side: Side) -> Option<String> {
        self.source_filter(side.other()).map(|_| self.filter_at(side))
    }

    /// What `topic` of the broker at `from` is called at the other side. The rule's filter at `from` must match it.
    pub fn rename(&self, from: Side, topic: &str) -> Option<String> {
        let new = self.prefix(from.other());
        let renamed = match topic.strip_prefix(self.prefix(from)) {
            Some(rest) => [new, rest].concat(),
            // `site/#` also matches `site`.
            None => new.strip_suffix('/')?.to_owned(),
        };
        Some(renamed).filter(|it| !it.is_empty())
    }

    /// Whether the rule carries `topic` from the broker at `from`.
    pub fn carries(&self, from: Side, topic: &str) -> bool {
        self.source_filter(from).is_some_and(|filter| matches(&filter, topic))
    }

    /// Checks the rule for a link of a broker with these limits.
    ///
    /// # Errors
    /// A filter or a prefix is invalid, or the rule would publish to a reserved topic.
    pub fn check(&self, limits: &BrokerLimits) -> Result<(), Refused> {
        for side in Side::BOTH {
            let (prefix, filter) = (self.prefix(side), self.filter_at(side));
            if prefix.len() > MAX_PREFIX_BYTES || prefix.contains(['+', '#']) {
                return Err(self.refusal(format!("a prefix has no wildcard, and at most {MAX_PREFIX_BYTES} bytes")));
            }
            if filter.starts_with("$share/") || QueueFilter::parse(&filter).is_some() {
                return Err(self.refusal("a link reads no shared subscription and no named queue"));
            }
            if filter.contains("${") {
                return Err(self.refusal("a link has no variables such as ${clientid}"));
            }
            if let Err(why) = validate_filter(&filter) {
                return Err(self.refusal(format!("{filter:?} is its filter at {}: {why}", side.name())));
            }
        }
        if !self.filter.is_empty() {
            check_filter("a link", &self.filter, limits)?;
        }
        if self.qos > 2 {
            return Err(self.refusal("its QoS must be 0, 1 or 2"));
        }
        self.check_destination(Side::Local)
    }

    /// Checks that the rule may publish at `side`, which is a broker of this cluster.
    pub(super) fn check_destination(&self, side: Side) -> Result<(), Refused> {
        match self.destination_filter(side) {
            Some(filter) if is_reserved(&filter) => Err(self.refusal(format!("a link cannot publish to {filter}"))),
            _ => Ok(()),
        }
    }

    fn refusal(&self, why: impl fmt::Display) -> Refused {
        Refused::invalid(format!("rule {:?}: {why}", self.filter_at(Side::Local)))
    }

    /// The stricter check below `Level::LINK_RULES`.
    pub(super) fn check_as_0_2_0(&self, limits: &BrokerLimits) -> Result<(), Refused> {
        let Self { filter, direction, local_prefix, remote_prefix, qos } = self;
        check_filter("a link", filter, limits)?;
        for (field, prefix) in [("local_prefix", local_prefix), ("remote_prefix", remote_prefix)] {
            let is_valid = prefix.ends_with('/') && prefix.len() <= MAX_PREFIX_BYTES && validate_topic(prefix).is_ok();
            if !is_valid && !prefix.is_empty() || prefix.contains("${") {
                let why = format!(
                    "it must end with a slash, and have no wildcard, no variable, and at most {MAX_PREFIX_BYTES} bytes"
                );
                return Err(Refused::invalid(format!("{field}: {why}")));
            }
            if prefix.starts_with("$share/") || QueueFilter::parse(&format!("{prefix}{filter}")).is_some() {
                return Err(Refused::invalid(format!(
                    "{field}: a link reads no shared subscription and no named queue"
                )));
            }
        }
        match () {
            () if filter.starts_with('$') => Err(invalid("filter: put a first level that begins with $ into a prefix")),
            () if local_prefix.starts_with('$') && *direction != Direction::Out => Err(not_published("local_prefix")),
            () if !(1..=2).contains(qos) => Err(invalid("qos: it must be 1 or 2")),
            () => Ok(()),
        }
    }
}

/// Whether a link must not publish to this topic or filter at a broker of this cluster.
pub(super) fn is_reserved(filter: &str) -> bool {
    filter.split('/').next().is_some_and(|first| RESERVED.contains(&first)) && bridge_of_state_topic(filter).is_none()
}

pub(super) fn not_published(field: &str) -> Refused {
    Refused::invalid(format!("{field}: a link cannot publish to topics that begin with $"))
}
