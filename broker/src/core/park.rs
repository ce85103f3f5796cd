//! Sessions without a connection. This worker is their home and queues their messages until the client connects again,
//! here or elsewhere (see `moving`), or until the session expires (MQTT 5 §4.1).

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, ClientId, Epoch, SessionId};
use rookery_shard::worker_api::Home;

use super::clients::Client;
use super::resume::handover::Pending;
use super::{ConnKey, Core, Effect};

impl Core {
    /// This worker, as the home of a session.
    pub(super) fn here(&self) -> Home {
        Home { incarnation: self.incarnation, worker: self.worker }
    }

    /// Keeps the session of the closed connection `old`. Returns the session's new key.
    pub(super) fn park(
        &mut self,
        old: ConnKey,
        mut client: Box<Client>,
        expiry: Option<u32>,
        out: &mut Vec<Effect>,
    ) -> ConnKey {
        let (broker, id, tenant) = (client.broker(), client.id().clone(), client.tenant());
        // Before anything is discarded: a tenant without connections and sessions is deleted.
        self.tenants[tenant].session_parked();
        self.discard(broker, &id, None, out);
        self.moves.parks(broker, &id);
        client.park(self.clock, expiry);
        self.stop_counting(&mut client);
        let owed = !client.session().acks.is_empty();
        let key = self.clients.park(self.clock, client);
        if let Some(client) = self.clients.client(key) {
            self.tenants[tenant].rekey(old, key, client.filters());
        }
        self.clients.succeed(old, key, owed);
        self.clients.send_due_acks(key);
        self.redeliver_parked(key);
        key
    }

    /// Removes and returns the client's session, if it is `session`. Without `session`, any.
    pub(super) fn unpark(
        &mut self,
        broker: BrokerId,
        client: &ClientId,
        session: Option<SessionId>,
    ) -> Option<(ConnKey, Box<Client>)> {
        let (key, client) = self.clients.unpark(broker, client, session)?;
        self.moves.unparks(key);
        self.tenants[client.tenant()].session_unparked();
        Some((key, client))
    }

    /// Moves the subscriptions and unaccepted publishes of a session from the key `old` to `new`.
    pub(super) fn rekey(&mut self, old: ConnKey, new: ConnKey, client: &Client) {
        self.tenants[client.tenant()].rekey(old, new, client.filters());
        self.clients.succeed(old, new, !client.session().acks.is_empty());
    }

    /// Ends the preparation of an entrusted session: keeps it, or deletes it if not `kept`. Returns `false` if `key` is
    /// not an entrusted session.
    pub(super) fn settle_entrusted(&mut self, key: ConnKey, kept: bool, out: &mut Vec<Effect>) -> bool {
        let Some(Pending { ticket, awaits, lost_at }) = self.moves.take_entrusted(key) else { return false };
        let Some(importing) = self.clients.remove_importing(key) else {
            self.stats.impossible("an entrusted session that is gone");
            out.push(Effect::Entrusted { ticket, kept: false });
            return true;
        };
        // In the meantime, the client may have connected here and left again.
        let (broker, id) = importing.owner();
        let (_, client) = importing.into_parts();
        let served = client.durable().and_then(|durable| self.clients.kept(broker, &id, durable.id));
        let kept = kept && served.is_none_or(|(_, served)| served.epoch() == Epoch(0));
        out.push(Effect::Entrusted { ticket, kept });
        let tenant = client.tenant();
        self.tenants[tenant].connection_ended(0);
        if kept {
            if let Some(home) = awaits {
                self.moves.await_state(key, &client, home, self.incarnation);
            }
            let key = self.park(key, client, None, out);
            self.moves.parked_without_state(key, lost_at);
        } else {
            self.forget_subscriptions(key, &client, out);
            self.redeliver_all(client);
            self.tenants.drop_idle(tenant);
        }
        true
    }

    /// Deletes the client's session that is kept here, if it is `session`. Without `session`, any.
    pub(super) fn discard(
        &mut self,
        broker: BrokerId,
        client: &ClientId,
        session: Option<SessionId>,
        out: &mut Vec<Effect>,
    ) {
        if let Some((key, client)) = self.unpark(broker, client, session) {
            self.delete_session(key, client, out);
        }
    }

    /// As [`Core::discard`], for a session that has ended. Its client never gets the messages in its queue.
    pub(super) fn end_session(
        &mut self,
        broker: BrokerId,
        client: &ClientId,
        session: Option<SessionId>,
        out: &mut Vec<Effect>,
    ) {
        if let Some((key, mut client)) = self.unpark(broker, client, session) {
            self.report_queue(&mut client);
            self.delete_session(key, client, out);
        }
    }

    /// Deletes a session that was removed from `Clients`.
    pub(super) fn delete_session(&mut self, key: ConnKey, client: Box<Client>, out: &mut Vec<Effect>) {
        self.clients.forget_successors(key);
        self.forget_subscriptions(key, &client, out);
        let tenant = client.tenant();
        self.redeliver_all(client);
        self.tenants.drop_idle(tenant);
    }

    /// Deletes the kept sessions for which `which` returns true.
    pub(super) fn discard_where(&mut self, which: impl Fn(&Client) -> bool, out: &mut Vec<Effect>) {
        let kept = self.clients.kept_after(None).filter(|(_, _, client)| which(client));
        let gone: Vec<(BrokerId, ClientId)> = kept.map(|(owner, ..)| owner.clone()).collect();
        for (broker, client) in gone {
            self.end_session(broker, &client, None, out);
        }
    }

    /// Deletes expired sessions.
    pub(super) fn discard_overdue(&mut self, now: Moment, out: &mut Vec<Effect>) {
        self.discard_where(|client| client.is_expired(now), out);
    }
}
