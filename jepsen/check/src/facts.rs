//! A history, sorted by connection, message and call. A position is the index of an entry.

use std::collections::BTreeMap;

use crate::faults::Faults;
use crate::history::{Conn, End, Entry, Event, Message, Node, Reply, Request, SECOND, Time};

/// All that is known of one connection.
#[derive(Default)]
pub struct Connection<'a> {
    pub client: &'a str,
    pub node: Node,
    pub clean: bool,
    pub persistent: bool,
    pub keep_alive: u16,
    pub opened: usize,
    /// The CONNACK and its reason code.
    pub answered: Option<(usize, u8)>,
    pub session_present: bool,
    pub will: Option<Message>,
    pub subscriptions: Vec<Subscription<'a>>,
    /// The last request that the server has answered with success. So the server served the connection after it.
    pub last_served: usize,
    /// Of the QoS 1 and 2 messages that the connection got, the one that was published last.
    pub newest: Option<Receipt>,
    pub disconnected: Option<usize>,
    pub closed: Option<(usize, &'a End)>,
}

impl Connection<'_> {
    /// The CONNACK, if it admitted the client.
    pub fn admitted(&self) -> Option<usize> {
        self.answered.filter(|(_, code)| *code == 0).map(|(position, _)| position)
    }

    /// Whether the client had the connection at this position.
    pub fn is_open_at(&self, position: usize) -> bool {
        let left = self.disconnected.or(self.closed.map(|(closed, _)| closed));
        self.admitted().is_some_and(|admitted| admitted < position) && left.is_none_or(|left| left > position)
    }
}

/// A granted subscription.
#[derive(Clone, Copy)]
pub struct Subscription<'a> {
    pub conn: Conn,
    pub filter: &'a str,
    pub qos: u8,
    /// The SUBACK.
    pub granted: usize,
}

/// The time in which a client may have lacked a subscription, because it had unsubscribed.
pub struct Unsubscription<'a> {
    pub filter: &'a str,
    /// The UNSUBSCRIBE and its UNSUBACK.
    pub asked: usize,
    pub confirmed: Option<usize>,
    /// The client's next SUBSCRIBE to the filter, and the next SUBACK that granted it.
    pub renewal_asked: Option<usize>,
    pub renewed: Option<usize>,
}

/// All that is known of one message or will.
#[derive(Default)]
pub struct Published<'a> {
    pub topic: &'a str,
    pub qos: u8,
    pub retain: bool,
    pub is_will: bool,
    pub expiry_s: Option<u32>,
    /// The connection on which it was sent first, and when.
    pub conn: Conn,
    pub sent: usize,
    pub last_sent: usize,
    pub acknowledged: Option<usize>,
    pub receipts: Vec<Receipt>,
}

impl Published<'_> {
    pub fn was_sent_again(&self) -> bool {
        self.last_sent != self.sent
    }

    /// The deliveries to subscribers that were there when it was published.
    pub fn live(&self) -> impl Iterator<Item = &Receipt> {
        self.receipts.iter().filter(|receipt| !receipt.retained)
    }
}

/// One delivery of a message.
#[derive(Clone, Copy)]
pub struct Receipt {
    pub position: usize,
    pub message: Message,
    pub conn: Conn,
    pub qos: u8,
    pub dup: bool,
    pub retained: bool,
}

/// A request with its answer.
pub struct Call<'a> {
    pub node: Node,
    pub request: &'a Request,
    pub asked: usize,
    pub answer: Option<(usize, &'a Reply)>,
}

impl Call<'_> {
    /// The answer, if it says that the request was done.
    pub fn done(&self) -> Option<usize> {
        self.answer.filter(|(_, reply)| **reply == Reply::Done).map(|(position, _)| position)
    }

    /// The answer and its value, if it has one.
    pub fn value(&self) -> Option<(usize, Message)> {
        match self.answer? {
            (position, Reply::Value(value)) => Some((position, *value)),
            _ => None,
        }
    }
}

/// What the checkers read.
pub struct Facts<'a> {
    pub entries: &'a [Entry],
    pub faults: Faults<'a>,
    pub connections: BTreeMap<Conn, Connection<'a>>,
    pub messages: BTreeMap<Message, Published<'a>>,
    pub calls: BTreeMap<u64, Call<'a>>,
    /// By client ID.
    pub unsubscriptions: BTreeMap<&'a str, Vec<Unsubscription<'a>>>,
    pub drained: Option<usize>,
}

