//! A client with its session and at most one connection.

use std::pin::pin;
use std::time::Duration;

use rookery_check::history::{Conn, End, Event, Message, Node};
use serde::Deserialize;
use tokio::time::{sleep, timeout};

use super::link::{ANSWER_TIMEOUT, Link};
use super::session::{Session, parse_payload, payload};
use super::wire::{self, Connect, Packet, Publish, Version};
use crate::hosts::Host;
use crate::recorder::Recorder;

/// The keep-alive of a client's first connection. Each further one asks for a second more, which names it in events.
const KEEP_ALIVE_S: u16 = 600;

/// How a client behaves.
#[derive(Clone)]
pub struct Options {
    pub v311: bool,
    pub persistent: bool,
    /// Whether its steps go into the history.
    pub recorded: bool,
    /// Each connection has a retained will with a topic of its own below this one.
    pub wills: Option<&'static str>,
    /// The filter and QoS that it subscribes to whenever it has no session.
    pub filter: Option<(String, u8)>,
    /// Whether it sometimes unsubscribes before it leaves, with messages that it has not acknowledged.
    pub unsubscribes: bool,
    /// For a consumer of QoS 1 jobs: what it does with a job of this topic.
    pub handling: Option<fn(&str) -> Handling>,
    pub payload_bytes: usize,
    pub ping_after: Duration,
}

impl Default for Options {
    fn default() -> Self {
        let ping_after = Duration::from_secs(2);
        Self {
            v311: false,
            persistent: false,
            recorded: true,
            wills: None,
            filter: None,
            unsubscribes: false,
            handling: None,
            payload_bytes: 64,
            ping_after,
        }
    }
}

impl Options {
    pub fn subscribed(self, filter: impl Into<String>, qos: u8) -> Self {
        Self { filter: Some((filter.into(), qos)), ..self }
    }
}

/// What a consumer does with a job.
pub enum Handling {
    /// It sends PUBACK with this reason code.
    Answer(u8),
    /// It never answers, and goes on with the next job.
    Skip,
    /// It closes the connection, once its earlier answers are written.
    Crash,
}

/// What came from the server.
pub enum Incoming {
    Message { message: Message, topic: String },
    Acknowledged(Message, u8),
    Other(Packet),
}

/// The members of a client event that the checker needs.
#[derive(Deserialize)]
struct ClientEvent {
    event: String,
    client_id: String,
    epoch: u64,
    keep_alive: u16,
}

pub struct Client {
    pub id: String,
    pub token: String,
    pub options: Options,
    /// The highest number of a message that it has got.
    pub newest: Message,
    history: Recorder,
    session: Session,
    is_subscribed: bool,
    /// Until its next connection, it neither acknowledges nor records messages. So the cluster still owes them.
    ignores_messages: bool,
    connections: u16,
    link: Option<(Conn, Node, Link)>,
}

impl Client {
    pub fn new(history: &Recorder, id: &str, token: &str, options: Options) -> Self {
        let (id, token, history, session) = (id.to_owned(), token.to_owned(), history.clone(), Session::default());
        Self {
            id,
            options,
            newest: 0,
            token,
            history,
            session,
            is_subscribed: false,
            ignores_messages: false,
            connections: 0,
            link: None,
        }
    }

    /// Another client with the same ID and credential, and no state.
    pub fn twin(&self, options: Options) -> Self {
        Self::new(&self.history, &self.id, &self.token, options)
    }

    /// The node that it is connected to.
    pub fn node(&self) -> Option<Node> {
        self.link.as_ref().map(|(_, node, _)| *node)
    }

    pub fn in_flight(&self) -> usize {
        self.session.in_flight()
    }

    fn record(&self, event: impl FnOnce() -> Event) {
        if self.options.recorded {
            self.history.record(event());
        }
    }

