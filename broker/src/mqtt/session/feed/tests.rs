//! A session with a feed, as its client and its shard see it.

use std::ops::Range;

use bytes::BytesMut;
use rookery_base::clock::{Moment, UnixMillis};
use rookery_shard::QueuedMessage;
use rookery_shard::worker_api::Stretch;

use super::*;
use crate::mqtt::codec::{Ack, Connect, Forwardable, Packet, ReasonCode, Sender, Version, decode, split};
use crate::mqtt::session::{Dropped, FedTerms, Marks, Message, OutBuffer, Reading, Session, Settings};

const NOW: Moment = Moment(Duration::ZERO);

#[derive(Debug, PartialEq, Eq)]
enum Sent {
    Publish { id: u16, dup: bool },
    Pubrel(u16),
}

struct Client {
    session: Session,
    out: OutBuffer,
}

fn positions(ranges: impl IntoIterator<Item = Range<u64>>) -> Positions {
    ranges.into_iter().collect()
}

fn id(id: u16) -> PacketId {
    PacketId::new(id).unwrap()
}

impl Client {
    fn new(queue: QueueState) -> Self {
        let mut session = Session::new(&Connect::new(Version::V5, "c"), &Settings::default(), NOW);
        session.begin_feed(GroupId(1), queue);
        let mut out = OutBuffer::default();
        session.resume(NOW, &mut out).unwrap();
        Self { session, out }
    }

    /// Messages to the topic `t` arrive, each of 3 bytes. Those at `forbidden` are not allowed.
    fn arrive(&mut self, at: Range<u64>, qos: QoS, forbidden: &[u64]) {
        let head = QueuedMessage { queued_at: UnixMillis(0), lifetime: 0, topic: "t", content: &[] };
        let mut body = BytesMut::from(&head.encode()[..]);
        Message::own("t", qos, Forwardable::stored(&[]), b"x").encode_content(Marks::default(), &mut body);
        let stretch = Stretch { first: at.start, messages: vec![(qos as u64, body.freeze()); at.clone().count()] };
        let mut allowed = at.map(|position| !forbidden.contains(&position));
        let damaged = self
            .session
            .take_fed(Reading::default(), &stretch, |_, _| FedTerms { is_allowed: allowed.next().unwrap(), ids: None });
        assert_eq!(damaged, 0);
        self.session.pump(NOW, &mut self.out).unwrap();
    }

    fn sent(&mut self) -> Vec<Sent> {
        let (bytes, mut sent) = (self.out.take(), Vec::new());
        let mut rest = &bytes[..];
        while let Some(frame) = split(rest, usize::MAX).unwrap() {
            sent.push(match decode(Some(Version::V5), Sender::Server, frame.first_byte, frame.body(rest)).unwrap() {
                Packet::Publish(publish) => Sent::Publish { id: publish.packet_id.unwrap().get(), dup: publish.dup },
                Packet::Pubrel(ack) => Sent::Pubrel(ack.packet_id.get()),
                other => panic!("{other:?}"),
            });
            rest = &rest[frame.total..];
        }
        sent
    }

    fn puback(&mut self, packet_id: u16) {
        self.session.on_puback(NOW, &mut self.out, id(packet_id), ReasonCode::SUCCESS).unwrap();
    }

    fn feed(&mut self) -> &mut Feed {
        self.session.feed_mut().unwrap()
    }

    fn stored(&mut self) {
        self.session.on_progress_stored(NOW, &mut self.out).unwrap();
    }
}

