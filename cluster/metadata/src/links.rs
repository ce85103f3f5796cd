//! Links, which carry messages between two brokers.

mod rules;

use std::sync::Arc;

use bytes::Bytes;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, ClientId, LinkId};
use rookery_base::level::Level;
use rookery_base::topics::validate_topic;
use serde::{Deserialize, Serialize};

pub use self::rules::{Direction, LinkRule, Side};
use super::apply::{Answer, Cx, time_of_change};
use super::brokers::{self, Broker};
use super::limits::BrokerLimits;
use super::names::Name;
use super::outcome::{Outcome, Refused};
use super::shares::SharedLimit;
use super::state::State;

/// Most links of one broker.
const MAX_OF_BROKER: usize = 16;
/// A link buffers a few packets for each of its two connections, so this also bounds a node's memory.
const SHARED: SharedLimit = SharedLimit { what: "links", account: 64, cluster: 256 };
/// Most rules of a link. A message may be matched against all of them.
pub const MAX_LINK_RULES: usize = 128;
/// Maximum size of a link's texts, in bytes. With its former filters, the link fits into one command of a restore.
const MAX_BYTES: usize = 40 << 10;
/// Maximum size of a link's former filters, in bytes. The oldest ones are forgotten.
const MAX_FORMER_BYTES: usize = 4 << 10;
/// What a text takes in a record besides its bytes, at most.
const TEXT_OVERHEAD: usize = 4;
/// Maximum size of the state topic, in bytes.
const MAX_STATE_TOPIC_BYTES: usize = 1024;

/// A link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// Its ID.
    pub id: LinkId,
    /// The broker that owns it.
    pub broker: BrokerId,
    /// Unique in that broker.
    pub name: Name,
    /// See [`Link::rules`].
    pub first_rule: LinkRule,
    /// The other broker.
    pub remote: Remote,
    /// Whether its messages wait.
    pub paused: bool,
    /// When it was created.
    pub created_on: UnixMillis,
    /// When it was last changed.
    pub modified_on: UnixMillis,
    /// See [`Link::rules`].
    pub further_rules: Vec<LinkRule>,
    pub options: LinkOptions,
    /// Filters of earlier rules, newest first. The link's sessions may still be subscribed to them.
    pub former_filters: Vec<(Side, String)>,
}

/// What a link does besides carrying messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkOptions {
    /// Whether it copies the retained messages that its rules match, after each connect.
    pub copies_retained: bool,
    /// See [`Link::state_topic`].
    pub state_topic: String,
    /// Whether only the link's own broker gets its state.
    pub is_state_local: bool,
    pub clean_session: CleanSession,
}

/// Where a link uses a clean session. That broker queues no messages for the link during an outage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CleanSession {
    #[default]
    Neither,
    Local,
    Remote,
    Both,
}

impl CleanSession {
    pub fn is_at(self, side: Side) -> bool {
        matches!((self, side), (Self::Both, _) | (Self::Local, Side::Local) | (Self::Remote, Side::Remote))
    }
}

/// A change of a link. `None` keeps the value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkPatch {
    pub rules: Option<Vec<LinkRule>>,
    pub remote: Option<Remote>,
    pub copies_retained: Option<bool>,
    pub state_topic: Option<String>,
    pub is_state_local: Option<bool>,
    pub clean_session: Option<CleanSession>,
}

/// The other broker of a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Remote {
    /// A broker of this cluster. It may have been deleted.
    Broker(BrokerId),
    /// Any MQTT server.
    Server(RemoteServer),
}

/// How a link connects to a server. An empty text means that there is none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteServer {
    /// Its URL.
    pub url: String,
    /// Whether the link speaks MQTT 3.1.1 instead of 5.0.
    pub is_mqtt_311: bool,
    /// The link's client ID there.
    pub client_id: String,
    /// Its user name.
    pub user_name: String,
    /// The authorities of the server's certificate, as PEM.
    pub ca: String,
    /// The link's own certificates, as PEM.
    pub certificate: String,
    /// Its password and the key of its certificate, encrypted.
    pub secrets: Bytes,
    /// Whether the link speaks MQTT 3.1.1 if the server has no MQTT 5.
    pub falls_back: bool,
    /// The protocol name for TLS.
    pub alpn: String,
    /// Whether a CONNECT of MQTT 3.1.1 never says that its client is a bridge.
    pub omits_bridge_bit: bool,
    /// The URLs that the link tries in turn when it cannot connect to `url`.
    pub further_urls: Vec<String>,
    /// Whether the link stays at a further URL when `url` works again. Set only together with `further_urls`.
    pub is_round_robin: bool,
}

impl RemoteServer {
    fn has_later_fields(&self) -> bool {
        self.falls_back || !self.alpn.is_empty() || self.omits_bridge_bit || !self.further_urls.is_empty()
    }
}

