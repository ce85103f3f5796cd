//! Drives a session: waits for its socket, its worker, its event handler and commands at once, and performs its effects.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use rookery_base::clock::Moment;
use rookery_edge::local::Client;
use rookery_metadata::State;
use rookery_webpubsub::events::{Event, Source};
use tokio::sync::watch;
use tokio::time::{Sleep, sleep};

use super::address::OwnMessages;
use super::events::Events;
use super::fields;
use super::members::{Command, Membership, Reply};
use super::notes::OwnNote;
use super::session::{BATCH_BYTES, Effect, Input, KEPT_EFFECTS, Step, Wants};
use super::socket::Socket;

/// Bytes that may wait for the socket before nothing more is read from the client, which causes answers.
const BEHIND_BYTES: usize = 8 << 20;

/// What has happened to a connection.
pub(super) enum Next {
    Input(Input),
    /// Any command but a change of groups or permissions.
    Command(Command),
}

/// Everything that a session is connected to.
pub(super) struct Link {
    pub member: Membership,
    pub client: Client,
    pub socket: Socket,
    pub events: Events,
    own_messages: OwnMessages,
    effects: Vec<Effect>,
    /// The orders that wait for the session, by number.
    orders: BTreeMap<u64, Reply>,
    /// The answer to the last effect about memory, and the answer that the session knows.
    memory_fits: (bool, bool),
    /// See [`Step::limits`], and the metadata that they were read from.
    limits: ((u32, u32), watch::Receiver<Arc<State>>),
    timer: Option<(Moment, Pin<Box<Sleep>>)>,
    /// The client and the worker take turns, so that a flood of one does not silence the other.
    client_first: bool,
}

impl Link {
    pub fn new(member: Membership, client: Client, source: Source, note: Option<OwnNote>) -> Self {
        let (events, mut views) = (Events::new(&member, source, note), member.hubs.parts.state.clone());
        views.mark_changed();
        let ((socket, effects, orders, timer), limits) = (Default::default(), ((0, 0), views));
        let own_messages = OwnMessages::new(member.kept.charge());
        let mut link = Self {
            member,
            client,
            socket,
            events,
            effects,
            orders,
            own_messages,
            memory_fits: (true, true),
            limits,
            timer,
            client_first: true,
        };
        // Packets may have come in the same frame as the CONNECT.
        link.update_limits();
        link
    }

