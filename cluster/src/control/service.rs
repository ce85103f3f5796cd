//! The server side of the control calls.

use std::sync::Arc;

use rookery_base::ids::{GroupId, LogIndex, NodeId, SessionId};
use rookery_base::limits::MAX_GRPC_MESSAGE_BYTES;
use rookery_net::PeerIdentity;
use rookery_proto::control as wire;
use rookery_proto::control::control_server::{Control, ControlServer};
use tonic::service::RoutesBuilder;
use tonic::{Request, Response, Status};

use super::grpc::{broker_from_wire, incarnation_from_wire, incarnation_to_wire, notices_from_wire, verdict_to_wire};
use super::ports::until;
use super::{AppliedPort, ClaimsPort, SharedMeta, StatusPort, SubscribersPort, census};
use crate::leases::Renewal;
use crate::leases::driver::Lease;

/// Answers other nodes' control calls. Every request must carry a [`PeerIdentity`].
pub struct ControlService {
    lease: Lease,
    sessions: Arc<dyn ClaimsPort>,
    meta: SharedMeta,
    applied: Arc<dyn AppliedPort>,
    status: Arc<dyn StatusPort>,
    subscribers: Arc<dyn SubscribersPort>,
}

impl ControlService {
    /// The control service of this node.
    pub fn new(
        lease: Lease,
        sessions: Arc<dyn ClaimsPort>,
        meta: SharedMeta,
        applied: Arc<dyn AppliedPort>,
        status: Arc<dyn StatusPort>,
        subscribers: Arc<dyn SubscribersPort>,
    ) -> Self {
        Self { lease, sessions, meta, applied, status, subscribers }
    }

    /// Adds the gRPC service to those of the peer server.
    pub fn add_to(self, routes: &mut RoutesBuilder) {
        let server = ControlServer::new(self)
            .max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_GRPC_MESSAGE_BYTES);
        routes.add_service(server);
    }
}

fn peer<T>(request: &Request<T>) -> Result<NodeId, Status> {
    let identity = request.extensions().get::<PeerIdentity>();
    identity.map(|p| p.0).ok_or_else(|| Status::unauthenticated("the connection has no node certificate"))
}

#[tonic::async_trait]
impl Control for ControlService {
    async fn renew_lease(
        &self,
        request: Request<wire::RenewLeaseRequest>,
    ) -> Result<Response<wire::RenewLeaseResponse>, Status> {
        let from = peer(&request)?;
        let wire::RenewLeaseRequest { incarnation, disk_hangs, follows_in_term } = request.into_inner();
        let incarnation = incarnation_from_wire(incarnation)?;
        if incarnation.node != from {
            return Err(Status::permission_denied("a node can renew only its own lease"));
        }
        let renewal = Renewal { incarnation, disk_hangs, follows: Some(follows_in_term).filter(|term| *term != 0) };
        let verdict = verdict_to_wire(self.lease.renew_for(renewal).await);
        Ok(Response::new(wire::RenewLeaseResponse { verdict: verdict.into() }))
    }

    async fn notify(&self, request: Request<wire::NotifyRequest>) -> Result<Response<wire::NotifyResponse>, Status> {
        peer(&request)?;
        let notices = notices_from_wire(request.into_inner())?;
        self.sessions.notices(notices);
        Ok(Response::new(wire::NotifyResponse {}))
    }

    async fn clients(&self, request: Request<wire::ClientsRequest>) -> Result<Response<wire::ClientsResponse>, Status> {
        peer(&request)?;
        self.status.clients(request.into_inner()).await.map(Response::new)
    }

    async fn ready_level(
        &self,
        request: Request<wire::ReadyLevelRequest>,
    ) -> Result<Response<wire::ReadyLevelResponse>, Status> {
        peer(&request)?;
        let level = self.status.ready_for(incarnation_from_wire(request.into_inner().incarnation)?);
        Ok(Response::new(wire::ReadyLevelResponse { level: level.map_or(0, |level| level.0.into()) }))
    }

