//! The services that gRPC tools expect of every server: health and reflection. They need no API token.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::routing::any;
use futures_util::stream::{BoxStream, StreamExt as _, unfold};
use tonic::codegen::Service as _;
use tonic::service::Routes;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse, health_server};
use tonic_reflection::pb::{v1, v1alpha};
use tonic_reflection::server::Builder;

use super::grpc;
use crate::api::Service;

/// How often a watch of the health looks for a change.
const LOOK_EVERY: Duration = Duration::from_secs(1);

pub(super) fn routes(service: &Service) -> Routes {
    let health = Routes::new(grpc!(@tuned health_server::HealthServer::new(Health(service.clone()))));
    // The decoded descriptors take more than a megabyte, and most nodes are never asked for them.
    let service = service.clone();
    let reflection = Arc::new(LazyLock::new(move || reflection(&service)));
    let reflect = any(move |request: axum::extract::Request| Routes::clone(&reflection).call(request));
    let mut router = health.into_axum_router();
    for name in [v1::server_reflection_server::SERVICE_NAME, v1alpha::server_reflection_server::SERVICE_NAME] {
        router = router.route(&format!("/{name}/{{*method}}"), reflect.clone());
    }
    router.into()
}

fn reflection(service: &Service) -> Routes {
    let builder = || {
        let files =
            [rookery_proto::DESCRIPTORS, tonic_health::pb::FILE_DESCRIPTOR_SET, tonic_types::pb::FILE_DESCRIPTOR_SET];
        let builder = files.into_iter().fold(Builder::configure(), Builder::register_encoded_file_descriptor_set);
        let names = service.0.catalog.grpc.iter().map(|it| it.name).chain([health_server::SERVICE_NAME]);
        names.fold(builder, Builder::with_service_name)
    };
    match (builder().build_v1(), builder().build_v1alpha()) {
        (Ok(v1), Ok(v1alpha)) => Routes::new(grpc!(@tuned v1)).add_service(grpc!(@tuned v1alpha)),
        (Err(error), _) | (_, Err(error)) => {
            tracing::error!(%error, "bug: the API's descriptors are invalid; gRPC reflection is off");
            Routes::default()
        }
    }
}

/// Says the same as `/readyz`, for the node and for each of its services.
#[derive(Clone)]
struct Health(Service);

impl Health {
    fn status(&self, name: &str) -> ServingStatus {
        if !name.is_empty() && self.0.0.catalog.grpc.iter().all(|it| it.name != name) {
            return ServingStatus::ServiceUnknown;
        }
        if self.0.tools().cluster.ready().is_ok() { ServingStatus::Serving } else { ServingStatus::NotServing }
    }
}

#[tonic::async_trait]
impl health_server::Health for Health {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(&self, request: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        match self.status(&request.get_ref().service) {
            ServingStatus::ServiceUnknown => Err(Status::not_found("this node has no such service")),
            status => Ok(Response::new(HealthCheckResponse { status: status.into() })),
        }
    }

    async fn watch(&self, request: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let changes = unfold((self.clone(), request.into_inner().service, None), |(health, name, told)| async move {
            loop {
                let status = health.status(&name);
                if Some(status) != told {
                    return Some((Ok(HealthCheckResponse { status: status.into() }), (health, name, Some(status))));
                }
                tokio::time::timeout(LOOK_EVERY, health.0.tools().messages.stopped()).await.err()?;
            }
        });
        Ok(Response::new(changes.boxed()))
    }
}
