//! One client's connection at the proxy.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use rookery_broker::core::{Applicant, Attempt, Passed, Settings, Transport};
use rookery_broker::mqtt::codec::{Connect, MAX_PACKET, Packet, ReasonCode, Sender, decode, encode, packet_len, split};
use rookery_broker::mqtt::session::{Ending, Tolerance, connect};
use rookery_broker::transport::Incoming;
use rookery_broker::{Mail, Mailbox};
use rookery_edge::refusals::{Kind, Refusal};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::held::HeldConnections;
use super::tunnels::{Tunnels, Unopened};
use crate::homes::pump::{Socket, whole_packets};
use crate::homes::tunnel::{End, Stream};
use crate::homes::wire::Opening;

/// How long a client may take to read the last packets, and to close its socket.
const GOODBYE: Duration = Duration::from_secs(1);

const NO_HOME: Ending = Ending::with(
    ReasonCode::SERVER_UNAVAILABLE,
    "this node reaches no node of the broker's home that accepts the client",
);
const BROKEN: Ending = Ending::with(ReasonCode::SERVER_BUSY, "the connection to the broker's home is broken");
const NO_LEASE: Ending = Ending::with(ReasonCode::USE_ANOTHER_SERVER, "this node has lost its lease");
const NO_MEMORY: Ending = Ending::with(ReasonCode::QUOTA_EXCEEDED, "the broker has used up its memory on this node");

/// Who answers a CONNECT.
enum Server {
    /// A node of the broker's home. The settings are the client's.
    Home(Stream, Arc<Settings>),
    /// A worker of this node, after a pause.
    Worker(Arc<Mailbox>, Box<Passed>),
}

/// Serves a connection until it ends, or until `ended` brings a reason to end it.
pub(super) async fn serve(
    tunnels: &Tunnels,
    held: &HeldConnections,
    mut incoming: Incoming,
    passed: Box<Passed>,
    mut ended: oneshot::Receiver<Ending>,
) {
    let (connect, tolerance) = connect_in(&passed.read).unzip();
    let tolerance = if passed.is_local { None } else { tolerance };
    let transport = passed.transport;
    if incoming.attach().is_err() {
        return;
    }
    let socket = Socket::new(incoming);
    let (from, broker, client) = (passed.from, Some(passed.admitted.broker), passed.admitted.client.clone());
    let note = |attempt, why: Ending| {
        let who = Applicant { from, server_name: None, broker, client: client.to_string() };
        tunnels.parts.workers.refused(Refusal::new(who, attempt, Kind::of(attempt, why.reason), why.what));
    };
    let found = Box::pin(find_server(tunnels, held, &socket, passed, &mut ended)).await;
    let stream = match found {
        Ok(Server::Home(stream, settings)) => {
            connect.iter().for_each(|it| socket.watch(connect::keep_alive(it, &settings), &settings));
            stream
        }
        Ok(Server::Worker(worker, passed)) => {
            let mut incoming = socket.into_incoming();
            if incoming.park().is_ok() {
                worker.post(Mail::AdoptPassed { incoming, passed });
            }
            return;
        }
        Err(ending) => {
            ending.into_iter().for_each(|why| note(Attempt::Connect, why));
            return close(tunnels, socket, (connect, transport), tolerance, ending).await;
        }
    };
    let ending = tokio::select! {
        ending = copy(&socket, &stream) => ending.map(|it| if tunnels.parts.lease.may_serve() { it } else { NO_LEASE }),
        ending = ended => ending.ok(),
    };
    if ending == Some(NO_MEMORY) {
        note(Attempt::Packet, NO_MEMORY);
    }
    tokio::join!(stream.close(), close(tunnels, socket, (connect, transport), tolerance, ending));
}

