//! Admits JSON clients and simple ones, and recovers reliable connections. `talk` serves them.

mod talk;

use std::net::SocketAddr;
use std::sync::Arc;

use hyper::upgrade::OnUpgrade;
use rookery_broker::core::Admitted;
use rookery_broker::mqtt::codec::{Connect, QoS, ReasonCode, Version};
use rookery_cluster::ids::is_generated_client_id;
use rookery_webpubsub::events::Source;
use rookery_webpubsub::json::{PLAIN, RELIABLE};
use rookery_webpubsub::names::{GROUP_RULE, is_group};
use rookery_webpubsub::reliable::RECOVERY;
use rookery_webpubsub::rest::Problem;
use rookery_webpubsub::token::{BadToken, Claims, is_recovery_token, recovery_token};
use rookery_webpubsub::url::Query;
use ulid::Ulid;

use self::talk::Talk;
use super::Hubs;
use super::admit::Pass;
use super::link::Link;
use super::members::{Command, Legacy, Member, Seat, Successor};
use super::orders::{self, Order};
use super::pipe::{Opened, Pipe};
use super::records::Who;
use super::rest::problem;
use super::serve::{Arrival, Visitor, Welcome};
use super::socket::{Socket, WebSocket, code, websocket};
use crate::messages::Refused;

/// How a client that is no MQTT client speaks.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Dialect {
    Json,
    /// With the token for its recovery.
    Reliable(String),
    /// Each frame is the user event `message`.
    Simple,
    /// Each frame goes to the group.
    ToGroup {
        group: String,
        no_echo: bool,
    },
}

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
    let mut source = Source { hub: hub.name.clone(), connection: id.clone(), ..Source::default() };
    let Welcome { profile, groups, verdict } = arrival.welcome(hubs, &source, None).await.map_err(|it| it.problem)?;
    source.subprotocol = match verdict.subprotocol.filter(|chosen| !chosen.is_empty()) {
        Some(chosen) if offered.contains(&chosen) => Some(chosen),
        Some(_) => {
            let why = "the connect handler has chosen a subprotocol that the client does not offer";
            return Err(refuse("handler", Problem::new(500, why)));
        }
        None => offered.iter().find(|name| [PLAIN, RELIABLE].contains(&name.as_str())).cloned(),
    };
    let dialect = match source.subprotocol.as_deref() {
        Some(PLAIN) => Dialect::Json,
        Some(RELIABLE) => {
            let key = hubs.keys(hub).find(|(id, _)| arrival.pass.key.is_none_or(|own| own == *id));
            Dialect::Reliable(key.map(|(_, key)| recovery_token(&key, &id)).unwrap_or_default())
        }
        _ => simple,
    };
    let (subprotocol, legacy) =
        (source.subprotocol.clone(), Legacy { profile, key: arrival.pass.key, ..Legacy::default() });
    let opened = open(hubs, &arrival.pass, &id, arrival.from, &dialect, true).await;
    let member = start(hubs, opened.map_err(|why| refuse("broker", problem(&why)))?, source, dialect, legacy, None);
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

/// Connects to a worker. The session of a reliable connection outlives it, so that it can move to another node.
async fn open(
    hubs: &Hubs,
    pass: &Pass,
    id: &str,
    from: SocketAddr,
    dialect: &Dialect,
    clean_start: bool,
) -> Result<(Admitted, Opened), Refused> {
    // The kernel notices a client that has vanished.
    let by = hubs.admitted(pass, id, |settings| settings.keep_alive_maximum = 0);
    let by = by.ok_or_else(|| Refused::with(ReasonCode::NOT_AUTHORIZED, "the hub was deleted"))?;
    let mut connect = Connect { clean_start, keep_alive: 0, ..Connect::new(Version::V5, id) };
    connect.properties.session_expiry = matches!(dialect, Dialect::Reliable(_)).then_some(RECOVERY.as_secs() as u32);
    Pipe::open(&hubs.parts.messages, &by, from, connect).await.map(|opened| (by, opened))
}

