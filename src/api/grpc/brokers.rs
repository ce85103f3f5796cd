//! `rookery.admin.v1.Brokers`.

use rookery_proto::admin::brokers_server::Brokers;
use rookery_proto::admin::{
    Broker, CreateBrokerRequest, Credential, DeleteBrokerReply, DeleteBrokerRequest, DeleteCredentialsReply,
    DeleteCredentialsRequest, DescribeBrokerRequest, FreeBrokerNameRequest, FreeNameReply, IssueReply, IssueRequest,
    ListBrokersReply, ListBrokersRequest, ListCredentialsReply, ListCredentialsRequest, PublicKeysReply,
    PublicKeysRequest, Revocation, RevokeReply, RevokeRequest, ShowRevocationsReply, ShowRevocationsRequest,
    UnrevokeReply, UnrevokeRequest, UpdateBrokerRequest,
};
use tonic::{Request, Response, Status, async_trait};

use super::{GrpcApi, keys, misplaced, stored};
use crate::api::action::{Action, BrokerRef, NamesAction, Target, clients, issue, jtis, lifetime, new_name};
use crate::api::client_auth::auth_change;
use crate::api::error::ApiError;
use crate::api::filters::topic_acl;
use crate::api::hooks::hook_change;
use crate::api::limits::{limits, preset};
use crate::api::page::{Listed, Page};
use crate::api::reply::{BrokerView, Reply};
use crate::api::time::rfc3339;
use crate::auth::Order;

#[async_trait]
impl Brokers for GrpcApi {
    async fn create(&self, request: Request<CreateBrokerRequest>) -> Result<Response<Broker>, Status> {
        let (metadata, _, r) = request.into_parts();
        let action = Target::parse("namespace", &r.namespace).and_then(|namespace| {
            let (name, expiration) = (new_name(&r.name)?, lifetime(r.expiration)?);
            let (preset, limits) = (preset(&r.preset)?.unwrap_or_default(), limits(&r.limits)?);
            let (description, on_publish) = (r.description, Some(r.on_publish_url));
            let auth = auth_change(&r.auth_type, &r.client_id_from, &r.client_ca)?;
            let hook = hook_change(r.on_publish_topics, &r.on_publish_failure)?;
            Ok(Action::CreateBroker {
                namespace,
                name,
                description,
                expiration,
                on_publish,
                preset,
                limits,
                auth,
                hook,
            })
        });
        one(self.run(&metadata, &r.request_id, action).await?)
    }

    async fn update(&self, request: Request<UpdateBrokerRequest>) -> Result<Response<Broker>, Status> {
        let (metadata, _, r) = request.into_parts();
        let action = BrokerRef::parse(&r.namespace, &r.broker).and_then(|broker| {
            let expiration = lifetime(r.expiration)?;
            let (preset, limits) = (preset(&r.preset)?, limits(&r.limits)?);
            let (description, on_publish) = (r.description, r.on_publish_url);
            let auth = auth_change(&r.auth_type, &r.client_id_from, &r.client_ca)?;
            let name = r.name.map(|name| new_name(&name)).transpose()?;
            let hook = hook_change(r.on_publish_topics, &r.on_publish_failure)?;
            Ok(Action::UpdateBroker { broker, description, expiration, on_publish, preset, limits, auth, name, hook })
        });
        one(self.run_if(&metadata, &r.request_id, &r.unchanged_since, action).await?)
    }

    async fn list(&self, request: Request<ListBrokersRequest>) -> Result<Response<ListBrokersReply>, Status> {
        let (metadata, _, r) = request.into_parts();
        let action = Target::parse("namespace", &r.namespace).map(|namespace| Action::ListBrokers { namespace });
        match self.run_list(&metadata, Page::after(&r.after, r.most), action).await? {
            Reply::Brokers(Listed { rows, next, .. }) => {
                Ok(Response::new(ListBrokersReply { brokers: rows.into_iter().map(message).collect(), next }))
            }
            _ => Err(misplaced()),
        }
    }

    async fn describe(&self, request: Request<DescribeBrokerRequest>) -> Result<Response<Broker>, Status> {
        let (metadata, _, r) = request.into_parts();
        let action = BrokerRef::parse(&r.namespace, &r.broker).map(|broker| Action::DescribeBroker { broker });
        one(self.run(&metadata, "", action).await?)
    }

    async fn delete(&self, request: Request<DeleteBrokerRequest>) -> Result<Response<DeleteBrokerReply>, Status> {
        let (metadata, _, r) = request.into_parts();
        let action = BrokerRef::parse(&r.namespace, &r.broker).map(|broker| Action::DeleteBroker { broker });
        self.run_if(&metadata, &r.request_id, &r.unchanged_since, action).await?;
        Ok(Response::new(DeleteBrokerReply {}))
    }

    async fn issue(&self, request: Request<IssueRequest>) -> Result<Response<IssueReply>, Status> {
        let (metadata, _, r) = request.into_parts();
        let request = r.request_id.clone();
        let Reply::Issued(list) = self.run(&metadata, &request, issue_action(r)).await? else {
            return Err(misplaced());
        };
        let credentials = list.into_iter().map(|c| Credential {
            client_id: c.client_id,
            token: c.token,
            jti: c.jti,
            expires_on: c.expires.map(rfc3339),
        });
        Ok(Response::new(IssueReply { credentials: credentials.collect() }))
    }

