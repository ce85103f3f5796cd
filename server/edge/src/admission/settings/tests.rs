//! Every row of Cloudflare's pages "Limits" and "MQTT compatibility", from the stored limit to the bytes that a client
//! gets. Rows about other things than a connection are tested elsewhere: namespaces, brokers and revocations in
//! `cluster::metadata`, the password in `auth`.

mod compatibility;
mod rights;
mod rows;

use std::sync::Arc;
use std::time::Duration;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, NodeId};
use rookery_base::topics::Acl;
use rookery_broker::core::{Admitted, ConnKey, Effect, Input, Principal, Transport};
use rookery_broker::mqtt::codec::{
    Ack, Connack, Connect, Disconnect, Packet, PacketId, Publish, ReasonCode, Subscribe, SubscribeFilter, Version,
};
use rookery_broker::testing::{BROKER as B, Rig};
use rookery_metadata::Preset;

use super::*;

/// One worker, and the limits of its broker.
struct World {
    rig: Rig,
    limits: BrokerLimits,
    acl: Acl,
    /// How many subscribers every filter has on other nodes; `None` if they do not answer.
    elsewhere: Option<u32>,
    /// Whether the other nodes answer at once.
    answers: bool,
}

fn id(n: u16) -> PacketId {
    PacketId::new(n).unwrap()
}

impl World {
    fn new(limits: BrokerLimits) -> Self {
        Self { rig: Rig::default(), limits, acl: Acl::all(), elsewhere: Some(0), answers: true }
    }

    fn beta() -> Self {
        Self::new(BrokerLimits::of(Preset::Beta))
    }

    fn standard() -> Self {
        Self::new(BrokerLimits::of(Preset::Standard))
    }

    /// The standard preset with some limits changed.
    fn with(changes: &[(&str, u64)]) -> Self {
        let changes: Vec<_> = changes.iter().map(|(key, value)| ((*key).to_owned(), *value)).collect();
        Self::new(BrokerLimits::of(Preset::Standard).with(&changes).unwrap())
    }

    fn step(&mut self, input: Input<'_>) {
        let effects = self.rig.step(input);
        self.settle(effects);
    }

    /// Lets the shard answer, and answers for the other nodes.
    fn settle(&mut self, effects: Vec<Effect>) {
        for effect in self.rig.settle(effects) {
            if let Effect::CountSubscribers { conn, filters, .. } = effect
                && self.answers
            {
                let elsewhere = self.elsewhere.map(|each| vec![each; filters.len()]);
                self.step(Input::Counted { conn, elsewhere });
            }
        }
    }

    fn pass(&mut self, ms: u64) {
        let effects = self.rig.pass(Duration::from_millis(ms));
        self.settle(effects);
    }

    fn send(&mut self, conn: ConnKey, version: Version, packet: Packet) {
        let effects = self.rig.packet(conn, version, &packet);
        self.settle(effects);
    }

    /// What the server has sent since the last call, and whether it closed the connection.
    fn got(&mut self, conn: ConnKey, version: Version) -> (Vec<Packet>, bool) {
        (self.rig.sent(conn, version), self.rig.core.closing(conn))
    }

    /// Connects with a token for `client`.
    fn connect_as(&mut self, client: &str, connect: Connect) -> (ConnKey, Connack) {
        let version = connect.version;
        let conn = self.rig.open();
        self.send(conn, version, Packet::Connect(Box::new(connect)));
        let mut admitted =
            Admitted::new(B, client.into(), Principal::Token("k".into()), Arc::new(settings(&self.limits)));
        admitted.acl = Arc::new(self.acl.clone());
        self.step(Input::Authenticated { conn, result: Ok(admitted) });
        match self.got(conn, version).0.into_iter().next() {
            Some(Packet::Connack(connack)) => (conn, *connack),
            other => panic!("{other:?}"),
        }
    }

    fn connack(&mut self, connect: Connect) -> Connack {
        self.connect_as("c", connect).1
    }

    fn client(&mut self, version: Version, client: &str) -> ConnKey {
        let (conn, connack) = self.connect_as(client, Connect::new(version, client));
        assert_eq!(connack.reason, ReasonCode::SUCCESS);
        conn
    }

    fn v5(&mut self, client: &str) -> ConnKey {
        self.client(Version::V5, client)
    }

    /// The SUBACK code for one filter; `None` without a SUBACK.
    fn subscribe(&mut self, conn: ConnKey, filter: &str, qos: QoS) -> Option<ReasonCode> {
        self.send(conn, Version::V5, subscribe(filter, qos, None));
        match &self.got(conn, Version::V5).0[..] {
            [Packet::Suback(suback)] => Some(suback.reasons[0]),
            _ => None,
        }
    }

    fn publish(&mut self, conn: ConnKey, version: Version, topic: &str, qos: QoS) {
        self.send(conn, version, publish(topic, qos));
    }

    /// Checks that the server sent only a DISCONNECT with this reason, and closed.
    fn ended(&mut self, conn: ConnKey, reason: ReasonCode) {
        assert_eq!(self.got(conn, Version::V5), (vec![Packet::Disconnect(Disconnect::new(reason))], true));
    }

    /// Checks that the server closed the connection and sent nothing: 3.1.1 has no DISCONNECT from the server.
    fn closed(&mut self, conn: ConnKey) {
        assert_eq!(self.got(conn, Version::V311), (vec![], true));
    }
}

fn subscribe(filter: &str, qos: QoS, subscription_id: Option<u32>) -> Packet {
    let filters = vec![SubscribeFilter::new(filter, qos)];
    Packet::Subscribe(Subscribe { packet_id: id(1), filters, subscription_id, user_properties: Vec::new() })
}

fn message(topic: &str, qos: QoS) -> Publish {
    let packet_id = (qos != QoS::AtMostOnce).then(|| id(7));
    Publish { topic: topic.into(), qos, packet_id, payload: "x".into(), ..Publish::default() }
}

fn publish(topic: &str, qos: QoS) -> Packet {
    Packet::Publish(Box::new(message(topic, qos)))
}

#[test]
fn either_kind_of_restore_changes_the_ids_of_events_once_all_nodes_are_upgraded() {
    let offsets = |level| {
        [(1, 1), (2, 1), (1, 2)].map(|(cluster, broker)| event_id_offset(level, ClusterId(cluster), BrokerId(broker)))
    };
    let [before, in_new_cluster, with_new_id] = offsets(Level::EVENT_ID_OFFSETS);
    assert_ne!(before, in_new_cluster);
    assert_ne!(before, with_new_id);
    assert_eq!(offsets(Level(13)), [0; 3]);
}
