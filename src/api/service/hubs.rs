//! Actions on hubs.

use std::sync::Arc;

use rookery_cluster::handle::ClientsAsked;
use rookery_cluster::ids::BrokerId;
use rookery_cluster::metadata::{
    CommandBody, Created, Hub, HubChange, List, MAX_KEYS_AT_ONCE, Name, Namespace, State, Within,
};
use rookery_webpubsub::events::handler_url;
use rookery_webpubsub::names::broker_of;
use rookery_webpubsub::token::{Key, client_path, connection_string, issue};

use super::keys::unreadable;
use super::{Caller, Service, broker_by_id, broker_gone, clients};
use crate::api::action::{HubAction, HubRef};
use crate::api::error::ApiError;
use crate::api::reply::{HubReply, HubToken, HubView, RefusalView, Reply};
use crate::auth::{access_key, generate_key, new_access_key, outdated_access_keys};
use crate::features::hubs::{ask_for_refusals, endpoint, refusals_in};

impl<'a> Caller<'a> {
    /// The namespace that the caller names. Without a name: the only one that has the hub, or for a new hub the only one.
    pub(super) fn namespace_of(self, hub: &HubRef, action: &HubAction) -> Result<&'a Arc<Namespace>, ApiError> {
        let state = self.state;
        if let Some(named) = &hub.namespace {
            return self.namespace(state, named);
        }
        let is_new = matches!(action, HubAction::Create { .. });
        let homes = state.hubs_named(&hub.name).filter_map(|hub| Some(broker_by_id(state, hub.broker).ok()?.0));
        let mut fitting: Vec<_> = if is_new { state.namespaces().collect() } else { homes.collect() };
        fitting.retain(|namespace| self.covers(namespace));
        match fitting[..] {
            [only] => Ok(only),
            [] if is_new => Err(ApiError::not_found("there is no namespace: create one first")),
            [] => Err(ApiError::not_found(format!("there is no hub {:?}", hub.name))),
            _ => Err(ApiError::invalid("several namespaces are possible: name one with `namespace` (--namespace)")),
        }
    }

    fn hub(self, hub: &HubRef, action: &HubAction) -> Result<&'a Arc<Hub>, ApiError> {
        hub_in(self.state, self.namespace_of(hub, action)?, &hub.name)
    }
}

fn hub_in<'a>(state: &'a State, namespace: &Namespace, name: &str) -> Result<&'a Arc<Hub>, ApiError> {
    let found =
        state.hubs_named(name).find(|hub| state.broker(hub.broker).is_some_and(|it| it.namespace == namespace.id));
    found.ok_or_else(|| ApiError::not_found(format!("there is no hub {name:?} in namespace {}", namespace.name)))
}

impl Service {
    pub(super) async fn hubs(&self, caller: Caller<'_>, target: &HubRef, action: HubAction) -> Result<Reply, ApiError> {
        let (state, hub) = (caller.state, caller.hub(target, &action));
        let broker = hub.clone().map(|hub| hub.broker);
        let change = match action.clone() {
            HubAction::List => return self.list_hubs(caller, target),
            HubAction::Describe => return self.hub_reply(state, broker?, false),
            HubAction::Refusals => return Ok(self.refusals(state, broker?).await),
            HubAction::Keys => {
                let reply = self.hub_reply(state, broker?, true)?;
                return self.note(caller, action.details()).await.map(|()| reply);
            }
            HubAction::Token { identity, minutes, mqtt } => {
                let hub = hub?;
                let key = access_key(&self.0.sealer, hub.broker, &hub.keys[0]).map_err(|_| unreadable())?;
                let audience = self.hub_endpoint(state, hub.broker) + &client_path(&hub.name, mqtt);
                let token =
                    issue(&Key::new(key.as_bytes()), &audience, &identity, self.0.clock.wall().seconds(), minutes);
                self.note(caller, action.details()).await?;
                return Ok(Reply::Hub(HubReply::Token(HubToken {
                    token,
                    base_url: audience.replacen("http", "ws", 1),
                })));
            }
            HubAction::Delete => return self.restrict(caller, |_| Ok(CommandBody::DeleteBroker { id: broker? })).await,
            HubAction::Create { anonymous, keys_from } => {
                let namespace = caller.namespace_of(target, &action)?;
                self.new_hub(state, namespace, &target.name, anonymous, keys_from.as_deref())?
            }
            HubAction::Update { anonymous, client_certificates } => {
                HubChange::Update { broker: broker.clone()?, anonymous, client_certificates }
            }
            HubAction::RegenerateKey { secondary } => {
                let broker = broker.clone()?;
                let key = new_access_key(&self.sealer(state), broker, None, self.0.rng.as_ref());
                HubChange::ReplaceKey { broker, secondary, key }
            }
            HubAction::SetHandler(handler) => {
                let checked = self.0.outbound.check(&handler_url(&handler.url, &target.name, "validate"));
                checked.map_err(|error| ApiError::invalid(format!("url: {error}")))?;
                HubChange::SetHandler { broker: broker.clone()?, handler }
            }
            HubAction::RemoveHandler(name) => HubChange::RemoveHandler { broker: broker.clone()?, name },
        };
        let (index, created) = self.write(caller, |_| Ok(CommandBody::Hub(change))).await?;
        // A new hub needs this wait too: a node checks tokens against its local metadata, and does not catch up before
        // refusing a token.
        self.everywhere(index).await?;
        let broker = if let Some(Created::Broker(id)) = created { id } else { broker? };
        let shows_keys = matches!(action, HubAction::Create { .. } | HubAction::RegenerateKey { .. });
        self.hub_reply(self.see(index).await?.as_ref(), broker, shows_keys)
    }

