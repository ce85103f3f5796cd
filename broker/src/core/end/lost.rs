//! Paces the ends of lost connections (R21). Each one is work for shards, other nodes and subscribers, and a whole fleet
//! may be lost at once. While a lost connection waits, its subscriptions stay and its will is not published.

use rookery_base::clock::Moment;

use super::{Cause, Farewell};
use crate::core::gates::{GateId, Waiting};
use crate::core::keys::FOR_END;
use crate::core::{ConnKey, Core, Effect};

impl Core {
    /// The socket is gone. Returns whether the connection waits for its turn. If so, the driver sends
    /// [`Input::Closed`](crate::core::Input::Closed) only once it is [closing](Core::closing).
    pub fn waits_to_end(&mut self, now: Moment, key: ConnKey) -> bool {
        let Some(client) = self.clients.active(key) else { return false };
        let broker = client.broker();
        // A member that waited would be given messages that other members could work on.
        if client.may_be_member() || self.gates.closed(GateId::Disconnects, broker).is_none() {
            self.gates.begin_disconnect(now, broker, client.nonce());
            return false;
        }
        if client.leave_connection_limit() {
            self.tenants.give_connection(client.admitted());
        }
        let shard = self.feeds.shard_of(broker, client.id());
        self.gates.wait(now, GateId::Disconnects, broker, Waiting::Connection(key), Some(shard));
        self.clients.block(key, FOR_END);
        true
    }

    pub(in crate::core) fn on_turn_to_end(&mut self, now: Moment, key: ConnKey, out: &mut Vec<Effect>) {
        let Some(client) = self.clients.served(key) else { return };
        self.gates.begin_disconnect(now, client.broker(), client.nonce());
        self.close(key, Farewell::lost(Cause::Lost), out);
    }
}
