//! Resumes the session of a client that has connected here. Its shard has its subscriptions and its queue. CONNACK waits
//! until all workers and nodes know of the subscriptions (P8).

use rookery_base::ids::Nonce;
use rookery_shard::worker_api::{QueueState, Subscription};

use super::clients::{Client, Resuming, Stage};
use super::subscribe::{BarrierWaiter, are_settled};
use super::tenants::Options;
use super::{ConnKey, Core, Effect};
use crate::mqtt::codec::{Connect, ReasonCode};
use crate::mqtt::session::Ending;

impl Core {
    /// Asks the shard for the session that the client of the connection `key` resumes.
    pub(super) fn begin_resume(
        &mut self,
        key: ConnKey,
        connect: Box<Connect>,
        client: Box<Client>,
        out: &mut Vec<Effect>,
    ) {
        out.push(Effect::Recall { broker: client.broker(), client: client.id().clone(), nonce: client.nonce() });
        self.clients.begin_resume(key, Resuming::new(connect, client, self.clock));
    }

    /// The shard has answered without a queue. `None` if it cannot be reached.
    pub(super) fn on_recalled(
        &mut self,
        nonce: Nonce,
        subscriptions: Option<Vec<Subscription>>,
        out: &mut Vec<Effect>,
    ) {
        if let Some(subscriptions) = subscriptions {
            // The shard of a new cluster may have yet to learn the level at which it has queues.
            self.on_resumed(nonce, &subscriptions, QueueState::default(), false, out);
        } else if let Some(key) = self.clients.by_claim(nonce)
            && self.clients.resuming(key).is_some_and(|resuming| resuming.stage() == Stage::Loading)
        {
            self.refuse_resume(key, "too few nodes can be reached to read the session", out);
        }
    }

    /// The shard has answered for a connection that resumes a session.
    pub(super) fn on_resumed(
        &mut self,
        nonce: Nonce,
        subscriptions: &[Subscription],
        queue: QueueState,
        is_announced: bool,
        out: &mut Vec<Effect>,
    ) {
        let Some(key) = self.clients.by_claim(nonce) else { return };
        let Some(resuming) = self.clients.resuming(key).filter(|it| it.stage() == Stage::Loading) else { return };
        self.feeds.begin(resuming.client_mut(), queue);
        let client = resuming.client_mut();
        client.has_settled_subscriptions = is_announced && are_settled(client, subscriptions);
        self.announce(key, subscriptions, out);
    }

    fn refuse_resume(&mut self, key: ConnKey, what: &'static str, out: &mut Vec<Effect>) {
        let ending = Ending::with(ReasonCode::SERVER_UNAVAILABLE, what);
        self.note_last_refusal(key, ending);
        self.end(key, ending, out);
    }

    /// Subscribes for the session, and tells all workers and nodes.
    fn announce(&mut self, key: ConnKey, subscriptions: &[Subscription], out: &mut Vec<Effect>) {
        let wills = self.wills.came();
        if let Some(resuming) = self.clients.resuming(key) {
            resuming.client_mut().resumes_here(wills);
        }
        let mut waiting = usize::from(self.persist_rights(key, subscriptions, out));
        for (filter, options) in subscriptions {
            self.count_resumed(key, filter);
            if let Some(resuming) = self.clients.resuming(key).filter(|_| options & Options::UNREAD != 0) {
                resuming.client_mut().read_retained(filter);
            }
            let barrier = self.add_subscription(key, filter, Options::from_bits(*options), out);
            if barrier.is_some_and(|token| self.await_barrier(token, BarrierWaiter::Resume(key))) {
                waiting += 1;
            }
        }
        let Some(resuming) = self.clients.resuming(key) else { return };
        resuming.begin(Stage::Announcing(waiting));
        if waiting == 0 {
            self.finish_resume(key, out);
        }
    }

    /// A barrier of a resuming session ended. `seen`: all workers and live nodes know the filter.
    pub(super) fn on_resume_barrier(&mut self, key: ConnKey, seen: bool, out: &mut Vec<Effect>) {
        let Some(resuming) = self.clients.resuming(key) else { return };
        let Stage::Announcing(waiting) = resuming.stage() else { return };
        resuming.begin(Stage::Announcing(waiting - 1));
        if !seen {
            self.refuse_resume(key, "not every live node confirmed the session's subscriptions", out);
        } else if waiting == 1 {
            self.finish_resume(key, out);
        }
    }

    /// The shard has answered an [`Effect::Persist`]: for the rights of a resuming client, or for a served client's
    /// subscriptions.
    pub(super) fn on_session_stored(
        &mut self,
        nonce: Nonce,
        token: u64,
        stored: Result<(), Ending>,
        out: &mut Vec<Effect>,
    ) {
        match self.clients.by_claim(nonce) {
            // A session resumes even if its rights are not stored, because this worker checks each delivery.
            Some(key) if self.clients.resuming(key).is_some() => self.on_resume_barrier(key, true, out),
            _ => self.on_persisted(nonce, token, stored, out),
        }
    }

    fn finish_resume(&mut self, key: ConnKey, out: &mut Vec<Effect>) {
        if let Some((connect, client)) = self.clients.take_resuming(key).map(Resuming::into_parts) {
            self.activate(key, &connect, client, true, out);
        }
    }
}