    async fn ended_sessions(
        &self,
        request: Request<wire::EndedSessionsRequest>,
    ) -> Result<Response<wire::EndedSessionsResponse>, Status> {
        peer(&request)?;
        let wire::EndedSessionsRequest { group, sessions } = request.into_inner();
        let sessions: Vec<SessionId> = sessions.into_iter().map(SessionId).collect();
        let ended = self.sessions.ended(GroupId(group), &sessions);
        let ended = ended.ok_or_else(|| Status::unavailable("this node has no replica of the group"))?;
        Ok(Response::new(wire::EndedSessionsResponse { ended: ended.into_iter().map(|id| id.0).collect() }))
    }

    async fn count_subscribers(
        &self,
        request: Request<wire::CountSubscribersRequest>,
    ) -> Result<Response<wire::CountSubscribersResponse>, Status> {
        let from = peer(&request)?;
        let wire::CountSubscribersRequest { by, broker, filters } = request.into_inner();
        let by = incarnation_from_wire(by)?;
        if by.node != from {
            return Err(Status::permission_denied("a node can ask only for its own clients"));
        }
        let broker = broker_from_wire(&broker)?;
        let filters: Vec<Arc<str>> = filters.into_iter().map(Arc::from).collect();
        census::knows(&self.meta, by).await;
        let subscribers = self.subscribers.subscribers(broker, &filters);
        Ok(Response::new(wire::CountSubscribersResponse { subscribers }))
    }

    async fn report_stuck(
        &self,
        request: Request<wire::ReportStuckRequest>,
    ) -> Result<Response<wire::ReportStuckResponse>, Status> {
        let from = peer(&request)?;
        let incarnation = incarnation_from_wire(request.into_inner().incarnation)?;
        self.lease.stuck(incarnation, from);
        Ok(Response::new(wire::ReportStuckResponse {}))
    }

    async fn wait_applied(
        &self,
        request: Request<wire::WaitAppliedRequest>,
    ) -> Result<Response<wire::WaitAppliedResponse>, Status> {
        peer(&request)?;
        let index = LogIndex(request.into_inner().index);
        // Read before the wait: this answer does not cover an incarnation that registers meanwhile.
        let incarnation =
            self.lease.incarnation().ok_or_else(|| Status::unavailable("this node has not registered yet"))?;
        applied(&self.meta, &*self.applied, index).await;
        Ok(Response::new(wire::WaitAppliedResponse { incarnation: Some(incarnation_to_wire(incarnation)) }))
    }
}

/// Waits until this node has applied `index` of the metadata, and its workers use it.
pub(crate) async fn applied(meta: &SharedMeta, workers: &dyn AppliedPort, index: LogIndex) {
    until(meta, |meta| meta.applied() >= index).await;
    workers.workers_applied(index).await;
}

#[cfg(test)]
mod tests {
    use rookery_base::consensus::BoxFuture;
    use rookery_base::ids::{BrokerId, Epoch, Incarnation, IncarnationNumber};
    use rookery_base::level::Level;
    use tonic::Code;
    use wire::renew_lease_response::Verdict;

    use super::*;
    use crate::claims::testing::{ImmediateWorkers, Node, World};

    struct Nothing;

    impl StatusPort for Nothing {
        fn clients(&self, _: wire::ClientsRequest) -> BoxFuture<'_, Result<wire::ClientsResponse, Status>> {
            Box::pin(async { Err(Status::unavailable("no workers")) })
        }

