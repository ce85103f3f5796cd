//! Sends CONNACK and everything that follows it at once. From then on the client is served.

use super::clients::Client;
use super::read::Fault;
use super::{ConnKey, Core, Effect};
use crate::mqtt::codec::{Connect, PacketId};
use crate::mqtt::session::connect;

impl Core {
    /// Sends CONNACK, and then the session's waiting messages. `present`: the client resumes a session.
    pub(super) fn activate(
        &mut self,
        key: ConnKey,
        connect: &Connect,
        client: Box<Client>,
        present: bool,
        out: &mut Vec<Effect>,
    ) {
        let now = self.clock;
        let connack = connect::connack(connect, client.id(), client.settings(), present);
        self.report_connected(key, &client, present, out);
        self.clients.activate(key, connect.version, &connack, client);
        self.stats.clients_admitted += 1;
        if present {
            self.drop_forbidden(key, out);
        } else {
            self.forget_earlier(key, out);
        }
        if let Err(ending) = self.clients.send_waiting(now, key) {
            return self.fault(key, Fault::End(ending), out);
        }
        self.open_feed(key, out);
        self.begin_borrowing(key, out);
        self.drop_unsent(key);
        self.continue_reads(key);
        self.clients.resume(key);
    }

    /// The client has a new session. If its earlier one was lost, the shard still has the old subscriptions and must
    /// delete them.
    fn forget_earlier(&mut self, key: ConnKey, out: &mut Vec<Effect>) {
        let Some(client) = self.clients.active(key) else { return };
        let filters = client.take_filters();
        // No packet waits for the shard's answer, so any identifier will do.
        self.persist(key, PacketId::MIN, filters, &[], out);
    }
}
