//! The connections of a hub, and what the REST API may have done to each. A position is the index of an entry.

use std::collections::{BTreeMap, BTreeSet};

use crate::facts::{Call, Facts};
use crate::history::hubs::{Action, Order, Permission, Protocol, Step, Target};
use crate::history::{Conn, Event, Message, Node, Reply, Request, SECOND, Time};

/// A connection waits 30 seconds for its client. One of them is left for the last frame's way to the client.
const WAITS: Time = 29 * SECOND;
/// The position of something that has not happened.
pub const NEVER: usize = usize::MAX;

/// A step, with the node of its socket and the position at which the client began to open that socket.
#[derive(Clone, Copy)]
pub struct Seen<'a> {
    pub position: usize,
    pub step: &'a Step,
    pub node: Node,
    pub dialed: usize,
}

/// Something that is true or false of a connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Flag<'a> {
    Member(&'a str),
    May(Permission),
    Closed,
}

/// A call that sets a flag. Without a certain success it may take effect at any later time, and `done` is [`NEVER`].
#[derive(Clone, Copy)]
pub struct Write {
    pub asked: usize,
    pub done: usize,
    value: bool,
}

pub struct Connection<'a> {
    conn: Conn,
    pub id: &'a str,
    pub protocol: Protocol,
    user: &'a str,
    groups: &'a [String],
    pub began: Seen<'a>,
    /// The connection's steps, up to the point where a different session may have begun.
    pub steps: Vec<Seen<'a>>,
    /// The step after which the client no longer used it.
    pub ended: Option<Seen<'a>>,
    /// From this position on, it may have ended for a good reason.
    pub doomed: usize,
    writes: BTreeMap<Flag<'a>, Vec<Write>>,
}

impl<'a> Connection<'a> {
    pub fn writes(&self, flag: Flag<'a>) -> &[Write] {
        self.writes.get(&flag).map_or(&[], Vec::as_slice)
    }

    /// The last write that was done before this position.
    pub fn last_write(&self, flag: Flag<'a>, before: usize) -> Option<&Write> {
        self.writes(flag).iter().rfind(|write| write.done < before)
    }

    /// The flag's value, if it is certain to be the same between these positions.
    pub fn flag(&self, flag: Flag<'a>, from: usize, until: usize) -> Option<bool> {
        let first = || match flag {
            Flag::Member(group) => self.groups.iter().any(|it| it == group),
            _ => flag == Flag::May(Permission::Send),
        };
        let (since, value) = self.last_write(flag, from).map_or_else(|| (0, first()), |it| (it.asked, it.value));
        let disturbs = |write: &Write| write.value != value && write.asked < until && write.done > since;
        (!self.writes(flag).iter().any(disturbs)).then_some(value)
    }

    /// Whether an order that takes effect between these positions selects the connection; `None` if it may.
    pub fn is_selected(&self, order: &'a Order, from: usize, until: usize) -> Option<bool> {
        if until < self.began.dialed {
            return Some(false);
        }
        let is_in = |target: &'a Target| match target {
            Target::Hub => Some(true),
            Target::Group(group) => self.flag(Flag::Member(group), from, until),
            Target::User(user) => Some(user == self.user),
            Target::Connection(id) => Some(id == self.id),
        };
        let conditions = [
            (self.began.position < from).then_some(true),
            is_in(&order.to),
            order.only.as_ref().map_or(Some(true), is_in),
            order.except.as_ref().map_or(Some(false), is_in).map(|is| !is),
        ];
        if conditions.contains(&Some(false)) { Some(false) } else { (!conditions.contains(&None)).then_some(true) }
    }

    /// Whether it must be alive at the end of the history.
    pub fn lives_on(&self) -> bool {
        self.ended.is_none() && self.doomed == NEVER
    }

    /// Sets `doomed`, and cuts off the steps that may be those of a later session.
    fn find_doom(&mut self, facts: &Facts<'_>) {
        let closed = self.writes(Flag::Closed).first().map_or(NEVER, |close| close.asked);
        let (mut away, mut unanswered) = (None, None);
        self.doomed = closed;
        for (index, seen) in self.steps.iter().enumerate() {
            let expired = away
                .filter(|(_, heard)| self.protocol != Protocol::Mqtt5 && facts.time(seen.position) > heard + WAITS)
                .map_or(NEVER, |(position, _)| position);
            match seen.step {
                Step::Dropped { heard, .. } if away.is_none() => away = Some((seen.position, *heard)),
                Step::Dropped { .. } if self.protocol.is_mqtt() => unanswered = Some(seen.position),
                // A CONNECT without a CONNACK may have begun a new session, which this one has resumed.
                Step::Recovered if unanswered.is_some() && closed.min(expired) < seen.position => {
                    self.doomed = closed.min(expired);
                    return self.steps.truncate(index);
                }
                Step::Recovered => (away, unanswered) = (None, None),
                Step::Refused { .. } => self.doomed = closed.min(expired),
                Step::Quits => self.doomed = closed.min(expired).min(seen.position),
                _ => {}
            }
        }
    }
}

/// A call that sends a message.
pub struct Sent<'a> {
    pub caller: u64,
    pub order: &'a Order,
    pub asked: usize,
    pub done: usize,
}

pub struct Hub<'a> {
    pub facts: &'a Facts<'a>,
    pub connections: BTreeMap<Conn, Connection<'a>>,
    pub orders: Vec<(&'a Call<'a>, &'a Order)>,
    pub sent: BTreeMap<Message, Sent<'a>>,
    /// The connections that were ever in each target.
    index: BTreeMap<Target, BTreeSet<Conn>>,
}