/// A change of links.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkChange {
    Create {
        id: LinkId,
        broker: BrokerId,
        name: Name,
        first_rule: LinkRule,
        remote: Remote,
        further_rules: Vec<LinkRule>,
        options: LinkOptions,
        paused: bool,
    },
    /// By its ID, because the secrets are encrypted for that link.
    SetServer {
        broker: BrokerId,
        id: LinkId,
        server: RemoteServer,
    },
    SetPaused {
        broker: BrokerId,
        name: Name,
        paused: bool,
    },
    Delete {
        broker: BrokerId,
        name: Name,
    },
    /// Replaces the secrets, if they are still `old`, by the same ones under another key.
    Reseal {
        broker: BrokerId,
        id: LinkId,
        old: Bytes,
        new: Bytes,
    },
    Update {
        broker: BrokerId,
        id: LinkId,
        patch: LinkPatch,
    },
}

impl LinkChange {
    /// See [`CommandBody::level`](crate::CommandBody::level).
    pub(super) fn level(&self) -> Level {
        let is_later = match self {
            Self::Create { remote, further_rules, options, .. } => {
                !further_rules.is_empty()
                    || *options != LinkOptions::default()
                    || matches!(remote, Remote::Server(server) if server.has_later_fields())
            }
            Self::SetServer { server, .. } => server.has_later_fields(),
            Self::Update { .. } => true,
            Self::SetPaused { .. } | Self::Delete { .. } | Self::Reseal { .. } => false,
        };
        if is_later { Level::LINK_RULES } else { Level::LINKS }
    }
}

impl Link {
    /// Its rules. The first one that matches a message gives the message its topic at the destination.
    pub fn rules(&self) -> impl Iterator<Item = &LinkRule> {
        std::iter::once(&self.first_rule).chain(&self.further_rules)
    }

    /// The broker at `side`, if it is in this cluster.
    pub fn broker_at(&self, side: Side) -> Option<BrokerId> {
        match (side, &self.remote) {
            (Side::Local, _) => Some(self.broker),
            (Side::Remote, Remote::Broker(other)) => Some(*other),
            (Side::Remote, Remote::Server(_)) => None,
        }
    }

    /// The topic at `side` that says whether the link is connected.
    pub fn state_topic(&self, side: Side) -> Option<String> {
        let LinkOptions { state_topic, is_state_local, .. } = &self.options;
        if state_topic.is_empty() || *is_state_local && side == Side::Remote {
            return None;
        }
        let client = self.server().map_or(self.name.as_str(), |server| &server.client_id);
        Some(state_topic.replace("${clientid}", client))
    }

    /// The client ID of the session in its own broker that keeps its dead letters.
    pub fn dead_letter_session(&self) -> ClientId {
        self.id.client_id(&format!("{}.dead", self.name))
    }

    /// Checks a new link to a server as a cluster of the latest level does, for a broker with these limits and `others`.
    ///
    /// # Errors
    /// Why every such cluster refuses it.
    pub fn check_beside(&self, others: &[Link], limits: &BrokerLimits) -> Result<(), Refused> {
        check_count("a broker", others.len(), MAX_OF_BROKER)?;
        check_rules(Level::LATEST, self, limits)?;
        check_remote_session(self, others.iter())?;
        check_options(Level::LATEST, self)
    }

    fn bytes(&self) -> usize {
        let rules = self.rules().flat_map(|it| [&it.filter, &it.local_prefix, &it.remote_prefix]);
        let server = self.server().into_iter();
        let server = server.flat_map(|it| [&it.url, &it.client_id, &it.user_name, &it.ca, &it.certificate, &it.alpn]);
        let further_urls = self.server().into_iter().flat_map(|it| &it.further_urls);
        let texts = rules.chain(server).chain(further_urls).chain([&self.options.state_topic]);
        texts.map(|text| text.len() + TEXT_OVERHEAD).sum::<usize>() + self.server().map_or(0, |it| it.secrets.len())
    }

    fn filters(&self) -> Vec<(Side, String)> {
        let at = |side| self.rules().filter_map(move |rule| Some((side, rule.source_filter(side)?)));
        Side::BOTH.into_iter().flat_map(at).collect()
    }

    fn set_rules(&mut self, mut rules: Vec<LinkRule>) -> Result<(), Refused> {
        if rules.is_empty() {
            return Err(invalid("rules: a link needs at least one"));
        }
        let mut former = [self.filters(), std::mem::take(&mut self.former_filters)].concat();
        self.first_rule = rules.remove(0);
        self.further_rules = rules;
        let current = self.filters();
        let mut bytes = 0;
        former.retain(|it| !current.contains(it));
        former.retain(|(_, filter)| {
            bytes += filter.len() + TEXT_OVERHEAD;
            bytes <= MAX_FORMER_BYTES
        });
        self.former_filters = former;
        Ok(())
    }

