//! Actions on hubs.

use std::sync::Arc;

use rookery_base::ids::{BrokerId, NamespaceId};
use rookery_edge::auth::{access_key, generate_key, new_access_key};
use rookery_hubs::{ask_for_refusals, endpoint, refusals_in};
use rookery_metadata::{CommandBody, Created, Hub, HubChange, HubHandler, List, Namespace, State, Within};
use rookery_proto::admin::{self, HubRequest};
use rookery_query::clients::HubCommand;
use rookery_webpubsub::events::{SYSTEM_EVENTS, handler_url};
use rookery_webpubsub::names::{GROUP_RULE, HUB_RULE, broker_of, is_event, is_group, is_hub};
use rookery_webpubsub::rest::is_mqtt;
use rookery_webpubsub::token::{Identity, Key, MINUTES, client_path, connection_string, issue};
use rookery_webpubsub::url;

use crate::api::audit::About;
use crate::api::parse::{self, Target, non_empty};
use crate::api::{Access, ApiError, ApiResult, Call, Caller, Listed, Writer, broker_by_id, broker_gone, rfc3339};
use crate::resources::keys::actions::sealing::unreadable;

/// Most other hubs whose key one command replaces. More might not fit into a command.
const KEYS_AT_ONCE: usize = 200;
/// Most `*` and `**` in a pattern of user events.
const PATTERN_RUNS: usize = 5;

pub async fn create(call: Call, r: HubRequest) -> ApiResult<admin::Hub> {
    let target = HubRef { is_new: true, ..HubRef::parse(&r.namespace, &r.hub)? };
    let (anonymous, keys_from) = (r.anonymous(), non_empty(r.keys_from.trim().to_owned()));
    let about = |it: &Caller| {
        target
            .about(it)
            .setting("anonymous", Some(anonymous))
            .setting("keys_from", keys_from.as_ref())
            .setting("session_expiry", r.session_expiry)
    };
    let caller = call.change(Access::USER, "create hub", &r.request_id, about).await?;
    let (namespace, rng) = (target.namespace(&caller)?, caller.rng.as_ref());
    let (sealer, broker) = (caller.sealer_for(&caller.state), BrokerId(rng.u128()));
    let texts = match keys_from {
        Some(other) => key_texts(&caller, hub_in(&caller.state, namespace, &other)?)?.map(Some),
        None => [None, None],
    };
    let (name, keys) = (target.name.clone(), texts.map(|text| new_access_key(&sealer, broker, text, rng)));
    let change = HubChange::Create {
        name: parse::new_name(&broker_of(&name))?,
        hub: Box::new(Hub { broker, name, keys, anonymous, client_certificates: false, handlers: Vec::new() }),
        namespace: namespace.id,
        keys: vec![generate_key(&sealer, rng), generate_key(&sealer, rng)],
        session_expiry: r.session_expiry,
    };
    write(&caller, broker, change, true).await
}

pub async fn list(call: Call, r: HubRequest) -> ApiResult<Listed<admin::Hub>> {
    let caller = call.read(Access::VIEWER).await?;
    let within = match Target::optional(&r.namespace) {
        Some(named) => Within::Namespace(caller.namespace(&named)?.id),
        None => caller.within(),
    };
    let (state, page) = (&caller.state, caller.page(&r.after, r.most));
    page.of_list(state, (List::Hubs, within), |id| state.hub(BrokerId(id)))?.try_map(|hub| message(&caller, hub, false))
}

pub async fn describe(call: Call, r: HubRequest) -> ApiResult<admin::Hub> {
    let target = HubRef::parse(&r.namespace, &r.hub)?;
    let caller = call.read(Access::VIEWER).await?;
    message(&caller, target.find(&caller)?, false)
}

pub async fn update(call: Call, r: HubRequest) -> ApiResult<admin::Hub> {
    let (target, anonymous, client_certificates) =
        (HubRef::parse(&r.namespace, &r.hub)?, r.anonymous, r.client_certificates);
    let about = |it: &Caller| {
        target.about(it).setting("anonymous", anonymous).setting("client_certificates", client_certificates)
    };
    let caller = call.change(Access::USER, "update hub", &r.request_id, about).await?;
    let broker = target.find(&caller)?.broker;
    write(&caller, broker, HubChange::Update { broker, anonymous, client_certificates }, false).await
}