/// Starts the task of a connection. One that is recovered has its `socket` already.
fn start(
    hubs: &Arc<Hubs>,
    (by, opened): (Admitted, Opened),
    source: Source,
    dialect: Dialect,
    mut legacy: Legacy,
    socket: Option<WebSocket>,
) -> Arc<Member> {
    let qos = if matches!(dialect, Dialect::Reliable(_)) { QoS::AtLeastOnce } else { QoS::AtMostOnce };
    let profile = std::mem::take(&mut legacy.profile);
    let seat = Seat::take(hubs, (by.broker, by.client.clone()), opened.worker, qos as u8, profile);
    let member = seat.member.clone();
    hubs.spawn(Talk::new(Link::new(seat, opened.pipe, source), dialect, legacy, by.settings, socket).run());
    member
}

/// Continues a reliable connection on a new WebSocket. The protocol wants the socket to be accepted even for a refusal.
/// Returns the subprotocol.
pub(super) fn recover(
    hubs: &Arc<Hubs>,
    name: &str,
    by: Visitor,
    offered: &[String],
    upgrade: OnUpgrade,
) -> Option<String> {
    let subprotocol = [RELIABLE, PLAIN].into_iter().find(|known| offered.iter().any(|name| name == known));
    let [id, token] = ["awps_connection_id", "awps_reconnection_token"].map(|it| by.query.get(it).unwrap_or_default());
    let is_good = |key: &_| subprotocol == Some(RELIABLE) && is_recovery_token(key, id, token);
    let pass = hubs.find_by_key(name, &by.host, |key| is_good(key).then(Claims::default).ok_or(BadToken::Signature));
    if let Ok(pass) = &pass {
        by.admitted(pass);
    }
    let (hubs, id, token, from) = (hubs.clone(), id.to_owned(), token.to_owned(), by.from);
    let charge = by.charge;
    hubs.clone().spawn(async move {
        let Ok(upgraded) = upgrade.await else { return };
        let socket = websocket(upgraded, false, &charge).await;
        let (broker, refused) = match pass {
            Ok(pass) => (Some(pass.hub.broker), resume(&hubs, pass, (&id, token), from, socket).await),
            Err(barred) => (barred.broker, Some((socket, code::POLICY, "the reconnection token is not valid".into()))),
        };
        if let Some((socket, code, why)) = refused {
            hubs.note_refusal(Who { broker, from, connection: &id, user: None }, "recovery", &why);
            Socket::new(socket).close(code, &why).await;
        }
    });
    subprotocol.map(str::to_owned)
}

/// Gives the socket to its connection, which may have to move here. Otherwise returns it with a close code and a reason.
async fn resume(
    hubs: &Arc<Hubs>,
    pass: Pass,
    (id, token): (&str, String),
    from: SocketAddr,
    socket: WebSocket,
) -> Option<(WebSocket, u16, String)> {
    let broker = pass.hub.broker;
    if let Some(member) = hubs.members.one(broker, id)
        && let Ok(place) = member.commands.reserve().await
    {
        place.send(Command::Attach(Box::new(socket)));
        return None;
    }
    let report = hubs.elsewhere(broker, &Order::Yield(id.to_owned(), Successor::Recovers)).await;
    let mut legacy = match (report.legacy, report.failure) {
        (Some(legacy), _) => legacy,
        (None, Some(why)) => return Some((socket, code::TRY_AGAIN, why)),
        (None, None) if report.found => {
            return Some((socket, code::TRY_AGAIN, "the connection cannot move to this node now".to_owned()));
        }
        (None, None) => return Some((socket, code::POLICY, "the connection has ended".to_owned())),
    };
    let roles = std::mem::take(&mut legacy.profile.role_names);
    legacy.profile.set_roles(roles);
    let (hub, subprotocol, dialect) = (pass.hub.name.clone(), Some(RELIABLE.to_owned()), Dialect::Reliable(token));
    let source = Source { hub, connection: id.to_owned(), subprotocol, physical: None };
    let why = match open(hubs, &Pass { key: legacy.key, ..pass }, id, from, &dialect, false).await {
        Ok(opened) if opened.1.connack.session_present => {
            start(hubs, opened, source, dialect, legacy, Some(socket));
            return None;
        }
        Ok(_) => "the broker has not kept the connection's groups".to_owned(),
        Err(why) => why.to_string(),
    };
    // The other node has left the last event to this one.
    hubs.farewell(broker, source, legacy.profile, &why);
    Some((socket, code::POLICY, why))
}
