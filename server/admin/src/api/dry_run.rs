//! Runs actions on a private copy of the metadata, with all their checks and those of the state machine.
//!
//! No node confirms a change of the copy. So an action ends with `NotEverywhere` when it first waits for the nodes, before
//! it touches shards or destinations. An action that does not wait for them must ask [`Caller::is_dry_run`].

use std::sync::Arc;

use bytes::Bytes;
use rookery_base::consensus::{Applied, BoxFuture, Consensus, GroupStatus, ProposeError};
use rookery_base::ids::{GroupId, LogIndex, NodeId};
use rookery_base::quota::Permit;
use rookery_metadata::{Command, Metadata, Push, State, apply};
use tokio::sync::watch;

use super::authenticate::Identity;
use super::service::Shared;
use super::{Call, Caller, Catalog, Everywhere, Service, Tools};

impl Caller {
    /// The same caller at a service that has only a copy of [`Caller::state`].
    pub(crate) fn dry_run(&self) -> Self {
        let (state, view) = watch::channel(self.state.clone());
        let copy = Arc::new(Unreplicated(state));
        let metadata = Metadata::new(copy.clone(), view, self.clock.clone(), self.rng.clone());
        let tools = Tools { everywhere: copy, ..self.service().tools().clone() };
        let identity =
            Identity { token: self.token.clone(), key: None, person: None, scope: self.own_scope, grant: self.grant };
        let service = Service(Arc::new(Shared {
            dry_run: Some(identity),
            hashing: self.service().hashing().clone(),
            ..Shared::new(metadata, tools, Catalog::default())
        }));
        Self { call: Arc::new(Call { service, ..self.next_call() }), ..self.clone() }
    }

    pub(crate) fn is_dry_run(&self) -> bool {
        self.service().0.dry_run.is_some()
    }

    /// Waits until the caller's tenant may start another dry run.
    pub(crate) async fn dry_run_permit(&self) -> Permit {
        self.service().0.dry_runs.take(self.quota_holder(), 1).await
    }

    /// Notes that this dry run has skipped the check of a destination.
    pub(crate) fn defer_check(&self, push: &Push) {
        self.service().0.deferred_checks.lock().push(push.clone());
    }

    pub(crate) fn take_deferred_checks(&self) -> Vec<Push> {
        std::mem::take(&mut *self.service().0.deferred_checks.lock())
    }
}

/// Applies commands at once, in memory.
struct Unreplicated(watch::Sender<Arc<State>>);

impl Consensus for Unreplicated {
    fn propose(&self, _: GroupId, command: Bytes) -> BoxFuture<'_, Result<Applied, ProposeError>> {
        Box::pin(async move {
            let command = Command::decode(&command).map_err(|unknown| ProposeError::Stopped(unknown.0))?;
            let mut state = State::clone(&self.0.borrow());
            let index = LogIndex(state.applied().0 + 1);
            let outcome = apply(&mut state, index, &command).encode();
            self.0.send_replace(Arc::new(state));
            Ok(Applied { index, outcome })
        })
    }

    fn linearize(&self, _: GroupId) -> BoxFuture<'_, Result<LogIndex, ProposeError>> {
        Box::pin(std::future::ready(Ok(self.0.borrow().applied())))
    }

    fn confirm_leadership(&self, _: GroupId) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async { Err(ProposeError::Unavailable) })
    }

    fn status(&self, _: GroupId) -> GroupStatus {
        GroupStatus::default()
    }

    fn changed(&self, _: GroupId, _: GroupStatus) -> BoxFuture<'_, GroupStatus> {
        Box::pin(std::future::pending())
    }

    fn change_membership(&self, _: GroupId, _: Vec<NodeId>, _: Vec<NodeId>) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async { Err(ProposeError::Unavailable) })
    }

    fn transfer_leader(&self, _: GroupId, _: NodeId) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async { Err(ProposeError::Unavailable) })
    }
}

impl Everywhere for Unreplicated {
    fn everywhere(&self, _: LogIndex) -> BoxFuture<'_, Result<(), Vec<NodeId>>> {
        Box::pin(async { Err(Vec::new()) })
    }
}
