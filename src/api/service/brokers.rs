//! Actions on brokers and their credentials.

use rookery_cluster::ids::{BrokerId, NamespaceId};
use rookery_cluster::metadata::{
    Broker, BrokerLimits, BrokerPatch, BrokerSettings, CommandBody, Created, List, Name, Namespace, Position, State,
    Within,
};

use super::client_auth::check_change;
use super::hooks::check_hook;
use super::revocations::revocation;
use super::{BrokerEndpoint, Caller, Service, broker_by_id, broker_gone, misrouted, names};
use crate::api::action::{Action, BrokerRef, Target};
use crate::api::client_auth::{AUTH_TYPES, AuthChange, CLIENT_ID_FROM, name_of};
use crate::api::error::ApiError;
use crate::api::hooks::{HookChange, ON_FAILURE};
use crate::api::keys::keys_of;
use crate::api::limits::{Limits, texts};
use crate::api::reply::{BrokerView, Reply};
use crate::auth::{Lifetime, generate_key};

impl Service {
    pub(super) async fn brokers(&self, caller: Caller<'_>, action: Action) -> Result<Reply, ApiError> {
        match action {
            Action::CreateBroker {
                namespace,
                name,
                description,
                expiration,
                on_publish,
                preset,
                limits,
                auth,
                hook,
            } => {
                check_change(caller.state, &auth)?;
                check_hook(caller.state, &hook)?;
                let (expiration, limits) = (seconds(expiration), BrokerLimits::of(preset).with(&limits)?);
                let on_publish = on_publish.map(|text| self.url(text)).transpose()?.flatten();
                let settings =
                    BrokerSettings { description, expiration, on_publish, preset, limits, ..BrokerSettings::default() };
                self.create_broker(caller, &namespace, name, settings, auth, hook).await
            }
            Action::UpdateBroker { broker, description, expiration, on_publish, preset, limits, auth, name, hook } => {
                check_change(caller.state, &auth)?;
                check_hook(caller.state, &hook)?;
                let on_publish = on_publish.map(|text| self.url(text)).transpose()?;
                let expiration = expiration.map(|e| seconds(Some(e)));
                let patch = BrokerPatch { description, expiration, on_publish, preset, ..<_>::default() };
                self.update_broker(caller, &broker, patch, limits, (auth, hook), name).await
            }
            Action::DeleteBroker { broker } => {
                let command = |state: &State| Ok(CommandBody::DeleteBroker { id: caller.broker(state, &broker)?.1.id });
                self.restrict(caller, command).await
            }
            Action::Revoke { broker, jtis } => self.revoke(caller, &broker, &jtis).await,
            Action::Unrevoke { broker, jtis } => self.unrevoke(caller, &broker, jtis).await,
            Action::Issue { broker, order, wanted } => self.issue(caller, &broker, order, wanted).await,
            reading => self.read_brokers(caller, reading).await,
        }
    }

    async fn read_brokers(&self, caller: Caller<'_>, action: Action) -> Result<Reply, ApiError> {
        let state = caller.state;
        match action {
            Action::ListBrokers { namespace } => {
                let namespace = caller.namespace(state, &namespace)?;
                let view = |broker: &std::sync::Arc<Broker>| view(&self.0.endpoint, state, namespace, broker);
                let list = (List::Brokers, Within::Namespace(namespace.id));
                Ok(Reply::Brokers(caller.page.of_list(state, list, |id| state.broker(BrokerId(id)))?.map(view)))
            }
            Action::DescribeBroker { broker } => {
                let (namespace, broker) = caller.broker(state, &broker)?;
                Ok(Reply::Broker(view(&self.0.endpoint, state, namespace, broker)))
            }
            Action::ShowRevocations { broker } => {
                let (_, broker) = caller.broker(state, &broker)?;
                let after = caller.page.start()?.unwrap_or_default().name;
                let (following, total) =
                    (state.revocations_after(broker.id, &after), state.revocation_count(broker.id));
                let page = caller.page.of_sorted(following, total, |it| Position::named(it.0, 0));
                Ok(Reply::Revocations(page.map(revocation)))
            }
            other => Err(misrouted(&other)),
        }
    }