#[test]
fn a_resumed_queue_releases_first_and_marks_what_may_have_been_sent() {
    let queue = QueueState {
        waiting: positions([5..6, 7..9]),
        next: 9,
        sent: 8,
        maybe_sent: 8,
        releasing: positions([3..4, 6..7]),
        ..QueueState::default()
    };
    let mut client = Client::new(queue);
    assert_eq!(client.feed().open(), FeedOrder::Open { wants: positions([5..6, 7..u64::MAX]), credit: 16 << 10 });
    client.arrive(5..6, QoS::AtLeastOnce, &[]);
    client.arrive(7..9, QoS::AtLeastOnce, &[]);
    let publish = |id, dup| Sent::Publish { id, dup };
    assert_eq!(
        client.sent(),
        [Sent::Pubrel(4), Sent::Pubrel(7), publish(6, true), publish(8, true), publish(9, false)]
    );
    client.session.on_pubcomp(NOW, &mut client.out, id(4)).unwrap();
    [9, 6].into_iter().for_each(|packet_id| client.puback(packet_id));
    assert_eq!(client.session.take_report(NOW, false), None, "it can wait");
    let (finished, completed) = (positions([5..6, 8..9]), positions(Some(3..4)));
    let stop = client.feed().stop(UnixMillis(0), OpenPublishes::default());
    assert_eq!(
        client.session.last_reports(NOW, stop),
        [Progress {
            finished,
            bytes: 6,
            completed,
            stop: Some(Stop { position: 9, ..Stop::default() }),
            ..Progress::default()
        }]
    );
}

#[test]
fn an_identifier_is_used_again_only_when_the_end_of_its_last_use_is_stored() {
    let mut client = Client::new(QueueState::default());
    client.arrive(0..SEND_WINDOW + 1, QoS::AtLeastOnce, &[]);
    let mut sent = 0;
    loop {
        let ids =
            client.sent().into_iter().map(|it| if let Sent::Publish { id, .. } = it { id } else { panic!("{it:?}") });
        let ids: Vec<u16> = ids.collect();
        if ids.is_empty() {
            break;
        }
        sent += ids.len() as u64;
        ids.into_iter().filter(|id| *id != 1).for_each(|id| client.puback(id));
        while client.session.take_report(NOW, true).is_some() {
            client.stored();
        }
    }
    assert_eq!(sent, SEND_WINDOW);
    client.puback(1);
    assert!(client.session.take_report(NOW, false).is_some(), "a message waits for this report");
    assert_eq!(client.sent(), []);
    client.stored();
    assert_eq!(client.sent(), [Sent::Publish { id: 1, dup: false }]);
}

#[test]
fn each_pubrel_waits_for_the_report_that_has_its_pubrec() {
    let mut client = Client::new(QueueState::default());
    client.arrive(0..2, QoS::ExactlyOnce, &[]);
    client.sent();
    let pubrec = |client: &mut Client, packet_id| {
        client.session.on_pubrec(NOW, &mut client.out, &Ack::new(id(packet_id), ReasonCode::SUCCESS)).unwrap();
    };
    pubrec(&mut client, 1);
    assert_eq!(client.session.take_report(NOW, false).unwrap().received, positions(Some(0..1)));
    [2, 1].into_iter().for_each(|packet_id| pubrec(&mut client, packet_id));
    assert_eq!((client.sent(), client.session.take_report(NOW, false)), (vec![], None));
    client.stored();
    assert_eq!(client.sent(), [Sent::Pubrel(1)]);
    assert!(client.session.on_pubcomp(NOW, &mut client.out, id(2)).is_err());
    assert_eq!(client.session.take_report(NOW, false).unwrap().received, positions(Some(1..2)));
    client.stored();
    assert_eq!(client.sent(), [Sent::Pubrel(2)]);
}

#[test]
fn a_forbidden_message_is_dropped_and_released_if_the_client_may_have_it() {
    let mut client = Client::new(QueueState {
        waiting: positions(Some(0..3)),
        next: 3,
        sent: 1,
        maybe_sent: 1,
        ..QueueState::default()
    });
    client.arrive(0..3, QoS::ExactlyOnce, &[0, 1]);
    assert_eq!(client.sent(), [Sent::Publish { id: 3, dup: false }]);
    assert_eq!(Vec::from_iter(client.session.take_unsent().iter().map(|it| it.why)), [Dropped::Forbidden; 2]);
    let report = client.session.take_report(NOW, false).unwrap();
    assert_eq!((report.finished, report.received), (positions(Some(0..2)), positions(Some(0..1))));
    client.stored();
    assert_eq!(client.sent(), [Sent::Pubrel(1)]);
}