/// Follows the broker through a move. An error has the reason for the client, or `None` if the client has left.
async fn find_server(
    tunnels: &Tunnels,
    held: &HeldConnections,
    socket: &Socket,
    mut passed: Box<Passed>,
    ended: &mut oneshot::Receiver<Ending>,
) -> Result<Server, Option<Ending>> {
    let (parts, broker) = (&*tunnels.parts, passed.admitted.broker);
    loop {
        let view = parts.metadata.view();
        if view.is_paused(broker) {
            tokio::select! {
                resumed = held.hold(parts, socket, &mut passed) => resumed?,
                ending = &mut *ended => return Err(ending.ok()),
            }
            continue;
        }
        if let Some(worker) = parts.workers.worker(broker, &passed.admitted.client) {
            return Ok(Server::Worker(worker, passed));
        }
        let stream = match tunnels.open(Opening::of(Passed::clone(&passed), view.applied())).await {
            Ok(stream) => stream,
            Err(Unopened::Refused) if parts.metadata.view().last_pause(broker) != view.last_pause(broker) => continue,
            Err(Unopened::Refused | Unopened::NoAnswer) => return Err(Some(NO_HOME)),
        };
        // If the old home holds the CONNECT, it would later proxy the client itself, which is a detour. Packets after
        // the CONNECT cannot be taken back.
        let is_moving = view.move_of(broker).is_some_and(|it| it.phase.is_before_switch());
        if is_moving && packet_len(&passed.read) == Some(passed.read.len()) {
            let mut views = parts.metadata.watch();
            let has_moved = async { views.wait_for(|now| now.cell_of(broker) != view.cell_of(broker)).await.is_ok() };
            tokio::select! {
                biased;
                () = stream.readable() => {}
                more = socket.read() => stream.write(more.unwrap_or_default()).await,
                true = has_moved => {
                    stream.close().await;
                    continue;
                }
            }
        }
        return Ok(Server::Home(stream, passed.admitted.settings));
    }
}

/// Returns what the proxy has to tell the client, if the home could not.
async fn copy(socket: &Socket, stream: &Stream) -> Option<Ending> {
    let overdue = async {
        stream.ended().await;
        sleep(GOODBYE).await;
    };
    tokio::select! {
        () = socket.copy_to(stream) => None,
        () = overdue => None,
        end = socket.copy_from(stream, whole_packets) => match end {
            End::Closed => None,
            End::Broken => Some(BROKEN),
            End::NoMemory => Some(NO_MEMORY),
        },
    }
}

/// Decodes the client's CONNECT, and keeps only the fields that the proxy needs.
fn connect_in(read: &[u8]) -> Option<(Box<Connect>, Tolerance)> {
    let frame = split(read, MAX_PACKET).ok()??;
    let Ok(Packet::Connect(sent)) = decode(None, Sender::Client, frame.first_byte, frame.body(read)) else {
        return None;
    };
    let mut kept = Connect { keep_alive: sent.keep_alive, ..Connect::new(sent.version, String::new()) };
    kept.properties.request_problem_information = sent.properties.request_problem_information;
    kept.properties.maximum_packet_size = sent.properties.maximum_packet_size;
    Some((Box::new(kept), Tolerance::of(&sent)))
}

async fn close(
    tunnels: &Tunnels,
    socket: Socket,
    (connect, transport): (Option<Box<Connect>>, Transport),
    tolerance: Option<Tolerance>,
    ending: Option<Ending>,
) {
    let last = connect.zip(ending).and_then(|(connect, ending)| {
        let closes = tunnels.parts.metadata.view().cluster_settings().closes_on_transient();
        let ending =
            if socket.has_begun() { ending } else { Ending { reason: ReasonCode::SERVER_UNAVAILABLE, ..ending } };
        if closes && tolerance.is_some_and(|it| it.withholds(ending.reason, socket.has_begun())) {
            return None;
        }
        let must_move = ending.reason == ReasonCode::USE_ANOTHER_SERVER;
        let elsewhere = must_move.then(|| tunnels.parts.workers.elsewhere(transport)).flatten();
        last_packet(&connect, socket.has_begun(), ending, elsewhere.as_deref())
    });
    let goodbye = async {
        if let Some(last) = last {
            let _ = socket.write(last).await;
        }
        socket.shut_down().await;
        // Closing a socket with unread bytes resets the connection, and the client may lose the reason.
        while socket.read().await.is_some() {}
    };
    let _ = timeout(GOODBYE, goodbye).await;
}

fn last_packet(connect: &Connect, is_connected: bool, ending: Ending, elsewhere: Option<&str>) -> Option<Bytes> {
    let (refusal, most) = connect::refusal(ending, Some(connect), None);
    let wants_text = connect.properties.request_problem_information.unwrap_or(true);
    let packet = if is_connected { ending.packet(connect.version, wants_text, elsewhere)? } else { refusal };
    let mut bytes = BytesMut::new();
    encode(&packet, connect.version, &mut bytes).ok()?;
    (bytes.len() <= most).then(|| bytes.freeze())
}
