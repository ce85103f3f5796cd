//! The events of one connection. User events and system events have separate queues, and each queue sends one event at a
//! time. `disconnected` waits until both queues are empty.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use rookery_base::consensus::BoxFuture;
use rookery_base::shrink::Shrink;
use rookery_shard::Edit;
use rookery_webpubsub::events::{Event, Source};

use super::handlers::{Answer, Reserved};
use super::members::{Member, Membership};
use super::notes::OwnNote;
use super::records::Counter;
use super::{Hubs, fields};

/// User events of one connection that may wait. Then nothing more is read from its client.
const QUEUED: usize = 32;
/// Bytes of these events; the last one may exceed it.
const QUEUED_BYTES: usize = 256 << 10;

pub(super) struct Events {
    of: Arc<Sender>,
    user: Line,
    system: Line,
    /// Whether the events of the first groups wait for `connected`.
    pub awaits_connected: bool,
    /// The event `disconnected`.
    last: Option<Box<Event>>,
}

struct Sender {
    hubs: Arc<Hubs>,
    member: Arc<Member>,
    source: Source,
    note: Option<Arc<OwnNote>>,
}

#[derive(Default)]
struct Line {
    queue: VecDeque<Reserved>,
    sending: Option<BoxFuture<'static, Answer>>,
}

impl Sender {
    /// If the handler sets a new state, this tries to store it in the note before the client gets the answer.
    async fn send(self: Arc<Self>, event: Reserved) -> Answer {
        let Self { hubs, member, source, note } = &*self;
        let state = || note.as_ref().and_then(|_| fields::state(&member.profile.lock()));
        let (before, answer) = (state(), hubs.tell(member.broker, source, &member.profile, event, None).await);
        if let Some((note, edit)) = note.as_ref().zip(state().filter(|now| before.as_ref() != Some(now))) {
            note.edit(edit).await;
        }
        answer
    }
}

impl Line {
    /// The next answer. `None`: all events are sent.
    fn poll_next(&mut self, cx: &mut Context<'_>, of: &Arc<Sender>) -> Poll<Option<Answer>> {
        if self.sending.is_none() {
            self.sending = self.queue.pop_front().map(|event| Box::pin(of.clone().send(event)) as _);
            self.queue.shrink();
        }
        let Some(sending) = &mut self.sending else { return Poll::Ready(None) };
        let answer = ready!(sending.as_mut().poll(cx));
        self.sending = None;
        Poll::Ready(Some(answer))
    }
}

impl Events {
    pub fn new(member: &Membership, source: Source, note: Option<OwnNote>) -> Self {
        let of = Sender { hubs: member.hubs.clone(), member: member.shared.clone(), source, note: note.map(Arc::new) };
        Self { of: Arc::new(of), user: Line::default(), system: Line::default(), awaits_connected: false, last: None }
    }

    pub fn note(&self) -> Option<&Arc<OwnNote>> {
        self.of.note.as_ref()
    }

    pub fn push(&mut self, event: Event) {
        let (hubs, broker) = (&self.of.hubs, self.of.member.broker);
        let is_first = !event.is_user && event.name == "connected";
        self.awaits_connected &= !is_first;
        if event.is_user {
            self.user.queue.push_back(hubs.reserve(broker, event));
        } else if event.name == "disconnected" {
            self.last = Some(Box::new(event));
        } else if hubs.has_handler(broker, &event.name) {
            match hubs.reserve(broker, event) {
                event if is_first => self.system.queue.push_front(event),
                event if event.has_room() => self.system.queue.push_back(event),
                _ => hubs.records.count(Counter::Events, "full"),
            }
        }
    }

    pub fn has_room(&self) -> bool {
        self.user.queue.len() < QUEUED && self.user.queue.iter().map(Reserved::bytes).sum::<usize>() < QUEUED_BYTES
    }

    pub fn are_sent(&self) -> bool {
        [&self.user, &self.system].iter().all(|line| line.queue.is_empty() && line.sending.is_none())
    }

    /// The answer to the next user event. `None`: all events but `disconnected` are sent.
    pub fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Option<Answer>> {
        while !self.awaits_connected
            && let Poll::Ready(Some(_)) = self.system.poll_next(cx, &self.of)
        {}
        let answer = ready!(self.user.poll_next(cx, &self.of));
        if answer.is_none() && !self.are_sent() { Poll::Pending } else { Poll::Ready(answer) }
    }

    /// Sends all events but `disconnected`. Nobody gets their answers any more.
    pub async fn flush(&mut self) {
        self.awaits_connected = false;
        while poll_fn(|cx| self.poll_answer(cx)).await.is_some() {}
    }

    /// Sends all events. With a note, stores `disconnected` and `more` instead, and leaves the note to others.
    pub async fn finish(mut self, more: Option<Edit>) {
        self.flush().await;
        let Sender { hubs, member, note, .. } = &*self.of;
        if let Some(note) = note {
            let edits = fields::leaving(&member.profile.lock(), self.last.as_deref());
            note.leave(edits.into_iter().chain(more).collect()).await;
        } else if let Some(last) = self.last {
            let _ = Box::pin(self.of.clone().send(hubs.reserve(member.broker, *last))).await;
        }
    }
}
