use std::num::NonZeroU32;
use std::time::Duration;

use bytes::BytesMut;

use super::*;
use crate::mqtt::codec::{Ack, Connect, Packet, Publish, Sender, Version, decode, decode_publish, encode, split};
use crate::mqtt::session::Settings;

fn session(change: impl FnOnce(&mut Connect, &mut Settings)) -> Session {
    let (mut connect, mut settings) = (Connect::new(Version::V5, "c"), Settings::default());
    settings.send_maximum = 1;
    change(&mut connect, &mut settings);
    Session::new(&connect, &settings, Moment::default())
}

fn publish(change: impl FnOnce(&mut Publish)) -> BytesMut {
    let mut publish = Publish { topic: "t".into(), qos: QoS::AtLeastOnce, ..Publish::default() };
    publish.packet_id = Some(PacketId::MIN);
    change(&mut publish);
    let mut bytes = BytesMut::new();
    encode(&Packet::Publish(Box::new(publish)), Version::V5, &mut bytes).expect("encodes");
    bytes
}

fn deliver(s: &mut Session, out: &mut OutBuffer, bytes: &[u8]) -> Delivery {
    let frame = split(bytes, usize::MAX).expect("a frame").expect("whole");
    let publish = decode_publish(Version::V5, Sender::Client, frame.first_byte, frame.body(bytes)).expect("decodes");
    let mut message = Message::new(publish.topic, &publish);
    s.deliver(Moment::default(), out, &mut message, QoS::AtLeastOnce, false, &[])
}

fn sent(out: &mut OutBuffer) -> Vec<Publish> {
    let bytes = out.take();
    let mut rest = &bytes[..];
    let mut all = Vec::new();
    while let Some(frame) = split(rest, usize::MAX).expect("well formed") {
        match decode(Some(Version::V5), Sender::Server, frame.first_byte, frame.body(rest)).expect("decodes") {
            Packet::Publish(publish) => all.push(*publish),
            other => panic!("{other:?}"),
        }
        rest = &rest[frame.total..];
    }
    all
}

#[test]
fn properties_count_for_the_queue() {
    let mut s = session(|_, settings| settings.queue_bytes = 5000);
    let mut out = OutBuffer::default();
    let large = publish(|p| p.properties.user_properties = vec![("k".into(), "v".repeat(4000))]);
    assert_eq!(deliver(&mut s, &mut out, &large), Delivery::Written);
    assert_eq!(deliver(&mut s, &mut out, &large), Delivery::Queued);
    assert_eq!(deliver(&mut s, &mut out, &large), Delivery::Dropped(Dropped::QueueFull));
}

#[test]
fn time_in_the_queue_counts_for_the_expiry() {
    let mut s = session(|_, _| {});
    let mut out = OutBuffer::default();
    for expiry in [100, 5, 30] {
        deliver(&mut s, &mut out, &publish(|p| p.properties.message_expiry = Some(expiry)));
    }
    let first = sent(&mut out)[0].packet_id.expect("qos 1");
    let later = Moment(Duration::from_secs(10));
    s.on_puback(later, &mut out, first, ReasonCode::SUCCESS).expect("goes on");
    assert_eq!(s.take_unsent().iter().map(|unsent| unsent.why).collect::<Vec<_>>(), [Dropped::Expired]);
    let rest: Vec<Option<u32>> = sent(&mut out).into_iter().map(|p| p.properties.message_expiry).collect();
    assert_eq!(rest, [Some(20)]);
    assert_eq!(s.queued_bytes(), 0);
}

#[test]
fn the_largest_packet_that_the_client_takes_is_sent() {
    let bytes = publish(|p| p.payload = "x".repeat(50).into());
    for (most, outcome) in [(bytes.len(), Delivery::Written), (bytes.len() - 1, Delivery::Dropped(Dropped::TooLarge))] {
        let mut s = session(|c, _| c.properties.maximum_packet_size = NonZeroU32::new(most as u32));
        assert_eq!(deliver(&mut s, &mut OutBuffer::default(), &bytes), outcome);
    }
}

