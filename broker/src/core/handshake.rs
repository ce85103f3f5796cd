//! Delivers the QoS 2 messages of publishers with sessions once, see `mqtt::session::Handshakes`.

use rookery_shard::Handshake;
use rookery_shard::worker_api::Holder;

use super::keys::RouteIndex;
use super::routes::Waiter;
use super::{ConnKey, Core};
use crate::mqtt::codec::{PacketId, QoS, ReasonCode};
use crate::mqtt::session::{HandshakeKey, Remembering};

impl Core {
    /// The handshake of a QoS 2 publish that is about to take `routes`. `None` if its publisher has no session.
    pub(super) fn begin_handshake(
        &mut self,
        (key, packet_id): (ConnKey, PacketId),
        routes: impl Iterator<Item = RouteIndex>,
    ) -> Option<HandshakeKey> {
        let client = self.clients.active(key)?;
        let handshake = Handshake { session: client.session_name()?, packet_id: packet_id.get() };
        let handshakes = client.session_mut().handshakes()?;
        routes.for_each(|route| handshakes.note_sent(packet_id, self.routes.holder(route)));
        Some(HandshakeKey { handshake, may_repeat: handshakes.may_repeat(packet_id) })
    }

    /// Answers a PUBREL, once nobody remembers its packet identifier.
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

    /// Returns for how many shards, workers and nodes `waiter` waits.
    fn release_identifier(&mut self, key: ConnKey, packet_id: PacketId, waiter: Waiter) -> u16 {
        let Some(client) = self.clients.active(key) else { return 0 };
        let Some(session) = client.session_name() else { return 0 };
        let is_released = matches!(waiter, Waiter::Release { .. });
        let holders = match client.session_mut().handshakes().map(|it| it.end(packet_id, is_released)) {
            Some(Remembering::These(holders)) => holders,
            Some(Remembering::Any) | None => {
                self.feeds.shards().into_iter().map(Holder::Shard).chain(self.routes.workers_and_peers()).collect()
            }
        };
        let handshake = Handshake { session, packet_id: packet_id.get() };
        self.tenants[client.tenant()].delivered().release(handshake);
        for &holder in &holders {
            let route = self.routes.to(holder);
            let appended = self.routes.release(route, client.broker(), handshake);
            self.routes.await_appended(route, appended, waiter, false);
            if let Holder::Shard(shard) = holder {
                client.session_mut().note_appended(shard);
            }
        }
        holders.len() as u16
    }
}
