//! Actions on namespaces.

use rookery_cluster::ids::NamespaceId;
use rookery_cluster::metadata::{CommandBody, Created, List, Namespace, State, Within};

use super::{Caller, Service, misrouted};
use crate::api::action::Action;
use crate::api::error::ApiError;
use crate::api::page::Listed;
use crate::api::reply::{NamespaceView, Reply};

impl Service {
    pub(super) async fn namespaces(&self, caller: Caller<'_>, action: Action) -> Result<Reply, ApiError> {
        match action {
            Action::CreateNamespace { name, description, account, preset } => {
                let id = NamespaceId(self.0.rng.u128());
                let command = |state: &State| {
                    let (account, max_brokers) = (caller.account(state, account)?, preset.max_brokers());
                    Ok(CommandBody::CreateNamespace { id, account, name, description, max_brokers })
                };
                let (index, created) = self.write(caller, command).await?;
                // A retry gets the outcome of the first try, which had another ID.
                let Some(Created::Namespace(id)) = created else { return Ok(Reply::Done) };
                let state = self.see(index).await?;
                let namespace = state.namespace(id);
                let namespace = namespace.ok_or_else(|| ApiError::not_found("the namespace was deleted meanwhile"))?;
                Ok(Reply::Namespace(view(&state, namespace)))
            }
            Action::ListNamespaces { account } => {
                let state = caller.state;
                let within = match (account, caller.within()) {
                    (Some(asked), _) if !caller.scope.covers(asked) => return Ok(Reply::Namespaces(Listed::default())),
                    (Some(asked), Within::Cluster) => Within::Account(asked),
                    (_, own) => own,
                };
                let page =
                    caller.page.of_list(state, (List::Namespaces, within), |id| state.namespace(NamespaceId(id)))?;
                Ok(Reply::Namespaces(page.map(|it| view(state, it))))
            }
            Action::DescribeNamespace { namespace } => {
                Ok(Reply::Namespace(view(caller.state, caller.namespace(caller.state, &namespace)?)))
            }
            Action::DeleteNamespace { namespace } => {
                let id = |state: &State| Ok::<_, ApiError>(caller.namespace(state, &namespace)?.id);
                self.write(caller, |state| Ok(CommandBody::DeleteNamespace { id: id(state)? })).await?;
                Ok(Reply::Done)
            }
            other => Err(misrouted(&other)),
        }
    }
}

pub(super) fn view(state: &State, namespace: &Namespace) -> NamespaceView {
    NamespaceView {
        id: namespace.id,
        account: namespace.account,
        name: namespace.name.to_string(),
        description: namespace.description.clone(),
        created_on: namespace.created_on,
        modified_on: namespace.modified_on,
        former_names: state.former_names_of_namespace(namespace.id).map(ToString::to_string).collect(),
    }
}
