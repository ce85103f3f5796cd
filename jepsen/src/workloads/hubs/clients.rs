//! The clients of the hub. A client opens a new connection when the last one ends. A connection may use several sockets
//! in turn.

use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use rookery_check::history::hubs::{Permission, Protocol, Step};
use rookery_check::history::{Conn, Event, Time};
use serde_json::json;
use tokio::time::{sleep, timeout_at};

use super::service::{GROUPS, HUB, Known, Service, address};
use super::socket::{Heard, Socket};
use crate::hosts::Host;
use crate::recorder::now;
use crate::workloads::clients::Missing;
use crate::workloads::{Env, Phase};

/// An attempt may have to wait for the end of a dead node's lease.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15);
const PONG_TIMEOUT: Duration = Duration::from_secs(6);
/// The clients that stay or move share so many user IDs.
const USERS: usize = 9;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Habit {
    /// It changes its node only if it has to.
    Stays,
    /// It drops its socket often, and is sometimes away for seconds.
    Moves,
    /// It moves, and ends its connection after some seconds unless a caller closes it.
    Visits,
    /// It stays, is in no group, and makes no requests.
    Idles,
}

/// Why a client stops using a socket that works.
enum Parting {
    Moves,
    Quits,
    Refused(String),
}

struct Connection<'a> {
    service: &'a Service,
    env: &'a Env,
    habit: Habit,
    protocol: Protocol,
    place: usize,
    conn: Conn,
    known: Known,
    groups: Vec<String>,
    reconnection_token: String,
    has_begun: bool,
    /// A node may still act on a CONNECT that it has not answered.
    has_unanswered: bool,
    /// When a visitor quits.
    until: Instant,
    heard: Time,
    /// The number of its last request, and whether that waits for its answer.
    request: (u16, bool),
    unacknowledged: Option<u64>,
}

pub async fn run(service: &Service, habit: Habit, protocol: Protocol, place: usize) {
    let env = &*service.env;
    let mut host = env.hosts.at(place);
    while habit != Habit::Visits || env.is_loading() {
        let mut connection = Connection::new(service, habit, protocol, place);
        connection.live(host).await;
        let _missing = Missing::new(env);
        if protocol.is_mqtt() && connection.has_unanswered {
            service.leftovers.borrow_mut().push(connection.known.id.clone());
        } else if protocol.is_mqtt() && connection.has_begun {
            service.end(connection.known.id.clone()).await;
        }
        connection.back_off().await;
        host = service.any_host();
    }
}

impl<'a> Connection<'a> {
    fn new(service: &'a Service, habit: Habit, protocol: Protocol, place: usize) -> Self {
        let env = &*service.env;
        let (conn, group) = (env.history.number(), env.dice.choose(&GROUPS).to_owned());
        let (user, groups) = match habit {
            Habit::Idles => (format!("idler{place}"), Vec::new()),
            // A close without an answer may still happen. With a user and a group of its own, it concerns nobody else.
            Habit::Visits => (format!("visitor{conn}"), vec![group, format!("visitor{conn}")]),
            Habit::Stays | Habit::Moves => (format!("user{}", place % USERS), vec![group]),
        };
        Self {
            service,
            env,
            habit,
            protocol,
            place,
            conn,
            known: Known { id: format!("mqtt{conn}"), user, is_visitor: habit == Habit::Visits },
            groups,
            reconnection_token: String::new(),
            has_begun: false,
            has_unanswered: false,
            until: now() + env.dice.millis(2000..12_000),
            heard: 0,
            request: (0, false),
            unacknowledged: None,
        }
    }

    fn record(&self, step: Step) {
        self.env.history.record(Event::Hub { conn: self.conn, step });
    }

    fn record_drop(&self, why: impl ToString) {
        self.record(Step::Dropped { why: why.to_string(), heard: self.heard });
    }

    async fn back_off(&self) {
        sleep(self.env.dice.millis(if self.habit == Habit::Idles { 500..3000 } else { 100..500 })).await;
    }

    /// Returns when the connection is over, or has not begun at the first attempt.
    async fn live(&mut self, mut host: Rc<Host>) {
        let dice = &self.env.dice;
        let mut missing = Missing::new(self.env);
        loop {
            let Some((mut socket, first)) = self.attempt(&host).await else {
                if !self.has_begun {
                    return;
                }
                self.back_off().await;
                host = self.service.any_host();
                continue;
            };
            drop(missing);
            let parting = self.serve(&mut socket, first).await;
            missing = Missing::new(self.env);
            match parting {
                Ok(Parting::Refused(why)) => return self.record(Step::Refused { why }),
                Ok(Parting::Quits) => {
                    self.record(Step::Quits);
                    // Some just vanish. Their `disconnected` takes 30 seconds, which the end of a run should not wait for.
                    let is_early = Duration::from_micros(self.heard) < self.env.time;
                    return if is_early && dice.one_in(3) { drop(socket) } else { socket.close(1000).await };
                }
                Ok(Parting::Moves) => {
                    let is_polite = dice.one_in(10);
                    self.record_drop(if is_polite { "the client closes with 1001" } else { "the client hangs up" });
                    if is_polite {
                        socket.close(1001).await
                    } else {
                        drop(socket)
                    }
                    self.env.pause(dice.choose(&[0..1, 0..1, 0..1, 0..1, 0..300, 0..300, 0..1500, 0..8000])).await;
                }
                Err(why) => self.record_drop(why),
            }
            if self.protocol == Protocol::Plain {
                return self.record(Step::Quits);
            }
            host = self.service.any_host();
        }
    }

