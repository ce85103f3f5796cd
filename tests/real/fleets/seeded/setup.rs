//! What a seed stands for: a mosquitto at a site, its bridges to servers, its clients, and their messages.

use rookery_base::topics::matches;
use rookery_broker::mqtt::codec::{QoS, Version};

/// The user of the site's first client. It may use all topics.
pub const ADMIN: &str = "admin";
/// The user that tries the limits.
pub const PROBER: &str = "prober";
pub const USERS: [&str; 3] = ["ann", "bob", "cy"];

pub struct Setup {
    pub seed: u64,
    pub has_passwords: bool,
    pub allows_anonymous: bool,
    /// The text of the ACL file.
    pub acl: Option<String>,
    pub limits: Limits,
    /// Each leads to its own server.
    pub bridges: Vec<Bridge>,
    pub outage: Outage,
    /// The first one is [`ADMIN`] at the site. Each server has one too.
    pub clients: Vec<Device>,
    /// The index of a message is its payload.
    pub messages: Vec<Message>,
}

/// `None`: the configuration does not have the option.
pub struct Limits {
    pub max_qos: QoS,
    pub retains: bool,
    pub name_is_client_id: bool,
    pub max_packet_size: Option<usize>,
    pub message_size_limit: Option<usize>,
    pub max_queued_messages: Option<usize>,
    pub max_inflight_messages: Option<usize>,
    pub max_keepalive: Option<usize>,
    pub max_topic_alias: Option<usize>,
    pub max_connections: Option<usize>,
}

pub struct Bridge {
    pub version: Version,
    pub try_private: bool,
    /// `bridge_attempt_unsubscribe`.
    pub unsubscribes: bool,
    pub cleansession: bool,
    pub local_cleansession: Option<bool>,
    /// Whether nothing listens at its first address.
    pub has_dead_address: bool,
    pub notifications: Notifications,
    pub rules: Vec<Rule>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Notifications {
    Off,
    Usual,
    LocalOnly,
    OwnTopic,
}

pub struct Rule {
    pub filter: String,
    /// `both` has two.
    pub ways: &'static [Way],
    pub qos: QoS,
    pub local_prefix: String,
    pub remote_prefix: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    Out,
    In,
}

/// What happens to the server of the first bridge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    Partition,
    /// It also loses its sessions and retained messages.
    Restart,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    Site,
    /// The server of the bridge with this index.
    Server(usize),
}

#[derive(Clone, Debug)]
pub struct Device {
    pub place: Place,
    pub id: String,
    pub user: Option<&'static str>,
    pub version: Version,
    pub is_persistent: bool,
    /// Whether it is offline while the messages of the outage are published.
    pub sleeps: bool,
    pub filters: Vec<(String, QoS)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Round {
    /// Before the site exists.
    Early,
    /// As the will of its client's first connection.
    Will,
    Connected,
    Outage,
    Recovered,
}

#[derive(Clone, Debug)]
pub struct Message {
    pub round: Round,
    /// An index of [`Setup::clients`].
    pub from: usize,
    pub topic: String,
    pub qos: QoS,
    /// One client writes each retained topic, and no other topic has the same last level.
    pub retain: bool,
    /// Whether it has no payload, and so deletes the retained message.
    pub deletes: bool,
}

impl Setup {
    pub fn origin(&self, message: &Message) -> Place {
        self.clients[message.from].place
    }
}

impl Way {
    pub fn back(self) -> Self {
        if self == Self::Out { Self::In } else { Self::Out }
    }
}

impl Rule {
    /// The prefix at the broker where messages of this way begin.
    pub fn prefix(&self, way: Way) -> &str {
        if way == Way::Out { &self.local_prefix } else { &self.remote_prefix }
    }

    pub fn source_filter(&self, way: Way) -> String {
        format!("{}{}", self.prefix(way), self.filter)
    }
}

impl Bridge {
    pub fn rules_for(&self, way: Way) -> impl Iterator<Item = &Rule> {
        self.rules.iter().filter(move |rule| rule.ways.contains(&way))
    }

    pub fn ways(&self) -> Vec<Way> {
        [Way::Out, Way::In].into_iter().filter(|way| self.rules_for(*way).next().is_some()).collect()
    }

    pub fn matching(&self, way: Way, topic: &str) -> Vec<&Rule> {
        self.rules_for(way).filter(|rule| matches(&rule.source_filter(way), topic)).collect()
    }

    /// Whether mosquitto unsubscribes from an incoming rule's filter, because a later `out` rule has the same one.
    pub fn cancels(&self, rule: &Rule) -> bool {
        let last = self.rules.iter().rfind(|it| it.source_filter(Way::In) == rule.source_filter(Way::In));
        self.unsubscribes && last.is_some_and(|it| it.ways == [Way::Out])
    }

    /// What mosquitto calls `topic` at the other broker. `None` if no rule carries it.
    pub fn rename(&self, way: Way, topic: &str) -> Option<String> {
        let matching = self.matching(way, topic);
        let with_prefix = matching.iter().find(|rule| !rule.local_prefix.is_empty() || !rule.remote_prefix.is_empty());
        let rule = with_prefix.or(matching.first())?;
        Some(format!("{}{}", rule.prefix(way.back()), topic.strip_prefix(rule.prefix(way))?))
    }
}

/// Markers pass a bridge below this topic. No wildcard of a generated filter matches it.
pub fn marker_topic(bridge: usize, way: Way) -> String {
    format!("$mark/{bridge}/{way:?}")
}

pub fn password(user: &str) -> String {
    format!("{user}'s sésame")
}
