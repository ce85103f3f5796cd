//! Finds out with whose rights a request publishes or subscribes: those of a client's credential, or of an API token, which
//! covers all topics of its brokers.

use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use rookery_base::ids::AccountId;
use rookery_broker::core::{Admitted, AuthRequest};
use rookery_edge::auth::{Denied, is_ingest_key, looks_like_api_token};
use rookery_metadata::State;

use crate::api::parse::{self, BrokerRef};
use crate::api::rest::Routed;
use crate::api::rest::codes::{CREDENTIAL, Failure, NO_TOKEN, UNAVAILABLE};
use crate::api::rest::given::Given;
use crate::api::{Access, ApiError, ApiResult, Call, Service};

/// The rights of a request.
pub async fn admit(request: &Routed, given: &Given, from: SocketAddr) -> Result<Admitted, Failure> {
    let basic = request.header("authorization").and_then(basic);
    let (client, secret) = match &basic {
        Some((client, secret)) => (client.as_str(), secret.as_str()),
        None => ("", request.bearer().unwrap_or_else(|| given.text("access_token"))),
    };
    if secret.is_empty() {
        let message =
            "no credential: send an API token, or the token or password of a client, as `authorization: Bearer ...`";
        return Err(Failure::new(NO_TOKEN, message));
    }
    let part = |name| request.part(name).map(|text| percent_decode_str(text).decode_utf8_lossy());
    let account = parse::account(&part("account").unwrap_or_default())?;
    let broker = part("namespace").zip(part("broker")).map(|(of, name)| BrokerRef::parse(&of, &name)).transpose()?;
    let host = request.parts.uri.host().or_else(|| request.header("host")).unwrap_or_default();
    let host = host.rsplit_once(':').map_or(host, |(host, _)| host);
    if looks_like_api_token(secret) {
        let mut call = request.call(secret);
        call.account = account;
        return Ok(admit_program(call, broker, host).await?);
    }
    if is_ingest_key(secret) {
        // Its messages would not get into the ingest's log.
        return Err(refusal(Denied::NoScope));
    }
    let server_name = broker.map_or_else(|| host.to_owned(), |broker| host_name(&request.service, account, &broker));
    let asked = AuthRequest {
        server_name: Some(server_name.into()),
        client_id: client.to_owned(),
        user_name: None,
        password: Some(Bytes::copy_from_slice(secret.as_bytes())),
        certificates: None,
        proxy_certified: None,
        is_http: true,
        is_default: false,
        presence: None,
        from,
    };
    request.service.tools().messages.node().admit(asked).await.map_err(refusal)
}

async fn admit_program(call: Call, named: Option<BrokerRef>, host: &str) -> ApiResult<Admitted> {
    let caller = call.read(Access::MESSAGES).await?;
    let domain = &caller.endpoint.domain;
    let named = named.or_else(|| broker_of_host(&caller.state, host, domain)).ok_or_else(|| {
        ApiError::invalid(format!(
            "an API token does not say which broker is meant: use the broker's host name, BROKER.NAMESPACE.{domain}, or the \
             path /client/v4/accounts/ACCOUNT/pubsub/namespaces/NAMESPACE/brokers/BROKER/..."
        ))
    })?;
    caller.as_client(&named)
}

fn refusal(denied: Denied) -> Failure {
    if denied == Denied::Behind {
        return Failure::new(UNAVAILABLE, denied.to_string());
    }
    // Only administrators learn the reason, as for clients that connect.
    Failure::new(CREDENTIAL, "the credential is not valid, or belongs to another broker or client ID")
}

/// The host name of a broker. If it does not exist, neither does the name.
fn host_name(service: &Service, account: Option<AccountId>, target: &BrokerRef) -> String {
    let state = service.view();
    let namespace = target.namespace.find(&state).filter(|it| account.is_none_or(|account| it.account == account));
    let broker = target.broker.id().and_then(|id| state.broker(id)).map_or(target.broker.text(), |it| it.name.as_str());
    format!("{broker}.{}.{}", namespace.map_or("", |it| it.name.as_str()), service.tools().endpoint.domain)
}

/// The broker whose host name this is.
fn broker_of_host(state: &State, host: &str, domain: &str) -> Option<BrokerRef> {
    let host = host.to_ascii_lowercase();
    if let Some(broker) = state.broker_of_domain(host.trim_end_matches('.')) {
        return BrokerRef::parse(&broker.namespace.to_string(), &broker.id.to_string()).ok();
    }
    let (broker, namespace) = host.strip_suffix(domain)?.strip_suffix('.')?.split_once('.')?;
    BrokerRef::parse(namespace, broker).ok()
}

/// The client ID and the credential in `Basic ...`. Client IDs may have colons, as hardware addresses do. Credentials
/// have none.
fn basic(header: &str) -> Option<(String, String)> {
    let (scheme, encoded) = header.trim().split_once(' ')?;
    let both = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let both = String::from_utf8(both).ok()?;
    let (client, secret) = both.rsplit_once(':')?;
    Some((client.to_owned(), secret.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_and_a_password() {
        let of = |header: &str| basic(header).map(|(client, secret)| format!("{client}|{secret}"));
        assert_eq!(of("Basic dGlsbDpwdw==").as_deref(), Some("till|pw"));
        assert_eq!(of("Basic MGE6MWI6cHc=").as_deref(), Some("0a:1b|pw"));
        assert_eq!((of("Bearer dGlsbDpwdw=="), of("basic x")), (None, None));
    }
}