impl<'a> Facts<'a> {
    pub fn of(entries: &'a [Entry]) -> Self {
        let mut facts = Self {
            entries,
            faults: Faults::of(entries),
            connections: BTreeMap::new(),
            messages: BTreeMap::new(),
            calls: BTreeMap::new(),
            unsubscriptions: BTreeMap::new(),
            drained: None,
        };
        for (position, entry) in entries.iter().enumerate() {
            facts.add(position, &entry.event);
        }
        facts
    }

    /// An entry about an unknown connection, message or call changes nothing.
    fn add(&mut self, position: usize, event: &'a Event) -> Option<()> {
        match event {
            &Event::Connect { conn, ref client, node, clean, persistent, keep_alive } => {
                let (opened, last_served, rest) = (position, position, Connection::default());
                let connection =
                    Connection { client, node, clean, persistent, keep_alive, opened, last_served, ..rest };
                self.connections.insert(conn, connection);
            }
            &Event::Will { conn, message, ref topic } => {
                self.connections.get_mut(&conn)?.will = Some(message);
                let (sent, last_sent) = (position, position);
                let will = Published { topic, qos: 1, is_will: true, conn, sent, last_sent, ..Default::default() };
                self.messages.insert(message, will);
            }
            Event::Connack { conn, code, session_present } => {
                let connection = self.connections.get_mut(conn)?;
                (connection.answered, connection.session_present) = (Some((position, *code)), *session_present);
            }
            Event::Subscribe { conn, filter } => {
                self.last_unsubscription(*conn, filter)?.renewal_asked.get_or_insert(position);
            }
            &Event::Suback { conn, ref filter, code } if code <= 2 => {
                let subscription = Subscription { conn, filter, qos: code, granted: position };
                self.connections.get_mut(&conn)?.subscriptions.push(subscription);
                self.last_unsubscription(conn, filter)?.renewed.get_or_insert(position);
            }
            Event::Unsubscribe { conn, filter } => {
                let begun =
                    Unsubscription { filter, asked: position, confirmed: None, renewal_asked: None, renewed: None };
                self.unsubscriptions.entry(self.connections.get(conn)?.client).or_default().push(begun);
            }
            Event::Unsuback { conn, filter } => self.last_unsubscription(*conn, filter)?.confirmed = Some(position),
            &Event::Publish { conn, message, ref topic, qos, retain } => {
                self.connections.get(&conn)?;
                let first = || Published { topic, qos, retain, conn, sent: position, ..Default::default() };
                self.messages.entry(message).or_insert_with(first).last_sent = position;
            }
            Event::Expires { message, seconds } => self.messages.get_mut(message)?.expiry_s = Some(*seconds),
            Event::Puback { conn, message, code } if *code < 0x80 => {
                let (connection, message) = (self.connections.get_mut(conn)?, self.messages.get_mut(message)?);
                message.acknowledged.get_or_insert(position);
                connection.last_served = connection.last_served.max(message.last_sent);
            }
            &Event::Receive { conn, message, qos, dup, retained, .. } => {
                let (connection, published) = (self.connections.get_mut(&conn)?, self.messages.get_mut(&message)?);
                let receipt = Receipt { position, message, conn, qos, dup, retained };
                published.receipts.push(receipt);
                if qos > 0 && !retained && connection.newest.is_none_or(|newest| newest.message < message) {
                    connection.newest = Some(receipt);
                }
            }
            Event::Disconnect { conn } => self.connections.get_mut(conn)?.disconnected = Some(position),
            Event::Closed { conn, end } => self.connections.get_mut(conn)?.closed = Some((position, end)),
            &Event::Call { call, node, ref request } => {
                self.calls.insert(call, Call { node, request, asked: position, answer: None });
            }
            Event::Answer { call, reply } => self.calls.get_mut(call)?.answer = Some((position, reply)),
            Event::Drained => self.drained = Some(position),
            _ => {}
        }
        Some(())
    }

