//! Admits JSON clients and simple ones, and recovers reliable connections. Runs their tasks.

use std::net::SocketAddr;
use std::sync::Arc;

use hyper::upgrade::OnUpgrade;
use rookery_broker::core::{Admitted, Transport};
use rookery_broker::mqtt::codec::{Connect, ReasonCode, Version};
use rookery_cluster::ids::is_generated_client_id;
use rookery_webpubsub::events::{Event, Source};
use rookery_webpubsub::frames::Encoding;
use rookery_webpubsub::names::{GROUP_RULE, is_group};
use rookery_webpubsub::reliable::RECOVERY;
use rookery_webpubsub::rest::Problem;
use rookery_webpubsub::token::{BadToken, Claims, is_recovery_token, recovery_token};
use rookery_webpubsub::url::Query;
use tokio::sync::oneshot;
use ulid::Ulid;

use super::Hubs;
use super::admit::Pass;
use super::link::{Link, Next};
use super::members::{Command, Member, Membership, Reply, SessionState, Successor};
use super::orders::{self, Order};
use super::records::{Counter, Who};
use super::rest::problem;
use super::serve::{Arrival, Caller, Welcome};
use super::session::json::{Dialect, Exit};
use super::session::{Input, JsonSession, code};
use super::socket::{Socket, WebSocket, websocket};
use crate::local::{Client, Refused};

/// Whether a client ID has the form of these connections' IDs: a ULID of the year 9774 or later. No MQTT client may
/// have it, so none can take such a connection over.
pub(super) fn is_connection_id(id: &str) -> bool {
    id.starts_with('7') && is_generated_client_id(id)
}

fn simple_dialect(query: &Query) -> Result<Dialect, &'static str> {
    match query.get("webpubsub_mode").map(str::to_ascii_lowercase).as_deref() {
        None | Some("sendevent") => Ok(Dialect::Simple),
        Some("sendtogroup") => {
            let group = query.get("group").filter(|group| is_group(group)).ok_or(GROUP_RULE)?.to_owned();
            Ok(Dialect::ToGroup {
                group,
                no_echo: query.get("noEcho").is_some_and(|it| it.eq_ignore_ascii_case("true")),
            })
        }
        Some(_) => Err("webpubsub_mode is sendEvent or sendToGroup"),
    }
}

/// Admits a new connection, which is then in its first groups. Returns its subprotocol.
pub(super) async fn begin(hubs: &Arc<Hubs>, arrival: Arrival, upgrade: OnUpgrade) -> Result<Option<String>, Problem> {
    let (id, hub) = (Ulid(hubs.parts.rng.u128() | 0b111 << 125).to_string(), &arrival.pass.hub);
    let refuse = |label, problem: Problem| {
        arrival.refuse(hubs, &id, label, &problem.message);
        problem
    };
    let simple = simple_dialect(&arrival.handshake.query).map_err(|why| refuse("request", Problem::new(400, why)))?;
    let offered = &arrival.handshake.subprotocols;
    let mut source =
        Source { hub: hub.name.clone(), connection: id.clone(), host: arrival.handshake.host(), ..Source::default() };
    let Welcome { profile, groups, verdict } = arrival.welcome(hubs, &source, None).await.map_err(|it| it.problem)?;
    source.subprotocol = match verdict.subprotocol.filter(|chosen| !chosen.is_empty()) {
        Some(chosen) if offered.contains(&chosen) => Some(chosen),
        Some(_) => {
            let why = "the connect handler has chosen a subprotocol that the client does not offer";
            return Err(refuse("handler", Problem::new(500, why)));
        }
        None => offered.iter().find(|name| Encoding::of(name).is_some()).cloned(),
    };
    let dialect = match source.subprotocol.as_deref().and_then(Encoding::of) {
        Some((_, false)) => Dialect::Json,
        Some((encoding, true)) => {
            let key = hubs.keys(hub).find(|(id, _)| arrival.pass.key.is_none_or(|own| own == *id));
            Dialect::Reliable(
                key.map(|(_, key)| recovery_token(&key, &encoding.recovery_name(&id))).unwrap_or_default(),
            )
        }
        _ => simple,
    };
    let (subprotocol, state) =
        (source.subprotocol.clone(), SessionState { profile, key: arrival.pass.key, ..SessionState::default() });
    let opened = open(hubs, &arrival.pass, &id, (arrival.from, arrival.transport), &dialect, true).await;
    let member = start(hubs, opened.map_err(|why| refuse("broker", problem(&why)))?, source, dialect, state, None);
    if let Some(why) = orders::command(vec![member.clone()], |reply| Command::Join(groups.clone(), reply)).await.failure
    {
        orders::command(vec![member], |reply| Command::Close(why.clone(), reply)).await;
        return Err(refuse("broker", Problem::new(503, why)));
    }
    let charge = arrival.charge.clone();
    hubs.spawn(async move {
        // Otherwise the connection ends when it has waited long enough for its socket.
        if let Ok(upgraded) = upgrade.await {
            let _ = member.commands.send(Command::Attach(Box::new(websocket(upgraded, false, &charge).await))).await;
        }
    });
    Ok(subprotocol)
}