    fn path(&self, address: &str) -> String {
        let Known { id, user, .. } = &self.known;
        let path = format!("/{}/hubs/{HUB}", if self.protocol.is_mqtt() { "clients/mqtt" } else { "client" });
        if self.has_begun && !self.protocol.is_mqtt() {
            let token = self.reconnection_token.replace('%', "%25").replace('+', "%2B").replace('&', "%26");
            return format!("{path}?awps_connection_id={id}&awps_reconnection_token={token}");
        }
        let claims = json!({"sub": user, "role": ["webpubsub.sendToGroup"], "webpubsub.group": self.groups});
        format!("{path}?access_token={}", self.service.token(&format!("http://{address}{path}"), claims))
    }

    /// Opens a socket, and waits for the hub's first word.
    async fn attempt(&mut self, host: &Host) -> Option<(Socket, Heard)> {
        // Only new connections take turns: a recovery has a deadline.
        let takes_turns = self.habit == Habit::Idles && !self.has_begun;
        let _turn = if takes_turns { self.env.connecting.acquire().await.ok() } else { None };
        self.record(Step::Dials { node: host.node });
        if self.has_begun && self.habit != Habit::Idles {
            self.service.recovering.send_replace(Some(self.known.clone()));
        }
        let (address, deadline) = (address(host), (now() + ATTEMPT_TIMEOUT).into());
        let path = self.path(&address);
        let open = async { timeout_at(deadline, Socket::open(&address, &path, self.protocol, &self.known.id)).await? };
        let mut socket = open.await.map_err(|why| self.record(Step::Unreachable { why: why.to_string() })).ok()?;
        let first = async { timeout_at(deadline, socket.hear()).await? }.await;
        self.has_unanswered |= first.is_err();
        Some((socket, first.map_err(|why| self.record_drop(why)).ok()?))
    }

    /// Records what the hub's first word says of the connection. An error is the reason why it is over.
    fn arrive(&mut self, first: &Heard) -> Result<(), String> {
        match first {
            Heard::Refused(why) => return Err(why.clone()),
            Heard::Connack { session_present: false } if self.has_begun => return Err("no session present".to_owned()),
            Heard::Connected { id, .. } if !self.has_begun => self.known.id = id.clone(),
            Heard::Connected { id, .. } if *id != self.known.id => return Err(format!("it has the new ID {id}")),
            _ => {}
        }
        if std::mem::replace(&mut self.has_begun, true) {
            self.record(Step::Recovered);
            return Ok(());
        }
        let Known { id, user, .. } = self.known.clone();
        self.record(Step::Began { id, protocol: self.protocol, user, groups: self.groups.clone() });
        let directory = match self.habit {
            Habit::Idles => &self.service.idlers,
            Habit::Visits => &self.service.visitors,
            Habit::Stays | Habit::Moves => &self.service.residents,
        };
        directory.borrow_mut().insert(self.place, self.known.clone());
        Ok(())
    }

    async fn serve(&mut self, socket: &mut Socket, first: Heard) -> Result<Parting> {
        if let Err(why) = self.arrive(&first) {
            return Ok(Parting::Refused(why));
        }
        let (env, is_idle) = (self.env, self.habit == Habit::Idles);
        let moves = matches!(self.habit, Habit::Moves | Habit::Visits) && self.protocol != Protocol::Plain;
        let next_turn = || now() + env.dice.millis(if is_idle { 6000..8000 } else { 20..600 });
        let (mut turn, mut pinged, mut heard) = (next_turn(), None, Some(first));
        (self.request.1, self.unacknowledged) = (false, None);
        loop {
            match heard {
                Some(Heard::Refused(why)) => return Ok(Parting::Refused(why)),
                Some(heard) => {
                    (pinged, self.heard) = (None, env.history.time());
                    self.take(socket, heard).await;
                }
                None if self.habit == Habit::Visits && (now() > self.until || !env.is_loading()) => {
                    return Ok(Parting::Quits);
                }
                None if moves && *env.phase.borrow() == Phase::Load && env.dice.one_in(3) => return Ok(Parting::Moves),
                None if pinged.get_or_insert_with(now).elapsed() > PONG_TIMEOUT => bail!("the node is silent"),
                None => {
                    self.take_turn(socket).await;
                    turn = next_turn();
                }
            }
            heard = timeout_at(turn.into(), socket.hear()).await.ok().transpose()?;
        }
    }

    async fn take(&mut self, socket: &mut Socket, heard: Heard) {
        match heard {
            Heard::Connected { token, .. } if !token.is_empty() => self.reconnection_token = token,
            Heard::Message { message, number } => {
                self.record(Step::Got { message, sequence: number.filter(|_| !self.protocol.is_mqtt()) });
                match number {
                    Some(it) if self.protocol.is_mqtt() || self.habit == Habit::Idles => socket.acknowledge(it).await,
                    _ => self.unacknowledged = self.unacknowledged.max(number),
                }
            }
            Heard::Answer { request, is_allowed } if self.request == (request, true) => {
                self.request.1 = false;
                self.record(Step::Answered { is_allowed });
            }
            _ => {}
        }
    }

    async fn take_turn(&mut self, socket: &mut Socket) {
        socket.ping().await;
        if let Some(sequence) = self.unacknowledged.take() {
            socket.acknowledge(sequence).await;
        }
        let dice = &self.env.dice;
        let permission = match self.protocol {
            _ if self.habit == Habit::Idles || !self.env.is_loading() || !dice.one_in(3) => return,
            Protocol::Plain => return,
            // A forbidden publish would end its socket.
            Protocol::Mqtt311 => Permission::Join,
            Protocol::Reliable | Protocol::Mqtt5 => dice.choose(&[Permission::Send, Permission::Join]),
        };
        self.request = (self.request.0 % u16::MAX + 1, true);
        self.record(Step::Asks { permission });
        socket.ask(self.request.0, permission).await;
    }
}
