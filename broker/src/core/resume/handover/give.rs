//! Answers requests of other workers for sessions that are kept here.

use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, ClientId};
use rookery_base::limits::SESSION_FETCH_TIMEOUT;
use rookery_shard::worker_api::{Holder, SessionAsked};

use super::{Core, Effect, Fetched};

/// How long a request waits for a session that cannot leave yet. The other worker must wait longer than this: otherwise
/// the state could be sent after the other worker has given up.
const LEAVE_WITHIN: Duration = Duration::from_secs(5);
const _: () = assert!(LEAVE_WITHIN.as_millis() < SESSION_FETCH_TIMEOUT.as_millis());

/// A request for a session that cannot leave yet. Their number is bounded by the CONNECTs at other workers.
#[derive(Debug)]
pub(super) struct WaitingRequest {
    ticket: u64,
    asked: SessionAsked,
    since: Moment,
}

impl Core {
    pub(in crate::core) fn on_asked(&mut self, ticket: u64, asked: &SessionAsked, out: &mut Vec<Effect>) {
        let (broker, client) = (asked.broker, &asked.client);
        // Without a lease, nothing is given away. Nor is a session that still waits for its state.
        let reply = if self.lapsed {
            Fetched::Unreachable
        } else if let Some(home) = self.awaited(broker, client) {
            Fetched::Awaits(home)
        } else if self.has_continued(asked) {
            Fetched::Superseded
        } else if asked.take && self.has_unaccepted_after_withdrawing(broker, client) {
            return self.moves.waiting_requests.push(WaitingRequest {
                ticket,
                asked: asked.clone(),
                since: self.clock,
            });
        } else if asked.take {
            self.give(asked, out)
        } else {
            self.describe(asked).unwrap_or(Fetched::Gone)
        };
        out.push(Effect::Answer { ticket, reply });
    }

    /// Whether the session has continued here under a later claim than that of the request.
    fn has_continued(&mut self, asked: &SessionAsked) -> bool {
        match self.clients.parked_client(asked.broker, &asked.client) {
            Some(client) => client.has_session(asked.session) && client.epoch() >= asked.epoch,
            None => self.clients.serves_session(&asked.client, asked.session, asked.epoch),
        }
    }

    /// Whether some of this client's QoS 2 publishes are not accepted by all workers and nodes yet. If the session
    /// moved now, the client's next publishes could overtake them (P7), and their PUBREC would be sent too early (P4).
    fn has_unaccepted(&mut self, broker: BrokerId, client: &ClientId) -> bool {
        self.clients.parked_client(broker, client).is_some_and(|client| client.session().acks.owes_any())
    }

    /// As [`Core::has_unaccepted`]. Takes back QoS 2 publishes about which the hook has not decided yet: nobody has them,
    /// and the client repeats them.
    pub(in crate::core) fn has_unaccepted_after_withdrawing(&mut self, broker: BrokerId, client: &ClientId) -> bool {
        if let Some(key) = self.clients.parked_key(broker, client) {
            let Self { held, clients, .. } = self;
            held.withdraw(&(broker, client.clone()), |conn, ack| {
                clients.successor(conn) == key
                    && clients.publisher(key).is_some_and(|client| client.session_mut().withdraw(ack))
            });
            self.clients.send_due_acks(key);
        }
        self.has_unaccepted(broker, client)
    }

    /// Answers the requests that need not wait any longer.
    pub(in crate::core) fn answer_requests(&mut self, out: &mut Vec<Effect>) {
        for WaitingRequest { ticket, asked, since } in std::mem::take(&mut self.moves.waiting_requests) {
            let late = self.clock.since(since) >= LEAVE_WITHIN || self.lapsed;
            if late {
                out.push(Effect::Answer { ticket, reply: Fetched::Unreachable });
            } else if self.has_unaccepted(asked.broker, &asked.client) {
                self.moves.waiting_requests.push(WaitingRequest { ticket, asked, since });
            } else {
                self.on_asked(ticket, &asked, out);
            }
        }
    }

    /// A node's incarnation is over: drops its requests.
    pub(in crate::core) fn drop_requests(&mut self, holder: Holder, out: &mut Vec<Effect>) {
        let gone = |it: &mut WaitingRequest| it.asked.by.is_some_and(|by| Holder::Peer(by.node) == holder);
        for WaitingRequest { ticket, .. } in self.moves.waiting_requests.extract_if(.., gone) {
            out.push(Effect::Answer { ticket, reply: Fetched::Unreachable });
        }
    }

    /// Deletes copies of states that were given away long ago.
    pub(in crate::core) fn tick_given(&mut self, now: Moment) {
        self.moves.given.tick(now);
    }

    fn describe(&self, asked: &SessionAsked) -> Option<Fetched> {
        let (key, client) = self.clients.kept(asked.broker, &asked.client, asked.session)?;
        Some(Fetched::Described(self.subscriptions(key, client)))
    }

    fn give(&mut self, asked: &SessionAsked, out: &mut Vec<Effect>) -> Fetched {
        let state = match self.clients.kept(asked.broker, &asked.client, asked.session) {
            Some((_, client)) => client.session().export(self.clock),
            None => return self.moves.given.again(asked).unwrap_or(Fetched::Gone),
        };
        if !self.moves.given.keep(self.clock, asked, &state) {
            return Fetched::Unreachable;
        }
        let Some((key, client)) = self.unpark(asked.broker, &asked.client, Some(asked.session)) else {
            self.stats.impossible("a kept session that cannot be taken out");
            return Fetched::Gone;
        };
        self.clients.forget_successors(key);
        self.forget_subscriptions(key, &client, out);
        self.tenants.drop_idle(client.tenant());
        Fetched::State(state)
    }
}
