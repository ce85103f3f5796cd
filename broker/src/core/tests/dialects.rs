//! MQTT 3.1, and what the bridges of mosquitto do beside the standards.

use super::*;
use crate::mqtt::codec::Dialect;

fn connected(w: &mut World, dialect: Dialect) -> ConnKey {
    let (conn, nonce) = w.claiming_by(Connect { dialect, ..Connect::new(Version::V311, "c") });
    w.grant("c", nonce, 1);
    w.sent(conn, Version::V311);
    conn
}

#[test]
fn only_mqtt_31_may_repeat_any_packet_with_dup() {
    let repeated: [&[u8]; 4] =
        [b"\x8a\x06\0\x01\0\x01t\0", b"\xaa\x05\0\x01\0\x01t", b"\x6a\x02\0\x01", b"\x38\x03\0\x01t"];
    for (bytes, is_mqtt_31) in repeated.into_iter().flat_map(|bytes| [(bytes, false), (bytes, true)]) {
        let mut w = World::new();
        let conn = connected(&mut w, Dialect { is_mqtt_31, is_bridge: false });
        w.step(Input::Read { conn, bytes });
        assert_eq!(w.core.closing(conn), !is_mqtt_31, "{bytes:x?}");
    }
}

#[test]
fn a_client_may_publish_only_its_own_state_below_sys() {
    for (client, payload, is_allowed) in [("c", "1", true), ("c", "0", true), ("c", "text", false), ("d", "1", false)] {
        let mut w = World::new();
        let conn = connected(&mut w, Dialect::default());
        let topic = format!("$SYS/broker/connection/{client}/state");
        let publish = Publish { topic, payload: payload.into(), ..Publish::default() };
        w.packet(conn, Version::V311, &Packet::Publish(Box::new(publish)));
        assert_eq!(w.core.closing(conn), !is_allowed, "{client} {payload}");
    }
}

#[test]
fn a_client_that_overruns_the_receive_maximum_with_retained_messages_is_read_no_further() {
    let mut w = World::new();
    w.peer_wants("t");
    let most = 100;
    let conn =
        w.connect_limited(Settings { strict_receive_maximum: true, receive_maximum: most, ..Settings::default() });
    (1..=most).for_each(|n| _ = w.publish(conn, "t", Some(n)));
    assert!(w.core.wants_read(conn));
    let (qos, packet_id) = (QoS::AtLeastOnce, Some(id(most + 1)));
    let retained = Publish { topic: "t".into(), retain: true, qos, packet_id, ..Publish::default() };
    w.packet(conn, Version::V5, &Packet::Publish(Box::new(retained)));
    assert!(!w.core.closing(conn) && !w.core.wants_read(conn));
}
