//! One client's connection at the proxy.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use rookery_broker::core::{Applicant, Attempt, Passed, Transport, Watch};
use rookery_broker::mqtt::codec::{Connect, MAX_PACKET, Packet, ReasonCode, Sender, decode, encode, split};
use rookery_broker::mqtt::session::{Ending, Tolerance, connect};
use rookery_broker::transport::Incoming;
use rookery_edge::refusals::{Kind, Refusal};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::tunnels::Tunnels;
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

/// Serves a connection until it ends, or until `ended` brings a reason to end it.
pub(super) async fn serve(
    tunnels: &Tunnels,
    mut incoming: Box<Incoming>,
    passed: Box<Passed>,
    ended: oneshot::Receiver<Ending>,
) {
    let (connect, tolerance) = connect_in(&passed.read).unzip();
    let tolerance = if passed.is_local { None } else { tolerance };
    let transport = passed.transport;
    if incoming.attach().is_err() {
        return;
    }
    let settings = &passed.admitted.settings;
    if let Some(Watch::Socket(patience)) =
        connect.as_ref().map(|it| Watch::of(connect::keep_alive(it, settings) > 0, settings))
    {
        // Some containers have no such option, which is no reason to refuse the connection.
        let _ = incoming.probe(patience);
    }
    connect.iter().for_each(|it| incoming.start_pings(connect::keep_alive(it, settings)));
    let socket = Socket::new(incoming);
    let (from, broker, client) = (passed.from, Some(passed.admitted.broker), passed.admitted.client.clone());
    let note = |attempt, why: Ending| {
        let who = Applicant { from, server_name: None, broker, client: client.to_string() };
        tunnels.parts.workers.refused(Refusal::new(who, attempt, Kind::of(attempt, why.reason), why.what));
    };
    let opening = Opening::of(*passed, tunnels.parts.metadata.view().applied());
    let Ok(stream) = Box::pin(tunnels.open(opening)).await else {
        note(Attempt::Connect, NO_HOME);
        return close(tunnels, socket, (connect, transport), tolerance, Some(NO_HOME)).await;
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