/// Connects to a worker. A reliable connection has a persistent session, which can move to another node. Also returns
/// whether the worker had the session.
async fn open(
    hubs: &Hubs,
    pass: &Pass,
    id: &str,
    from: (SocketAddr, Transport),
    dialect: &Dialect,
    clean_start: bool,
) -> Result<(Admitted, Client, bool), Refused> {
    // The kernel notices a client that has vanished.
    let by = hubs.admitted(pass, id, |settings| settings.keep_alive_maximum = 0);
    let by = by.ok_or_else(|| Refused::with(ReasonCode::NOT_AUTHORIZED, "the hub was deleted"))?;
    let mut connect = Connect { clean_start, keep_alive: 0, ..Connect::new(Version::V5, id) };
    connect.properties.session_expiry = matches!(dialect, Dialect::Reliable(_)).then_some(RECOVERY.as_secs() as u32);
    let (client, connack) = hubs.parts.local.connect(by.clone(), from, connect).await?;
    Ok((by, client, connack.session_present))
}

/// Starts the task of a connection. One that is recovered has its `socket` already.
fn start(
    hubs: &Arc<Hubs>,
    (by, client, _): (Admitted, Client, bool),
    source: Source,
    dialect: Dialect,
    SessionState { profile, key, unacknowledged, done }: SessionState,
    socket: Option<WebSocket>,
) -> Arc<Member> {
    let (worker, qos) = (client.worker.clone(), dialect.qos() as u8);
    let (encoding, _) = source.subprotocol.as_deref().and_then(Encoding::of).unwrap_or_default();
    let mut link =
        Link::new(Membership::add(hubs, (by.broker, by.client.clone()), worker, qos, profile), client, source);
    let moved = socket.is_some().then_some((unacknowledged, done));
    socket.into_iter().for_each(|socket| link.socket.attach(socket));
    let session = link.step(|step| JsonSession::start(step, (by.client, dialect, encoding, by.settings), moved));
    let member = link.member.shared.clone();
    hubs.spawn(run(Box::new((link, session)), key));
    member
}

/// The task of a connection that the access `key` has admitted.
async fn run(mut parts: Box<(Link, JsonSession)>, key: Option<u64>) {
    let ((link, session), mut closer, mut successor) = (&mut *parts, None, None);
    let exit = loop {
        let input = match link.next(session.wants()).await {
            Next::Input(input) => input,
            Next::Command(Command::Attach(socket)) => {
                link.socket.attach(*socket);
                Input::Attached
            }
            Next::Command(Command::Close(reason, reply)) => {
                closer = Some(reply);
                Input::Close(reason)
            }
            Next::Command(Command::Yield(Successor::Recovers, reply)) => {
                successor = Some(reply);
                Input::Yield
            }
            Next::Command(_) => continue,
        };
        if let Some(exit) = link.step(|step| session.handle(step, input)) {
            break exit;
        }
        successor.take_if(|_| !session.is_moving());
    };
    let (link, _) = { *parts };
    Box::pin(finish(link, exit, key, closer, successor)).await;
}

/// Ends a connection. The `closer` and the `successor` wait for that.
async fn finish(
    link: Link,
    exit: Exit,
    key: Option<u64>,
    closer: Option<Reply>,
    successor: Option<oneshot::Sender<SessionState>>,
) {
    let Link { mut member, client, socket, mut events, .. } = link;
    match exit {
        Exit::Closed(end) => {
            member.leave();
            member.hubs.records.count(Counter::Ended, end.cause);
            drop((closer, successor));
            tokio::join!(client.finish(), socket.close(end.code, &end.reason), events.finish());
        }
        Exit::Moved(unacknowledged, done) => {
            client.finish().await;
            let state = SessionState { profile: member.profile.lock().clone(), key, unacknowledged, done };
            if successor.is_none_or(|successor| successor.send(state).is_err()) {
                events.push(Event::disconnected("the connection could not move to another node", None));
            }
            member.leave();
            events.finish().await;
        }
    }
}

