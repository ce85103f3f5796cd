//! Actions on the names of namespaces and brokers.

use rookery_cluster::metadata::{BrokerPatch, CommandBody, Level, Name, NameChange, State};

use super::{Caller, Service, broker_by_id};
use crate::api::action::NamesAction;
use crate::api::error::{ApiError, ApiErrorKind};
use crate::api::reply::Reply;

impl Service {
    pub(super) async fn names(&self, caller: Caller<'_>, action: NamesAction) -> Result<Reply, ApiError> {
        match action {
            NamesAction::RenameNamespace { namespace, name } => {
                let command = |state: &State| {
                    let id = caller.namespace(state, &namespace)?.id;
                    Ok(CommandBody::Names(NameChange::RenameNamespace { id, name }))
                };
                let (index, _) = self.write(caller, command).await?;
                // Clients may use the new host names at once, at any node.
                self.everywhere(index).await?;
                let state = self.see(index).await?;
                Ok(Reply::Namespace(super::namespaces::view(&state, caller.namespace(&state, &namespace)?)))
            }
            NamesAction::FreeNamespaceName { namespace, name } => {
                let command = |state: &State| {
                    let id = caller.namespace(state, &namespace)?.id;
                    Ok(CommandBody::Names(NameChange::FreeNamespaceName { id, name }))
                };
                self.restrict(caller, command).await
            }
            NamesAction::FreeBrokerName { broker, name } => {
                let command = |state: &State| {
                    let id = caller.broker(state, &broker)?.1.id;
                    Ok(CommandBody::Names(NameChange::FreeBrokerName { id, name }))
                };
                self.restrict(caller, command).await
            }
        }
    }
}

/// Adds a new name to a patch of the broker `id`.
///
/// # Errors
/// A node may run an earlier release, which does not know that the old name goes on working.
pub(super) fn rename(
    state: &State,
    id: rookery_cluster::ids::BrokerId,
    name: Option<Name>,
    patch: &mut BrokerPatch,
) -> Result<(), ApiError> {
    patch.name = name.filter(|name| broker_by_id(state, id).is_ok_and(|(_, broker)| broker.name != *name));
    if patch.name.is_some() && state.level() < Level::ACCESS_CONTROL {
        let why = "a broker can be renamed only when every node of the cluster runs this release";
        return Err(ApiError::new(ApiErrorKind::Precondition, why));
    }
    Ok(())
}
