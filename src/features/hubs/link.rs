//! What the tasks of all kinds of connections have in common: they wait for their socket, their worker, their event
//! handler and commands at once, and they keep track of their groups.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use rookery_broker::mqtt::codec::{
    EncodeError, Packet, PacketId, QoS, ReasonCode, RetainHandling, Subscribe, SubscribeFilter, Unsubscribe,
};
use rookery_webpubsub::events::Source;
use rookery_webpubsub::names::{group_of, topic_of};
use tokio::time::{Sleep, sleep};
use tokio_tungstenite::tungstenite::Message;

use super::handlers::{Answer, Events};
use super::members::{Command, Reply, Seat};
use super::pipe::{Pipe, Raw};
use super::socket::{Broken, Socket};

/// Bytes that may wait for the socket before the worker's packets wait. Beyond it, the broker's limits decide.
const BATCH_BYTES: usize = 64 << 10;
/// Bytes that may wait for the socket before nothing more is read from the client, which causes answers.
const BEHIND_BYTES: usize = 8 << 20;
/// Changes of groups that may wait for the worker before nothing more is read from the client.
const CHANGES: usize = 64;
/// Most filters in a packet of the node's own. So many of the longest groups are within the usual limit of a packet.
const FILTERS: usize = 32;

/// Who has asked for a change of groups.
#[derive(Clone)]
pub(super) enum Asker {
    /// The client, with its `ackId` or its packet identifier.
    Client(Option<u64>),
    /// An order, which may need several packets.
    Order(Arc<Outcome>),
}

/// Replies to an order when the last of its packets is answered, or the connection has ended.
pub(super) struct Outcome {
    reply: Option<Reply>,
    refused: OnceLock<ReasonCode>,
}

impl Asker {
    pub fn order(reply: Option<Reply>) -> Self {
        Self::Order(Arc::new(Outcome { reply, refused: OnceLock::new() }))
    }
}

impl Drop for Outcome {
    fn drop(&mut self) {
        let refused = self.refused.get().map(|why| format!("the broker has refused a group: {}", why.name()));
        // The caller may have given up.
        let _ = self.reply.take().map(|reply| reply.send(refused.map_or(Ok(()), Err)));
    }
}

/// A SUBSCRIBE or an UNSUBSCRIBE that the worker has not answered.
struct Change {
    filters: Vec<String>,
    asker: Asker,
}

/// What a task must attend to.
pub(super) enum News {
    Frame(Message),
    Broken(Broken),
    /// A PUBLISH of the worker.
    Publish(Raw),
    /// The worker's answer to a change of groups that the client asked for, with the client's ID of the request.
    Changed(Option<u64>, Packet),
    /// Any other packet of the worker.
    Packet(Packet),
    /// The worker has closed the connection.
    Closed,
    /// Any command but a change of groups.
    Command(Command),
    /// The handler's answer to the oldest user event.
    Answer(Answer),
    /// The time of [`Link::wait`] is over.
    Late,
    /// Nothing has happened but that [`Link::has_room`] or [`Link::is_changing`] may have changed.
    Progress,
}

/// What a task takes now.
#[derive(Clone, Copy)]
pub(super) struct Wants {
    pub frames: bool,
    /// Frames, even if there is no room for a request.
    pub ahead: bool,
    pub packets: bool,
}

pub(super) struct Link {
    pub seat: Seat,
    pub pipe: Pipe,
    pub socket: Socket,
    pub events: Events,
    /// Subscriptions that are no groups: those with wildcards, and shared ones.
    pub filters: BTreeSet<String>,
    changes: BTreeMap<PacketId, Change>,
    last_change: u16,
    timer: Option<Pin<Box<Sleep>>>,
    /// The client and the worker take turns, so that a flood of one does not silence the other.
    client_first: bool,
}

/// The group that a topic or a filter stands for, if it stands for one.
pub(super) fn group_in(filter: &str) -> Option<std::borrow::Cow<'_, str>> {
    Some(group_of(filter)).filter(|group| topic_of(group) == filter)
}

impl Link {
    pub fn new(seat: Seat, pipe: Pipe, source: Source) -> Self {
        let (events, (socket, filters, changes)) = (Events::new(&seat, source), Default::default());
        Self { seat, pipe, socket, events, filters, changes, last_change: 0, timer: None, client_first: true }
    }

    /// [`News::Late`] comes after this time; `None`: it does not come.
    pub fn wait(&mut self, time: Option<Duration>) {
        self.timer = time.map(|time| Box::pin(sleep(time)));
    }

