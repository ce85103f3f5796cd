//! `rookery.admin.v1.Accounts`.

use rookery_proto::admin::accounts_server::Accounts;
use rookery_proto::admin::{
    Account, CreateAccountRequest, DeleteAccountReply, DeleteAccountRequest, ListAccountsReply, ListAccountsRequest,
    UpdateAccountRequest,
};
use tonic::{Request, Response, Status, async_trait};

use super::{GrpcApi, misplaced};
use crate::api::action::{AccountAction, Action};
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
        let action = AccountAction::update(&r.account, &r.preset, r.max_namespaces);
        one(self.run(&metadata, &r.request_id, action.map(Action::Account)).await?)
    }

    async fn create(&self, request: Request<CreateAccountRequest>) -> Result<Response<Account>, Status> {
        let (metadata, _, r) = request.into_parts();
        let action = AccountAction::create(&r.name, &r.preset, r.max_namespaces);
        one(self.run(&metadata, &r.request_id, action.map(Action::Account)).await?)
    }

    async fn delete(&self, request: Request<DeleteAccountRequest>) -> Result<Response<DeleteAccountReply>, Status> {
        let (metadata, _, r) = request.into_parts();
        self.run(&metadata, &r.request_id, AccountAction::delete(&r.account).map(Action::Account)).await?;
        Ok(Response::new(DeleteAccountReply {}))
    }
}

fn one(reply: Reply) -> Result<Response<Account>, Status> {
    match reply {
        Reply::Account(view) => Ok(Response::new(message(view))),
        _ => Err(misplaced()),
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
