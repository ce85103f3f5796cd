//! Actions on brokers.

pub mod domains;
pub(crate) mod home;
pub mod limits;
pub mod moves;

use rookery_base::ids::BrokerId;
use rookery_edge::auth::{Lifetime, generate_key};
use rookery_metadata::{
    BrokerLimits, BrokerPatch, BrokerSettings, CommandBody, Created, List, NameChange, Preset, Within,
};
use rookery_proto::admin;

use self::home::CutOff;
use self::limits::{Limits, texts};
use crate::api::audit::About;
use crate::api::headers::header_names;
use crate::api::parse::{self, BrokerRef, name_of};
use crate::api::{Access, ApiError, ApiErrorKind, ApiResult, Call, Caller, Listed, broker_by_id, broker_gone, rfc3339};
use crate::resources::credentials::actions::auth_type::{AUTH_TYPES, AuthChange, CLIENT_ID_FROM};
use crate::resources::hooks::actions::{HookChange, ON_FAILURE, checked_headers, checked_url};
use crate::resources::keys::actions::keys_of;

pub async fn create(call: Call, r: admin::CreateBrokerRequest) -> ApiResult<admin::Broker> {
    let (namespace, name) = (parse::namespace(&r.namespace)?, parse::new_name(&r.name)?);
    let expiration = parse::lifetime(r.expiration)?;
    let (preset, limits) = (parse::preset(&r.preset)?.unwrap_or_default(), limits::parse(&r.limits)?);
    let auth = AuthChange::parse(&r.auth_type, &r.client_id_from, &r.client_ca)?;
    let hook = HookChange::parse(r.on_publish_topics, &r.on_publish_failure)?;
    let cut_off = CutOff::parse(&r.cut_off, r.cut_off_limit)?;
    let home = home::parse(&r.home, &r.survive, cut_off)?;
    let about = |it: &Caller| {
        let about = auth.audit(it.about_child(&namespace, name.as_str())).lifetime("expiration", expiration);
        let about = cut_off.audit(home::audit(about, home.as_ref()));
        hook.audit(with_limits(about.secret("on_publish", !r.on_publish_url.is_empty()), Some(preset), &limits))
    };
    let caller = call.change(Access::USER.of_namespace(), "create broker", &r.request_id, about).await?;
    hook.check()?;
    limits::check_large(&caller, &limits)?;
    let mut settings = BrokerSettings {
        description: r.description,
        expiration: expiration.and_then(seconds),
        limits: BrokerLimits::of_level(preset, caller.state.level()).with(&limits)?,
        on_publish: checked_url(&caller, &r.on_publish_url)?,
        preset,
        home,
        ..BrokerSettings::default()
    };
    let (id, sealer) = (BrokerId(caller.rng.u128()), caller.sealer_for(&caller.state));
    settings.on_publish_headers =
        checked_headers(&caller, id, settings.on_publish.as_deref(), &r.on_publish_headers)?.flatten();
    let keys = vec![generate_key(&sealer, caller.rng.as_ref()), generate_key(&sealer, caller.rng.as_ref())];
    let command = || {
        let namespace = caller.namespace(&namespace)?.id;
        // The state machine would lower these limits like those of the preset.
        caller.state.check_ceilings(namespace, &limits)?;
        Ok(CommandBody::CreateBroker { id, namespace, name, settings, keys })
    };
    let (first, created) = caller.write(command).await?;
    // A retry gets the outcome of the first try, which had another ID.
    let id = if let Some(Created::Broker(first)) = created { first } else { id };
    let index = auth.write(&caller, id, first).await?;
    let index = hook.write(&caller, id, index).await?;
    if index != first {
        caller.note_broker(id);
        caller.everywhere(index).await?;
    }
    let caller = caller.after(index).await?;
    if let Some(home) = caller.state.home(caller.state.cell_of(id))
        && !caller.everywhere.served_in_home(home.id, index).await
    {
        let message = format!("the broker is created, but no node of its home {} serves it yet", home.region);
        return Err(ApiError::new(ApiErrorKind::NotEverywhere, message));
    }
    message(&caller, id)
}

