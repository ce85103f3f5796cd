//! Where the clients of a broker can log in besides the cluster, as callers see and change it.

use rookery_cluster::metadata::{LoginFrom, LoginRules, State, TokenRules};

use super::error::ApiError;
use super::filters::check_rights;
use crate::auth::{algorithm_name, login_keys};
use crate::outbound::without_secrets;

/// The claim that is the client ID, unless the caller names another one.
const CLIENT_CLAIM: &str = "sub";
/// The claim with the topics, unless the caller names another one. Rookery's own tokens have it too.
const TOPICS_CLAIM: &str = "topicAcl";

/// What callers write. Empty texts and lists stand for nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoginFields {
    pub url: String,
    pub keys_url: String,
    pub keys: String,
    pub issuer: String,
    pub audience: String,
    pub client_id_claim: Option<String>,
    pub topics_claim: String,
    pub publish: Vec<String>,
    pub subscribe: Vec<String>,
}

/// Parses the rules of a login. Those with a `keys_url` have no keys yet.
pub(super) fn login_rules(fields: LoginFields) -> Result<LoginRules, ApiError> {
    let LoginFields { url, keys_url, keys, issuer, audience, client_id_claim, topics_claim, publish, subscribe } =
        fields;
    let [url, keys_url, keys] = [url, keys_url, keys].map(|text| text.trim().to_owned());
    if [&url, &keys_url, &keys].iter().filter(|text| !text.is_empty()).count() != 1 {
        return Err(ApiError::invalid("give one of url, keys_url and keys"));
    }
    let about_tokens = client_id_claim.is_some() || [&issuer, &audience, &topics_claim].iter().any(|it| !it.is_empty());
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
            client_claim: client_id_claim.unwrap_or_else(|| CLIENT_CLAIM.to_owned()),
            topics_claim: if topics_claim.is_empty() { TOPICS_CLAIM.to_owned() } else { topics_claim },
        })
    };
    check_rights(&publish, &subscribe)?;
    let all = || vec!["#".to_owned()];
    let (publish, subscribe) =
        if publish.is_empty() && subscribe.is_empty() { (all(), all()) } else { (publish, subscribe) };
    Ok(LoginRules { from, publish, subscribe })
}

/// The rules of a broker. All is empty if its clients can log in nowhere else.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoginView {
    pub url: String,
    pub keys_url: String,
    /// The algorithm and the ID of each key.
    pub keys: Vec<String>,
    pub issuer: String,
    pub audience: String,
    pub client_id_claim: String,
    pub topics_claim: String,
    pub publish: Vec<String>,
    pub subscribe: Vec<String>,
}

impl LoginView {
    /// The rules of `broker`.
    pub(super) fn of(state: &State, broker: rookery_cluster::ids::BrokerId) -> Self {
        let Some(login) = state.login(broker) else { return Self::default() };
        let LoginRules { from, publish, subscribe } = login.rules.clone();
        let view = Self { publish, subscribe, ..Self::default() };
        match from {
            LoginFrom::Url(url) => Self { url, ..view },
            LoginFrom::Tokens(TokenRules { url, keys, issuer, audience, client_claim, topics_claim }) => Self {
                keys_url: url.unwrap_or_default(),
                keys: keys.iter().map(|key| format!("{} {}", algorithm_name(key.algorithm), key.id)).collect(),
                issuer,
                audience,
                client_id_claim: client_claim,
                topics_claim,
                ..view
            },
        }
    }

    /// Without what may be secret in the URLs.
    pub(super) fn hide(&mut self) {
        for url in [&mut self.url, &mut self.keys_url] {
            if !url.is_empty() {
                *url = without_secrets(url);
            }
        }
        for name in [&mut self.issuer, &mut self.audience].into_iter().filter(|name| name.contains("://")) {
            *name = without_secrets(name);
        }
    }
}