    async fn revoke(&self, request: Request<RevokeRequest>) -> Result<Response<RevokeReply>, Status> {
        let (metadata, _, r) = request.into_parts();
        let action = BrokerRef::parse(&r.namespace, &r.broker)
            .and_then(|broker| Ok(Action::Revoke { broker, jtis: jtis(r.jtis)? }));
        match self.run(&metadata, &r.request_id, action).await? {
            Reply::Revoked { clients, older } => {
                Ok(Response::new(RevokeReply { client_ids: clients, older_ids: older }))
            }
            _ => Err(misplaced()),
        }
    }

    async fn unrevoke(&self, request: Request<UnrevokeRequest>) -> Result<Response<UnrevokeReply>, Status> {
        let (metadata, _, r) = request.into_parts();
        let action = BrokerRef::parse(&r.namespace, &r.broker)
            .and_then(|broker| Ok(Action::Unrevoke { broker, jtis: jtis(r.jtis)? }));
        let Reply::Unrevoked(not_revoked) = self.run(&metadata, &r.request_id, action).await? else {
            return Err(misplaced());
        };
        Ok(Response::new(UnrevokeReply { not_revoked }))
    }

    async fn show_revocations(
        &self,
        request: Request<ShowRevocationsRequest>,
    ) -> Result<Response<ShowRevocationsReply>, Status> {
        let (metadata, _, r) = request.into_parts();
        let action = BrokerRef::parse(&r.namespace, &r.broker).map(|broker| Action::ShowRevocations { broker });
        let reply = self.run_list(&metadata, Page::after(&r.after, r.most), action).await?;
        let Reply::Revocations(Listed { rows, next, .. }) = reply else { return Err(misplaced()) };
        let revocations = rows.into_iter().map(|r| Revocation {
            jti: r.jti,
            revoked_on: rfc3339(r.revoked_on),
            client_id: r.client_id.unwrap_or_default(),
        });
        Ok(Response::new(ShowRevocationsReply { revocations: revocations.collect(), next }))
    }

    async fn public_keys(&self, request: Request<PublicKeysRequest>) -> Result<Response<PublicKeysReply>, Status> {
        let (metadata, _, r) = request.into_parts();
        let action = BrokerRef::parse(&r.namespace, &r.broker).map(|broker| Action::PublicKeys { broker });
        keys::set(self.run(&metadata, "", action).await?)
    }

    async fn free_name(&self, request: Request<FreeBrokerNameRequest>) -> Result<Response<FreeNameReply>, Status> {
        let (metadata, _, r) = request.into_parts();
        let action = BrokerRef::parse(&r.namespace, &r.broker)
            .and_then(|broker| Ok(NamesAction::FreeBrokerName { broker, name: new_name(&r.name)? }));
        self.run(&metadata, &r.request_id, action.map(Action::Names)).await?;
        Ok(Response::new(FreeNameReply {}))
    }

    async fn list_credentials(
        &self,
        request: Request<ListCredentialsRequest>,
    ) -> Result<Response<ListCredentialsReply>, Status> {
        stored::list(self, request).await
    }

    async fn delete_credentials(
        &self,
        request: Request<DeleteCredentialsRequest>,
    ) -> Result<Response<DeleteCredentialsReply>, Status> {
        stored::delete(self, request).await
    }
}

fn issue_action(r: IssueRequest) -> Result<Action, ApiError> {
    let order = Order {
        clients: clients(r.number, r.client_ids)?,
        acl: topic_acl(r.topic_acl, r.publish, r.subscribe)?,
        lifetime: lifetime(r.expiration)?,
    };
    issue(&r.r#type, &r.csr, BrokerRef::parse(&r.namespace, &r.broker)?, order)
}

fn one(reply: Reply) -> Result<Response<Broker>, Status> {
    match reply {
        Reply::Broker(view) => Ok(Response::new(message(view))),
        _ => Err(misplaced()),
    }
}

fn message(view: BrokerView) -> Broker {
    Broker {
        id: view.id.to_string(),
        name: view.name,
        description: view.description,
        auth_type: view.auth_type.to_owned(),
        client_id_from: view.client_id_from.to_owned(),
        client_ca: view.client_ca.unwrap_or_default(),
        created_on: rfc3339(view.created_on),
        modified_on: rfc3339(view.modified_on),
        expiration: view.expiration.and_then(|seconds| i64::try_from(seconds).ok()),
        endpoint: view.endpoint,
        namespace: view.namespace,
        preset: view.preset.to_owned(),
        on_publish_url: view.on_publish.unwrap_or_default(),
        former_names: view.former_names,
        limits: view.limits.into_iter().map(|(key, text)| (key.to_owned(), text)).collect(),
        keys: view.keys.into_iter().map(keys::message).collect(),
        on_publish_topics: view.on_publish_topics,
        on_publish_failure: view.on_publish_failure.to_owned(),
    }
}
