//! `rookery.admin.v1.Hubs`.

use rookery_cluster::metadata;
use rookery_proto::admin::hubs_server::Hubs;
use rookery_proto::admin::{
    DeleteHubResponse, Hub, HubHandler, HubHandlerRequest, HubRefusal, HubRefusals, HubRequest, HubToken,
    HubTokenRequest, ListHubsResponse,
};
use tonic::{Request, Response, Status, async_trait};

use super::{GrpcApi, misplaced};
use crate::api::action::{HandlerFields, HubAction};
use crate::api::error::ApiError;
use crate::api::page::{Listed, Page};
use crate::api::reply::{HubReply, HubView, RefusalView, Reply};
use crate::api::time::rfc3339;

type One = Result<Response<Hub>, Status>;
type Parsed = Result<HubAction, ApiError>;

#[async_trait]
impl Hubs for GrpcApi {
    async fn create(&self, request: Request<HubRequest>) -> One {
        one(self.on_hub(request, |r| Ok(HubAction::create(r.anonymous(), &r.keys_from))).await?)
    }

    async fn list(&self, request: Request<HubRequest>) -> Result<Response<ListHubsResponse>, Status> {
        let (metadata, _, r) = request.into_parts();
        let reply =
            self.run_list(&metadata, Page::after(&r.after, r.most), HubAction::List.on(&r.namespace, &r.hub)).await?;
        let Reply::Hub(HubReply::All(Listed { rows, next, .. })) = reply else { return Err(misplaced()) };
        Ok(Response::new(ListHubsResponse { hubs: rows.into_iter().map(message).collect(), next }))
    }

    async fn describe(&self, request: Request<HubRequest>) -> One {
        one(self.on_hub(request, |_| Ok(HubAction::Describe)).await?)
    }

    async fn update(&self, request: Request<HubRequest>) -> One {
        let update = |r: &HubRequest| {
            Ok(HubAction::Update { anonymous: r.anonymous, client_certificates: r.client_certificates })
        };
        one(self.on_hub(request, update).await?)
    }

    async fn delete(&self, request: Request<HubRequest>) -> Result<Response<DeleteHubResponse>, Status> {
        self.on_hub(request, |_| Ok(HubAction::Delete)).await.map(|_| Response::new(DeleteHubResponse {}))
    }

    async fn keys(&self, request: Request<HubRequest>) -> One {
        one(self.on_hub(request, |_| Ok(HubAction::Keys)).await?)
    }

    async fn regenerate_key(&self, request: Request<HubRequest>) -> One {
        one(self.on_hub(request, |r| HubAction::regenerate(&r.key)).await?)
    }

    async fn set_handler(&self, request: Request<HubHandlerRequest>) -> One {
        self.on_handler(request, HubAction::set_handler).await
    }

    async fn remove_handler(&self, request: Request<HubHandlerRequest>) -> One {
        self.on_handler(request, |fields| HubAction::remove_handler(&fields.name)).await
    }

    async fn token(&self, request: Request<HubTokenRequest>) -> Result<Response<HubToken>, Status> {
        let (metadata, _, r) = request.into_parts();
        let action = HubAction::token(&r.client_protocol, &r.user_id, r.roles, r.groups, r.minutes_to_expire);
        let reply = self.run(&metadata, "", action.and_then(|action| action.on(&r.namespace, &r.hub))).await?;
        let Reply::Hub(HubReply::Token(made)) = reply else { return Err(misplaced()) };
        Ok(Response::new(HubToken { url: made.url(), token: made.token, base_url: made.base_url }))
    }

    async fn refusals(&self, request: Request<HubRequest>) -> Result<Response<HubRefusals>, Status> {
        let reply = self.on_hub(request, |_| Ok(HubAction::Refusals)).await?;
        let Reply::Hub(HubReply::Refusals(all, absent)) = reply else { return Err(misplaced()) };
        let refusals = all.into_iter().map(|RefusalView { refusal, node }| HubRefusal {
            refused_on: rfc3339(refusal.at),
            node,
            address: refusal.from.to_string(),
            connection_id: refusal.connection,
            user_id: refusal.user,
            reason: refusal.reason,
        });
        Ok(Response::new(HubRefusals { refusals: refusals.collect(), absent }))
    }
}

impl GrpcApi {
    async fn on_hub(&self, request: Request<HubRequest>, make: fn(&HubRequest) -> Parsed) -> Result<Reply, Status> {
        let (metadata, _, r) = request.into_parts();
        self.run(&metadata, &r.request_id, make(&r).and_then(|action| action.on(&r.namespace, &r.hub))).await
    }

    async fn on_handler(&self, request: Request<HubHandlerRequest>, make: fn(HandlerFields) -> Parsed) -> One {
        let (metadata, _, r) = request.into_parts();
        let HubHandler { name, url, user_events, system_events } = r.handler.unwrap_or_default();
        let action = make(HandlerFields { name, url, user_events, system_events });
        one(self.run(&metadata, &r.request_id, action.and_then(|action| action.on(&r.namespace, &r.hub))).await?)
    }
}

fn one(reply: Reply) -> One {
    let Reply::Hub(HubReply::One(view)) = reply else { return Err(misplaced()) };
    Ok(Response::new(message(*view)))
}

fn message(view: HubView) -> Hub {
    let [connection_string, secondary_connection_string] = view.connection_strings.map(Option::unwrap_or_default);
    let handler = |metadata::HubHandler { name, url, user_events, system_events }| HubHandler {
        name: name.to_string(),
        url,
        user_events,
        system_events,
    };
    Hub {
        name: view.name,
        namespace: view.namespace,
        broker: view.broker,
        endpoint: view.endpoint,
        anonymous: view.anonymous,
        client_certificates: view.client_certificates,
        handlers: view.handlers.into_iter().map(handler).collect(),
        created_on: rfc3339(view.created_on),
        connection_string,
        secondary_connection_string,
    }
}
