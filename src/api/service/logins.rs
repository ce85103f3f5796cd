//! Actions on where the clients of a broker can log in besides the cluster.

use rookery_cluster::metadata::{CommandBody, LoginFrom, LoginRules, RulesChange, State};

use super::{Caller, Service, broker_gone};
use crate::api::action::BrokerRef;
use crate::api::error::ApiError;
use crate::api::logins::LoginView;
use crate::api::reply::Reply;
use crate::logins::fetch_keys;

/// Only new rules need a key: later, an issuer may withdraw all its keys.
const NO_KEY: &str = "the key set has no public key for EdDSA, ES256 or RS256 (with 2048 to 4096 bits)";

impl Service {
    pub(super) fn describe_login(&self, caller: Caller<'_>, broker: &BrokerRef) -> Result<Reply, ApiError> {
        let (_, broker) = caller.broker(caller.state, broker)?;
        Ok(Reply::Login(LoginView::of(caller.state, broker.id)))
    }

    /// Replaces the rules. Returns when every node respects them (P2).
    pub(super) async fn set_login(
        &self,
        caller: Caller<'_>,
        target: &BrokerRef,
        mut rules: Option<LoginRules>,
    ) -> Result<Reply, ApiError> {
        caller.broker(caller.state, target)?;
        if let Some(rules) = &mut rules {
            self.complete(rules).await?;
        }
        let command = |state: &State| {
            let broker = caller.broker(state, target)?.1.id;
            Ok(CommandBody::Rules(RulesChange::SetLogin { broker, rules }))
        };
        let (index, _) = self.write(caller, command).await?;
        self.everywhere(index).await?;
        let state = self.see(index).await?;
        let (_, broker) = caller.broker(&state, target).map_err(|_| broker_gone())?;
        Ok(Reply::Login(LoginView::of(&state, broker.id)))
    }

    /// Checks the URL, and fetches the keys if they are there. So whoever sets a wrong URL or an unusable key set
    /// learns it at once.
    async fn complete(&self, rules: &mut LoginRules) -> Result<(), ApiError> {
        match &mut rules.from {
            LoginFrom::Url(url) => {
                self.0.outbound.check(url).map_err(|error| ApiError::invalid(format!("url: {error}")))
            }
            LoginFrom::Tokens(rules) => {
                if let Some(url) = &rules.url {
                    let fetched = fetch_keys(&self.0.outbound, url).await;
                    rules.keys = fetched.map_err(|why| ApiError::invalid(format!("keys_url: {why}")))?;
                }
                if rules.keys.is_empty() {
                    let field = if rules.url.is_some() { "keys_url" } else { "keys" };
                    return Err(ApiError::invalid(format!("{field}: {NO_KEY}")));
                }
                Ok(())
            }
        }
    }
}