pub async fn delete(call: Call, r: HubRequest) -> ApiResult<()> {
    let target = HubRef::parse(&r.namespace, &r.hub)?;
    let caller = call.change(Access::USER, "delete hub", &r.request_id, |it| target.about(it)).await?;
    caller.restrict(|| Ok(CommandBody::DeleteBroker { id: target.find(&caller)?.broker })).await
}

pub async fn keys(call: Call, r: HubRequest) -> ApiResult<admin::Hub> {
    let target = HubRef::parse(&r.namespace, &r.hub)?;
    let caller = call.audited(Access::USER, "show hub keys", |it| target.about(it)).await?;
    let shown = message(&caller, target.find(&caller)?, true)?;
    caller.note(String::new()).await.map(|()| shown)
}

pub async fn regenerate_key(call: Call, r: HubRequest) -> ApiResult<admin::Hub> {
    let which = r.key.trim().to_ascii_lowercase();
    if which != "primary" && which != "secondary" {
        return Err(ApiError::invalid("key must be primary or secondary"));
    }
    let target = HubRef::parse(&r.namespace, &r.hub)?;
    let secondary = which == "secondary";
    let about = |it: &Caller| {
        let sharing = target.find(it).map(|hub| sharing_key(it, hub, secondary)).unwrap_or_default();
        sharing.iter().fold(target.about(it).with(&which), |about, hub| about.with(format!("also hub {}", hub.name)))
    };
    let caller = call.change(Access::USER, "regenerate hub key", &r.request_id, about).await?;
    let (hub, sealer, rng) = (target.find(&caller)?, caller.sealer_for(&caller.state), caller.rng.as_ref());
    let (broker, sharing) = (hub.broker, sharing_key(&caller, hub, secondary));
    let key = new_access_key(&sealer, broker, None, rng);
    let text = access_key(&sealer, broker, &key).map_err(|_| unreadable())?;
    let mut others = Vec::new();
    for other in &sharing {
        caller.note_broker(other.broker);
        others.push((other.broker, new_access_key(&sealer, other.broker, Some(text.clone()), rng)));
    }
    // The named hub comes last, so that a retry still finds the others.
    for (broker, key) in others.split_off(KEYS_AT_ONCE.min(others.len())) {
        let change = HubChange::ReplaceKey { broker, secondary, key, others: Vec::new() };
        caller.write_more(Some(&broker.to_string()), CommandBody::Hub(change)).await?;
    }
    let changed = write(&caller, broker, HubChange::ReplaceKey { broker, secondary, key, others }, true).await?;
    Ok(admin::Hub { changed_hubs: [hub].into_iter().chain(sharing).map(|it| it.name.clone()).collect(), ..changed })
}

/// The other hubs that have this key of `hub`, by name. Only hubs of one namespace can share keys, so the caller has the
/// same rights to all of them.
pub(crate) fn sharing_key<'a>(caller: &'a Caller, hub: &Hub, secondary: bool) -> Vec<&'a Arc<Hub>> {
    let state = &caller.state;
    let text = |hub: &Hub| access_key(&caller.sealer, hub.broker, &hub.keys[usize::from(secondary)]).ok();
    let Some((own, broker)) = text(hub).zip(state.broker(hub.broker)) else { return Vec::new() };
    let (rows, _) = state.list(List::Hubs, Within::Namespace(broker.namespace), None);
    let hubs = rows.filter_map(|row| state.hub(BrokerId(row.id)));
    hubs.filter(|other| other.broker != hub.broker && text(other).as_ref() == Some(&own)).collect()
}

pub async fn set_handler(call: Call, r: admin::HubHandlerRequest) -> ApiResult<admin::Hub> {
    let (handler, target) = (handler(r.handler.unwrap_or_default())?, HubRef::parse(&r.namespace, &r.hub)?);
    let about = |it: &Caller| target.about(it).setting("name", Some(&handler.name));
    let caller = call.change(Access::USER, "set event handler", &r.request_id, about).await?;
    caller.check_url("url", &handler_url(&handler.url, &target.name, "validate"))?;
    let broker = target.find(&caller)?.broker;
    write(&caller, broker, HubChange::SetHandler { broker, handler }, false).await
}

pub async fn remove_handler(call: Call, r: admin::HubHandlerRequest) -> ApiResult<admin::Hub> {
    let name = parse::name_in("the handler's name", &r.handler.unwrap_or_default().name)?;
    let target = HubRef::parse(&r.namespace, &r.hub)?;
    let about = |it: &Caller| target.about(it).setting("name", Some(&name));
    let caller = call.change(Access::USER, "remove event handler", &r.request_id, about).await?;
    let broker = target.find(&caller)?.broker;
    write(&caller, broker, HubChange::RemoveHandler { broker, name }, false).await
}