/// Continues a reliable connection on a new WebSocket. The protocol wants the socket to be accepted even for a refusal.
/// Returns the subprotocol.
pub(super) fn recover(
    hubs: &Arc<Hubs>,
    name: &str,
    by: Caller,
    offered: &[String],
    upgrade: OnUpgrade,
) -> Option<String> {
    let [id, token] = ["awps_connection_id", "awps_reconnection_token"].map(|it| by.query.get(it).unwrap_or_default());
    let is_good = |key: &_, encoding: Encoding| {
        offered.iter().any(|name| name == encoding.reliable())
            && is_recovery_token(key, &encoding.recovery_name(id), token)
    };
    let find = |encoding| {
        hubs.find_by_key(name, &by.host, |key| is_good(key, encoding).then(Claims::default).ok_or(BadToken::Signature))
    };
    let (pass, chosen) = match find(Encoding::Json) {
        Ok(pass) => (Ok(pass), Encoding::Json.reliable()),
        Err(_) => (find(Encoding::Protobuf), Encoding::Protobuf.reliable()),
    };
    let subprotocol =
        offered.iter().find(|name| if pass.is_ok() { *name == chosen } else { Encoding::of(name).is_some() });
    if let Ok(pass) = &pass {
        by.admitted(pass);
    }
    let (hubs, id, token, from) = (hubs.clone(), id.to_owned(), token.to_owned(), by.from);
    let (transport, charge) = (by.transport(), by.charge);
    hubs.clone().spawn(async move {
        let Ok(upgraded) = upgrade.await else { return };
        let socket = websocket(upgraded, false, &charge).await;
        let (broker, refused) = match pass {
            Ok(pass) => (
                Some(pass.hub.broker),
                resume(&hubs, pass, (&id, token, chosen, by.host), (from, transport), socket).await,
            ),
            Err(barred) => (barred.broker, Some((socket, code::POLICY, "the reconnection token is not valid".into()))),
        };
        if let Some((socket, code, why)) = refused {
            hubs.note_refusal(Who { broker, from, connection: &id, user: None }, "recovery", &why);
            Socket::new(socket).close(code, &why).await;
        }
    });
    subprotocol.cloned()
}

/// Gives the socket to its connection, which may have to move here. Otherwise returns it with a close code and a reason.
async fn resume(
    hubs: &Arc<Hubs>,
    pass: Pass,
    (id, token, subprotocol, host): (&str, String, &str, String),
    from: (SocketAddr, Transport),
    socket: WebSocket,
) -> Option<(WebSocket, u16, String)> {
    let broker = pass.hub.broker;
    if let Some(member) = hubs.members.one(broker, id)
        && let Ok(permit) = member.commands.reserve().await
    {
        permit.send(Command::Attach(Box::new(socket)));
        return None;
    }
    let report = hubs.elsewhere(broker, &Order::Yield(id.to_owned(), Successor::Recovers)).await;
    let mut state = match (report.session, report.failure) {
        (Some(state), _) => state,
        (None, Some(why)) => return Some((socket, code::TRY_AGAIN, why)),
        (None, None) if report.found => {
            return Some((socket, code::TRY_AGAIN, "the connection cannot move to this node now".to_owned()));
        }
        (None, None) => return Some((socket, code::POLICY, "the connection has ended".to_owned())),
    };
    let roles = std::mem::take(&mut state.profile.role_names);
    state.profile.set_roles(roles);
    let (hub, subprotocol, dialect) = (pass.hub.name.clone(), Some(subprotocol.to_owned()), Dialect::Reliable(token));
    let source = Source { hub, connection: id.to_owned(), subprotocol, physical: None, host };
    let why = match open(hubs, &Pass { key: state.key, ..pass }, id, from, &dialect, false).await {
        Ok(opened @ (_, _, true)) => {
            start(hubs, opened, source, dialect, state, Some(socket));
            return None;
        }
        Ok(_) => "the broker has not kept the connection's groups".to_owned(),
        Err(why) => why.to_string(),
    };
    // The other node has left the last event to this one.
    hubs.farewell(broker, source, state.profile, &why);
    Some((socket, code::POLICY, why))
}