    /// Whether the client's next request can be taken.
    pub fn has_room(&self) -> bool {
        self.pipe.has_room()
            && self.changes.len() < CHANGES
            && self.events.has_room()
            && self.socket.waiting() < BEHIND_BYTES
    }

    /// Whether the worker's packets wait because of the socket.
    pub fn is_backed_up(&self) -> bool {
        self.socket.waiting() >= BATCH_BYTES
    }

    /// Whether a change of groups waits for the worker.
    pub fn is_changing(&self) -> bool {
        !self.changes.is_empty()
    }

    /// Waits for news. Meanwhile, sends all that waits.
    pub async fn next(&mut self, wants: Wants) -> News {
        // A client may send much at once, and other connections share this thread.
        tokio::task::consume_budget().await;
        let had_room = self.has_room();
        let news = poll_fn(|cx| match self.poll_news(cx, wants) {
            Poll::Pending if self.has_room() && !had_room => Poll::Ready(News::Progress),
            polled => polled,
        });
        match news.await {
            News::Command(Command::Join(groups, reply)) => self.join(groups, Asker::order(Some(reply))),
            News::Command(Command::Leave(groups, reply)) => self.leave(groups, Asker::order(Some(reply))),
            News::Packet(packet @ (Packet::Suback(_) | Packet::Unsuback(_))) => return self.changed(packet),
            other => return other,
        }
        News::Progress
    }

    fn poll_news(&mut self, cx: &mut Context<'_>, wants: Wants) -> Poll<News> {
        // The reason for the end comes behind the packets that wait.
        let takes_packets = |link: &Self| link.pipe.is_closed() || wants.packets && !link.is_backed_up();
        loop {
            if takes_packets(self)
                && let Some(raw) = self.pipe.take()
            {
                let other = |raw: &Raw| raw.decode().map_or(News::Closed, News::Packet);
                return Poll::Ready(if raw.frame.is_publish() { News::Publish(raw) } else { other(&raw) });
            }
            if let Poll::Ready(news) = self.poll_others(cx) {
                return Poll::Ready(news);
            }
            self.client_first = !self.client_first;
            if self.client_first
                && let Poll::Ready(news) = self.poll_client(cx, wants)
            {
                return Poll::Ready(news);
            }
            match if takes_packets(self) { self.pipe.poll_read(cx) } else { Poll::Pending } {
                Poll::Ready(true) => continue,
                Poll::Ready(false) => return Poll::Ready(News::Closed),
                Poll::Pending => {}
            }
            if !self.client_first
                && let Poll::Ready(news) = self.poll_client(cx, wants)
            {
                return Poll::Ready(news);
            }
            // Only now, so that all that was ready goes out together.
            let before = (takes_packets(self), self.has_room());
            let _ = self.pipe.poll_write(cx);
            if let Poll::Ready(Err(broken)) = self.socket.poll_flush(cx) {
                return Poll::Ready(News::Broken(broken));
            }
            if before == (takes_packets(self), self.has_room()) {
                return Poll::Pending;
            }
        }
    }

    fn poll_client(&mut self, cx: &mut Context<'_>, wants: Wants) -> Poll<News> {
        if !(wants.ahead || wants.frames && self.has_room()) {
            return Poll::Pending;
        }
        self.socket.poll_frame(cx).map(|frame| frame.map_or_else(News::Broken, News::Frame))
    }

    fn poll_others(&mut self, cx: &mut Context<'_>) -> Poll<News> {
        if self.changes.len() < 2 * CHANGES
            && let Poll::Ready(Some(command)) = self.seat.inbox.poll_recv(cx)
        {
            return Poll::Ready(News::Command(command));
        }
        if let Poll::Ready(Some(answer)) = self.events.poll_answer(cx) {
            return Poll::Ready(News::Answer(answer));
        }
        let is_late = self.timer.take_if(|timer| timer.as_mut().poll(cx).is_ready()).is_some();
        if is_late { Poll::Ready(News::Late) } else { Poll::Pending }
    }

    /// Subscribes to groups.
    pub fn join(&mut self, mut groups: Vec<String>, asker: Asker) {
        // An order must not change the options of a subscription. A client needs the worker's answer.
        if matches!(asker, Asker::Order(_)) {
            let profile = self.seat.profile.lock();
            groups.retain(|group| !profile.groups.contains_key(group));
        }
        self.change(true, groups.iter().map(|group| topic_of(group).into_owned()).collect(), asker);
    }

