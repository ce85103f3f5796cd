//! Continues a reliable connection on a new WebSocket.

use std::sync::Arc;

use hyper::upgrade::OnUpgrade;
use rookery_broker::mqtt::codec::ReasonCode;
use rookery_edge::local::Refused;
use rookery_edge::pauses::{STILL_PAUSED, after_pause, was_paused};
use rookery_shard::Note;
use rookery_webpubsub::events::Source;
use rookery_webpubsub::frames::Encoding;
use rookery_webpubsub::profile::Profile;
use rookery_webpubsub::token::{BadToken, Claims, is_recovery_token};

use super::task::{Connection, Opened, Recovered};
use crate::members::{Command, Successor};
use crate::notes::OwnNote;
use crate::orders::Order;
use crate::records::Who;
use crate::serve::Caller;
use crate::session::json::Dialect;
use crate::session::{code, groups_in, seen_by_worker};
use crate::socket::{Socket, websocket};
use crate::{Hubs, fields};

/// The close code and the reason. After [`code::POLICY`] the client makes a new connection, otherwise it tries again.
struct Unrecovered(u16, String);

/// Gives the connection its socket.
type Attach = Box<dyn FnOnce(Socket) + Send>;

impl From<Refused> for Unrecovered {
    fn from(why: Refused) -> Self {
        let is_final = why.reason == ReasonCode::NOT_AUTHORIZED;
        Self(if is_final { code::POLICY } else { code::TRY_AGAIN }, why.to_string())
    }
}

fn ended() -> Unrecovered {
    Unrecovered(code::POLICY, "the connection has ended".to_owned())
}

fn busy() -> Unrecovered {
    Unrecovered(code::TRY_AGAIN, "the connection cannot move to this node now".to_owned())
}

/// Returns the subprotocol. The protocol wants the socket to be accepted even for a refusal.
pub(crate) fn recover(
    hubs: &Arc<Hubs>,
    name: &str,
    by: Caller,
    offered: &[String],
    upgrade: OnUpgrade,
) -> Option<String> {
    let [id, token] =
        ["awps_connection_id", "awps_reconnection_token"].map(|it| by.query.get(it).unwrap_or_default().to_owned());
    let find = |encoding: Encoding| {
        let is_offered = offered.iter().any(|name| name == encoding.reliable());
        let is_good = |key: &_| is_offered && is_recovery_token(key, &encoding.recovery_name(&id), &token);
        let pass =
            hubs.find_by_key(name, &by.host, |key| is_good(key).then(Claims::default).ok_or(BadToken::Signature));
        pass.inspect(|pass| by.admitted(pass)).map(|pass| (pass, encoding.reliable().to_owned()))
    };
    let found = find(Encoding::Json).or_else(|_| find(Encoding::Protobuf));
    let (broker, chosen) = match &found {
        Ok((pass, subprotocol)) => (Some(pass.hub.broker), Some(subprotocol.clone())),
        Err(barred) => (barred.broker, offered.iter().find(|name| Encoding::of(name).is_some()).cloned()),
    };
    let connection = found.ok().map(|(pass, _)| {
        let (hub, subprotocol, host) = (pass.hub.name.clone(), chosen.clone(), by.host.clone());
        let source = Source { hub, connection: id.clone(), subprotocol, physical: None, host };
        Connection {
            hubs: hubs.clone(),
            pass,
            from: (by.from, by.transport()),
            source,
            dialect: Dialect::Reliable(token),
        }
    });
    let task = hubs.clone();
    hubs.spawn(async move {
        let Ok(upgraded) = upgrade.await else { return };
        let socket = websocket(upgraded, false, &by.charge);
        if let Some(connection) = &connection
            && let Some(member) = task.members.one(connection.pass.hub.broker, &id)
            && let Ok(permit) = member.commands.clone().reserve_owned().await
        {
            permit.send(Command::Attach(Box::new(socket)));
            return;
        }
        let mut socket = Socket::new(socket);
        let resumed = match connection {
            Some(connection) => connection.resume(&mut socket).await,
            None => Err(Unrecovered(code::POLICY, "the reconnection token is not valid".to_owned())),
        };
        match resumed {
            Ok(attach) => attach(socket),
            Err(Unrecovered(code, why)) => {
                task.note_refusal(Who { broker, from: by.from, connection: &id, user: None }, "recovery", &why);
                socket.close(code, &why).await;
            }
        }
    });
    chosen
}

impl Connection {
    fn order_to_yield(&self) -> Order {
        Order::Yield(self.source.connection.clone(), Successor::Recovers)
    }

    /// Takes the stored session from its old task. If this is cancelled, the session waits for another recovery.
    async fn claim_session(&mut self) -> Result<(Opened, Note), Unrecovered> {
        let broker = self.pass.hub.broker;
        let before = after_pause(self.hubs.parts.state.clone(), broker).await.map_err(Refused::from)?;
        let (session, note) = self.hubs.find_note(broker, &self.source.connection).await?.ok_or_else(ended)?;
        // The old task finishes its requests and stores their `ackId`s. If it is silent, the claim takes the session from it.
        if let Some(keeper) = note.keeper.map(|it| it.incarnation).filter(|it| !self.hubs.has_ended(*it)) {
            let report = self.hubs.at(keeper.node, note.key.broker, &self.order_to_yield()).await;
            if report.found && report.session.is_none() {
                return Err(busy());
            }
        }
        self.pass.key = fields::key_in(&note);
        let opened = self.open(false).await?;
        // After a move, the same session has another ID.
        if was_paused(&before, &self.hubs.state(), note.key.broker) {
            opened.client.disconnect().await;
            return Err(Refused::from(STILL_PAUSED).into());
        }
        if opened.claim.is_none_or(|claim| claim.session.id != session) {
            opened.client.end_session().await;
            return Err(ended());
        }
        Ok((opened, note))
    }

    /// Continues a connection that has no task on this node.
    async fn resume(mut self, socket: &mut Socket) -> Result<Attach, Unrecovered> {
        let (opened, note) = socket.unless_lost(Box::pin(self.claim_session())).await.map_err(Refused::from)??;
        let member = self.add(&opened, fields::profile_in(&note));
        let own = OwnNote::of(&member, true).ok_or_else(busy)?;
        let (note, stored) = own.open(fields::recovery(), true, None).await?;
        member.set_profile(Profile { groups: groups_in(&stored), ..fields::profile_in(&note) });
        let done = fields::done_in(&note);
        let subscriptions = seen_by_worker(stored, &note.unseen);
        Ok(Box::new(move |socket| {
            _ = self.start(opened, member, Some(own), Some(Recovered { socket, done, subscriptions }))
        }))
    }
}
