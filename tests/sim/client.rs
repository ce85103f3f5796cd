//! MQTT clients, which record what they do and see. A connection is a pipe to a worker: the network's faults do not
//! reach it.

mod incoming;
mod one_connection;

use std::cell::{Ref, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::num::NonZeroU16;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use rookery_broker::budgets::{Budgets, Payer};
use rookery_broker::core::Transport;
use rookery_broker::mqtt::codec::{
    Connect, Disconnect, MessageProperties, Packet, PacketId, Publish, QoS, ReasonCode, Subscribe, SubscribeFilter,
    Version, Will, encode,
};
use rookery_broker::mqtt::session::ask_for_reason_codes;
use rookery_broker::pipe::Pipe;
use rookery_broker::transport::Incoming;
use rookery_broker::{Mail, Services};
use rookery_check::history::{Conn, End, Event, Message, Node};
use tokio::io::AsyncWrite;

use crate::operator::{BROKER, NAMESPACE};
use crate::world::World;

/// Bytes that a connection holds in each direction.
const SOCKET_BYTES: usize = 64 << 10;

/// What a client asks for in its CONNECT.
#[derive(Clone, Copy)]
pub struct Terms {
    pub version: Version,
    pub clean: bool,
    /// Seconds for which the session outlives the connection.
    pub expiry: u32,
    /// Longer than any run, since clients do not ping.
    pub keep_alive: u16,
    /// Its Receive Maximum, or 0.
    pub window: u16,
    /// The delay of its will, seconds. The will is retained at `will/CLIENT/NUMBER`.
    pub will: Option<u32>,
    /// The worker that gets the connection. `None`: any.
    pub worker: Option<usize>,
    /// Whether it sends no credential, and names its broker by the host name instead.
    pub is_anonymous: bool,
}

impl Terms {
    pub const CLEAN: Self = Self {
        version: Version::V5,
        clean: true,
        expiry: 0,
        keep_alive: 600,
        window: 0,
        will: None,
        worker: None,
        is_anonymous: false,
    };
    pub const KEEP: Self = Self { clean: false, expiry: 3600, ..Self::CLEAN };
}

/// How a connection looks to its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Connecting,
    Up,
    Refused(ReasonCode),
    Closed,
}

pub struct Connection {
    pub client: String,
    pub node: Node,
    pub phase: Phase,
    pub session_present: bool,
    pub will: Option<Message>,
    /// The reason of the server's DISCONNECT.
    pub told: Option<ReasonCode>,
    /// The reason codes of SUBACKs, by filter.
    pub subacks: BTreeMap<String, ReasonCode>,
    pub got: Vec<Message>,
    /// The client acknowledges nothing.
    pub is_mute: bool,
    /// The client reads nothing.
    pub is_deaf: bool,
    /// What the client has sent and the socket has not taken.
    pub unsent: BytesMut,
    pub session: Rc<RefCell<Session>>,
    version: Version,
    unparsed: BytesMut,
    subscribing: BTreeMap<PacketId, String>,
    socket: Option<Pipe>,
    /// The node's incarnation that has the connection, unless the node passes it on.
    services: Option<Arc<dyn Services>>,
    waiters: Vec<Waker>,
}

/// The client's side of a session.
#[derive(Default)]
pub struct Session {
    pub last_id: u16,
    /// Unfinished publishes, the oldest first. The message is `None` after the PUBREC.
    pub unfinished: Vec<(PacketId, Option<(Message, Publish)>)>,
    /// Messages of QoS 2 that wait for their PUBREL.
    pub unreleased: BTreeSet<PacketId>,
}

#[derive(Default)]
pub struct Clients {
    all: Vec<Connection>,
    /// The connections that their clients have not closed.
    open: BTreeSet<Conn>,
    sessions: BTreeMap<String, Rc<RefCell<Session>>>,
    /// The reason code of each PUBACK and PUBREC.
    answers: BTreeMap<Message, ReasonCode>,
    /// Pairs of admitted connections of one client ID.
    rivals: Vec<(Conn, Conn)>,
}

impl Connection {
    pub fn is_up(&self) -> bool {
        self.phase == Phase::Up
    }

    fn next_id(&self) -> PacketId {
        let mut session = self.session.borrow_mut();
        session.last_id = session.last_id % 60_000 + 1;
        PacketId::new(session.last_id).expect("not zero")
    }
}