    /// Ends the subscriptions to these groups; `None`: all subscriptions.
    pub fn leave(&mut self, groups: Option<Vec<String>>, asker: Asker) {
        let others = self.filters.iter().filter(|_| groups.is_none()).cloned().collect::<Vec<_>>();
        let groups = groups.unwrap_or_else(|| self.seat.profile.lock().groups.keys().cloned().collect());
        self.change(false, groups.iter().map(|group| topic_of(group).into_owned()).chain(others).collect(), asker);
    }

    /// Subscribes to filters with the options of groups, or ends the subscriptions.
    pub fn change(&mut self, joins: bool, mut filters: Vec<String>, asker: Asker) {
        while filters.len() > FILTERS {
            let some = filters.split_off(filters.len() - FILTERS);
            self.change(joins, some, asker.clone());
        }
        if filters.is_empty() {
            return;
        }
        let (packet_id, user_properties) = (PacketId::MIN, Vec::new());
        let (qos, retain_handling) = (QoS::from_u8(self.seat.qos).unwrap_or_default(), RetainHandling::IfNew);
        let wanted = |filter| SubscribeFilter { retain_handling, ..SubscribeFilter::new(filter, qos) };
        let packet = if joins {
            let filters = filters.into_iter().map(wanted).collect();
            Packet::Subscribe(Subscribe { packet_id, filters, subscription_id: None, user_properties })
        } else {
            Packet::Unsubscribe(Unsubscribe { packet_id, filters, user_properties })
        };
        // The topic of a group can always be encoded.
        let _ = self.ask(packet, asker);
    }

    /// Sends a SUBSCRIBE or an UNSUBSCRIBE. It gets a packet identifier that neither the client nor an order is using.
    pub fn ask(&mut self, mut packet: Packet, asker: Asker) -> Result<(), EncodeError> {
        let id = next_id(&mut self.last_change, |id| self.changes.contains_key(&id));
        let filters = match &mut packet {
            Packet::Subscribe(Subscribe { packet_id, filters, .. }) => {
                *packet_id = id;
                filters.iter().map(|wanted| wanted.filter.clone()).collect()
            }
            Packet::Unsubscribe(Unsubscribe { packet_id, filters, .. }) => {
                *packet_id = id;
                filters.clone()
            }
            _ => Vec::new(),
        };
        self.pipe.send(&packet)?;
        // A later answer to an earlier SUBSCRIBE must not bring the group back.
        if matches!(packet, Packet::Unsubscribe(_)) {
            let earlier = self.changes.values_mut().flat_map(|change| &mut change.filters);
            let ended: BTreeSet<&String> = filters.iter().collect();
            earlier.filter(|filter| ended.contains(&**filter)).for_each(String::clear);
            filters.iter().for_each(|filter| self.note(filter, None));
        }
        self.changes.insert(id, Change { filters, asker });
        Ok(())
    }

    /// Notes that the session has a subscription with this QoS, or has not.
    pub fn note(&mut self, filter: &str, qos: Option<u8>) {
        match (group_in(filter), qos) {
            (Some(group), _) => self.seat.set_group(&group, qos),
            (None, Some(_)) => _ = self.filters.insert(filter.to_owned()),
            (None, None) => _ = self.filters.remove(filter),
        }
    }

    fn changed(&mut self, packet: Packet) -> News {
        let (id, reasons, joins) = match &packet {
            Packet::Suback(answer) => (answer.packet_id, &answer.reasons, true),
            Packet::Unsuback(answer) => (answer.packet_id, &answer.reasons, false),
            _ => return News::Packet(packet),
        };
        let Some(Change { filters, asker }) = self.changes.remove(&id) else { return News::Progress };
        let granted =
            filters.iter().zip(reasons).filter(|(filter, why)| joins && !filter.is_empty() && !why.is_error());
        granted.for_each(|(filter, reason)| self.note(filter, Some(reason.value())));
        match (asker, reasons.iter().find(|reason| reason.is_error())) {
            (Asker::Client(id), _) => return News::Changed(id, packet),
            (Asker::Order(outcome), Some(refused)) => _ = outcome.refused.set(*refused),
            (Asker::Order(_), None) => {}
        }
        News::Progress
    }
}

/// The packet identifier after `last` that is not in use. Callers use far fewer than there are.
pub(super) fn next_id(last: &mut u16, is_used: impl Fn(PacketId) -> bool) -> PacketId {
    loop {
        *last = last.wrapping_add(1);
        if let Some(id) = PacketId::new(*last).filter(|id| !is_used(*id)) {
            return id;
        }
    }
}
