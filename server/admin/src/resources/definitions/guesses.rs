//! Limits and records comparisons with stored secrets, because their result tells whether a guess was right.

use std::collections::BTreeMap;

use rookery_base::ids::AccountId;

use super::Model;
use super::resource::Place;
use crate::api::parse::BrokerRef;
use crate::api::{Access, ApiError, ApiErrorKind, ApiResult, Caller, GuessTarget};

/// Maximum number of resources that one audit record names.
const MAX_NAMED: usize = 20;

/// The comparisons of one call that have not matched.
pub struct Guesses {
    /// The real caller, also in a dry run.
    caller: Caller,
    unmatched: Vec<Guess>,
}

struct Guess {
    account: AccountId,
    broker: BrokerRef,
    target: GuessTarget,
}

impl Guesses {
    pub fn new(caller: Caller) -> Self {
        Self { caller, unmatched: Vec::new() }
    }

    /// Counts a comparison before it is made, so that a refusal says nothing about the secret.
    pub fn count(&mut self, model: &Model, at: Place<'_>) -> ApiResult<()> {
        // This role can export all secrets.
        if self.caller.administers_cluster() {
            return Ok(());
        }
        let (kind, path) = model.address(at.path);
        let path = path.into_iter().skip(2).collect();
        let target = GuessTarget { broker: at.broker()?.id, kind, path, is_dry_run: at.caller.is_dry_run() };
        let account = at.namespace()?.account;
        if self.caller.service().secret_guesses().turn(account, target.clone(), self.caller.clock.now()).is_none() {
            let why =
                "its secrets were compared with other values too often: wait a few minutes, or write {keep: true}";
            return Err(ApiError::new(ApiErrorKind::LimitReached, why));
        }
        self.unmatched.push(Guess { account, broker: at.broker_ref()?, target });
        Ok(())
    }

    /// Takes back the last [`Guesses::count`].
    pub fn forgive_last(&mut self) {
        if let Some(Guess { account, target, .. }) = self.unmatched.pop() {
            self.caller.service().secret_guesses().forgive(account, target);
        }
    }

    /// Writes an audit record for each broker. The caller must get no result if this fails.
    pub async fn record(&self) -> ApiResult<()> {
        let mut by_broker = BTreeMap::<_, Vec<&Guess>>::new();
        for guess in &self.unmatched {
            by_broker.entry(guess.target.broker).or_default().push(guess);
        }
        for guesses in by_broker.into_values() {
            let mut about = self.caller.about_broker(&guesses[0].broker).setting("number", Some(guesses.len()));
            for Guess { target, .. } in guesses.into_iter().take(MAX_NAMED) {
                about = about.with(format!("{} {}", target.kind, target.path.join("/")).trim_end());
            }
            let writer = self.caller.next_call().audited(Access::USER, "compare secrets", |_: &Caller| about).await?;
            writer.note_intent().await?;
        }
        Ok(())
    }
}