impl<'a> Hub<'a> {
    pub fn of(facts: &'a Facts<'a>) -> Self {
        let (connections, orders, sent, index) = Default::default();
        let mut hub = Self { facts, connections, orders, sent, index };
        let mut sockets = BTreeMap::new();
        for (position, event) in facts.events() {
            let Event::Hub { conn, step } = event else { continue };
            if let Step::Dials { node } = step {
                sockets.insert(conn, (*node, position));
            }
            let (node, dialed) = sockets.get(conn).copied().unwrap_or_default();
            hub.add_step(*conn, Seen { position, step, node, dialed });
        }
        for call in facts.calls.values() {
            if let Request::Hub(order) = call.request {
                hub.add_order(call, order);
            }
        }
        hub.connections.values_mut().for_each(|connection| connection.find_doom(facts));
        hub
    }

    fn add_step(&mut self, conn: Conn, seen: Seen<'a>) {
        if let &Step::Began { ref id, protocol, ref user, ref groups } = seen.step {
            let own = [Target::Hub, Target::User(user.clone()), Target::Connection(id.clone())];
            for target in groups.iter().cloned().map(Target::Group).chain(own) {
                self.index.entry(target).or_default().insert(conn);
            }
            let (steps, ended, writes) = Default::default();
            let new = Connection { conn, id, protocol, user, groups, began: seen, steps, ended, doomed: NEVER, writes };
            self.connections.insert(conn, new);
        }
        if let Some(connection) = self.connections.get_mut(&conn).filter(|it| it.ended.is_none()) {
            connection.steps.push(seen);
            connection.ended = matches!(seen.step, Step::Refused { .. } | Step::Quits).then_some(seen);
        }
    }

    fn add_order(&mut self, call: &'a Call<'a>, order: &'a Order) {
        self.orders.push((call, order));
        let (asked, done) = (call.asked, call.done().unwrap_or(NEVER));
        let (flag, value) = match order.action {
            _ if matches!(call.answer, Some((_, Reply::Refused(_)))) => return,
            Action::Send { caller, message } => {
                self.sent.insert(message, Sent { caller, order, asked, done });
                return;
            }
            Action::Close => (Flag::Closed, true),
            Action::Group { ref group, is_member } => (Flag::Member(group), is_member),
            Action::Permit { permission, is_allowed } => (Flag::May(permission), is_allowed),
        };
        for conn in self.candidates(order).collect::<Vec<_>>() {
            let Some(connection) = self.connections.get_mut(&conn) else { continue };
            let done = match connection.is_selected(order, asked, done) {
                Some(false) => continue,
                Some(true) => done,
                None => NEVER,
            };
            connection.writes.entry(flag).or_default().push(Write { asked, done, value });
            if let Flag::Member(group) = flag {
                self.index.entry(Target::Group(group.to_owned())).or_default().insert(conn);
            }
        }
    }

    /// At least the connections that the order selects.
    pub fn candidates(&self, order: &Order) -> impl Iterator<Item = Conn> {
        self.index.get(order.only.as_ref().unwrap_or(&order.to)).into_iter().flatten().copied()
    }

    /// An entry which shows that the hub served the connection after this position.
    pub fn sign_of_life(&self, connection: &Connection<'_>, after: usize) -> Option<usize> {
        let shows = |seen: &&Seen<'_>| match seen.step {
            Step::Recovered => seen.dialed > after,
            Step::Got { message, .. } => self.sent.get(message).is_some_and(|sent| sent.asked > after),
            _ => false,
        };
        let end = self.facts.drained.filter(|drained| connection.lives_on() && after < *drained);
        connection.steps.iter().find(shows).map(|seen| seen.position).or(end)
    }

    /// The time of an entry, for a message.
    pub fn when(&self, position: usize) -> String {
        format!("{:.3} s", self.facts.time(position) as f64 / SECOND as f64)
    }

    /// Names a connection, and its sockets around this position.
    pub fn who(&self, connection: &Connection<'_>, position: usize) -> String {
        let Connection { conn, id, protocol, user, steps, .. } = connection;
        let describe = |seen: &Seen<'_>| {
            let verb = match seen.step {
                Step::Began { .. } => "began at",
                Step::Recovered => "recovered at",
                Step::Dropped { .. } => "left",
                Step::Refused { .. } => "was refused by",
                Step::Quits => "quit",
                _ => return None,
            };
            let why = if let Step::Dropped { why, .. } = seen.step { format!(" [{why}]") } else { String::new() };
            Some(format!("{verb} node {} at {}{why}", seen.node, self.when(seen.position)))
        };
        let (before, after) = steps.split_at(steps.partition_point(|seen| seen.position < position));
        let mut moves: Vec<String> = before.iter().rev().filter_map(describe).take(2).collect();
        moves.reverse();
        moves.extend(after.iter().filter_map(describe).take(2));
        format!("{protocol:?} connection {id} (conn {conn}, user {user}; {})", moves.join(", "))
    }

    /// Describes the call that was made at this position.
    pub fn call(&self, asked: usize) -> String {
        let (call, order) = self.orders[self.orders.partition_point(|(call, _)| call.asked < asked)];
        let part = |word, it: &Option<Target>| it.as_ref().map(|it| format!(" {word} {it:?}")).unwrap_or_default();
        let to = format!("{:?}{}{}", order.to, part("only", &order.only), part("except", &order.except));
        let answer = call.answer.map_or("no answer".to_owned(), |(at, it)| format!("{it:?} at {}", self.when(at)));
        format!("{:?} to {to} (node {} at {}, {answer})", order.action, call.node, self.when(asked))
    }
}
