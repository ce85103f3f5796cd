//! Actions on accounts.

use rookery_cluster::metadata::{Account, CommandBody, State};

use super::{Caller, Service, misrouted};
use crate::api::action::Action;
use crate::api::error::ApiError;
use crate::api::page::Position;
use crate::api::reply::{AccountView, Reply};

impl Service {
    pub(super) async fn accounts(&self, caller: Caller<'_>, action: Action) -> Result<Reply, ApiError> {
        match action {
            Action::ListAccounts => {
                let state = caller.state;
                let covered = state.accounts().filter(|account| caller.scope.covers(account.id));
                let all = covered.map(|it| (Position { time: it.created_on.0, id: it.id.0, ..<_>::default() }, &**it));
                Ok(Reply::Accounts(caller.page.of(all)?.map(view)))
            }
            Action::UpdateAccount { account, max_namespaces } => {
                let id = |state: &State| caller.account(state, account);
                let command = |state: &State| {
                    Ok(CommandBody::UpdateAccount { id: id(state)?, name: None, max_namespaces: Some(max_namespaces) })
                };
                let (index, _) = self.write(caller, command).await?;
                let state = self.see(index).await?;
                let account = state.account(id(&state)?);
                Ok(Reply::Account(view(
                    account.ok_or_else(|| ApiError::not_found("the account was deleted meanwhile"))?,
                )))
            }
            other => Err(misrouted(&other)),
        }
    }
}

fn view(account: &Account) -> AccountView {
    let Account { id, name, max_namespaces, created_on, modified_on } = account.clone();
    AccountView { id, name, max_namespaces, created_on, modified_on }
}