    /// Runs one step of the session, and performs its effects.
    pub fn step<T>(&mut self, run: impl FnOnce(&mut Step<'_>) -> T) -> T {
        let result = run(&mut Step {
            now: self.member.hubs.parts.clock.now(),
            profile: &self.member.profile.lock(),
            limits: self.limits.0,
            to_worker: &mut self.client.output,
            to_client: &mut self.socket.packets,
            effects: &mut self.effects,
        });
        for effect in self.effects.drain(..) {
            match effect {
                Effect::Send(frame) => self.socket.push(frame),
                Effect::Detach => self.socket = Socket::default(),
                Effect::Event(event) => self.events.push(event),
                Effect::Group(group, qos) => match (self.member.set_group(&group, qos), qos) {
                    (false, Some(_)) => self.events.push(Event::joined(&group)),
                    (true, None) => self.events.push(Event::left(&group)),
                    _ => {}
                },
                // The caller may have given up.
                Effect::Reply(order, outcome) => _ = self.orders.remove(&order).map(|reply| reply.send(outcome)),
                Effect::Keep(bytes) => self.memory_fits.0 = self.member.kept.set(bytes),
                Effect::Buffer(bytes) => self.memory_fits.0 = self.socket.hold_input(bytes).is_ok(),
                Effect::Address(packet) => self.own_messages.push(packet),
                Effect::Store(done) => {
                    if let Some(note) = self.events.note().cloned() {
                        self.member.hubs.spawn(async move { note.edit(fields::done(&done)).await });
                    }
                }
            }
        }
        self.effects.shrink_to(KEPT_EFFECTS);
        result
    }

    /// Waits for something that the session `wants`. Meanwhile, sends all that waits.
    pub async fn next(&mut self, wants: Wants) -> Next {
        let (fits, known) = &mut self.memory_fits;
        if std::mem::replace(known, *fits) != *fits {
            return Next::Input(Input::Memory(*fits));
        }
        if wants.resume && self.has_room() {
            return Next::Input(Input::Resume);
        }
        if wants.deadline != self.timer.as_ref().map(|(at, _)| *at) {
            self.timer = wants.deadline.map(|at| (at, Box::pin(sleep(at.since(self.member.hubs.parts.clock.now())))));
        }
        // A client may send much at once, and other connections share this thread.
        tokio::task::consume_budget().await;
        let next = poll_fn(|cx| self.poll_next(cx, wants)).await;
        if matches!(next, Next::Input(Input::Frame(_) | Input::Timeout)) {
            self.update_limits();
        }
        next
    }

    /// Ends the connection to the worker. Returns what is left.
    pub async fn disconnect(mut self) -> (Membership, Events) {
        while poll_fn(|cx| self.own_messages.poll_send(cx, &self.member)).await.is_some() {}
        self.client.finish().await;
        (self.member, self.events)
    }

    fn update_limits(&mut self) {
        let (limits, views) = &mut self.limits;
        if views.has_changed().unwrap_or(false) {
            let state = views.borrow_and_update().clone();
            let settings = state.broker(self.member.broker).map(|it| (self.member.hubs.parts.settings)(&state, it));
            *limits = settings.map_or(*limits, |it| (it.packets_per_second, it.bytes_per_second));
        }
    }

    /// Whether the effects of another request can be taken.
    fn has_room(&self) -> bool {
        self.client.has_room()
            && self.own_messages.has_room()
            && self.events.has_room()
            && self.socket.waiting() < BEHIND_BYTES
    }

    fn poll_next(&mut self, cx: &mut Context<'_>, wants: Wants) -> Poll<Next> {
        let ready = |input| Poll::Ready(Next::Input(input));
        // The reason for the end comes behind the packets that wait.
        let takes_packets = |it: &Self| {
            it.client.is_closed()
                || wants.packets > 0 && it.socket.waiting() < BATCH_BYTES && it.own_messages.has_room()
        };
        loop {
            if let Poll::Ready(Some(why)) = self.own_messages.poll_send(cx, &self.member) {
                return ready(Input::Undelivered(why));
            }
            if takes_packets(self) {
                let bytes = BATCH_BYTES.saturating_sub(self.socket.waiting());
                if let Some(publishes) = self.client.take_publishes(wants.packets.max(1), bytes) {
                    return ready(Input::Publishes(publishes));
                }
                if let Some(packet) = self.client.take() {
                    return ready(packet.map_or(Input::Closed, Input::Packet));
                }
            }
            if let Poll::Ready(next) = self.poll_others(cx, wants) {
                return Poll::Ready(next);
            }
            if wants.resume && self.has_room() {
                return ready(Input::Resume);
            }
            self.client_first = !self.client_first;
            if self.client_first
                && let Poll::Ready(input) = self.poll_client(cx, wants)
            {
                return ready(input);
            }
            match if takes_packets(self) { self.client.poll_read(cx) } else { Poll::Pending } {
                Poll::Ready(true) => continue,
                Poll::Ready(false) => return ready(Input::Closed),
                Poll::Pending => {}
            }
            if !self.client_first
                && let Poll::Ready(input) = self.poll_client(cx, wants)
            {
                return ready(input);
            }
            // Only now, so that all that was ready goes out together.
            let before = (takes_packets(self), self.has_room());
            let _ = self.client.poll_write(cx);
            if let Err(broken) = self.socket.hold_backlog(self.client.backlog_bytes()) {
                return ready(Input::Broken(broken));
            }
            if !wants.corked
                && let Poll::Ready(Err(broken)) = self.socket.poll_flush(cx)
            {
                return ready(Input::Broken(broken));
            }
            if before == (takes_packets(self), self.has_room()) {
                return Poll::Pending;
            }
        }
    }

    fn poll_client(&mut self, cx: &mut Context<'_>, wants: Wants) -> Poll<Input> {
        if !(wants.ahead || wants.frames && self.has_room()) {
            return Poll::Pending;
        }
        self.socket.poll_frame(cx).map(|frame| frame.map_or_else(Input::Broken, Input::Frame))
    }

    fn poll_others(&mut self, cx: &mut Context<'_>, wants: Wants) -> Poll<Next> {
        while wants.orders
            && let Poll::Ready(Some(command)) = self.member.inbox.poll_recv(cx)
        {
            return Poll::Ready(match command {
                Command::Join(groups, reply) => Next::Input(Input::Join(self.number(reply), groups)),
                Command::Leave(groups, reply) => Next::Input(Input::Leave(self.number(reply), groups)),
                Command::Permit(grants, _reply) => {
                    self.member.profile.lock().grants = *grants;
                    continue;
                }
                other => Next::Command(other),
            });
        }
        if let Poll::Ready(Some(answer)) = self.events.poll_answer(cx) {
            return Poll::Ready(Next::Input(Input::Answer(answer.map_err(|failure| failure.for_client()))));
        }
        let is_due = self.timer.take_if(|(_, timer)| timer.as_mut().poll(cx).is_ready()).is_some();
        if is_due { Poll::Ready(Next::Input(Input::Timeout)) } else { Poll::Pending }
    }

    /// Gives an order a number that no waiting order has.
    fn number(&mut self, reply: Reply) -> u64 {
        let number = self.orders.last_key_value().map_or(0, |(last, _)| last + 1);
        self.orders.insert(number, reply);
        number
    }
}
