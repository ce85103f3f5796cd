//! Single packets, and two brokers whose link breaks at random moments.

use std::collections::VecDeque;

use proptest::prelude::*;
use rookery_broker::mqtt::codec::{MAX_PACKET, split};
use rookery_metadata::Direction;

use super::Side::{Local, Remote};
use super::*;
use crate::links::topics::tests::topics;

const ID: PacketId = PacketId::MIN;

fn terms(max_qos: QoS) -> [Terms; 2] {
    ["a", "b"].map(|name| Terms { name: name.into(), version: Version::V5, max_qos, max_packet: 100, retains: true })
}

fn publish(id: PacketId, payload: &[u8]) -> Packet {
    let (topic, payload) = ("t".into(), payload.to_vec().into());
    Packet::Publish(Box::new(Publish { topic, qos: QoS::ExactlyOnce, packet_id: Some(id), payload, ..<_>::default() }))
}

/// The result of `step`, and what it has written to each side.
fn written<T>(step: impl FnOnce(&mut Outputs<'_>) -> T) -> (T, [Vec<Packet>; 2]) {
    let mut buffers = [BytesMut::new(), BytesMut::new()];
    let result = step(&mut buffers.each_mut());
    let packets = buffers.map(|mut bytes| {
        Vec::from_iter(std::iter::from_fn(|| {
            let frame = split(&bytes, MAX_PACKET).unwrap()?;
            let packet = bytes.split_to(frame.total);
            Some(decode(Some(Version::V5), Sender::Client, frame.first_byte, frame.body(&packet)).unwrap())
        }))
    });
    (result, packets)
}

fn gets(splice: &mut Splice<'_>, from: Side, packet: Packet) -> [Vec<Packet>; 2] {
    written(|out| splice.on_packet(from, packet, out).unwrap()).1
}

fn with_link(max_qos: QoS, test: impl FnOnce(&mut Splice<'_>)) -> LinkCounts {
    let (topics, mut history) = (topics("t", Direction::Out, ["", ""]), History::default());
    test(&mut written(|out| Splice::begin(&topics, terms(max_qos), &mut history, out)).0);
    history.counts[0]
}

#[test]
fn a_broker_without_qos_2_gets_qos_1() {
    with_link(QoS::AtLeastOnce, |link| {
        let [back, on] = gets(link, Local, publish(ID, b""));
        assert!(matches!((&back[..], &on[..]), ([], [Packet::Publish(it)]) if it.qos == QoS::AtLeastOnce));
        assert_eq!(gets(link, Remote, Packet::Puback(ack(ID))), [vec![Packet::Pubrec(ack(ID))], vec![]]);
        assert_eq!(gets(link, Local, Packet::Pubrel(ack(ID))), [vec![Packet::Pubcomp(ack(ID))], vec![]]);
    });
}

#[test]
fn only_a_message_that_can_never_pass_is_dropped() {
    let counts = with_link(QoS::ExactlyOnce, |link| {
        let dropped = [vec![Packet::Pubrec(ack(ID))], vec![]];
        assert_eq!(gets(link, Local, publish(ID, &[0; 100])), dropped);
        gets(link, Local, publish(ID, b""));
        assert_eq!(gets(link, Remote, Packet::Pubrec(Ack::new(ID, ReasonCode::NOT_AUTHORIZED))), dropped);
        gets(link, Local, publish(ID, b""));
        assert_eq!(written(|out| link.on_frame(Remote, 0x50, &[0, 1, 0x95], out).unwrap()).1, dropped);
        let with_wildcard_as_response_topic = [0, 1, b't', 0, 1, 4, 8, 0, 1, b'#'];
        assert_eq!(
            written(|out| link.on_frame(Local, 0x34, &with_wildcard_as_response_topic, out).unwrap()).1,
            dropped
        );
        gets(link, Local, publish(ID, b""));
        let full = Packet::Pubrec(Ack::new(ID, ReasonCode::QUOTA_EXCEEDED));
        assert_eq!(written(|out| link.on_packet(Remote, full, out).is_err()), (true, [vec![], vec![]]));
    });
    assert_eq!(counts, LinkCounts { refused: 4, ..<_>::default() });
}

#[test]
fn the_answer_to_an_earlier_release_completes_no_later_message() {
    with_link(QoS::ExactlyOnce, |link| {
        gets(link, Local, Packet::Pubrel(ack(ID)));
        assert_eq!(gets(link, Local, publish(ID, b""))[0], [Packet::Pubcomp(ack(ID))]);
        gets(link, Remote, Packet::Pubrec(ack(ID)));
        gets(link, Local, Packet::Pubrel(ack(ID)));
        assert_eq!([(); 2].map(|()| gets(link, Remote, Packet::Pubcomp(ack(ID)))[0].len()), [0, 1]);
    });
}

#[test]
fn a_broker_that_may_remember_old_identifiers_frees_all_of_them_first() {
    let (topics, mut history) =
        (topics("t", Direction::Out, ["", ""]), History { is_stale: [true; 2], ..<_>::default() });
    let (mut link, [local, remote]) = written(|out| Splice::begin(&topics, terms(QoS::ExactlyOnce), &mut history, out));
    assert_eq!((local.len(), remote.len()), (1, 65_535));
    for packet in remote {
        let Packet::Pubrel(release) = packet else { panic!("{packet:?}") };
        assert_eq!(link.history.is_stale, [false, true]);
        assert_eq!(gets(&mut link, Remote, Packet::Pubcomp(release)), [vec![], vec![]]);
    }
    assert_eq!(history.is_stale, [false; 2]);
}

/// The sessions at both brokers. The sender has three packet identifiers.
#[derive(Default)]
struct Sessions {
    published: u8,
    /// Each with its message, until its PUBREC.
    unfinished: Vec<(PacketId, Option<u8>)>,
    unreleased: BTreeSet<PacketId>,
    delivered: Vec<u8>,
}

impl Sessions {
    fn resume(&self) -> VecDeque<Packet> {
        self.unfinished.iter().map(|(id, it)| it.map_or(Packet::Pubrel(ack(*id)), |it| publish(*id, &[it]))).collect()
    }

    fn publish(&mut self) -> Option<Packet> {
        let id = (1..=3).filter_map(PacketId::new).find(|id| self.unfinished.iter().all(|(used, _)| used != id))?;
        self.published += 1;
        self.unfinished.push((id, Some(self.published)));
        Some(publish(id, &[self.published]))
    }

    fn answer(&mut self, packet: Packet) -> Option<Packet> {
        match packet {
            Packet::Publish(it) => {
                self.delivered.extend(self.unreleased.insert(it.packet_id?).then_some(it.payload[0]));
                Some(Packet::Pubrec(ack(it.packet_id?)))
            }
            Packet::Pubrec(it) => {
                self.unfinished.iter_mut().find(|(id, _)| *id == it.packet_id).unwrap().1 = None;
                Some(Packet::Pubrel(it))
            }
            Packet::Pubrel(it) => {
                self.unreleased.remove(&it.packet_id);
                Some(Packet::Pubcomp(it))
            }
            Packet::Pubcomp(it) => {
                self.unfinished.retain(|(id, _)| *id != it.packet_id);
                None
            }
            other => panic!("{other:?}"),
        }
    }
}

proptest! {
    #[test]
    fn whatever_a_server_sends_the_link_writes_only_valid_packets(first_byte: u8, body in prop::collection::vec(0..4_u8, 0..12)) {
        // `written` decodes them.
        with_link(QoS::ExactlyOnce, |link| drop(written(|out| link.on_frame(Local, first_byte, &body, out))));
    }

    /// Each list of steps is one pair of connections, whose packets in flight are lost at its end.
    #[test]
    fn each_message_arrives_once_and_in_order(lives in prop::collection::vec(prop::collection::vec(0..5_usize, 0..60), 0..8)) {
        let mut sessions = Sessions::default();
        for steps in lives.into_iter().chain([(0..4).cycle().take(200).collect()]) {
            with_link(QoS::ExactlyOnce, |link| {
                let (mut from, mut to) = ([sessions.resume(), VecDeque::new()], [VecDeque::new(), VecDeque::new()]);
                for step in steps {
                    let side = step % 2;
                    match step {
                        0 | 1 => {
                            let passed = from[side].pop_front().map(|it| gets(link, Side::BOTH[side], it));
                            to.iter_mut().zip(passed.unwrap_or_default()).for_each(|(to, packets)| to.extend(packets));
                        }
                        2 | 3 => from[side].extend(to[side].pop_front().and_then(|it| sessions.answer(it))),
                        _ => from[0].extend(sessions.publish()),
                    }
                }
            });
        }
        prop_assert_eq!(sessions.delivered, Vec::from_iter(1..=sessions.published));
        prop_assert!(sessions.unfinished.is_empty() && sessions.unreleased.is_empty());
    }
}
