//! What administrators see of the sessions whose queues are in a shard.

use std::num::NonZeroUsize;
use std::ops::Bound;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, Epoch, NodeId, is_link_client_id, is_push_client_id};

use super::durable::Session;
use crate::worker_api::{
    CLIENTS_PER_PAGE, ClientFacts, ClientKey, ClientScan, ClientsFound, ClientsWanted, Seek, SeenClient,
    shown_subscriptions,
};
use crate::{ClaimKey, Delivery, Queue, ShardState};

/// Most steps of one search, because the shard applies nothing in the meantime.
const STEPS: usize = 20 * CLIENTS_PER_PAGE;

impl ShardState {
    /// A page of the sessions without a connection. `at` is this node and its time.
    pub fn list_away(&self, wanted: &ClientsWanted, at: (NodeId, UnixMillis)) -> ClientsFound {
        let key_of = |(broker, client): ClientKey| ClaimKey { broker, client };
        let mut from = wanted.after.clone().map(key_of).map_or(Bound::Unbounded, Bound::Excluded);
        let (mut clients, mut up_to) = (Vec::new(), None);
        for _ in 0..STEPS {
            let Some((key, session)) = self.sessions.range((from, Bound::Unbounded)).next() else {
                return ClientsFound { clients, ..ClientsFound::default() };
            };
            let client = (key.broker, key.client.clone());
            match wanted.seek(&client) {
                Seek::Wanted => {
                    clients.extend(self.see(key, session, at).filter(|_| self.holder(key).is_none()));
                    (up_to, from) = (Some(client), Bound::Excluded(key.clone()));
                }
                Seek::SkipTo(next) => {
                    (up_to, from) = (up_to.max(wanted.position_before(&next)), Bound::Included(key_of(next)));
                }
                Seek::End => return ClientsFound { clients, ..ClientsFound::default() },
            }
            if clients.len() >= wanted.most.clamp(1, CLIENTS_PER_PAGE) {
                break;
            }
        }
        ClientsFound { clients, up_to, ..ClientsFound::default() }
    }

    /// Counts the sessions of a broker that are not offline clients: those with a connection, and those of links and push
    /// subscriptions. [`ShardState::tally`] has the total. It walks the claims, because sessions can be far more numerous.
    ///
    /// It begins at `from`, and looks at `most` claims and as many sessions. Returns where to continue, too.
    pub fn count_present(&self, from: &ClaimKey, most: NonZeroUsize) -> (u64, Option<ClaimKey>) {
        let broker = from.broker;
        let first_internal = ClaimKey { broker, client: "$".into() }.max(from.clone());
        let claims = || self.records.range(from..).take_while(|(key, _)| key.broker == broker);
        let sessions = || {
            let rest = self.sessions.range(first_internal.clone()..).map(|(key, _)| key);
            rest.take_while(|key| key.broker == broker && key.client.starts_with('$'))
        };
        let next = claims().nth(most.get()).map(|(key, _)| key).into_iter().chain(sessions().nth(most.get())).min();
        let is_on_page = |key: &ClaimKey| next.is_none_or(|next| key < next);
        let served = claims().take_while(|(key, _)| is_on_page(key)).filter(|(key, record)| {
            let claim = &record.held.claim;
            let has_session = claim.session_expiry > 0 || !claim.clean_start && self.sessions.contains_key(*key);
            has_session && !self.has_ended(claim.by.incarnation)
        });
        let internal = sessions().take_while(|key| is_on_page(key)).filter(|key| {
            (is_link_client_id(&key.client) || is_push_client_id(&key.client)) && self.holder(key).is_none()
        });
        ((served.count() + internal.count()) as u64, next.cloned())
    }

