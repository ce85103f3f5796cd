//! Finds the hub of a request, and checks its token. Nothing here waits, or outlives the request.

use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};

use rookery_base::ids::{BrokerId, NodeId};
use rookery_base::topics::Acl;
use rookery_broker::core::{Admitted, Principal, Settings};
use rookery_broker::mqtt::session::hub::PACKET_BYTES;
use rookery_edge::auth::access_key;
use rookery_metadata::{Hub, State};
use rookery_webpubsub::token::{BadToken, Claims, Key, Signed};
use rookery_webpubsub::url::host_of;

use super::Hubs;

/// What workers allow the tasks of hubs. The tasks check roles themselves, because these may change.
static TOPICS: LazyLock<Arc<Acl>> = LazyLock::new(|| {
    let publish = ["#", "$webpubsub/groups/+"].map(str::to_owned);
    let subscribe = ["#", "$webpubsub/#"].map(str::to_owned);
    Arc::new(Acl::new(&publish, &subscribe, "").expect("these are filters without variables"))
});

/// A request that may use a hub.
#[derive(Clone)]
pub(super) struct Pass {
    pub hub: Arc<Hub>,
    /// The ID of the access key that signed its token. `None`: it is anonymous.
    pub key: Option<u64>,
    pub claims: Claims,
}

/// Why a request may not, and its hub if that is certain.
pub(super) struct Barred {
    pub broker: Option<BrokerId>,
    pub why: String,
}

/// Where clients and the REST API of a hub's broker are, as `node` knows it.
pub fn endpoint(state: &State, node: NodeId, broker: BrokerId, domain: &str) -> String {
    let at = state.node(node).map(|node| node.card.addresses.clone()).unwrap_or_default();
    let is_local = |at: &str| at.parse::<SocketAddr>().is_ok_and(|at| at.ip().is_loopback());
    if !at.ws.is_empty() && (at.wss.is_empty() || is_local(&at.wss)) {
        return format!("http://{}", at.ws);
    }
    let names = state.broker(broker).and_then(|broker| Some((&broker.name, &state.namespace(broker.namespace)?.name)));
    let labels = names.map(|(broker, namespace)| format!("{broker}.{namespace}.")).unwrap_or_default();
    let port = Some(&at.wss[host_of(&at.wss).len()..]).filter(|port| *port != ":443");
    format!("https://{labels}{domain}{}", port.unwrap_or_default())
}

impl Hubs {
    /// The name of the namespace, if `host` is a custom domain or has the form of a broker's host name.
    fn namespace_in(&self, state: &State, host: &str) -> Option<String> {
        let host = host_of(host).trim_end_matches('.').to_ascii_lowercase();
        if let Some(broker) = state.broker_of_domain(&host) {
            return Some(state.namespace(broker.namespace)?.name.to_string());
        }
        Some(host.strip_suffix(&self.parts.domain)?.strip_suffix('.')?.split_once('.')?.1.to_owned())
    }

    /// Whether a hub may name `host` as the origin of its events. It must not pass for a hub of another namespace.
    pub(super) fn may_be_origin(&self, state: &State, broker: BrokerId, host: &str) -> bool {
        let own = state.broker(broker).map(|broker| broker.namespace);
        !host.is_empty()
            && self.namespace_in(state, host).is_none_or(|name| state.find_namespace(&name).map(|it| it.id) == own)
    }

    /// The hubs that a request may mean. A host name of a broker limits them to its namespace.
    fn candidates(&self, state: &State, name: &str, host: &str) -> Result<Vec<Arc<Hub>>, Barred> {
        let namespace = self.namespace_in(state, host).and_then(|name| state.find_namespace(&name));
        let is_meant = |hub: &&Arc<Hub>| {
            namespace.is_none_or(|meant| state.broker(hub.broker).is_some_and(|it| it.namespace == meant.id))
        };
        let found: Vec<_> = state.hubs_named(name).filter(is_meant).cloned().collect();
        let why = || "there is no hub with this name: create it with `rookery hub create`".to_owned();
        if found.is_empty() { Err(Barred { broker: None, why: why() }) } else { Ok(found) }
    }

    /// The hub's access keys with their IDs, the primary one first.
    pub(super) fn keys<'a>(&'a self, hub: &'a Hub) -> impl Iterator<Item = (u64, Key)> + 'a {
        let open = |key| access_key(&self.parts.sealer, hub.broker, key).ok();
        hub.keys.iter().filter_map(move |key| Some((key.id, Key::new(open(key)?.as_bytes()))))
    }

    /// The hub with this name for one of whose keys `check` succeeds. Several tenants may have the name.
    pub(super) fn find_by_key(
        &self,
        name: &str,
        host: &str,
        check: impl Fn(&Key) -> Result<Claims, BadToken>,
    ) -> Result<Pass, Barred> {
        let candidates = self.candidates(&self.state(), name, host)?;
        let mut why = BadToken::Signature;
        for hub in &candidates {
            for (id, key) in self.keys(hub) {
                match check(&key) {
                    Ok(claims) => return Ok(Pass { hub: hub.clone(), key: Some(id), claims }),
                    Err(
                        error @ (BadToken::Signature | BadToken::Missing | BadToken::Malformed | BadToken::EntraId),
                    ) => why = error,
                    Err(error) => return Err(Barred { broker: Some(hub.broker), why: error.to_string() }),
                }
            }
        }
        // One tenant must not see the refused clients of another.
        Err(Barred { broker: (candidates.len() == 1).then(|| candidates[0].broker), why: why.to_string() })
    }

    /// Checks a token for `path`.
    pub(super) fn verify(&self, name: &str, host: &str, path: &str, token: Option<&str>) -> Result<Pass, Barred> {
        let (signed, now) = (token.ok_or(BadToken::Missing).and_then(Signed::parse), self.parts.clock.wall().seconds());
        self.find_by_key(name, host, |key| signed.as_ref().map_err(Clone::clone)?.verify(key, now, host, path))
    }

    /// Whether the hub still has the access key that signed the token.
    pub(super) fn has_key_of(&self, pass: &Pass) -> bool {
        self.state().hub(pass.hub.broker).is_some_and(|hub| hub.keys.iter().any(|key| Some(key.id) == pass.key))
    }

    /// The hub of a client without a token, if it admits such clients. No key tells which tenant the client means, so
    /// there must be no doubt.
    pub(super) fn anonymous(&self, name: &str, host: &str) -> Option<Pass> {
        let state = self.state();
        if self.namespace_in(&state, host).is_some_and(|name| state.find_namespace(&name).is_none()) {
            return None;
        }
        let [hub] = <[_; 1]>::try_from(self.candidates(&state, name, host).ok()?).ok()?;
        hub.anonymous.then(|| Pass { hub, key: None, claims: Claims::default() })
    }

    /// What a worker knows of a connection. `adapt` changes the broker's limits for it. `None`: the hub was deleted.
    pub(super) fn admitted(&self, pass: &Pass, id: &str, adapt: impl FnOnce(&mut Settings)) -> Option<Admitted> {
        let (state, broker) = (self.state(), pass.hub.broker);
        let mut settings = (self.parts.settings)(&state, state.broker(broker)?);
        settings.max_packet = settings.max_packet.min(PACKET_BYTES);
        adapt(&mut settings);
        // As in Azure, a connection outlives its token.
        let admitted = Admitted::new(broker, id.into(), Principal::Hub(pass.key), Arc::new(settings));
        Some(Admitted { acl: TOPICS.clone(), ..admitted })
    }
}