pub async fn token(call: Call, r: admin::HubTokenRequest) -> ApiResult<admin::HubToken> {
    let mqtt =
        is_mqtt(&r.client_protocol).ok_or_else(|| ApiError::invalid("client_protocol must be default or mqtt"))?;
    if !r.groups.iter().all(|group| is_group(group)) {
        return Err(ApiError::invalid(GROUP_RULE));
    }
    let target = HubRef::parse(&r.namespace, &r.hub)?;
    let minutes = if r.minutes_to_expire == 0 { MINUTES } else { r.minutes_to_expire };
    let details = format!("user={}, minutes={minutes}, roles={}", r.user_id, r.roles.join(" "));
    let caller = call.audited(Access::USER, "issue hub token", |it| target.about(it).with(&details)).await?;
    let hub = target.find(&caller)?;
    let key = access_key(&caller.sealer, hub.broker, &hub.keys[0]).map_err(|_| unreadable())?;
    let audience = endpoint_of(&caller, hub) + &client_path(&hub.name, mqtt);
    let identity = Identity { user: non_empty(r.user_id), roles: r.roles, groups: r.groups };
    let token = issue(&Key::new(key.as_bytes()), &audience, &identity, caller.clock.wall().seconds(), minutes);
    caller.note(details).await?;
    let base_url = audience.replacen("http", "ws", 1);
    Ok(admin::HubToken { url: format!("{base_url}?access_token={token}"), token, base_url })
}

pub async fn refusals(call: Call, r: HubRequest) -> ApiResult<admin::HubRefusals> {
    let target = HubRef::parse(&r.namespace, &r.hub)?;
    let caller = call.read(Access::VIEWER).await?;
    let command = HubCommand::prompt(ask_for_refusals(target.find(&caller)?.broker));
    let replies = caller.queries.ask_all(caller.live_nodes(), command).await;
    let absent = caller.node_names(replies.silent);
    let reports: Vec<_> = replies.by_node.into_values().collect();
    let refusals = refusals_in(&reports).into_iter().map(|mut refusal| {
        if caller.is_viewer() {
            refusal.hide_answer();
        }
        admin::HubRefusal {
            refused_on: rfc3339(refusal.at),
            node: caller.node_name(refusal.node),
            address: refusal.from.to_string(),
            connection_id: refusal.connection,
            user_id: refusal.user,
            reason: refusal.reason,
        }
    });
    Ok(admin::HubRefusals { refusals: refusals.collect(), absent })
}

/// A hub, as a caller names it.
struct HubRef {
    namespace: Option<Target<NamespaceId>>,
    name: String,
    is_new: bool,
}

impl HubRef {
    fn parse(namespace: &str, hub: &str) -> ApiResult<Self> {
        let name =
            Some(hub.trim().to_owned()).filter(|name| is_hub(name)).ok_or_else(|| ApiError::invalid(HUB_RULE))?;
        Ok(Self { namespace: Target::optional(namespace), name, is_new: false })
    }

    /// The namespace that the caller names. Without a name: the only one that has the hub, or for a new hub the only one.
    fn namespace<'a>(&self, caller: &'a Caller) -> ApiResult<&'a Arc<Namespace>> {
        let state = &caller.state;
        if let Some(named) = &self.namespace {
            return caller.namespace(named);
        }
        let homes = state.hubs_named(&self.name).filter_map(|hub| Some(broker_by_id(state, hub.broker).ok()?.0));
        let mut fitting: Vec<_> = if self.is_new { state.namespaces().collect() } else { homes.collect() };
        fitting.retain(|namespace| caller.covers(namespace));
        match fitting[..] {
            [only] => Ok(only),
            [] if self.is_new => Err(ApiError::not_found("there is no namespace: create one first")),
            [] => Err(ApiError::not_found(format!("there is no hub {:?}", self.name))),
            _ => Err(ApiError::invalid("several namespaces are possible: name one with `namespace` (--namespace)")),
        }
    }

    fn find<'a>(&self, caller: &'a Caller) -> ApiResult<&'a Arc<Hub>> {
        hub_in(&caller.state, self.namespace(caller)?, &self.name)
    }

    fn about(&self, caller: &Caller) -> About {
        let found = self.namespace(caller).ok().and_then(|namespace| Target::optional(&namespace.id.to_string()));
        found.map_or_else(|| caller.about(), |namespace| caller.about_child(&namespace, &self.name))
    }
}