/// Everything that was sent: identifier, DUP and payload of each PUBLISH, identifier and reason of each PUBREL.
fn sent_any(out: &mut OutBuffer) -> Vec<(u16, bool, String)> {
    let bytes = out.take();
    let mut rest = &bytes[..];
    let mut all = Vec::new();
    while let Some(frame) = split(rest, usize::MAX).expect("well formed") {
        let packet = decode(Some(Version::V5), Sender::Server, frame.first_byte, frame.body(rest));
        all.push(match packet.expect("decodes") {
            Packet::Publish(p) => {
                let payload = String::from_utf8(p.payload.to_vec()).expect("text");
                (p.packet_id.map_or(0, |id| id.get()), p.dup, payload)
            }
            Packet::Pubrel(ack) => (ack.packet_id.get(), false, format!("pubrel {}", ack.reason.value())),
            other => panic!("{other:?}"),
        });
        rest = &rest[frame.total..];
    }
    all
}

fn numbered(n: u32) -> BytesMut {
    publish(|p| {
        p.payload = n.to_string().into();
        p.qos = if n.is_multiple_of(2) { QoS::ExactlyOnce } else { QoS::AtLeastOnce };
    })
}

fn deliver_twice(s: &mut Session, out: &mut OutBuffer, bytes: &[u8]) -> Delivery {
    let frame = split(bytes, usize::MAX).expect("a frame").expect("whole");
    let publish = decode_publish(Version::V5, Sender::Client, frame.first_byte, frame.body(bytes)).expect("decodes");
    let mut message = Message::new(publish.topic, &publish);
    s.deliver(Moment::default(), out, &mut message, QoS::ExactlyOnce, false, &[])
}

#[test]
fn a_handshake_at_qos_2_occupies_the_window_until_pubcomp() {
    let mut s = session(|_, _| {});
    let (mut out, now) = (OutBuffer::default(), Moment::default());
    assert_eq!(deliver_twice(&mut s, &mut out, &numbered(2)), Delivery::Written);
    assert_eq!(deliver_twice(&mut s, &mut out, &numbered(4)), Delivery::Queued);
    assert_eq!(sent_any(&mut out), [(1, false, "2".into())]);
    let ack = |id| Ack::new(PacketId::new(id).expect("not zero"), ReasonCode::SUCCESS);
    assert_eq!(
        s.on_puback(now, &mut out, ack(1).packet_id, ReasonCode::SUCCESS).expect_err("wrong").reason,
        ReasonCode::PROTOCOL_ERROR
    );
    let mut s = session(|_, _| {});
    deliver_twice(&mut s, &mut out, &numbered(2));
    deliver_twice(&mut s, &mut out, &numbered(4));
    sent_any(&mut out);
    assert!(s.on_pubcomp(now, &mut out, ack(1).packet_id).is_err(), "before pubrec");
    for _ in 0..2 {
        assert_eq!(s.on_pubrec(now, &mut out, &ack(1)), Ok(()));
        assert_eq!(sent_any(&mut out), [(1, false, "pubrel 0".into())], "also for a second PUBREC");
    }
    assert_eq!(s.on_pubrec(now, &mut out, &ack(9)), Ok(()));
    assert_eq!(sent_any(&mut out), [(9, false, "pubrel 146".into())]);
    assert_eq!(s.on_pubcomp(now, &mut out, ack(1).packet_id), Ok(()));
    assert_eq!(sent_any(&mut out), [(2, false, "4".into())]);
    let refused = Ack { reason: ReasonCode::QUOTA_EXCEEDED, ..ack(2) };
    assert_eq!(s.on_pubrec(now, &mut out, &refused), Ok(()));
    assert!(out.is_empty(), "a refused message is not released");
    assert_eq!(deliver_twice(&mut s, &mut out, &numbered(6)), Delivery::Written);
}

#[test]
fn topic_aliases_are_used_where_the_client_takes_them() {
    let mut s = session(|connect, _| connect.properties.topic_alias_maximum = Some(1));
    let mut out = OutBuffer::default();
    let bytes = publish(|p| (p.qos, p.packet_id) = (QoS::AtMostOnce, None));
    deliver(&mut s, &mut out, &bytes);
    deliver(&mut s, &mut out, &bytes);
    let heads: Vec<_> = sent(&mut out).into_iter().map(|p| (p.topic, p.topic_alias)).collect();
    assert_eq!(heads, [("t".into(), Some(1)), (String::new(), Some(1))]);
}