    fn last_unsubscription(&mut self, conn: Conn, filter: &str) -> Option<&mut Unsubscription<'a>> {
        let client = self.connections.get(&conn)?.client;
        self.unsubscriptions.get_mut(client)?.iter_mut().rfind(|it| it.filter == filter)
    }

    pub fn time(&self, position: usize) -> Time {
        self.entries[position].at
    }

    pub fn events(&self) -> impl Iterator<Item = (usize, &'a Event)> + use<'a> {
        self.entries.iter().map(|entry| &entry.event).enumerate()
    }

    pub fn client(&self, conn: Conn) -> &'a str {
        self.connections[&conn].client
    }

    /// The connections of each client ID, the oldest first.
    pub fn by_client(&self) -> BTreeMap<&'a str, Vec<(Conn, &Connection<'a>)>> {
        let mut clients: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (conn, connection) in &self.connections {
            clients.entry(connection.client).or_default().push((*conn, connection));
        }
        clients
    }

    /// The acknowledged messages, each with the position of its acknowledgement.
    pub fn acknowledged(&self) -> impl Iterator<Item = (Message, &Published<'a>, usize)> {
        self.messages.iter().filter_map(|(id, message)| Some((*id, message, message.acknowledged?)))
    }

    /// The acknowledged messages that cannot have expired before the end of the history.
    pub fn unexpired(&self) -> impl Iterator<Item = (Message, &Published<'a>, usize)> {
        let end = self.entries.last().map_or(0, |entry| entry.at);
        // A node may round the interval down to whole seconds.
        self.acknowledged().filter(move |(_, message, _)| {
            message.expiry_s.is_none_or(|seconds| self.time(message.sent) + Time::from(seconds) * SECOND > end + SECOND)
        })
    }
}

/// Subscriptions that can be looked up by topic.
#[derive(Default)]
pub struct Subscribers<'a> {
    exact: BTreeMap<&'a str, Vec<Subscription<'a>>>,
    wildcards: Vec<Subscription<'a>>,
}

impl<'a> FromIterator<Subscription<'a>> for Subscribers<'a> {
    fn from_iter<I: IntoIterator<Item = Subscription<'a>>>(subscriptions: I) -> Self {
        let mut all = Self::default();
        for subscription in subscriptions {
            if subscription.filter.contains(['+', '#']) {
                all.wildcards.push(subscription);
            } else {
                all.exact.entry(subscription.filter).or_default().push(subscription);
            }
        }
        all
    }
}

impl<'a> Subscribers<'a> {
    /// The matching subscriptions that were granted before the message was sent.
    pub fn of(&self, message: &Published<'a>) -> impl Iterator<Item = &Subscription<'a>> {
        let wildcards = self.wildcards.iter().filter(|subscription| matches(subscription.filter, message.topic));
        let exact = self.exact.get(message.topic).into_iter().flatten();
        exact.chain(wildcards).filter(|subscription| subscription.granted < message.sent)
    }
}

/// Whether a filter reads the named queue `named`. That has the filter `named/#`, and exists before the first publish.
pub fn reads_named_queue(filter: &str) -> bool {
    filter == "$queue/named" || filter.starts_with("$replay/named/")
}

/// The filter of a shared subscription, without `$share/GROUP/`, or that of the named queue.
pub fn shared_filter(filter: &str) -> Option<&str> {
    if reads_named_queue(filter) {
        return Some("named/#");
    }
    filter.strip_prefix("$share/")?.split_once('/').map(|(_, filter)| filter)
}

/// Whether a filter matches a topic (MQTT 5 §4.7).
pub fn matches(filter: &str, topic: &str) -> bool {
    if topic.starts_with('$') && filter.starts_with(['+', '#']) {
        return false;
    }
    let mut levels = topic.split('/');
    for wanted in filter.split('/') {
        if wanted == "#" {
            return true;
        }
        if levels.next().is_none_or(|level| wanted != "+" && wanted != level) {
            return false;
        }
    }
    levels.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::matches;

    #[test]
    fn filters_match_as_the_standard_says() {
        for (filter, topic) in [("a/#", "a"), ("a/#", "a/b/c"), ("+/b", "a/b"), ("a/+", "a/"), ("$e/#", "$e/a")] {
            assert!(matches(filter, topic), "{filter} {topic}");
        }
        for (filter, topic) in [("a/+", "a"), ("a", "a/b"), ("a/b", "a"), ("#", "$e/a"), ("+/b", "a/c")] {
            assert!(!matches(filter, topic), "{filter} {topic}");
        }
    }
}