pub(crate) fn hub_in<'a>(state: &'a State, namespace: &Namespace, name: &str) -> ApiResult<&'a Arc<Hub>> {
    let found =
        state.hubs_named(name).find(|hub| state.broker(hub.broker).is_some_and(|it| it.namespace == namespace.id));
    found.ok_or_else(|| ApiError::not_found(format!("there is no hub {name:?} in namespace {}", namespace.name)))
}

fn handler(admin::HubHandler { name, url, user_events, system_events }: admin::HubHandler) -> ApiResult<HubHandler> {
    let mistake = if user_events.is_empty() && system_events.is_empty() {
        "the handler would get no event: name user events or system events"
    } else if !user_events.iter().all(|name| is_event_pattern(name)) {
        "user_events: a name is a letter and then up to 127 letters, digits and characters of _.-; a pattern also has \
         ?, and up to five of * and **"
    } else if !system_events.iter().all(|name| SYSTEM_EVENTS.contains(&name.as_str())) {
        "system_events: a name is connect, connected, disconnected, joined or left"
    } else if url::split(&url).is_some_and(|(_, authority, _)| authority.contains('{')) {
        "url: {hub} and {event} may stand in its path and its query, not in its host"
    } else {
        let (name, url) = (parse::name_in("the handler's name", &name)?, url.trim().to_owned());
        return Ok(HubHandler { name, url, user_events, system_events });
    };
    Err(ApiError::invalid(mistake))
}

fn is_event_pattern(text: &str) -> bool {
    is_event(&text.replace(['*', '?'], "a")) && text.replace("**", "*").matches('*').count() <= PATTERN_RUNS
}

async fn write(caller: &Writer, broker: BrokerId, change: HubChange, with_keys: bool) -> ApiResult<admin::Hub> {
    let (index, created) = caller.write(|| Ok(CommandBody::Hub(change))).await?;
    caller.note_broker(broker);
    // A new hub needs this wait too: a node checks tokens against its local metadata, and does not catch up before
    // refusing a token.
    caller.everywhere(index).await?;
    // A retry gets the outcome of the first try, which had another ID.
    let broker = if let Some(Created::Broker(first)) = created { first } else { broker };
    let now = caller.after(index).await?;
    message(&now, now.state.hub(broker).ok_or_else(broker_gone)?, with_keys)
}

fn key_texts(caller: &Caller, hub: &Hub) -> ApiResult<[String; 2]> {
    let text = |at: usize| access_key(&caller.sealer, hub.broker, &hub.keys[at]).map_err(|_| unreadable());
    Ok([text(0)?, text(1)?])
}

fn endpoint_of(caller: &Caller, hub: &Hub) -> String {
    endpoint(&caller.state, caller.cluster.me(), hub.broker, &caller.endpoint.domain)
}

pub(crate) fn message(caller: &Caller, hub: &Hub, with_keys: bool) -> ApiResult<admin::Hub> {
    let ((namespace, broker), endpoint) = (broker_by_id(&caller.state, hub.broker)?, endpoint_of(caller, hub));
    let strings = with_keys.then(|| key_texts(caller, hub)).transpose()?;
    let wss = caller.state.node(caller.cluster.me()).map(|node| &node.card.addresses.wss);
    // An endpoint has plain HTTP beside this listener only on loopback, where the host names of brokers may not resolve.
    let with_tls = wss.filter(|wss| !wss.is_empty() && endpoint.starts_with("http:")).zip(strings.as_ref());
    let with_tls = with_tls.map(|(wss, [key, _])| connection_string(&format!("https://{wss}"), key));
    let [primary, secondary] =
        strings.map(|keys| keys.map(|key| connection_string(&endpoint, &key))).unwrap_or_default();
    let handler = |HubHandler { name, url, user_events, system_events }| admin::HubHandler {
        name: name.to_string(),
        url: caller.shown_url(&url),
        user_events,
        system_events,
    };
    Ok(admin::Hub {
        name: hub.name.clone(),
        namespace: namespace.name.to_string(),
        broker: broker.name.to_string(),
        endpoint,
        anonymous: hub.anonymous,
        client_certificates: hub.client_certificates,
        handlers: hub.handlers.iter().cloned().map(handler).collect(),
        created_on: rfc3339(broker.created_on),
        connection_string: primary,
        secondary_connection_string: secondary,
        tls_connection_string: with_tls.unwrap_or_default(),
        session_expiry: broker.settings.limits.session_expiry_max_s,
        changed_hubs: Vec::new(),
    })
}