pub async fn update(call: Call, r: admin::UpdateBrokerRequest) -> ApiResult<admin::Broker> {
    let (call, target) = (call.if_unchanged(&r.unchanged_since)?, BrokerRef::parse(&r.namespace, &r.broker)?);
    let expiration = parse::lifetime(r.expiration)?;
    let (preset, limits) = (parse::preset(&r.preset)?, limits::parse(&r.limits)?);
    let auth = AuthChange::parse(&r.auth_type, &r.client_id_from, &r.client_ca)?;
    let name = r.name.as_deref().map(parse::new_name).transpose()?;
    let hook = HookChange::parse(r.on_publish_topics, &r.on_publish_failure)?;
    let cut_off = CutOff::parse(&r.cut_off, r.cut_off_limit)?;
    let about = |it: &Caller| {
        let about = cut_off.audit(auth.audit(it.about_broker(&target).setting("name", name.as_ref())));
        let about = about.secret("on_publish_headers", !r.on_publish_headers.is_empty());
        let about = about.secret("description", r.description.is_some()).lifetime("expiration", expiration);
        hook.audit(with_limits(about.secret("on_publish", r.on_publish_url.is_some()), preset, &limits))
    };
    let caller = call.change(Access::USER, "update broker", &r.request_id, about).await?;
    hook.check()?;
    limits::check_large(&caller, &limits)?;
    let on_publish = r.on_publish_url.map(|url| checked_url(&caller, &url)).transpose()?;
    let (description, expiration) = (r.description, expiration.map(seconds));
    let mut patch = BrokerPatch { description, expiration, on_publish, preset, ..<_>::default() };
    let changes_limits = preset.is_some() || !limits.is_empty();
    let restricts = patch.may_restrict()
        || changes_limits
        || name.is_some()
        || cut_off.is_set()
        || !r.on_publish_headers.is_empty();
    let mut updated = None;
    let command = || {
        let broker = caller.broker(&target)?;
        let id = *updated.insert(broker.id);
        patch.name = name.filter(|name| broker.name != *name);
        if patch.name.is_some() {
            // Names belong to the namespace, and a refusal would reveal those of its other brokers.
            caller.namespace(&target.namespace)?;
        }
        let url = patch.on_publish.as_ref().unwrap_or(&broker.settings.on_publish);
        patch.on_publish_headers = checked_headers(&caller, id, url.as_deref(), &r.on_publish_headers)?;
        if cut_off.is_set() && broker.settings.home.is_none() {
            let name = &broker.name;
            return Err(ApiError::precondition(format!(
                "cut_off needs a home, and broker {name} has none; `rookery broker move` gives it one"
            )));
        }
        let seconds = || cut_off.seconds(caller.state.cut_off_limit(id).as_secs());
        patch.cut_off_s = cut_off.is_set().then(seconds).transpose()?;
        Ok(match changes_limits {
            true => CommandBody::ChangeBroker { id, patch, limits },
            false => CommandBody::UpdateBroker { id, patch },
        })
    };
    let (first, _) = caller.write(command).await?;
    let id = match updated {
        Some(id) => id,
        // This is a retry. The stored outcome of the first try does not name the broker.
        None => caller.after(first).await?.broker(&target).map_err(|_| broker_gone())?.id,
    };
    let index = auth.write(&caller, id, first).await?;
    let index = hook.write(&caller, id, index).await?;
    // Everything is written before this may fail.
    if restricts || index != first {
        caller.everywhere(index).await?;
    }
    message(&caller.after(index).await?, id)
}

pub async fn list(call: Call, r: admin::ListBrokersRequest) -> ApiResult<Listed<admin::Broker>> {
    let namespace = parse::namespace(&r.namespace)?;
    let caller = call.read(Access::VIEWER).await?;
    let state = &caller.state;
    let namespace = Within::Namespace(caller.known_namespace(&namespace)?.id);
    let list = (List::Brokers, caller.grant.broker.map_or(namespace, Within::Broker));
    let page = caller.page(&r.after, r.most).of_list(state, list, |id| state.broker(BrokerId(id)))?;
    page.try_map(|broker| message(&caller, broker.id))
}

