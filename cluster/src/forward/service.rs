//! The gRPC service for peers.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use futures_util::Stream;
use rookery_base::limits;
use rookery_proto::forward::forward_server::{Forward, ForwardServer};
use rookery_proto::forward::{
    Bundle, DataReply, DataRequest, InterestReply, InterestRequest, RetainedDigestsReply, RetainedDigestsRequest,
    RetainedRangesReply, RetainedRangesRequest,
};
use tonic::service::RoutesBuilder;
use tonic::{Request, Response, Status, Streaming};

use super::driver::Inner;
use super::{data_in, interest_in, retained, tunnel};

/// The service, to be added to the peer server.
pub type Service = ForwardServer<ForwardService>;

/// Passes calls to the driver. Refuses them as unavailable until the driver has started.
#[derive(Clone, Default)]
pub struct ForwardService(Arc<OnceLock<Arc<Inner>>>);

impl ForwardService {
    /// Adds the gRPC service to those of the peer server.
    pub fn add_to(self, routes: &mut RoutesBuilder) {
        routes.add_service(service(self));
    }

    pub(super) fn open(&self, inner: Arc<Inner>) {
        // This happens once: `Forward::start` makes a new door or gets one.
        let _ = self.0.set(inner);
    }

    fn inner(&self) -> Result<Arc<Inner>, Status> {
        self.0.get().cloned().ok_or_else(|| Status::unavailable("this node is starting"))
    }
}

/// The service of `forwarding`.
pub(super) fn service(forwarding: ForwardService) -> Service {
    ForwardServer::new(forwarding)
        .max_decoding_message_size(limits::MAX_GRPC_MESSAGE_BYTES)
        .max_encoding_message_size(limits::MAX_GRPC_MESSAGE_BYTES)
}

type Replies<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl Forward for ForwardService {
    type DataStream = Replies<DataReply>;
    type TunnelStream = Replies<Bundle>;
    type InterestStream = Replies<InterestReply>;

    async fn data(&self, request: Request<Streaming<DataRequest>>) -> Result<Response<Self::DataStream>, Status> {
        let (_, caller, requests) = request.into_parts();
        data_in::serve(self.inner()?, caller, Box::pin(requests)).await.map(Response::new)
    }

    async fn tunnel(&self, request: Request<Streaming<Bundle>>) -> Result<Response<Self::TunnelStream>, Status> {
        Ok(Response::new(Box::pin(tunnel::serve(self.inner()?, request)?)))
    }

    async fn interest(
        &self,
        request: Request<Streaming<InterestRequest>>,
    ) -> Result<Response<Self::InterestStream>, Status> {
        Ok(interest_in::serve(self.inner()?, request).await?.map(|replies| Box::pin(replies) as _))
    }

    async fn retained_digests(
        &self,
        request: Request<RetainedDigestsRequest>,
    ) -> Result<Response<RetainedDigestsReply>, Status> {
        retained::digests(&*self.inner()?, &request).map(Response::new)
    }

    async fn retained_ranges(
        &self,
        request: Request<RetainedRangesRequest>,
    ) -> Result<Response<RetainedRangesReply>, Status> {
        retained::ranges(&*self.inner()?, request).await.map(Response::new)
    }
}
