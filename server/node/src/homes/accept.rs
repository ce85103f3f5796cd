//! At a node of a home: gives the connections and publishes that other nodes pass on to the workers.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::BoxStream;
use rookery_base::limits::{MAX_GRPC_MESSAGE_BYTES, PROGRAM_PUBLISH_TIMEOUT, PUBLISH_TIMEOUT};
use rookery_base::quota::{Limits, Quota};
use rookery_broker::budgets::{Charge, Payer};
use rookery_broker::core::{Passed, ProgramPublish};
use rookery_broker::mqtt::codec::ReasonCode;
use rookery_broker::pipe::Pipe;
use rookery_broker::transport::Incoming;
use rookery_broker::{Mail, Mailbox};
use rookery_edge::admission::still_admits;
use rookery_metadata::State;
use rookery_net::PeerIdentity;
use rookery_proto::homes::Part;
use rookery_proto::homes::proxy_server::{Proxy, ProxyServer};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tonic::service::RoutesBuilder;
use tonic::{Request, Response, Status, Streaming};

use super::Parts;
use super::pump::Socket;
use super::tunnel::{FRAME_BYTES, Stream, Tunnel};
use super::wire::{Cargo, Opening, UNKNOWN};

/// Adds the service that accepts tunnels. They may have `most` streams together.
pub fn add_service_to(routes: &mut RoutesBuilder, parts: Arc<Parts>, most: usize) {
    let streams = Quota::new(Limits { node: most as u64, ..Limits::NONE });
    routes.add_service(ProxyServer::new(Service { parts, streams }).max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES));
}

#[derive(Clone)]
struct Service {
    parts: Arc<Parts>,
    streams: Quota,
}

#[tonic::async_trait]
impl Proxy for Service {
    type TunnelStream = BoxStream<'static, Result<Part, Status>>;

    async fn tunnel(&self, call: Request<Streaming<Part>>) -> Result<Response<Self::TunnelStream>, Status> {
        let Some(&PeerIdentity(caller)) = call.extensions().get() else {
            return Err(Status::permission_denied("only nodes of the cluster may call this"));
        };
        let ((tunnel, outgoing), service) = (Tunnel::new(), self.clone());
        // The task ends with the call, and those of its streams follow.
        let receiving = self.parts.threads.spawn(async move {
            let parts = &service.parts;
            let open = |number, opening: Opening| {
                let stream = tunnel.stream(number, parts.budgets.of(Payer::Broker(opening.broker)).hold());
                parts.threads.spawn(service.clone().serve(stream, opening));
            };
            tunnel.receive(call.into_inner(), parts.tunnel_ends(caller), open).await;
        });
        Ok(Response::new(outgoing.take_until(receiving).map(Ok).boxed()))
    }
}

impl Service {
    async fn serve(self, stream: Stream, opening: Opening) {
        let view = self.view_for(&opening).await;
        let permit = self.streams.try_take(view.holder(opening.broker), 1);
        if permit.is_err() {
            tracing::warn!(broker = %opening.broker, "a client from another region is refused: its broker has used up its share of limits.connections");
        } else if let Some(worker) = self.parts.workers.worker(opening.broker, &opening.client) {
            let passed = opening.passed(&view);
            drop(view);
            if let Cargo::Publishes(packets) = &opening.cargo
                && let Some(_held) = self.parts.hold(opening.broker, packets.iter())
            {
                publish(&stream, &worker, &opening, packets).await;
            } else if let Some(passed) = passed {
                let charge = self.parts.budgets.of(Payer::Broker(opening.broker));
                drop(opening);
                connect(&stream, worker, Box::new(passed), &charge).await;
            }
        }
        stream.close().await;
    }

    /// The broker, the credential (P1) or the end of a move may be newer than this node's metadata.
    async fn view_for(&self, opening: &Opening) -> Arc<State> {
        let Parts { metadata, clock, .. } = &*self.parts;
        let view = metadata.view();
        let is_known = || {
            let is_valid = |it: Passed| still_admits(&view, &it.admitted, clock.wall()).is_ok();
            view.broker(opening.broker).is_some()
                && !view.is_paused(opening.broker)
                && opening.passed(&view).is_none_or(is_valid)
        };
        if view.applied() >= opening.as_of || is_known() {
            return view;
        }
        metadata.wait_applied(opening.as_of).await.unwrap_or(view)
    }
}

async fn connect(stream: &Stream, worker: Arc<Mailbox>, passed: Box<Passed>, charge: &Charge) {
    let (near, far) = Pipe::pair(FRAME_BYTES, charge);
    worker.post(Mail::AdoptPassed { incoming: Incoming::Local(far), passed });
    // If the worker has just ended, the connection ends with its mailbox.
    drop(worker);
    stream.accept().await;
    let socket = Socket::new(Incoming::Local(near));
    let to_worker = async {
        socket.copy_from(stream, <[u8]>::len).await;
        socket.shut_down().await;
        std::future::pending().await
    };
    tokio::select! {
        () = socket.copy_to(stream) => {}
        () = to_worker => {}
    }
}

async fn publish(stream: &Stream, worker: &Mailbox, Opening { broker, client, jti, .. }: &Opening, packets: &[Bytes]) {
    stream.accept().await;
    // Time out before the sending node does, so that it can pass the refusal to its client.
    let room = tokio::select! {
        biased;
        room = timeout(PUBLISH_TIMEOUT, worker.room_for_publishes(*broker, packets.len())) => room,
        _ = stream.ended() => return,
    };
    let Ok(room) = room else {
        stream.write(vec![ReasonCode::SERVER_BUSY.value(); packets.len()].into()).await;
        return;
    };
    let jti = Some(jti).filter(|jti| !jti.is_empty());
    let (mut mail, mut answers) = (Vec::new(), Vec::new());
    for packet in packets.iter().cloned() {
        let (tell, told) = oneshot::channel();
        let publish = ProgramPublish {
            broker: *broker,
            client: client.clone(),
            user: None,
            owner: None,
            jti: jti.cloned(),
            packet,
        };
        mail.push(Mail::Publish { publish, answer: Box::new(move |reason| _ = tell.send(reason.value())) });
        answers.push(timeout(PROGRAM_PUBLISH_TIMEOUT, told));
    }
    worker.post_publishes(room, mail);
    let codes = join_all(answers).await.into_iter().map(|answer| answer.ok().and_then(Result::ok).unwrap_or(UNKNOWN));
    stream.write(codes.collect()).await;
}