#[test]
fn credit_returns_and_grows_only_as_messages_are_sent() {
    let mut client = Client::new(QueueState::default());
    client.arrive(0..1024, QoS::AtLeastOnce, &[]);
    let cost = Stretch::cost_of(&[0; 6]);
    let target = Duration::from_millis(250);
    let terms = || CreditTerms { now: NOW, target, commit_target: target, floor: 0, is_limited: false };
    assert_eq!(client.feed().take_credit(terms), Some(FeedOrder::Credit((1024 * cost + credit::FIRST) as u32)));
    client.arrive(1024..3000, QoS::AtLeastOnce, &[]);
    assert_eq!(
        (client.feed().take_credit(terms), client.session.queued()),
        (None, 1976),
        "the client's window is full"
    );
}

#[test]
fn a_late_report_limits_the_credit_only_for_messages_from_before_the_connection() {
    let sizes_kib = [3000, 2048].map(|backlog| {
        let mut client =
            Client::new(QueueState { waiting: positions(Some(0..backlog)), next: backlog, ..QueueState::default() });
        let (target, commit_target) = (Duration::from_secs(10), Duration::from_millis(250));
        let terms = |now| CreditTerms { now, target, commit_target, floor: 0, is_limited: false };
        client.arrive(0..1024, QoS::AtLeastOnce, &[]);
        assert!(client.feed().take_credit(|| terms(NOW)).is_some());
        (1..=1024).for_each(|packet_id| client.puback(packet_id));
        assert!(client.session.take_report(NOW, false).is_some());

        client.arrive(1024..2048, QoS::AtLeastOnce, &[]);
        assert!(client.feed().take_credit(|| terms(NOW + 2 * commit_target)).is_some());
        client.feed().credit.size() >> 10
    });
    assert_eq!(sizes_kib, [32, 64]);
}

#[test]
fn messages_beside_the_feed_have_the_other_identifiers() {
    let mut client = Client::new(QueueState::default());
    for _ in 0..40_000 {
        let mut message = Message::own("t", QoS::AtLeastOnce, Forwardable::stored(&[]), b"x");
        client.session.deliver(NOW, &mut client.out, &mut message, QoS::AtLeastOnce, true, &[]);
        let [Sent::Publish { id, .. }] = client.sent()[..] else { panic!("one message") };
        assert!(u64::from(id) > SEND_WINDOW);
        client.puback(id);
    }
    assert!(!client.feed().has_unreported());
}

#[test]
fn a_client_is_told_when_one_unacknowledged_message_stops_its_session() {
    let mut client =
        Client::new(QueueState { waiting: positions([0..1, 40_000..40_001]), next: 40_001, ..QueueState::default() });
    client.arrive(0..1, QoS::AtLeastOnce, &[]);
    assert!(!client.session.has_deadlines(), "nothing waits behind it");
    client.arrive(40_000..40_001, QoS::AtLeastOnce, &[]);
    assert_eq!(client.sent(), [Sent::Publish { id: 1, dup: false }]);
    assert!(client.session.has_deadlines());
    let mut check = |seconds, is_read| {
        client.session.check_deadlines(NOW + std::time::Duration::from_secs(seconds), is_read, &mut client.out)
    };
    assert_eq!([check(0, true), check(29, true), check(30, false), check(31, true)], [Ok(()); 4]);
    assert!(check(61, true).unwrap_err().what.contains("still unacknowledged"));
}

#[test]
fn a_push_subscription_gets_the_time_that_a_message_had_before_a_move() {
    let mut client = Client::new(QueueState::default());
    client.session.gets_stamps = true;
    let mut content = BytesMut::new();
    Message::own("t", QoS::AtLeastOnce, Forwardable::stored(&[]), b"x").encode_content(Marks::default(), &mut content);
    let body = QueuedMessage { queued_at: UnixMillis(1000), lifetime: 0, topic: "t", content: &content }.encode();
    let stretch = Stretch { first: 0, messages: vec![(1, QueuedMessage::shifted(&body, 5000))] };
    client.session.take_fed(Reading::default(), &stretch, |_, _| FedTerms { is_allowed: true, ids: None });
    client.session.pump(NOW, &mut client.out).unwrap();
    let sent = client.out.take();
    assert!(sent.ends_with(b"0.1000x"), "the position, the time and the payload: {sent:?}");
}
