//! `rookery.admin.v1.PushSubscriptions`.

use rookery_cluster::metadata::Name;
use rookery_proto::admin::push_subscriptions_server::PushSubscriptions;
use rookery_proto::admin::{
    CreatePushSubscriptionRequest, DeletePushSubscriptionResponse, ListPushSubscriptionsRequest,
    ListPushSubscriptionsResponse, PushSubscription, PushSubscriptionRequest, UpdatePushSubscriptionRequest,
};
use tonic::{Request, Response, Status, async_trait};

use super::{GrpcApi, misplaced};
use crate::api::action::{Action, BrokerRef, PushAction, TargetFields};
use crate::api::page::{Listed, Page};
use crate::api::reply::{PushView, Reply};
use crate::api::time::rfc3339;

type One = Result<Response<PushSubscription>, Status>;

#[async_trait]
impl PushSubscriptions for GrpcApi {
    async fn create(&self, request: Request<CreatePushSubscriptionRequest>) -> One {
        let (metadata, _, r) = request.into_parts();
        let fields =
            TargetFields { url: Some(r.url), dead_letter_topic: Some(r.dead_letter_topic), attempts: r.attempts };
        let action = BrokerRef::parse(&r.namespace, &r.broker)
            .and_then(|broker| PushAction::named(broker, &r.name, |name| PushAction::create(name, r.filter, fields)));
        one(self.run(&metadata, &r.request_id, action).await?)
    }

    async fn list(
        &self,
        request: Request<ListPushSubscriptionsRequest>,
    ) -> Result<Response<ListPushSubscriptionsResponse>, Status> {
        let (metadata, _, r) = request.into_parts();
        let action = BrokerRef::parse(&r.namespace, &r.broker).map(|broker| Action::Push(PushAction::List, broker));
        let reply = self.run_list(&metadata, Page::after(&r.after, r.most), action).await?;
        let Reply::Pushes(Listed { rows, next, .. }) = reply else { return Err(misplaced()) };
        Ok(Response::new(ListPushSubscriptionsResponse {
            subscriptions: rows.into_iter().map(message).collect(),
            next,
        }))
    }

    async fn describe(&self, request: Request<PushSubscriptionRequest>) -> One {
        one(self.run_on_push(request, PushAction::Describe).await?)
    }

    async fn update(&self, request: Request<UpdatePushSubscriptionRequest>) -> One {
        let (metadata, _, r) = request.into_parts();
        let patch = TargetFields { url: r.url, dead_letter_topic: r.dead_letter_topic, attempts: r.attempts }.into();
        let action = BrokerRef::parse(&r.namespace, &r.broker)
            .and_then(|broker| PushAction::named(broker, &r.name, |name| PushAction::Update(name, patch)));
        one(self.run(&metadata, &r.request_id, action).await?)
    }

    async fn pause(&self, request: Request<PushSubscriptionRequest>) -> One {
        one(self.run_on_push(request, PushAction::Pause).await?)
    }

    async fn resume(&self, request: Request<PushSubscriptionRequest>) -> One {
        one(self.run_on_push(request, PushAction::Resume).await?)
    }

    async fn delete(
        &self,
        request: Request<PushSubscriptionRequest>,
    ) -> Result<Response<DeletePushSubscriptionResponse>, Status> {
        self.run_on_push(request, PushAction::Delete).await?;
        Ok(Response::new(DeletePushSubscriptionResponse {}))
    }
}

impl GrpcApi {
    async fn run_on_push(
        &self,
        request: Request<PushSubscriptionRequest>,
        make: fn(Name) -> PushAction,
    ) -> Result<Reply, Status> {
        let (metadata, _, r) = request.into_parts();
        let action =
            BrokerRef::parse(&r.namespace, &r.broker).and_then(|broker| PushAction::named(broker, &r.name, make));
        self.run(&metadata, &r.request_id, action).await
    }
}

fn one(reply: Reply) -> One {
    let Reply::Push(view) = reply else { return Err(misplaced()) };
    Ok(Response::new(message(*view)))
}

fn message(view: PushView) -> PushSubscription {
    let lag_ms = view.lag_ms();
    let PushView { push, state, node, progress } = view;
    let (error_on, error) = progress.error.unzip();
    PushSubscription {
        name: push.name.to_string(),
        client_id: push.client_id().to_string(),
        filter: push.filter,
        url: push.target.url,
        dead_letter_topic: push.target.dead_letter_topic.unwrap_or_default(),
        attempts: push.target.attempts,
        state: state.to_owned(),
        node,
        backlog: progress.backlog,
        lag_ms,
        failures: progress.failures,
        last_delivery_on: progress.delivered_on.map(rfc3339).unwrap_or_default(),
        last_error: error.unwrap_or_default(),
        last_error_on: error_on.map(rfc3339).unwrap_or_default(),
        created_on: rfc3339(push.created_on),
        modified_on: rfc3339(push.modified_on),
    }
}
