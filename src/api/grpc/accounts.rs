//! `rookery.admin.v1.Accounts`.

use rookery_proto::admin::accounts_server::Accounts;
use rookery_proto::admin::{Account, ListAccountsReply, ListAccountsRequest, UpdateAccountRequest};
use tonic::{Request, Response, Status, async_trait};

use super::{GrpcApi, misplaced};
use crate::api::action::{Action, account};
use crate::api::error::ApiError;
use crate::api::limits::preset;
use crate::api::page::{Listed, Page};
use crate::api::reply::{AccountView, Reply};
use crate::api::time::rfc3339;

#[async_trait]
impl Accounts for GrpcApi {
    async fn list(&self, request: Request<ListAccountsRequest>) -> Result<Response<ListAccountsReply>, Status> {
        let (metadata, _, r) = request.into_parts();
        match self.run_list(&metadata, Page::after(&r.after, r.most), Ok(Action::ListAccounts)).await? {
            Reply::Accounts(Listed { rows, next, .. }) => {
                Ok(Response::new(ListAccountsReply { accounts: rows.into_iter().map(message).collect(), next }))
            }
            _ => Err(misplaced()),
        }
    }

    async fn update(&self, request: Request<UpdateAccountRequest>) -> Result<Response<Account>, Status> {
        let (metadata, _, r) = request.into_parts();
        let action = account(&r.account).and_then(|account| {
            let max_namespaces = match (preset(&r.preset)?, r.max_namespaces) {
                (Some(preset), None) => preset.max_namespaces(),
                (None, Some(most)) => most,
                _ => return Err(ApiError::invalid("give a preset or max_namespaces, one of them")),
            };
            Ok(Action::UpdateAccount { account, max_namespaces })
        });
        match self.run(&metadata, &r.request_id, action).await? {
            Reply::Account(view) => Ok(Response::new(message(view))),
            _ => Err(misplaced()),
        }
    }
}

fn message(view: AccountView) -> Account {
    Account {
        id: view.id.to_string(),
        name: view.name,
        max_namespaces: view.max_namespaces,
        created_on: rfc3339(view.created_on),
        modified_on: rfc3339(view.modified_on),
    }
}