    /// Scans the next slice of the sessions. See [`ClientScan::slice`].
    pub fn scan_sessions(&self, scan: &mut ClientScan, (node, now): (NodeId, UnixMillis)) -> bool {
        let ranks_connected = scan.order().is_by_queue();
        let rows_from = |from: Bound<ClientKey>| {
            let rows =
                self.sessions.range((from.map(|(broker, client)| ClaimKey { broker, client }), Bound::Unbounded));
            rows.map(|(key, session)| ((key.broker, key.client.clone()), (key, session)))
        };
        scan.slice(rows_from, |(key, session)| {
            let holder = self.holder(key);
            if holder.is_some() && !ranks_connected {
                return None;
            }
            let queue = self.queue(session.id)?;
            Some(ClientFacts {
                owner: session.owner,
                is_connected: holder.is_some(),
                node: holder.map_or(node, |held| held.claim.by.incarnation.node),
                address: None,
                since: self.offline_since(key, session, queue, now),
                queued: queue.size().messages,
                queued_bytes: queue.size().bytes,
                subscriptions: session.subscriptions.len() as u64,
            })
        })
    }

    /// A client's session as if it had no connection.
    pub fn look_up_session(&self, (broker, client): &ClientKey, at: (NodeId, UnixMillis)) -> Option<SeenClient> {
        let key = ClaimKey { broker: *broker, client: client.clone() };
        self.see(&key, self.sessions.get(&key)?, at)
    }

    /// A client's session as if it had no connection, with its subscriptions.
    pub fn describe_session(&self, key: &ClaimKey, at: (NodeId, UnixMillis)) -> Option<SeenClient> {
        let session = self.sessions.get(key)?;
        let subscriptions = session.subscriptions.iter().map(|(filter, options)| (filter.clone(), *options));
        Some(SeenClient { subscriptions: shown_subscriptions(subscriptions), ..self.see(key, session, at)? })
    }

    fn see(&self, key: &ClaimKey, session: &Session, (node, now): (NodeId, UnixMillis)) -> Option<SeenClient> {
        let (queue, count) = (self.queue(session.id)?, |count: u64| u32::try_from(count).unwrap_or(u32::MAX));
        let (state, expiry) = (queue.state(), self.lasts(key, session).unwrap_or(0));
        let sent: u64 = state.waiting.within(0..state.sent).map(|range| range.end - range.start).sum();
        Some(SeenClient {
            key: (key.broker, key.client.clone()),
            node,
            epoch: Epoch(0),
            connection: None,
            since: self.offline_since(key, session, queue, now),
            credential: String::new(),
            user: String::new(),
            owner: session.owner,
            permissions: None,
            session_expiry: expiry,
            queued: count(queue.size().messages.saturating_sub(sent)),
            queued_bytes: queue.size().bytes,
            unacknowledged: count(sent + state.releasing.count()),
            subscribed: count(session.subscriptions.len() as u64),
            subscriptions: Vec::new(),
        })
    }

    fn offline_since(&self, key: &ClaimKey, session: &Session, queue: &Queue, now: UnixMillis) -> UnixMillis {
        if queue.left_at().0 > 0 {
            return queue.left_at();
        }
        // After a crash or a restore, only the time at which the session expires says about when its connection was lost.
        let expiry = self.lasts(key, session).unwrap_or(0);
        let away_for = |ends: u64| (u64::from(expiry) * 1000).saturating_sub(ends.saturating_sub(self.time));
        UnixMillis(session.ends.map_or(0, |ends| now.0.saturating_sub(away_for(ends))))
    }

    /// The queues without a connection that have a filter for `topic`.
    pub(crate) fn away_receivers(&mut self, broker: BrokerId, topic: &str) -> Vec<(&Queue, Delivery)> {
        let mut found = Vec::new();
        if self.has_queues() && self.tally(broker).has_queues() {
            self.subscribers.of(broker, &self.sessions, &self.queues).find(topic, None, &mut found);
        }
        let queues = found.into_iter().filter_map(|(id, delivery)| Some((self.queue(id)?, delivery)));
        queues.filter(|(queue, _)| !queue.is_served() && queue.keep_s().is_none()).collect()
    }
}