    /// The client ID of its sessions in this cluster.
    pub fn client_id(&self) -> ClientId {
        self.id.client_id(self.name.as_str())
    }

    /// Whether both use the same client ID at the same URL.
    pub fn has_remote_session_of(&self, other: &Link) -> bool {
        self.server().zip(other.server()).is_some_and(|(a, b)| (&a.url, &a.client_id) == (&b.url, &b.client_id))
    }

    /// Its server, unless it leads to a broker of this cluster.
    pub fn server(&self) -> Option<&RemoteServer> {
        if let Remote::Server(server) = &self.remote { Some(server) } else { None }
    }
}

impl State {
    /// All links.
    pub fn links(&self) -> impl Iterator<Item = &Arc<Link>> {
        self.links.values()
    }

    /// The links that a broker owns.
    pub fn links_of(&self, broker: BrokerId) -> impl Iterator<Item = &Arc<Link>> {
        self.links.range((broker, LinkId(0))..=(broker, LinkId(u128::MAX))).map(|(_, link)| link)
    }

    /// The link with this ID.
    pub fn link(&self, broker: BrokerId, id: LinkId) -> Option<&Arc<Link>> {
        self.links.get(&(broker, id))
    }

    /// The link with this name.
    ///
    /// # Errors
    /// The broker has none.
    pub fn find_link(&self, broker: BrokerId, name: &Name) -> Result<&Arc<Link>, Refused> {
        let found = self.links_of(broker).find(|link| link.name == *name);
        found.ok_or_else(|| Refused::not_found(format!("the broker has no link {name}")))
    }
}

pub(super) fn run(state: &mut State, cx: Cx, change: &LinkChange) -> Answer {
    let changed = |old: &Link| Link { modified_on: time_of_change(state, cx, old.modified_on), ..old.clone() };
    match change.clone() {
        LinkChange::Create { id, broker, name, first_rule, remote, further_rules, options, paused } => {
            let link = Link {
                id,
                broker,
                name,
                first_rule,
                remote,
                paused,
                created_on: cx.at,
                modified_on: cx.at,
                further_rules,
                options,
                former_filters: Vec::new(),
            };
            check_rules(state.level, &link, &check_room(state, &link)?.settings.limits)?;
            check_rest(state, &link)?;
            check_share(state, broker)?;
            store(state, link);
        }
        LinkChange::SetServer { broker, id, server } => {
            let old = state.link(broker, id).ok_or_else(|| Refused::not_found("the link was deleted".to_owned()))?;
            old.server().ok_or_else(|| invalid("a link to a broker of this cluster has no URL"))?;
            let link = Link { remote: Remote::Server(server), ..changed(old) };
            check_rest(state, &link)?;
            store(state, link);
        }
        LinkChange::Update { broker, id, patch } => {
            let old = state.link(broker, id).ok_or_else(|| Refused::not_found("the link was deleted".to_owned()))?;
            let mut link = changed(old);
            if let Some(rules) = patch.rules {
                link.set_rules(rules)?;
                check_rules(state.level, &link, &brokers::existing(state, broker)?.settings.limits)?;
            }
            link.remote = patch.remote.unwrap_or(link.remote);
            link.options = LinkOptions {
                copies_retained: patch.copies_retained.unwrap_or(link.options.copies_retained),
                state_topic: patch.state_topic.unwrap_or(link.options.state_topic),
                is_state_local: patch.is_state_local.unwrap_or(link.options.is_state_local),
                clean_session: patch.clean_session.unwrap_or(link.options.clean_session),
            };
            check_rest(state, &link)?;
            store(state, link);
        }
        LinkChange::SetPaused { broker, name, paused } => {
            let link = Link { paused, ..changed(state.find_link(broker, &name)?) };
            store(state, link);
        }
        LinkChange::Delete { broker, name } => {
            let id = state.find_link(broker, &name)?.id;
            state.links.remove(&(broker, id));
        }
        LinkChange::Reseal { broker, id, old, new } => {
            if let Some(Remote::Server(server)) =
                state.links.get_mut(&(broker, id)).map(|it| &mut Arc::make_mut(it).remote)
                && server.secrets == old
            {
                server.secrets = new;
            }
        }
    }
    Ok(Outcome::Done)
}

/// Adds a link of a backup. One to a server is paused: the original may still run, and would lose its session there.
pub(super) fn restore(state: &mut State, link: &Link) {
    if check_room(state, link).is_ok() {
        store(state, Link { paused: link.paused || link.server().is_some(), ..link.clone() });
    }
}