        fn ready_for(&self, _: Incarnation) -> Option<Level> {
            None
        }
    }

    impl SubscribersPort for Nothing {
        fn subscribers(&self, broker: BrokerId, filters: &[Arc<str>]) -> Vec<u32> {
            filters.iter().map(|filter| if broker == BrokerId(9) { filter.len() as u32 } else { 0 }).collect()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn subscribers_are_counted_for_an_incarnation_that_is_known() {
        let world = World::new();
        let one = Node::start(&world, 1).await;
        let it = service(&one);
        let count = async |from_node, by: Incarnation| {
            let broker = BrokerId(9).0.to_be_bytes().to_vec().into();
            let filters = vec!["a".to_owned(), "a/#".to_owned()];
            let request = wire::CountSubscribersRequest { by: Some(incarnation_to_wire(by)), broker, filters };
            it.count_subscribers(from(from_node, request)).await.map(|reply| reply.into_inner().subscribers)
        };
        let next = Incarnation { node: NodeId(2), number: IncarnationNumber(1) };
        let mut early = Box::pin(count(2, next));
        assert!(tokio::time::timeout(std::time::Duration::from_secs(1), &mut early).await.is_err());
        let two = Node::start(&world, 2).await;
        assert_eq!(two.lease.incarnation(), Some(next));
        assert_eq!(early.await.ok(), Some(vec![1, 3]));
        assert_eq!(count(3, next).await.map_err(|status| status.code()), Err(Code::PermissionDenied));
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_replica_it_is_not_said_which_sessions_have_ended() {
        let world = World::new();
        let mut one = Node::start(&world, 1).await;
        let it = service(&one);
        let ended = async |group| {
            let request = from(2, wire::EndedSessionsRequest { group, sessions: vec![1, 2] });
            it.ended_sessions(request).await.map(|reply| reply.into_inner().ended).map_err(|status| status.code())
        };
        assert_eq!(ended(99).await, Err(Code::Unavailable));
        one.claim("c", 1);
        assert_eq!(one.granted().await, Epoch(1));
        let group = one.meta.group_of(BrokerId(9), "c");
        assert_eq!(ended(group.0).await, Ok(vec![1]), "session 2 may begin later");
    }

    fn from<T>(node: u64, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.extensions_mut().insert(PeerIdentity(NodeId(node)));
        request
    }

    fn service(node: &Node) -> ControlService {
        let sessions = Arc::new(node.sessions.clone());
        let (meta, nothing) = (node.meta.clone(), Arc::new(Nothing));
        ControlService::new(node.lease.clone(), sessions, meta, Arc::new(ImmediateWorkers), nothing.clone(), nothing)
    }

    fn renew(node: u64, incarnation: u64) -> wire::RenewLeaseRequest {
        let incarnation = Incarnation { node: NodeId(node), number: IncarnationNumber(incarnation) };
        wire::RenewLeaseRequest {
            incarnation: Some(incarnation_to_wire(incarnation)),
            disk_hangs: false,
            follows_in_term: 0,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_renews_its_own_lease_only() {
        let world = World::new();
        let (one, two) = (Node::start(&world, 1).await, Node::start(&world, 2).await);
        let leader = service(&one);
        let verdict = async |node, incarnation| {
            leader.renew_lease(from(node, renew(2, incarnation))).await.map(|r| r.into_inner().verdict())
        };
        assert_eq!(verdict(2, 1).await.ok(), Some(Verdict::Granted));
        assert_eq!(verdict(3, 1).await.map_err(|s| s.code()).err(), Some(Code::PermissionDenied));
        assert_eq!(verdict(2, 0).await.ok(), Some(Verdict::Ended));
        assert_eq!(verdict(2, 2).await.ok(), Some(Verdict::NotLeader), "the leader does not know this incarnation yet");
        let anonymous = leader.renew_lease(Request::new(renew(2, 1))).await;
        assert_eq!(anonymous.map_err(|s| s.code()).err(), Some(Code::Unauthenticated));
        let other = service(&two).renew_lease(from(1, renew(1, 1))).await.unwrap();
        assert_eq!(other.into_inner().verdict(), Verdict::NotLeader);
    }

    #[tokio::test(start_paused = true)]
    async fn an_index_is_answered_for_once_it_is_applied() {
        let world = World::new();
        let one = Node::start(&world, 1).await;
        let it = service(&one);
        let index = LogIndex(world.write().0 + 1);
        let mut answer = it.wait_applied(from(2, wire::WaitAppliedRequest { index: index.0 }));
        assert!(futures_util::FutureExt::now_or_never(&mut answer).is_none());
        world.write();
        let incarnation = answer.await.unwrap().into_inner().incarnation;
        assert_eq!(incarnation_from_wire(incarnation).ok(), one.lease.incarnation());
    }
}