    /// Makes one attempt to connect, and to subscribe if that is due. The error is for people.
    pub async fn connect(&mut self, host: &Host) -> Result<(), String> {
        self.hang_up();
        self.ignores_messages = false;
        let (conn, node, persistent) = (self.history.number(), host.node, self.options.persistent);
        self.connections = (self.connections + 1) % 3000;
        let keep_alive = KEEP_ALIVE_S + self.connections;
        self.record(|| Event::Connect {
            conn,
            client: self.id.clone(),
            node,
            clean: !persistent,
            persistent,
            keep_alive,
        });
        let will = self.options.wills.map(|parent| {
            let message = self.history.number();
            let topic = format!("{parent}/{message}");
            self.record(|| Event::Will { conn, message, topic: topic.clone() });
            (topic, payload(message, 0))
        });
        let version = if self.options.v311 { Version::V311 } else { Version::V5 };
        let connect = Connect { client: &self.id, token: Some(&self.token), persistent, keep_alive, will };
        let connect = wire::connect(version, connect).expect("the client makes only valid packets");
        match Link::dial(host, version, connect, self.options.ping_after).await {
            Ok(link) => self.link = Some((conn, node, link)),
            Err(end) => {
                self.record(|| Event::Closed { conn, end: end.clone() });
                return Err(format!("no connection: {}", explain(&end)));
            }
        }
        self.be_admitted(conn).await?;
        if let Some((filter, qos)) = self.options.filter.clone().filter(|_| !self.is_subscribed) {
            self.subscribe(&filter, qos).await.inspect_err(|_| self.hang_up())?;
            self.is_subscribed = true;
        }
        Ok(())
    }

    async fn be_admitted(&mut self, conn: Conn) -> Result<(), String> {
        let first = self.next().await.map_err(|end| format!("no CONNACK: {}", explain(&end)))?;
        let Incoming::Other(Packet::Connack { code, session_present, reason }) = first else {
            return Err(explain(&self.close(End::Malformed("the first packet is not a CONNACK".to_owned()))));
        };
        self.record(|| Event::Connack { conn, code, session_present });
        if code != 0 {
            self.hang_up();
            return Err(format!("CONNACK {code:#04X} {reason}").trim_end().to_owned());
        }
        self.is_subscribed &= session_present;
        for (message, packet) in self.session.resume(session_present) {
            self.send_message(message, packet);
        }
        Ok(())
    }

    /// Queues a SUBSCRIBE, and returns its identifier.
    pub fn start_subscription(&mut self, filter: &str, qos: u8) -> u16 {
        let id = self.session.next_id();
        if let Some((conn, ..)) = self.link {
            self.record(|| Event::Subscribe { conn, filter: filter.to_owned() });
        }
        self.send(Packet::Subscribe(id, filter.to_owned(), qos));
        id
    }

    pub async fn subscribe(&mut self, filter: &str, qos: u8) -> Result<(), String> {
        let (conn, ..) = *self.link.as_ref().ok_or("not connected")?;
        let (id, filter) = (self.start_subscription(filter, qos), filter.to_owned());
        let suback = |incoming| match incoming {
            Incoming::Other(Packet::Suback(of, code)) if of == id => Some(code),
            _ => None,
        };
        let code = self.expect("SUBACK", suback).await?;
        self.record(|| Event::Suback { conn, filter, code });
        if code == qos { Ok(()) } else { Err(format!("SUBACK {code:#04X}")) }
    }

    /// Ends the subscription of its options. Its next connection subscribes again, even if this fails.
    pub async fn unsubscribe(&mut self) -> Result<(), String> {
        let (conn, ..) = *self.link.as_ref().ok_or("not connected")?;
        let (filter, _) = self.options.filter.clone().ok_or("not subscribed")?;
        let id = self.session.next_id();
        self.is_subscribed = false;
        self.record(|| Event::Unsubscribe { conn, filter: filter.clone() });
        self.send(Packet::Unsubscribe(id, filter.clone()));
        let unsuback = |incoming| match incoming {
            Incoming::Other(Packet::Unsuback(of, code)) if of == id => Some(code),
            _ => None,
        };
        let code = self.expect("UNSUBACK", unsuback).await?;
        if code >= 0x80 {
            return Err(format!("UNSUBACK {code:#04X}"));
        }
        self.record(|| Event::Unsuback { conn, filter });
        Ok(())
    }

