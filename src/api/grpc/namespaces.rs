//! `rookery.admin.v1.Namespaces`.

use rookery_proto::admin::namespaces_server::Namespaces;
use rookery_proto::admin::{
    CreateNamespaceRequest, DeleteNamespaceReply, DeleteNamespaceRequest, DescribeNamespaceRequest, FreeNameReply,
    FreeNamespaceNameRequest, ListNamespacesReply, ListNamespacesRequest, Namespace, RenameNamespaceRequest,
};
use tonic::{Request, Response, Status, async_trait};

use super::{GrpcApi, misplaced};
use crate::api::action::{Action, NamesAction, Target, account, new_name};
use crate::api::limits::preset;
use crate::api::page::{Listed, Page};
use crate::api::reply::{NamespaceView, Reply};
use crate::api::time::rfc3339;

#[async_trait]
impl Namespaces for GrpcApi {
    async fn create(&self, request: Request<CreateNamespaceRequest>) -> Result<Response<Namespace>, Status> {
        let (metadata, _, r) = request.into_parts();
        let action = new_name(&r.name).and_then(|name| {
            let (account, preset) = (account(&r.account)?, preset(&r.preset)?.unwrap_or_default());
            Ok(Action::CreateNamespace { name, description: r.description, account, preset })
        });
        one(self.run(&metadata, &r.request_id, action).await?)
    }

    async fn list(&self, request: Request<ListNamespacesRequest>) -> Result<Response<ListNamespacesReply>, Status> {
        let (metadata, _, r) = request.into_parts();
        let action = account(&r.account).map(|account| Action::ListNamespaces { account });
        match self.run_list(&metadata, Page::after(&r.after, r.most), action).await? {
            Reply::Namespaces(Listed { rows, next, .. }) => {
                Ok(Response::new(ListNamespacesReply { namespaces: rows.into_iter().map(message).collect(), next }))
            }
            _ => Err(misplaced()),
        }
    }

    async fn describe(&self, request: Request<DescribeNamespaceRequest>) -> Result<Response<Namespace>, Status> {
        let (metadata, _, r) = request.into_parts();
        let action = Target::parse("namespace", &r.namespace).map(|namespace| Action::DescribeNamespace { namespace });
        one(self.run(&metadata, "", action).await?)
    }

    async fn delete(&self, request: Request<DeleteNamespaceRequest>) -> Result<Response<DeleteNamespaceReply>, Status> {
        let (metadata, _, r) = request.into_parts();
        let action = Target::parse("namespace", &r.namespace).map(|namespace| Action::DeleteNamespace { namespace });
        self.run_if(&metadata, &r.request_id, &r.unchanged_since, action).await?;
        Ok(Response::new(DeleteNamespaceReply {}))
    }

    async fn rename(&self, request: Request<RenameNamespaceRequest>) -> Result<Response<Namespace>, Status> {
        let (metadata, _, r) = request.into_parts();
        let action = Target::parse("namespace", &r.namespace)
            .and_then(|namespace| Ok(NamesAction::RenameNamespace { namespace, name: new_name(&r.name)? }));
        one(self.run_if(&metadata, &r.request_id, &r.unchanged_since, action.map(Action::Names)).await?)
    }

    async fn free_name(&self, request: Request<FreeNamespaceNameRequest>) -> Result<Response<FreeNameReply>, Status> {
        let (metadata, _, r) = request.into_parts();
        let action = Target::parse("namespace", &r.namespace)
            .and_then(|namespace| Ok(NamesAction::FreeNamespaceName { namespace, name: new_name(&r.name)? }));
        self.run(&metadata, &r.request_id, action.map(Action::Names)).await?;
        Ok(Response::new(FreeNameReply {}))
    }
}

fn one(reply: Reply) -> Result<Response<Namespace>, Status> {
    match reply {
        Reply::Namespace(view) => Ok(Response::new(message(view))),
        _ => Err(misplaced()),
    }
}

fn message(view: NamespaceView) -> Namespace {
    Namespace {
        id: view.id.to_string(),
        account: view.account.to_string(),
        name: view.name,
        description: view.description,
        created_on: rfc3339(view.created_on),
        modified_on: rfc3339(view.modified_on),
        former_names: view.former_names,
    }
}
