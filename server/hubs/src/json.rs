//! Admits JSON clients and simple ones. `recover` continues reliable connections, and `task` runs a connection.

mod recover;
mod task;

use std::sync::Arc;

use hyper::upgrade::OnUpgrade;
use rookery_base::ids::is_generated_client_id;
use rookery_webpubsub::events::Source;
use rookery_webpubsub::frames::Encoding;
use rookery_webpubsub::names::{GROUP_RULE, is_group};
use rookery_webpubsub::rest::Problem;
use rookery_webpubsub::token::recovery_token;
use rookery_webpubsub::url::Query;
use ulid::Ulid;

pub(super) use self::recover::recover;
use self::task::Connection;
use super::Hubs;
use super::members::Command;
use super::orders::{self, STOPPING};
use super::rest::problem;
use super::serve::{Arrival, Welcome};
use super::session::json::Dialect;
use super::socket::websocket;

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
    // This outlives a client that hangs up: the handler that allows it must get `disconnected`.
    let admitted = hubs.parts.threads.spawn(admit(hubs.clone(), arrival, upgrade));
    admitted.await.unwrap_or_else(|_| Err(Problem::new(503, STOPPING)))
}

async fn admit(hubs: Arc<Hubs>, arrival: Arrival, upgrade: OnUpgrade) -> Result<Option<String>, Problem> {
    let (id, hub) = (Ulid(hubs.parts.rng.u128() | 0b111 << 125).to_string(), &arrival.pass.hub);
    let refuse = |label, problem: Problem| {
        arrival.refuse(&hubs, &id, label, &problem.message);
        problem
    };
    let simple = simple_dialect(&arrival.handshake.query).map_err(|why| refuse("request", Problem::new(400, why)))?;
    let (offered, host) = (&arrival.handshake.subprotocols, arrival.handshake.host());
    let mut source = Source { hub: hub.name.clone(), connection: id.clone(), host, ..Source::default() };
    let Welcome { profile, groups, verdict } = arrival.welcome(&hubs, &source, None).await.map_err(|it| it.problem)?;
    source.subprotocol = match verdict.subprotocol.filter(|chosen| !chosen.is_empty()) {
        Some(chosen) if offered.contains(&chosen) => Some(chosen),
        Some(_) => {
            let why = "the connect handler has chosen a subprotocol that the client does not offer";
            hubs.retract(hub.broker, &source, &profile, why);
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
        None => simple,
    };
    let (pass, from) = (arrival.pass.clone(), (arrival.from, arrival.transport));
    let connection = Connection { hubs: hubs.clone(), pass, from, source, dialect };
    let member = connection.begin(profile.clone(), &arrival.presence).await.map_err(|why| {
        hubs.retract(hub.broker, &connection.source, &profile, &why.what);
        refuse("broker", problem(&why))
    })?;
    if let Some(why) = orders::command(vec![member.clone()], |reply| Command::Join(groups.clone(), reply)).await.failure
    {
        orders::command(vec![member], |reply| Command::Close(why.clone(), reply)).await;
        return Err(refuse("broker", Problem::new(503, why)));
    }
    let charge = arrival.charge.clone();
    hubs.spawn(async move {
        // Otherwise the connection ends when it has waited long enough for its socket.
        if let Ok(upgraded) = upgrade.await {
            let _ = member.commands.send(Command::Attach(Box::new(websocket(upgraded, false, &charge)))).await;
        }
    });
    Ok(connection.source.subprotocol)
}
