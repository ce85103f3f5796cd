//! Finds out with whose rights an HTTP request publishes or subscribes: those of a client's credential, or of an API
//! token, which covers all topics of its brokers.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use bytes::Bytes;
use rookery_broker::core::{Admitted, AuthRequest};
use rookery_cluster::metadata::{Scope, State};

use super::audit::Trail;
use super::{Call, Caller, Service};
use crate::api::action::{BrokerRef, Target};
use crate::api::error::{ApiError, ApiErrorKind};
use crate::api::refused::Why;
use crate::api::rights::permit_messages;
use crate::auth::{Denied, is_ingest_key, looks_like_api_token};
use crate::local::Local;

/// What a request shows, and where.
#[derive(Clone, Copy, Debug)]
pub struct Shown<'a> {
    /// The API token, or the client's token or password.
    pub secret: &'a str,
    /// The client ID, if the request has one.
    pub client: &'a str,
    /// The broker that the path names.
    pub broker: Option<&'a BrokerRef>,
    /// The host name of the URL, maybe with a port.
    pub host: &'a str,
}

/// Why a request may not publish or subscribe.
#[derive(Debug)]
pub enum Barred {
    /// Its API token.
    Api(ApiError),
    /// Its client's credential.
    Client(Denied),
}

impl From<ApiError> for Barred {
    fn from(error: ApiError) -> Self {
        Self::Api(error)
    }
}

impl Service {
    /// Publishes and subscribes.
    pub fn messages(&self) -> &Local {
        &self.0.messages
    }

    /// The rights of a request. This node's copy of the metadata is enough, as for clients that connect.
    ///
    /// # Errors
    /// Nobody may publish or subscribe with what the request shows.
    pub async fn admit(&self, call: Call<'_>, shown: Shown<'_>) -> Result<Admitted, Barred> {
        if looks_like_api_token(shown.secret) {
            return Ok(self.admit_program(call, shown).await?);
        }
        if is_ingest_key(shown.secret) {
            // Its messages would not get into the ingest's log.
            return Err(Barred::Client(Denied::NoScope));
        }
        let host = shown.host.rsplit_once(':').map_or(shown.host, |(host, _)| host);
        let server_name = match shown.broker {
            Some(broker) => self.host_name(&self.0.metadata.view(), call, broker),
            None => host.to_owned(),
        };
        let address = call.address.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        let request = AuthRequest {
            server_name: Some(server_name.into()),
            client_id: shown.client.to_owned(),
            user_name: None,
            password: Some(Bytes::copy_from_slice(shown.secret.as_bytes())),
            certificates: None,
            from: SocketAddr::new(address, 0),
        };
        self.0.messages.node().admit(request).await.map_err(Barred::Client)
    }

    async fn admit_program(&self, call: Call<'_>, shown: Shown<'_>) -> Result<Admitted, ApiError> {
        let (identity, state) = self.authenticate(&call, true).await?;
        permit_messages(identity.grant).inspect_err(|_| self.0.refused.count(Why::Forbidden))?;
        let scope = match call.account {
            Some(account) if !identity.scope.covers(account) => {
                return Err(ApiError::not_found(format!("there is no account {account}")));
            }
            Some(account) => Scope::Account(account),
            None => identity.scope,
        };
        let by_host = || self.broker_of_host(shown.host);
        let named = shown.broker.cloned().or_else(by_host).ok_or_else(|| {
            let domain = &self.0.endpoint.domain;
            ApiError::invalid(format!(
                "an API token does not say which broker is meant: use the broker's host name, BROKER.NAMESPACE.{domain}, or \
                 the path /client/v4/accounts/ACCOUNT/pubsub/namespaces/NAMESPACE/brokers/BROKER/..."
            ))
        })?;
        let (grant, unused) = (identity.grant, Trail::default());
        let caller = Caller::new(scope, grant, &state, &unused);
        let broker = caller.broker(&state, &named)?.1.id;
        let token = identity.token.ok_or_else(|| {
            ApiError::new(
                ApiErrorKind::Forbidden,
                "only an API token or a client's credential can publish and subscribe",
            )
        })?;
        self.0.messages.node().admit_program(broker, &token).ok_or_else(super::broker_gone)
    }

    /// The host name of a broker. If it does not exist, neither does the name.
    fn host_name(&self, state: &State, call: Call<'_>, broker: &BrokerRef) -> String {
        let covers = |namespace: &&std::sync::Arc<rookery_cluster::metadata::Namespace>| {
            call.account.is_none_or(|account| namespace.account == account)
        };
        let namespace = match &broker.namespace {
            Target::Id(id, _) => state.namespace(*id),
            Target::Name(_) => None,
        };
        let namespace = namespace.or_else(|| state.find_namespace(broker.namespace.text())).filter(covers);
        let namespace = namespace.map_or("", |namespace| namespace.name.as_str());
        let broker = match &broker.broker {
            Target::Id(id, text) => state.broker(*id).map_or(text.as_str(), |broker| broker.name.as_str()),
            Target::Name(name) => name,
        };
        format!("{broker}.{namespace}.{}", self.0.endpoint.domain)
    }

    /// The broker whose host name this is.
    fn broker_of_host(&self, host: &str) -> Option<BrokerRef> {
        let host = host.rsplit_once(':').map_or(host, |(host, _)| host).to_ascii_lowercase();
        let inside = host.strip_suffix(&self.0.endpoint.domain)?.strip_suffix('.')?;
        let (broker, namespace) = inside.split_once('.')?;
        BrokerRef::parse(namespace, broker).ok()
    }
}
