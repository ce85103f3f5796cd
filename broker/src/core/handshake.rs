//! Ends the QoS 2 handshakes of publishers whose sessions are in shards, see `mqtt::session::Handshakes`.

use rookery_cluster::handle::Holder;
use rookery_cluster::sessions::{Handshake, Item};

use super::routes::Waiter;
use super::{ConnKey, Core};
use crate::mqtt::codec::{PacketId, QoS, ReasonCode};
use crate::mqtt::session::Remembering;

impl Core {
    /// Answers a PUBREL, once no shard remembers its packet identifier.
    pub(super) fn complete(&mut self, key: ConnKey, packet_id: PacketId, reason: ReasonCode) {
        let Some(client) = self.clients.active(key) else { return };
        let Some(ack) = client.session_mut().handshakes().map(|it| it.completions.next_number()) else {
            return self.clients.send_pubcomp(key, packet_id, reason);
        };
        let waiting = self.release_identifier(key, packet_id, Waiter::Release { conn: key, ack });
        if let Some(handshakes) = self.clients.active(key).and_then(|client| client.session_mut().handshakes()) {
            handshakes.completions.push(packet_id, QoS::ExactlyOnce, reason, waiting, self.clock);
        }
        self.clients.send_due_acks(key);
    }

    /// The acknowledgement `ack` may refuse a QoS 2 publish. No PUBREL follows then, so it waits for the release itself.
    pub(super) fn release_if_refused(&mut self, key: ConnKey, ack: u64) {
        let Some(packet_id) = self.clients.served(key).and_then(|client| client.session().acks.refuses(ack)) else {
            return;
        };
        for _ in 0..self.release_identifier(key, packet_id, Waiter::Publisher { conn: key, ack }) {
            self.clients.active(key).into_iter().for_each(|client| client.session_mut().acks.wait_more(ack));
        }
    }

    /// Returns for how many shards `waiter` waits.
    fn release_identifier(&mut self, key: ConnKey, packet_id: PacketId, waiter: Waiter) -> u16 {
        let Some(client) = self.clients.active(key) else { return 0 };
        let Some(session) = client.session_name() else { return 0 };
        let is_released = matches!(waiter, Waiter::Release { .. });
        let shards = match client.session_mut().handshakes().map(|it| it.end(packet_id, is_released)) {
            Some(Remembering::Shards(shards)) => shards,
            Some(Remembering::Any) | None => self.feeds.shards(),
        };
        let release = Item::Release(Handshake { session, packet_id: packet_id.get() });
        for shard in &shards {
            let route = self.routes.to(Holder::Shard(*shard));
            let appended = self.routes.append(route, client.broker(), |body| body.put_item(&release));
            self.routes.await_appended(route, appended, waiter, false);
            client.session_mut().note_appended(*shard, None);
        }
        shards.len() as u16
    }
}