impl World {
    pub fn conn(&self, conn: Conn) -> Ref<'_, Connection> {
        Ref::map(self.clients.borrow(), |clients| &clients.all[conn as usize])
    }

    pub fn conn_mut(&self, conn: Conn) -> RefMut<'_, Connection> {
        RefMut::map(self.clients.borrow_mut(), |clients| &mut clients.all[conn as usize])
    }

    pub fn connections_of(&self, client: &str) -> Vec<Conn> {
        (0..).zip(&self.clients.borrow().all).filter(|(_, it)| it.client == client).map(|(conn, _)| conn).collect()
    }

    /// The reason code with which a message was acknowledged.
    pub fn answer(&self, message: Message) -> Option<ReasonCode> {
        self.clients.borrow().answers.get(&message).copied()
    }

    /// For a task: waits until `done` or the end of the connection, at most for `limit`. Returns whether it is done.
    pub async fn wait_on(&self, conn: Conn, limit: Duration, done: impl Fn(&Connection) -> bool) -> bool {
        let over = poll_fn(|cx| {
            if done(&self.conn(conn)) || !self.clients.borrow().open.contains(&conn) {
                return Poll::Ready(());
            }
            self.conn_mut(conn).waiters.push(cx.waker().clone());
            Poll::Pending
        });
        self.tasks.within(limit, over).await;
        done(&self.conn(conn))
    }

    pub fn connect(&self, client: &str, node: Node, terms: Terms) -> Conn {
        let Terms { version, clean, keep_alive, .. } = terms;
        let (conn, persistent) = (self.clients.borrow().all.len() as Conn, terms.expiry > 0);
        let session = if persistent { self.resume(client) } else { Rc::default() };
        self.record(Event::Connect { conn, client: client.to_owned(), node, clean, persistent, keep_alive });
        let mut connect = Connect { clean_start: clean, keep_alive, ..Connect::new(version, client) };
        ask_for_reason_codes(&mut connect);
        if !terms.is_anonymous {
            connect.user_name = Some(client.to_owned());
            connect.password = Some(self.secrets.borrow().credentials[client].token.clone().into());
        }
        if version == Version::V5 {
            connect.properties.session_expiry = Some(terms.expiry);
            connect.properties.receive_maximum = NonZeroU16::new(terms.window);
        }
        let will = terms.will.map(|delay| {
            let message = self.number();
            let (topic, delay) = (format!("will/{client}/{message}"), Some(delay).filter(|delay| *delay > 0));
            self.record(Event::Will { conn, message, topic: topic.clone() });
            let (payload, properties) = (payload(message), MessageProperties::default());
            connect.will = Some(Will { qos: QoS::AtLeastOnce, retain: true, topic, payload, delay, properties });
            message
        });
        let (socket, services) = (self.dial(node, terms), self.serving_at(node));
        let (session_present, told, subacks, got, is_mute, is_deaf) = Default::default();
        let (unsent, unparsed, subscribing, waiters) = Default::default();
        let (client, phase, is_refused) = (client.to_owned(), Phase::Connecting, socket.is_none());
        self.clients.borrow_mut().open.insert(conn);
        self.clients.borrow_mut().all.push(Connection {
            client,
            node,
            phase,
            session_present,
            will,
            told,
            subacks,
            got,
            is_mute,
            is_deaf,
            unsent,
            session,
            version,
            unparsed,
            subscribing,
            socket,
            services,
            waiters,
        });
        if is_refused {
            self.close(conn, End::Broken("the port is closed".to_owned()));
        }
        self.send(conn, &Packet::Connect(Box::new(connect)));
        conn
    }

    /// The session that a client keeps. The client forgets its other connection, without telling the server.
    fn resume(&self, client: &str) -> Rc<RefCell<Session>> {
        let session = self.clients.borrow_mut().sessions.entry(client.to_owned()).or_default().clone();
        let open = self.clients.borrow().open.clone();
        let earlier: Vec<Conn> =
            open.into_iter().filter(|conn| Rc::ptr_eq(&self.conn(*conn).session, &session)).collect();
        earlier.into_iter().for_each(|conn| self.vanish(conn));
        session
    }

    /// Hands a new connection to a worker, as a listener does.
    fn dial(&self, node: Node, terms: Terms) -> Option<Pipe> {
        let machine = self.machine(node);
        let accepting = Some((machine.administration()?.accepting)()).filter(|all| !all.is_empty())?;
        let mut workers = machine.workers();
        workers.retain(|worker| accepting.iter().any(|it| Arc::ptr_eq(it, &worker.mailbox)));
        let worker = terms.worker.map_or_else(|| self.rng().pick(&workers), |worker| workers[worker].clone());
        let (own, served) = Pipe::pair(SOCKET_BYTES, &Budgets::unlimited().of(Payer::Cluster));
        let (incoming, from) = (Incoming::Local(served), ([192, 0, 2, 1], 1).into());
        worker.mailbox.post(Mail::Adopt {
            incoming,
            from,
            server_name: terms.is_anonymous.then(|| format!("{BROKER}.{NAMESPACE}.rookery.localhost").into()),
            is_default: false,
            transport: Transport::Tcp,
            spent: Duration::ZERO,
            proxy_certified: None,
        });
        Some(own)
    }

    pub fn subscribe(&self, conn: Conn, filter: &str, qos: QoS) {
        self.record(Event::Subscribe { conn, filter: filter.to_owned() });
        let packet_id = self.conn(conn).next_id();
        self.conn_mut(conn).subacks.remove(filter);
        self.conn_mut(conn).subscribing.insert(packet_id, filter.to_owned());
        let filters = vec![SubscribeFilter::new(filter, qos)];
        self.send(
            conn,
            &Packet::Subscribe(Subscribe { packet_id, filters, subscription_id: None, user_properties: Vec::new() }),
        );
    }

    pub fn publish(&self, conn: Conn, topic: &str, qos: QoS) -> Message {
        self.publish_with(conn, topic, qos, |_| {})
    }

    /// Publishes a message that `change` has changed. Its payload is its number.
    pub fn publish_with(&self, conn: Conn, topic: &str, qos: QoS, change: impl FnOnce(&mut Publish)) -> Message {
        let (message, packet_id) = (self.number(), (qos != QoS::AtMostOnce).then(|| self.conn(conn).next_id()));
        let mut publish =
            Publish { topic: topic.into(), qos, packet_id, payload: payload(message), ..Publish::default() };
        change(&mut publish);
        if let Some(packet_id) = packet_id {
            self.conn(conn).session.borrow_mut().unfinished.push((packet_id, Some((message, publish.clone()))));
        }
        self.send_message(conn, message, publish);
        message
    }

    fn send_message(&self, conn: Conn, message: Message, publish: Publish) {
        let (topic, qos, retain) = (publish.topic.clone(), publish.qos as u8, publish.retain);
        // The checkers know neither of deletions nor of messages that expire.
        if !publish.payload.is_empty() && publish.properties.message_expiry.is_none() {
            self.record(Event::Publish { conn, message, topic, qos, retain });
        }
        self.send(conn, &Packet::Publish(Box::new(publish)));
    }

    /// Sends DISCONNECT. The server closes the connection.
    pub fn disconnect(&self, conn: Conn) {
        if self.conn(conn).is_up() {
            self.record(Event::Disconnect { conn });
            self.send(conn, &Packet::Disconnect(Disconnect::new(ReasonCode::NORMAL_DISCONNECTION)));
            self.conn_mut(conn).is_mute = true;
        }
    }

    /// Closes the connection without a DISCONNECT.
    pub fn hang_up(&self, conn: Conn) {
        self.close(conn, End::HungUp);
    }

    /// The client gives the connection up, and the server does not notice.
    pub fn vanish(&self, conn: Conn) {
        let socket = self.conn_mut(conn).socket.take();
        self.close(conn, End::HungUp);
        self.conn_mut(conn).socket = socket;
    }

    fn close(&self, conn: Conn, end: End) {
        if self.clients.borrow_mut().open.remove(&conn) {
            self.record(Event::Closed { conn, end });
        }
        let mut it = self.conn_mut(conn);
        if matches!(it.phase, Phase::Connecting | Phase::Up) {
            it.phase = Phase::Closed;
        }
        (it.socket, it.services) = (None, None);
        it.waiters.drain(..).for_each(Waker::wake);
        self.wake_soon(it.node);
    }

    /// A node's process has ended, and its connections with it.
    pub fn drop_clients(&self, node: Node) {
        for conn in self.open_at(node) {
            self.close(conn, End::Closed);
        }
    }

    fn open_at(&self, node: Node) -> Vec<Conn> {
        let clients = self.clients.borrow();
        clients.open.iter().copied().filter(|conn| clients.all[*conn as usize].node == node).collect()
    }

    fn send(&self, conn: Conn, packet: &Packet) {
        let mut it = self.conn_mut(conn);
        if matches!(it.phase, Phase::Connecting | Phase::Up) && !it.is_mute {
            encode(packet, it.version, &mut it.unsent).expect("a packet that encodes");
            self.flush(&mut it);
        }
    }

    fn flush(&self, it: &mut Connection) {
        let Some(socket) = it.socket.as_mut().filter(|_| !it.unsent.is_empty()) else { return };
        if let Poll::Ready(Ok(taken)) = Pin::new(socket).poll_write(&mut Context::from_waker(Waker::noop()), &it.unsent)
        {
            it.unsent.advance(taken);
            self.wake_soon(it.node);
        }
    }

    fn wake_soon(&self, node: Node) {
        let delay = self.rng().micros(50, 1000);
        self.machine(node).wake(self.now() + delay);
    }
}

fn payload(message: Message) -> Bytes {
    Bytes::copy_from_slice(&message.to_be_bytes())
}