    async fn create_broker(
        &self,
        caller: Caller<'_>,
        namespace: &Target<NamespaceId>,
        name: Name,
        settings: BrokerSettings,
        auth: AuthChange,
        hook: HookChange,
    ) -> Result<Reply, ApiError> {
        let id = BrokerId(self.0.rng.u128());
        let sealer = self.sealer(caller.state);
        let key = || generate_key(&sealer, self.0.rng.as_ref());
        let keys = vec![key(), key()];
        let command = |state: &State| {
            let namespace = caller.namespace(state, namespace)?.id;
            Ok(CommandBody::CreateBroker { id, namespace, name, settings, keys })
        };
        let (first, created) = self.write(caller, command).await?;
        let Some(Created::Broker(id)) = created else { return Ok(Reply::Done) };
        let index = self.change_auth(caller, id, auth, first).await?;
        let index = self.change_hook(caller, id, hook, index).await?;
        if index != first {
            self.everywhere(index).await?;
        }
        Ok(Reply::Broker(self.view(self.see(index).await?.as_ref(), id)?))
    }

    async fn update_broker(
        &self,
        caller: Caller<'_>,
        target: &BrokerRef,
        mut patch: BrokerPatch,
        limits: Limits,
        (auth, hook): (AuthChange, HookChange),
        name: Option<Name>,
    ) -> Result<Reply, ApiError> {
        let relimits = patch.preset.is_some() || !limits.is_empty();
        let restricts = patch.may_restrict() || relimits || name.is_some();
        let mut updated = None;
        let command = |state: &State| {
            let id = caller.broker(state, target)?.1.id;
            updated = Some(id);
            names::rename(state, id, name, &mut patch)?;
            Ok(match relimits {
                true => CommandBody::ChangeBroker { id, patch, limits },
                false => CommandBody::UpdateBroker { id, patch },
            })
        };
        let (first, _) = self.write(caller, command).await?;
        let state = self.see(first).await?;
        let id = match updated {
            Some(id) => id,
            // This is a retry. The stored outcome of the first try does not name the broker.
            None => caller.broker(&state, target).map_err(|_| broker_gone())?.1.id,
        };
        let index = self.change_auth(caller, id, auth, first).await?;
        let index = self.change_hook(caller, id, hook, index).await?;
        // Everything is written before this may fail.
        if restricts || index != first {
            self.everywhere(index).await?;
        }
        Ok(Reply::Broker(self.view(self.see(index).await?.as_ref(), id)?))
    }

    /// The URL of a hook; an empty text stands for none.
    fn url(&self, text: String) -> Result<Option<String>, ApiError> {
        let url = Some(text.trim().to_owned()).filter(|text| !text.is_empty());
        if let Some(url) = &url {
            self.0.outbound.check(url).map_err(|error| ApiError::invalid(format!("on_publish: {error}")))?;
        }
        Ok(url)
    }

    fn view(&self, state: &State, id: BrokerId) -> Result<BrokerView, ApiError> {
        let (namespace, broker) = broker_by_id(state, id)?;
        Ok(view(&self.0.endpoint, state, namespace, broker))
    }
}

fn view(endpoint: &BrokerEndpoint, state: &State, namespace: &Namespace, broker: &Broker) -> BrokerView {
    let hook = state.hook_rules(broker.id);
    let auth = state.client_auth(broker.id).map(|auth| auth.as_ref().clone()).unwrap_or_default();
    BrokerView {
        id: broker.id,
        name: broker.name.to_string(),
        namespace: namespace.name.to_string(),
        description: broker.settings.description.clone(),
        created_on: broker.created_on,
        modified_on: broker.modified_on,
        expiration: broker.settings.expiration,
        preset: broker.settings.preset.name(),
        limits: texts(&broker.settings.limits),
        keys: keys_of(state, broker),
        auth_type: name_of(auth.auth_type, AUTH_TYPES),
        client_id_from: name_of(auth.client_id, CLIENT_ID_FROM),
        client_ca: auth.authority.map(|authority| authority.certificates),
        on_publish: broker.settings.on_publish.clone(),
        former_names: state.former_names_of_broker(broker).map(ToString::to_string).collect(),
        endpoint: format!("mqtts://{}.{}.{}:{}", broker.name, namespace.name, endpoint.domain, endpoint.mqtts_port),
        on_publish_topics: hook.topics,
        on_publish_failure: name_of(hook.deliver_on_failure, ON_FAILURE),
    }
}

fn seconds(lifetime: Option<Lifetime>) -> Option<u64> {
    match lifetime {
        Some(Lifetime::Seconds(seconds)) => Some(seconds),
        Some(Lifetime::Never) | None => None,
    }
}
