//! Resumes the session of a client that has connected here. Its shard has its subscriptions and its queue. CONNACK waits
//! until all workers and nodes know of the subscriptions (P8).

pub(super) mod handover;

use rookery_base::ids::Nonce;
use rookery_shard::worker_api::{QueueState, Subscription};

use super::clients::{Importing, Stage};
use super::subscribe::BarrierWaiter;
use super::tenants::Options;
use super::{ConnKey, Core, Effect};
use crate::mqtt::codec::ReasonCode;
use crate::mqtt::session::Ending;

impl Core {
    /// Begins to fetch the session that the client of the connection `key` resumes.
    pub(super) fn fetch_session(&mut self, key: ConnKey, out: &mut Vec<Effect>) {
        let Some(importing) = self.clients.importing(key) else {
            return self.stats.impossible("a session is fetched for nobody");
        };
        let (home, (broker, client), nonce) = (importing.home(), importing.owner(), importing.client().nonce());
        let Some(home) = home else {
            if !self.resume_here(key, out) {
                out.push(Effect::Recall { broker, client, nonce });
            }
            return;
        };
        self.ask_home(key, home, false, out);
    }

    /// The shard has answered with the subscriptions of a session without a home; `None` if it cannot be reached.
    pub(super) fn on_recalled(
        &mut self,
        nonce: Nonce,
        subscriptions: Option<Vec<Subscription>>,
        out: &mut Vec<Effect>,
    ) {
        let Some(key) = self.clients.by_claim(nonce) else { return };
        if self.clients.importing(key).is_none_or(|importing| importing.stage() != Stage::Recalling) {
            return;
        }
        match subscriptions {
            // The shard has yet to learn that the cluster has queues, so it has none.
            Some(subscriptions) if self.feeds.are_on() => {
                self.on_resumed(nonce, &subscriptions, QueueState::default(), out)
            }
            Some(subscriptions) => self.on_state_lost(key, &subscriptions, out),
            None => self.not_imported(key, "too few nodes can be reached to read the session", out),
        }
    }

    /// The shard has answered for a connection that resumes a session.
    pub(super) fn on_resumed(
        &mut self,
        nonce: Nonce,
        subscriptions: &[Subscription],
        queue: QueueState,
        out: &mut Vec<Effect>,
    ) {
        let Some(key) = self.clients.by_claim(nonce) else { return };
        let Some(importing) = self.clients.importing(key).filter(|it| it.stage() == Stage::Recalling) else { return };
        self.feeds.begin(importing.client_mut(), queue);
        self.advertise(key, subscriptions, out);
    }

    fn not_imported(&mut self, key: ConnKey, what: &'static str, out: &mut Vec<Effect>) {
        let ending = Ending::with(ReasonCode::SERVER_UNAVAILABLE, what);
        self.note_last_refusal(key, ending);
        self.end(key, ending, out);
    }

    /// Subscribes for the session, and tells all workers and nodes.
    fn advertise(&mut self, key: ConnKey, subscriptions: &[Subscription], out: &mut Vec<Effect>) {
        let wills = self.wills.came();
        if let Some(importing) = self.clients.importing(key) {
            importing.client_mut().moves_here(wills);
        }
        let mut waiting = 0;
        for (filter, options) in subscriptions {
            self.count_moved(key, filter);
            if let Some(importing) = self.clients.importing(key).filter(|_| options & Options::UNREAD != 0) {
                importing.client_mut().read_retained(filter);
            }
            let barrier = self.add_subscription(key, filter, Options::from_bits(*options), out);
            if barrier.is_some_and(|token| self.await_barrier(token, BarrierWaiter::Import(key))) {
                waiting += 1;
            }
        }
        let Some(importing) = self.clients.importing(key) else { return };
        importing.begin(Stage::Advertising(waiting));
        if waiting == 0 {
            self.advertised(key, out);
        }
    }

    /// A barrier of a moving session ended. `seen`: all workers and live nodes know the filter.
    pub(super) fn import_barrier(&mut self, key: ConnKey, seen: bool, out: &mut Vec<Effect>) {
        let Some(importing) = self.clients.importing(key) else { return };
        let Stage::Advertising(waiting) = importing.stage() else { return };
        importing.begin(Stage::Advertising(waiting - 1));
        if !seen {
            self.not_imported(key, "not every live node confirmed the session's subscriptions", out);
        } else if waiting == 1 {
            self.advertised(key, out);
        }
    }

    fn advertised(&mut self, key: ConnKey, out: &mut Vec<Effect>) {
        let Some(importing) = self.clients.importing(key) else { return };
        let Some(home) = importing.home() else { return self.imported(key, out) };
        importing.begin(Stage::Taking);
        self.ask_home(key, home, true, out);
    }

    fn imported(&mut self, key: ConnKey, out: &mut Vec<Effect>) {
        if self.settle_entrusted(key, true, out) {
            return;
        }
        if let Some((connect, client)) = self.clients.take_importing(key).map(Importing::into_parts) {
            self.activate(key, &connect, client, true, out);
        }
    }
}
