//! Actions on where the clients of a broker can log in besides the cluster.

use rookery_edge::auth::{algorithm_name, login_keys};
use rookery_edge::logins::fetch::fetch_keys;
use rookery_metadata::{CommandBody, LoginFrom, LoginRules, RulesChange, TokenRules};
use rookery_proto::admin;

use crate::api::filters::check_rights;
use crate::api::headers::{header_names, headers_change};
use crate::api::parse::BrokerRef;
use crate::api::{Access, ApiError, ApiResult, Call, Caller, broker_gone};

/// The claim that is the client ID, unless the caller names another one.
pub(crate) const CLIENT_CLAIM: &str = "sub";
/// The claim with the topics, unless the caller names another one. Rookery's own tokens have it too.
pub(crate) const TOPICS_CLAIM: &str = "topicAcl";
/// Only new rules need a key: later, an issuer may withdraw all its keys.
const NO_KEY: &str =
    "the key set has no public key for EdDSA, ES256, ES384, RS256 or PS256 (RSA with 2048 to 4096 bits)";

pub async fn describe(call: Call, r: admin::DescribeLoginRequest) -> ApiResult<admin::Login> {
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    message(&call.read(Access::VIEWER).await?, &target)
}

pub async fn set(call: Call, r: admin::SetLoginRequest) -> ApiResult<admin::Login> {
    let (target, request_id) = (BrokerRef::parse(&r.namespace, &r.broker)?, r.request_id.clone());
    let headers = r.headers.clone();
    if !headers.is_empty() && r.url.trim().is_empty() {
        return Err(ApiError::invalid("headers are for an authentication server, so they need url"));
    }
    replace(call, &target, Some(login_rules(r)?), &headers, &request_id).await
}

pub async fn remove(call: Call, r: admin::RemoveLoginRequest) -> ApiResult<admin::Login> {
    replace(call, &BrokerRef::parse(&r.namespace, &r.broker)?, None, &[], &r.request_id).await
}

/// Returns when every node respects the new rules (P2).
async fn replace(
    call: Call,
    target: &BrokerRef,
    mut rules: Option<LoginRules>,
    headers: &[String],
    id: &str,
) -> ApiResult<admin::Login> {
    let details = match rules.as_ref().map(|rules| &rules.from) {
        None => "off",
        Some(LoginFrom::Url(_)) => "login server",
        Some(LoginFrom::Tokens(_)) => "key set",
    };
    let caller = call.change(Access::USER, "set login", id, |it| it.about_broker(target).with(details)).await?;
    let broker = caller.broker(target)?.id;
    if let Some(rules) = &mut rules {
        rules.headers = headers_change(&caller, broker, headers)?.flatten();
        complete(&caller, rules).await?;
    }
    let now = caller.apply(|| Ok(CommandBody::Rules(RulesChange::SetLogin { broker, rules }))).await?;
    message(&now, target).map_err(|_| broker_gone())
}

/// Checks the URL, and fetches the keys if they are there. So whoever sets a wrong URL or an unusable key set learns it at
/// once.
async fn complete(caller: &Caller, rules: &mut LoginRules) -> ApiResult<()> {
    let rules = match &mut rules.from {
        LoginFrom::Url(url) => return caller.check_url("url", url),
        LoginFrom::Tokens(rules) => rules,
    };
    if let Some(url) = &rules.url {
        let fetched = fetch_keys(&caller.outbound, url).await;
        rules.keys = fetched.map_err(|why| ApiError::invalid(format!("keys_url: {why}")))?;
    }
    if rules.keys.is_empty() {
        return Err(ApiError::invalid(NO_KEY).in_field(if rules.url.is_some() { "keys_url" } else { "keys" }));
    }
    Ok(())
}

/// Parses the rules of a login. Those with a `keys_url` have no keys yet.
fn login_rules(r: admin::SetLoginRequest) -> ApiResult<LoginRules> {
    let admin::SetLoginRequest {
        url,
        keys_url,
        keys,
        issuer,
        audience,
        client_id_claim,
        other_issuers,
        topics_claim,
        publish,
        subscribe,
        any_client_id,
        ..
    } = r;
    let [url, keys_url, keys] = [url, keys_url, keys].map(|text| text.trim().to_owned());
    if [&url, &keys_url, &keys].iter().filter(|text| !text.is_empty()).count() != 1 {
        return Err(ApiError::invalid("give one of url, keys_url and keys"));
    }
    if other_issuers.iter().any(|other| other.is_empty() || issuer.is_empty()) {
        return Err(ApiError::invalid("with other_issuers, neither issuer nor one of them may be empty"));
    }
    if any_client_id && client_id_claim.as_deref() == Some("") {
        return Err(ApiError::invalid("with any_client_id, client_id_claim names the client, so it cannot be empty"));
    }
    let has_claims = publish.iter().chain(&subscribe).any(|filter| filter.contains("${claim."));
    let about_tokens =
        has_claims || client_id_claim.is_some() || [&issuer, &audience, &topics_claim].iter().any(|it| !it.is_empty());
    let from = if !url.is_empty() {
        if about_tokens {
            return Err(ApiError::invalid("issuer, audience and claims are about tokens, so they do not go with url"));
        }
        LoginFrom::Url(url)
    } else {
        LoginFrom::Tokens(TokenRules {
            keys: match keys.as_str() {
                "" => Vec::new(),
                set => login_keys(set).map_err(|why| ApiError::invalid(format!("keys: {why}")))?,
            },
            url: Some(keys_url).filter(|url| !url.is_empty()),
            issuer,
            audience,
            other_issuers,
            client_claim: client_id_claim.unwrap_or_else(|| CLIENT_CLAIM.to_owned()),
            topics_claim: if topics_claim.is_empty() { TOPICS_CLAIM.to_owned() } else { topics_claim },
        })
    };
    check_rights(&publish, &subscribe)?;
    let all = || vec!["#".to_owned()];
    let (publish, subscribe) =
        if publish.is_empty() && subscribe.is_empty() { (all(), all()) } else { (publish, subscribe) };
    Ok(LoginRules { from, publish, subscribe, any_client_id, headers: None })
}

/// All is empty if the broker's clients can log in nowhere else.
pub(crate) fn message(caller: &Caller, target: &BrokerRef) -> ApiResult<admin::Login> {
    let Some(login) = caller.state.login(caller.broker(target)?.id) else { return Ok(admin::Login::default()) };
    let LoginRules { from, publish, subscribe, any_client_id, headers } = login.rules.clone();
    let topics = admin::Login { publish, subscribe, any_client_id, ..<_>::default() };
    let name = |text: String| if text.contains("://") { caller.shown_url(&text) } else { text };
    Ok(match from {
        LoginFrom::Url(url) => {
            admin::Login { url: caller.shown_url(&url), headers: header_names(headers.as_ref()), ..topics }
        }
        LoginFrom::Tokens(TokenRules { url, keys, issuer, audience, client_claim, topics_claim, other_issuers }) => {
            admin::Login {
                keys_url: caller.shown_url(&url.unwrap_or_default()),
                keys: keys.iter().map(|key| format!("{} {}", algorithm_name(key.algorithm), key.id)).collect(),
                issuer: name(issuer),
                other_issuers: other_issuers.into_iter().map(name).collect(),
                audience: name(audience),
                client_id_claim: client_claim,
                topics_claim,
                ..topics
            }
        }
    })
}