    /// Leaves the further messages of this connection unacknowledged, as an application that is shutting down.
    pub fn ignore_messages(&mut self) {
        self.ignores_messages = true;
    }

    /// Queues a new message. `topic` gets its number.
    pub fn publish(&mut self, topic: impl FnOnce(Message) -> String, qos: u8, retain: bool) -> Message {
        self.publish_expiring(topic, qos, retain, None)
    }

    /// The same with a Message Expiry Interval in seconds, which needs MQTT 5.
    pub fn publish_expiring(
        &mut self,
        topic: impl FnOnce(Message) -> String,
        qos: u8,
        retain: bool,
        expiry: Option<u32>,
    ) -> Message {
        let message = self.history.number();
        let payload = payload(message, self.options.payload_bytes);
        let publish = Publish { id: 0, topic: topic(message), payload, qos, retain, dup: false, expiry };
        let packet = self.session.publish(message, publish);
        self.send_message(message, packet);
        message
    }

    /// Publishes a message at QoS 1, and waits until it is acknowledged with success.
    pub async fn publish_acknowledged(&mut self, topic: &str, retain: bool) -> Result<Message, String> {
        let message = self.publish(|_| topic.to_owned(), 1, retain);
        let puback = |incoming| match incoming {
            Incoming::Acknowledged(of, code) if of == message => Some(code),
            _ => None,
        };
        let code = self.expect("PUBACK", puback).await?;
        if code < 0x80 { Ok(message) } else { Err(format!("PUBACK {code:#04X}")) }
    }

    fn send_message(&mut self, message: Message, packet: Packet) {
        let Some((conn, ..)) = self.link else { return };
        if let Packet::Publish(Publish { topic, qos, retain, expiry, .. }) = &packet {
            self.record(|| Event::Publish { conn, message, topic: topic.clone(), qos: *qos, retain: *retain });
            if let Some(seconds) = *expiry {
                self.record(|| Event::Expires { message, seconds });
            }
        }
        self.send(packet);
    }

    fn send(&mut self, packet: Packet) {
        if let Some((_, _, link)) = &mut self.link {
            link.send(packet);
        }
    }

    /// Waits for the first thing that `pick` takes. If that takes too long, the client gives the connection up.
    pub async fn expect<T>(&mut self, what: &str, mut pick: impl FnMut(Incoming) -> Option<T>) -> Result<T, String> {
        let picked = async {
            loop {
                if let Some(picked) = pick(self.next().await?) {
                    return Ok(picked);
                }
            }
        };
        let picked = timeout(ANSWER_TIMEOUT, picked).await.unwrap_or_else(|_| Err(self.close(End::Silent)));
        picked.map_err(|end| format!("no {what}: {}", explain(&end)))
    }

    /// Sends what is queued, and handles one packet. It may be cancelled at any time.
    pub async fn next(&mut self) -> Result<Incoming, End> {
        let (conn, _, link) = self.link.as_mut().ok_or(End::HungUp)?;
        let conn = *conn;
        let packet = match link.receive().await {
            Ok(Packet::Disconnect(code)) => return Err(self.close(End::Told(code))),
            Ok(packet @ (Packet::Connack { .. } | Packet::Suback(..) | Packet::Unsuback(..))) => {
                return Ok(Incoming::Other(packet));
            }
            Ok(packet @ Packet::Publish(_)) if self.ignores_messages => return Ok(Incoming::Other(packet)),
            Ok(packet) => packet,
            Err(end) => return Err(self.close(end)),
        };
        let reaction = match (packet, self.options.handling) {
            (Packet::Publish(job), Some(handling)) => return self.work(conn, handling(&job.topic), job).await,
            (packet, _) => self.session.react(packet),
        };
        reaction.answer.into_iter().for_each(|answer| self.send(answer));
        if let Some((message, code)) = reaction.acknowledged {
            self.record(|| Event::Puback { conn, message, code });
            return Ok(Incoming::Acknowledged(message, code));
        }
        Ok(reaction.delivered.map_or(Incoming::Other(Packet::Ping), |publish| self.take(conn, publish)))
    }