/// As [`restore`], in a cluster that has other tenants.
pub(super) fn restore_checked(state: &mut State, link: &Link) -> Result<(), Refused> {
    check_room(state, link)?;
    check_share(state, link.broker)?;
    check_options(state.level, link)?;
    restore(state, link);
    Ok(())
}

fn check_share(state: &State, broker: BrokerId) -> Result<(), Refused> {
    let held = state.links().map(|other| (state.namespace_holder(other.broker), 1));
    SHARED.check_share(state, (state.namespace_holder(broker), 1), state.links.len(), held)
}

/// The broker is deleted.
pub(super) fn forget(state: &mut State, broker: BrokerId) {
    for id in Vec::from_iter(state.links_of(broker).map(|link| link.id)) {
        state.links.remove(&(broker, id));
    }
}

fn store(state: &mut State, link: Link) {
    state.links.insert((link.broker, link.id), Arc::new(link));
}

fn invalid(why: &str) -> Refused {
    Refused::invalid(why.to_owned())
}

/// Checks that a new link has a broker, a free name and a place within the limits. Returns the broker.
fn check_room<'a>(state: &'a State, link: &Link) -> Result<&'a Arc<Broker>, Refused> {
    let broker = brokers::existing(state, link.broker)?;
    if state.links_of(link.broker).any(|other| other.name == link.name || other.id == link.id) {
        return Err(Refused::exists(format!("the broker has a link {} already", link.name)));
    }
    check_count("a broker", state.links_of(link.broker).count(), MAX_OF_BROKER)?;
    check_count("the cluster", state.links.len(), SHARED.cluster)?;
    Ok(broker)
}

fn check_count(owner: &str, count: usize, most: usize) -> Result<(), Refused> {
    if count >= most {
        return Err(Refused::limit(format!("{owner} has at most {most} links: delete one first")));
    }
    Ok(())
}

fn check_rules(level: Level, link: &Link, limits: &BrokerLimits) -> Result<(), Refused> {
    if level < Level::LINK_RULES {
        return link.first_rule.check_as_0_2_0(limits);
    }
    if link.rules().count() > MAX_LINK_RULES {
        return Err(Refused::limit(format!("a link has at most {MAX_LINK_RULES} rules")));
    }
    link.rules().try_for_each(|rule| rule.check(limits))
}

/// Checks what depends on the other broker, and the options.
fn check_rest(state: &State, link: &Link) -> Result<(), Refused> {
    check_remote(state, link)?;
    check_options(state.level, link)
}

fn check_options(level: Level, link: &Link) -> Result<(), Refused> {
    if level >= Level::LINK_RULES && link.bytes() > MAX_BYTES {
        return Err(Refused::limit(format!("the rules and credentials of a link have at most {MAX_BYTES} bytes")));
    }
    match link.state_topic(Side::Local) {
        None if link.options.is_state_local => Err(invalid("state_local_only: the link has no state topic")),
        Some(topic)
            if topic.len() > MAX_STATE_TOPIC_BYTES || topic.contains("${") || validate_topic(&topic).is_err() =>
        {
            Err(Refused::invalid(format!(
                "state_topic: it must have at most {MAX_STATE_TOPIC_BYTES} bytes, no wildcard, and no variable but \
                 ${{clientid}}"
            )))
        }
        Some(topic) if rules::is_reserved(&topic) => Err(invalid("state_topic: only the broker publishes there")),
        _ => Ok(()),
    }
}

fn check_remote(state: &State, link: &Link) -> Result<(), Refused> {
    let is_old = state.level < Level::LINK_RULES;
    let LinkRule { direction, remote_prefix, .. } = &link.first_rule;
    let server = match &link.remote {
        Remote::Broker(other) if *other == link.broker => return Err(invalid("a link needs two different brokers")),
        Remote::Broker(_) if is_old && remote_prefix.starts_with('$') && *direction != Direction::In => {
            return Err(rules::not_published("remote_prefix"));
        }
        Remote::Broker(other) => {
            link.rules().try_for_each(|rule| rule.check_destination(Side::Remote))?;
            return brokers::existing(state, *other).map(drop);
        }
        Remote::Server(server) => server,
    };
    if is_old && server.is_mqtt_311 && *direction == Direction::Both {
        return Err(invalid(
            "direction: with MQTT 3.1.1 a link would get its own messages back; make two links with different topics",
        ));
    }
    check_remote_session(link, state.links_of(link.broker).map(|other| &**other))
}

fn check_remote_session<'a>(link: &Link, mut others: impl Iterator<Item = &'a Link>) -> Result<(), Refused> {
    match others.find(|other| other.id != link.id && other.has_remote_session_of(link)) {
        Some(other) => Err(Refused::exists(format!("the link {} has the same client ID at that server", other.name))),
        None => Ok(()),
    }
}