    fn new_hub(
        &self,
        state: &State,
        namespace: &Namespace,
        name: &str,
        anonymous: bool,
        keys_from: Option<&str>,
    ) -> Result<HubChange, ApiError> {
        let (sealer, rng, broker) = (self.sealer(state), self.0.rng.as_ref(), BrokerId(self.0.rng.u128()));
        let texts = match keys_from {
            Some(other) => self.key_texts(hub_in(state, namespace, other)?)?.map(Some),
            None => [None, None],
        };
        let keys = texts.map(|text| new_access_key(&sealer, broker, text, rng));
        Ok(HubChange::Create {
            hub: Box::new(Hub {
                broker,
                name: name.to_owned(),
                keys,
                anonymous,
                client_certificates: false,
                handlers: Vec::new(),
            }),
            namespace: namespace.id,
            name: Name::parse(&broker_of(name)).map_err(|bad| ApiError::invalid(bad.to_string()))?,
            keys: vec![generate_key(&sealer, rng), generate_key(&sealer, rng)],
        })
    }

    fn key_texts(&self, hub: &Hub) -> Result<[String; 2], ApiError> {
        let text = |at: usize| access_key(&self.0.sealer, hub.broker, &hub.keys[at]).map_err(|_| unreadable());
        Ok([text(0)?, text(1)?])
    }

    fn list_hubs(&self, caller: Caller<'_>, target: &HubRef) -> Result<Reply, ApiError> {
        let state = caller.state;
        let wanted = target.namespace.as_ref().map(|named| caller.namespace(state, named)).transpose()?;
        let within = wanted.map_or(caller.within(), |wanted| Within::Namespace(wanted.id));
        let page = caller.page.of_list(state, (List::Hubs, within), |id| state.hub(BrokerId(id)))?;
        Ok(Reply::Hub(HubReply::All(page.try_map(|hub| self.hub_view(state, hub, false))?)))
    }

    async fn refusals(&self, state: &State, broker: BrokerId) -> Reply {
        let (found, silent) = self.ask(state, ClientsAsked::Hub(ask_for_refusals(broker))).await;
        let views = refusals_in(&found.hub).into_iter();
        let views = views.map(|refusal| RefusalView { node: clients::name(state, refusal.node), refusal }).collect();
        Reply::Hub(HubReply::Refusals(views, silent.iter().map(|node| clients::name(state, *node)).collect()))
    }

    fn hub_endpoint(&self, state: &State, broker: BrokerId) -> String {
        endpoint(state, self.0.cluster.me(), broker, &self.0.endpoint.domain)
    }

    fn hub_reply(&self, state: &State, broker: BrokerId, with_keys: bool) -> Result<Reply, ApiError> {
        let view = self.hub_view(state, state.hub(broker).ok_or_else(broker_gone)?, with_keys)?;
        Ok(Reply::Hub(HubReply::One(Box::new(view))))
    }

    fn hub_view(&self, state: &State, hub: &Hub, with_keys: bool) -> Result<HubView, ApiError> {
        let ((namespace, broker), endpoint) = (broker_by_id(state, hub.broker)?, self.hub_endpoint(state, hub.broker));
        let keys = if with_keys { self.key_texts(hub)?.map(Some) } else { [None, None] };
        Ok(HubView {
            name: hub.name.clone(),
            namespace: namespace.name.to_string(),
            broker: broker.name.to_string(),
            connection_strings: keys.map(|key| Some(connection_string(&endpoint, &key?))),
            endpoint,
            anonymous: hub.anonymous,
            client_certificates: hub.client_certificates,
            handlers: hub.handlers.clone(),
            created_on: broker.created_on,
        })
    }

    /// Some access keys that are not encrypted with this node's newest key, encrypted with it, and how many these are.
    pub(super) fn resealed_hubs(&self, state: &State) -> Result<(CommandBody, usize), ApiError> {
        let keys = outdated_access_keys(state, &self.0.sealer, MAX_KEYS_AT_ONCE, self.0.rng.as_ref());
        let keys = keys.map_err(|_| unreadable())?;
        let count = keys.len();
        Ok((CommandBody::Hub(HubChange::Reseal { keys }), count))
    }
}
