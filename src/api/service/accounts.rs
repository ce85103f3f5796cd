//! Actions on accounts.

use rookery_cluster::ids::{AccountId, LogIndex};
use rookery_cluster::metadata::{Account, CommandBody, Created, List, Scope, State, Within};

use super::{Caller, Service, misrouted};
use crate::api::action::{AccountAction, Action};
use crate::api::error::{ApiError, ApiErrorKind};
use crate::api::reply::{AccountView, Reply};

/// Otherwise calls that name no account would begin to change the account of another tenant.
const FIRST: &str = "the cluster's first account cannot be deleted: it is used by calls that name no account";

impl Service {
    pub(super) async fn accounts(&self, caller: Caller<'_>, action: Action) -> Result<Reply, ApiError> {
        match action {
            Action::ListAccounts => {
                let state = caller.state;
                let within =
                    if let Scope::Account(own) = caller.scope { Within::Account(own) } else { Within::Cluster };
                let page = caller.page.of_list(state, (List::Accounts, within), |id| state.account(AccountId(id)))?;
                Ok(Reply::Accounts(page.map(|it| view(it))))
            }
            Action::Account(AccountAction::Create { name, max_namespaces }) => {
                let command = CommandBody::CreateAccount { id: AccountId(self.0.rng.u128()), name, max_namespaces };
                let (index, created) = self.write(caller, |_| Ok(command)).await?;
                // A retry gets the outcome of the first try, which had another ID.
                let Some(Created::Account(id)) = created else { return Ok(Reply::Done) };
                self.account_at(index, id).await
            }
            Action::Account(AccountAction::Delete(id)) => {
                let command = |state: &State| match caller.account(state, None)? == id {
                    true => Err(ApiError::new(ApiErrorKind::Precondition, FIRST)),
                    false => Ok(CommandBody::DeleteAccount { id }),
                };
                self.restrict(caller, command).await
            }
            Action::Account(AccountAction::Update { account, max_namespaces }) => {
                let id = |state: &State| caller.account(state, account);
                let command = |state: &State| {
                    Ok(CommandBody::UpdateAccount { id: id(state)?, name: None, max_namespaces: Some(max_namespaces) })
                };
                let (index, _) = self.write(caller, command).await?;
                self.account_at(index, id(caller.state)?).await
            }
            other => Err(misrouted(&other)),
        }
    }

    async fn account_at(&self, index: LogIndex, id: AccountId) -> Result<Reply, ApiError> {
        let account = self.see(index).await?.account(id).map(|account| view(account));
        account.map(Reply::Account).ok_or_else(|| ApiError::not_found("the account was deleted meanwhile"))
    }
}

fn view(account: &Account) -> AccountView {
    let Account { id, name, max_namespaces, created_on, modified_on } = account.clone();
    AccountView { id, name, max_namespaces, created_on, modified_on }
}