pub async fn describe(call: Call, r: admin::DescribeBrokerRequest) -> ApiResult<admin::Broker> {
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    let caller = call.read(Access::VIEWER).await?;
    message(&caller, caller.broker(&target)?.id)
}

pub async fn delete(call: Call, r: admin::DeleteBrokerRequest) -> ApiResult<()> {
    let (call, target) = (call.if_unchanged(&r.unchanged_since)?, BrokerRef::parse(&r.namespace, &r.broker)?);
    let caller =
        call.change(Access::USER.of_namespace(), "delete broker", &r.request_id, |it| it.about_broker(&target)).await?;
    caller.restrict(|| Ok(CommandBody::DeleteBroker { id: caller.broker(&target)?.id })).await
}

pub async fn free_name(call: Call, r: admin::FreeBrokerNameRequest) -> ApiResult<()> {
    let (target, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, parse::new_name(&r.name)?);
    let about = |it: &Caller| it.about_broker(&target).with(&name);
    let caller = call.change(Access::USER, "free broker name", &r.request_id, about).await?;
    let command = || Ok(CommandBody::Names(NameChange::FreeBrokerName { id: caller.broker(&target)?.id, name }));
    caller.restrict(command).await
}

fn with_limits(about: About, preset: Option<Preset>, limits: &Limits) -> About {
    let all = BrokerLimits::default().with(limits).map(|limits| texts(&limits)).unwrap_or_default();
    let about = about.setting("preset", preset.map(Preset::name));
    limits.iter().fold(about, |about, (name, _)| about.setting(name, all.get(name.as_str())))
}

fn seconds(lifetime: Lifetime) -> Option<u64> {
    if let Lifetime::Seconds(seconds) = lifetime { Some(seconds) } else { None }
}

pub(crate) fn message(caller: &Caller, id: BrokerId) -> ApiResult<admin::Broker> {
    let (state, endpoint) = (&caller.state, &caller.endpoint);
    let (namespace, broker) = broker_by_id(state, id)?;
    let (settings, hook) = (&broker.settings, state.hook_rules(id));
    let auth = state.client_auth(id).map(|auth| auth.as_ref().clone()).unwrap_or_default();
    Ok(admin::Broker {
        id: id.to_string(),
        name: broker.name.to_string(),
        namespace: namespace.name.to_string(),
        description: settings.description.clone(),
        created_on: rfc3339(broker.created_on),
        modified_on: rfc3339(broker.modified_on),
        expiration: settings.expiration.and_then(|seconds| i64::try_from(seconds).ok()),
        preset: settings.preset.name().to_owned(),
        limits: texts(&settings.limits).into_iter().map(|(key, text)| (key.to_owned(), text)).collect(),
        keys: keys_of(state, broker),
        auth_type: name_of(auth.auth_type, AUTH_TYPES).to_owned(),
        client_id_from: name_of(auth.client_id, CLIENT_ID_FROM).to_owned(),
        client_ca: auth.authority.map(|authority| authority.certificates).unwrap_or_default(),
        domains: broker.domains.clone(),
        former_names: state.former_names_of_broker(broker).map(ToString::to_string).collect(),
        endpoint: format!("mqtts://{}.{}.{}:{}", broker.name, namespace.name, endpoint.domain, endpoint.mqtts_port),
        on_publish_url: caller.shown_url(settings.on_publish.as_deref().unwrap_or_default()),
        on_publish_headers: header_names(settings.on_publish_headers.as_ref()),
        on_publish_topics: hook.topics,
        on_publish_failure: name_of(hook.deliver_on_failure, ON_FAILURE).to_owned(),
        last_move: state.move_of(id).map(|it| moves::message(state, it)),
        ..home::message(state, broker)
    })
}