    async fn work(&mut self, conn: Conn, handling: Handling, job: Publish) -> Result<Incoming, End> {
        let id = job.id;
        let (message, _) = parse_payload(&job.payload);
        let incoming = self.take(conn, job);
        match handling {
            Handling::Answer(code) => {
                self.record(|| Event::JobAnswered { conn, message, code });
                self.send(Packet::Puback(id, code));
            }
            Handling::Skip => {}
            Handling::Crash => {
                let (_, _, link) = self.link.as_mut().ok_or(End::HungUp)?;
                let end = link.flush().await.err().unwrap_or(End::HungUp);
                return Err(self.close(end));
            }
        }
        Ok(incoming)
    }

    fn take(&mut self, conn: Conn, Publish { topic, payload, qos, retain, dup, expiry, .. }: Publish) -> Incoming {
        let (message, hooked) = parse_payload(&payload);
        self.newest = self.newest.max(message);
        self.record(|| match topic.starts_with("$events/").then(|| serde_json::from_slice(&payload)) {
            Some(Ok(ClientEvent { event, client_id: client, epoch, keep_alive })) => {
                Event::ClientEvent { conn, client, epoch, connected: event == "connected", keep_alive, dup }
            }
            _ => Event::Receive { conn, message, topic: topic.clone(), qos, dup, retained: retain, hooked },
        });
        if let Some(seconds) = expiry {
            self.record(|| Event::ExpiryLeft { conn, message, seconds });
        }
        Incoming::Message { message, topic }
    }

    /// Serves the connection until it ends.
    pub async fn serve(&mut self) {
        while self.next().await.is_ok() {}
    }

    /// Serves the connection until it ends, but no longer than this.
    pub async fn serve_for(&mut self, longest: Duration) {
        let _ = timeout(longest, self.serve()).await;
    }

    /// Serves the connection while `work` runs.
    pub async fn serve_during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        tokio::select! {
            done = &mut work => done,
            () = self.serve() => work.await,
        }
    }

    /// Reads nothing, and only writes pings until the connection breaks.
    pub async fn stall(&mut self) {
        while let Some((_, _, link)) = &mut self.link {
            link.ping();
            if let Err(end) = link.flush().await {
                self.close(end);
            }
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Asks the server for a sign of life now.
    pub fn ping(&mut self) {
        self.link.iter_mut().for_each(|(_, _, link)| link.ping());
    }

    /// Sends DISCONNECT, and waits until the server closes the connection. What comes meanwhile is ignored.
    pub async fn disconnect(&mut self) {
        let Some((conn, _, mut link)) = self.say_goodbye() else { return };
        let end = loop {
            match link.receive().await {
                Ok(Packet::Disconnect(code)) => break End::Told(code),
                Ok(_) => {}
                Err(end) => break end,
            }
        };
        self.record(|| Event::Closed { conn, end });
    }

    /// Sends DISCONNECT and closes the connection at once, as command-line tools do.
    pub async fn disconnect_at_once(&mut self) {
        let Some((conn, _, mut link)) = self.say_goodbye() else { return };
        let end = link.flush().await.err().unwrap_or(End::HungUp);
        self.record(|| Event::Closed { conn, end });
    }

    fn say_goodbye(&mut self) -> Option<(Conn, Node, Link)> {
        let (conn, ..) = *self.link.as_ref()?;
        self.record(|| Event::Disconnect { conn });
        self.send(Packet::Disconnect(0));
        self.link.take()
    }

    /// Closes the connection without a DISCONNECT.
    pub fn hang_up(&mut self) {
        self.close(End::HungUp);
    }

    fn close(&mut self, end: End) -> End {
        if let Some((conn, ..)) = self.link.take() {
            self.record(|| Event::Closed { conn, end: end.clone() });
        }
        end
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.hang_up();
    }
}

fn explain(end: &End) -> String {
    match end {
        End::Told(code) => format!("DISCONNECT {code:#04X}"),
        End::Closed => "the node closed the connection".to_owned(),
        End::Silent => "the node did not answer in time".to_owned(),
        End::HungUp => "not connected".to_owned(),
        End::Broken(error) | End::Malformed(error) => error.clone(),
    }
}
