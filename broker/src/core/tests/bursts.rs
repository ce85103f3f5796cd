//! Clients of MQTT 5 that ignore the server's Receive Maximum.

use super::*;

const WINDOW: u16 = 4;
const BURST: u16 = 50;

/// Sends all packets in one read, and lets the peer accept what follows. Returns the answers.
fn exchange(w: &mut World, conn: ConnKey, packets: impl Iterator<Item = Packet>) -> Vec<Packet> {
    let mut bytes = BytesMut::new();
    for packet in packets {
        encode(&packet, Version::V5, &mut bytes).unwrap();
    }
    w.step(Input::Read { conn, bytes: &bytes });
    while let Some(Effect::Send { batch, .. }) = w.flush().pop() {
        assert!(w.core.clients.served(conn).unwrap().session().acks.len() <= usize::from(WINDOW) + 1);
        w.step(Input::Accepted { from: PEER, through: batch.seq });
    }
    w.sent(conn, Version::V5)
}

fn publisher() -> (World, ConnKey) {
    let mut w = World::new();
    w.peer_wants("t");
    let conn = w.connect_limited(Settings { receive_maximum: WINDOW, ..Settings::default() });
    (w, conn)
}

fn publishes(qos: QoS) -> impl Iterator<Item = Packet> {
    let publish = move |n| Publish { topic: "t".into(), qos, packet_id: Some(id(n)), ..Publish::default() };
    (1..=BURST).map(move |n| Packet::Publish(Box::new(publish(n))))
}

fn acks(packet: fn(Ack) -> Packet) -> impl Iterator<Item = Packet> {
    (1..=BURST).map(move |n| packet(Ack::new(id(n), ReasonCode::SUCCESS)))
}

#[test]
fn a_burst_is_read_as_fast_as_it_is_acknowledged() {
    let (mut w, conn) = publisher();
    assert_eq!(exchange(&mut w, conn, publishes(QoS::AtLeastOnce)), Vec::from_iter(acks(Packet::Puback)));
    for n in 1..=WINDOW {
        w.publish(conn, "t", Some(n));
    }
    w.packet(conn, Version::V5, &Packet::Pingreq);
    assert_eq!(w.sent(conn, Version::V5), [Packet::Pingresp], "a window that is only full delays nothing");
}

#[test]
fn a_burst_of_qos_2_does_not_wait_for_the_releases_behind_it() {
    let (mut w, conn) = publisher();
    assert_eq!(exchange(&mut w, conn, publishes(QoS::ExactlyOnce)), Vec::from_iter(acks(Packet::Pubrec)));
    assert_eq!(exchange(&mut w, conn, acks(Packet::Pubrel)), Vec::from_iter(acks(Packet::Pubcomp)));
}
