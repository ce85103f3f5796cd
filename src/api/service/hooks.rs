//! Changes the rules of on-publish hooks.

use rookery_cluster::ids::{BrokerId, LogIndex};
use rookery_cluster::metadata::{CommandBody, HookRules, Level, RulesChange, State};

use super::request::derived;
use super::{Caller, Service};
use crate::api::error::{ApiError, ApiErrorKind};
use crate::api::hooks::HookChange;

/// Refuses rules that the cluster would refuse. To be asked before anything is written.
pub(super) fn check_hook(state: &State, change: &HookChange) -> Result<(), ApiError> {
    if change.is_empty() {
        return Ok(());
    }
    if state.level() < Level::HOOKS_AND_LOGINS {
        let why = "a hook can have rules only when every node of the cluster runs this release";
        return Err(ApiError::new(ApiErrorKind::Precondition, why));
    }
    Ok(change.clone().of(HookRules::default()).check()?)
}

impl Service {
    /// Changes the rules of a broker's hook, after the broker's settings were changed at `index`. The caller waits until
    /// every node follows them (P2).
    pub(super) async fn change_hook(
        &self,
        caller: Caller<'_>,
        id: BrokerId,
        change: HookChange,
        index: LogIndex,
    ) -> Result<LogIndex, ApiError> {
        if change.is_empty() {
            return Ok(index);
        }
        let rules = change.of(self.see(index).await?.hook_rules(id));
        let body = CommandBody::Rules(RulesChange::SetHookRules { broker: id, rules });
        // The request of the caller stands for the change of the settings.
        let request = caller.request.map(|request| derived(&[b"hook", &request.0.to_be_bytes()]));
        self.write_more(body, request).await
    }
}
