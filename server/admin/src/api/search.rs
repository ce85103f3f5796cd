//! What the searches of all lists share: their parameters, and the bound on how many run at once.

use rookery_base::blocking::run_blocking;
use rookery_base::ids::AccountId;
use rookery_base::quota::{Holder, Limits, Permit, Quota};
use rookery_base::text::Substring;
use rookery_metadata::Scope;

use super::rest::fields::{Field, Kind, query};
use super::{ApiError, ApiResult, Caller};

/// Maximum length of the text of a search, in bytes.
const MAX_TEXT_BYTES: usize = 1024;
/// Searches that run at once. Further ones wait, and the bounds of the API's ports limit their number.
const RUNNING: Limits = Limits { node: 8, namespace: 2, ..Limits::NONE };

pub const REVERSE: Field = query("reverse", Kind::Flag, "Reverses the order.");

pub(super) struct Searches(Quota);

impl Default for Searches {
    fn default() -> Self {
        Self(Quota::new(RUNNING))
    }
}

impl Caller {
    /// Waits until the caller's tenant may run another search.
    pub(crate) async fn search_permit(&self) -> Permit {
        self.service().0.searches.0.take(self.quota_holder(), 1).await
    }

    /// The caller's tenant. Tokens for the whole cluster count as one more account.
    pub(super) fn quota_holder(&self) -> Holder {
        let namespace = self.grant.namespace.and_then(|id| self.state.namespace(id));
        let holder = match (namespace, self.own_scope) {
            (Some(namespace), _) => Holder::namespace(namespace.account, namespace.id),
            (None, Scope::Account(account)) => Holder::account(account),
            (None, Scope::All) => Holder::account(AccountId::default()),
        };
        self.grant.broker.map_or(holder, |broker| holder.broker(broker))
    }

    /// Runs a long scan of [`Caller::state`]. That is a snapshot, so the scan holds no lock, and other tasks continue.
    pub(crate) async fn scan<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let _permit = self.search_permit().await;
        run_blocking(work)
    }
}

/// Parses the field `search`.
pub fn substring(search: &str) -> ApiResult<Substring> {
    if search.len() > MAX_TEXT_BYTES {
        return Err(ApiError::invalid(format!("search must have at most {MAX_TEXT_BYTES} bytes")));
    }
    Ok(Substring::new(search))
}
