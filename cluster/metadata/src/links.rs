//! Links, which carry messages between two brokers.

use std::sync::Arc;

use bytes::Bytes;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, ClientId, LinkId};
use rookery_base::topics::{QueueFilter, validate_topic};
use serde::{Deserialize, Serialize};

use super::apply::{Answer, Cx, time_of_change};
use super::brokers::{self, Broker};
use super::names::Name;
use super::outcome::{Outcome, Refused};
use super::pushes::check_filter;
use super::shares::SharedLimit;
use super::state::State;

/// Most links of one broker.
const MAX_OF_BROKER: usize = 16;
/// A link buffers a few packets for each of its two connections, so this also bounds a node's memory.
const SHARED: SharedLimit = SharedLimit { what: "links", account: 64, cluster: 256 };
/// Longest prefix, bytes.
const MAX_PREFIX_BYTES: usize = 256;

/// A link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// Its ID.
    pub id: LinkId,
    /// The broker that owns it.
    pub broker: BrokerId,
    /// Unique in that broker.
    pub name: Name,
    /// What it carries. That never changes.
    pub traffic: LinkTraffic,
    /// The other broker.
    pub remote: Remote,
    /// Whether its messages wait.
    pub paused: bool,
    /// When it was created.
    pub created_on: UnixMillis,
    /// When it was last changed.
    pub modified_on: UnixMillis,
}

/// What a link carries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkTraffic {
    /// Selects topics by their part after the prefix.
    pub filter: String,
    /// Which way.
    pub direction: Direction,
    /// How the topics begin at the link's own broker. Empty, or ends with a slash.
    pub local_prefix: String,
    /// The same at the other broker.
    pub remote_prefix: String,
    /// The QoS with which messages of QoS 1 and 2 travel: 1 or 2.
    pub qos: u8,
}

/// Which way a link carries messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Direction {
    /// To the other broker.
    Out,
    /// From the other broker.
    In,
    /// Both ways.
    Both,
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
}

/// A change of links.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkChange {
    Create {
        id: LinkId,
        broker: BrokerId,
        name: Name,
        traffic: LinkTraffic,
        remote: Remote,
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
}

impl Link {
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
        LinkChange::Create { id, broker, name, traffic, remote } => {
            let link = Link { id, broker, name, traffic, remote, paused: false, created_on: cx.at, modified_on: cx.at };
            check_traffic(&link.traffic, check_room(state, &link)?)?;
            check_remote(state, &link)?;
            let held = state.links().map(|other| (state.namespace_holder(other.broker), 1));
            SHARED.check_share(state, (state.namespace_holder(broker), 1), state.links.len(), held)?;
            store(state, link);
        }
        LinkChange::SetServer { broker, id, server } => {
            let old = state.link(broker, id).ok_or_else(|| Refused::not_found("the link was deleted".to_owned()))?;
            old.server().ok_or_else(|| invalid("a link to a broker of this cluster has no URL"))?;
            let link = Link { remote: Remote::Server(server), ..changed(old) };
            check_remote(state, &link)?;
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
    let of_broker = state.links_of(link.broker).count();
    let counts = [("a broker", of_broker, MAX_OF_BROKER), ("the cluster", state.links.len(), SHARED.cluster)];
    match counts.into_iter().find(|(_, count, most)| count >= most) {
        Some((owner, _, most)) => Err(Refused::limit(format!("{owner} has at most {most} links: delete one first"))),
        None => Ok(broker),
    }
}

fn check_traffic(traffic: &LinkTraffic, broker: &Broker) -> Result<(), Refused> {
    let LinkTraffic { filter, direction, local_prefix, remote_prefix, qos } = traffic;
    check_filter("a link", filter, &broker.settings.limits)?;
    for (field, prefix) in [("local_prefix", local_prefix), ("remote_prefix", remote_prefix)] {
        let is_valid = prefix.ends_with('/') && prefix.len() <= MAX_PREFIX_BYTES && validate_topic(prefix).is_ok();
        if !is_valid && !prefix.is_empty() || prefix.contains("${") {
            let why = format!(
                "it must end with a slash, and have no wildcard, no variable, and at most {MAX_PREFIX_BYTES} bytes"
            );
            return Err(Refused::invalid(format!("{field}: {why}")));
        }
        if prefix.starts_with("$share/") || QueueFilter::parse(&format!("{prefix}{filter}")).is_some() {
            return Err(Refused::invalid(format!("{field}: a link reads no shared subscription and no named queue")));
        }
    }
    match () {
        () if filter.starts_with('$') => Err(invalid("filter: put a first level that begins with $ into a prefix")),
        () if local_prefix.starts_with('$') && *direction != Direction::Out => Err(not_published("local_prefix")),
        () if !(1..=2).contains(qos) => Err(invalid("qos: it must be 1 or 2")),
        () => Ok(()),
    }
}

fn not_published(field: &str) -> Refused {
    Refused::invalid(format!("{field}: a link cannot publish to topics that begin with $"))
}

fn check_remote(state: &State, link: &Link) -> Result<(), Refused> {
    let LinkTraffic { direction, remote_prefix, .. } = &link.traffic;
    let server = match &link.remote {
        Remote::Broker(other) if *other == link.broker => return Err(invalid("a link needs two different brokers")),
        Remote::Broker(_) if remote_prefix.starts_with('$') && *direction != Direction::In => {
            return Err(not_published("remote_prefix"));
        }
        Remote::Broker(other) => return brokers::existing(state, *other).map(drop),
        Remote::Server(server) => server,
    };
    if server.is_mqtt_311 && *direction == Direction::Both {
        return Err(invalid(
            "direction: with MQTT 3.1.1 a link would get its own messages back; make two links with different topics",
        ));
    }
    match state.links_of(link.broker).find(|other| other.id != link.id && other.has_remote_session_of(link)) {
        Some(other) => Err(Refused::exists(format!("the link {} has the same client ID at that server", other.name))),
        None => Ok(()),
    }
}
