//! Every answer that a client may send, at every stage of a delivery.

use super::sessions::durable;
use super::*;
use crate::mqtt::session::Session;

const ID: PacketId = PacketId::MIN;
const NOW: Moment = Moment(std::time::Duration::ZERO);

/// The stage of the delivery with the identifier [`ID`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Before {
    /// There is no delivery.
    Free,
    /// PUBLISH was sent at this QoS.
    Sent(QoS),
    /// PUBREL was sent.
    Releasing,
}

/// What happens after an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// Nothing.
    Ignored,
    /// The identifier and its place in the window are free.
    Done,
    /// PUBREL is sent, with this reason code for MQTT 5.
    Pubrel(ReasonCode),
    /// The connection ends with a protocol error, and the delivery stays at its stage.
    Ends,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Puback,
    Pubrec,
    Pubcomp,
}

const STATES: [Before; 4] =
    [Before::Free, Before::Sent(QoS::AtLeastOnce), Before::Sent(QoS::ExactlyOnce), Before::Releasing];

#[rustfmt::skip]
const TABLE: [(Answer, ReasonCode, [Outcome; 4]); 8] = {
    use Answer::{Puback, Pubcomp, Pubrec};
    use Outcome::{Done, Ends, Ignored, Pubrel};
    const OK: ReasonCode = ReasonCode::SUCCESS;
    const NO: ReasonCode = ReasonCode::QUOTA_EXCEEDED;
    const NOBODY: ReasonCode = ReasonCode::NO_MATCHING_SUBSCRIBERS;
    const UNKNOWN: ReasonCode = ReasonCode::PACKET_ID_NOT_FOUND;
    [
        //                free             qos 1  qos 2       releasing
        (Puback, OK,      [Ignored,         Done, Ends,       Ends]),
        (Puback, NOBODY,  [Ignored,         Done, Ends,       Ends]),
        (Puback, NO,      [Ignored,         Done, Ends,       Ends]),
        (Pubrec, OK,      [Pubrel(UNKNOWN), Ends, Pubrel(OK), Pubrel(OK)]),
        (Pubrec, NOBODY,  [Pubrel(UNKNOWN), Ends, Pubrel(OK), Pubrel(OK)]),
        (Pubrec, NO,      [Ignored,         Ends, Done,       Ends]),
        (Pubcomp, OK,     [Ignored,         Ends, Ends,       Done]),
        (Pubcomp, UNKNOWN, [Ignored,        Ends, Ends,       Done]),
    ]
};

/// Where the delivery comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    /// The client has no persistent session.
    Worker,
    Shard,
    /// It has reached its stage over an earlier connection of the session.
    EarlierConnection,
}

/// A subscriber with a window of one message.
struct Subscriber {
    w: World,
    conn: ConnKey,
    connect: Connect,
}

/// QoS and DUP of a PUBLISH, or the reason code of a PUBREL or DISCONNECT.
type Sent = Result<(QoS, bool), ReasonCode>;

impl Subscriber {
    fn admitted() -> Admitted {
        Admitted { settings: Arc::new(Settings { send_maximum: 1, ..Settings::default() }), ..World::admitted("s") }
    }

    fn at(before: Before, version: Version, source: Source) -> Self {
        let connect =
            if source == Source::Worker { Connect::new(version, "s") } else { Connect { version, ..durable(false) } };
        let mut w = World::new();
        let (conn, _) = w.connecting_as(Self::admitted(), connect.clone());
        let mut it = Self { w, conn, connect };
        let filters = vec![SubscribeFilter::new("t", QoS::ExactlyOnce)];
        it.send(&Packet::Subscribe(Subscribe {
            packet_id: ID,
            filters,
            subscription_id: None,
            user_properties: Vec::new(),
        }));
        match before {
            Before::Free => {}
            Before::Sent(qos) => assert_eq!(it.deliver(qos), [Ok((qos, false))]),
            Before::Releasing => {
                it.deliver(QoS::ExactlyOnce);
                it.send(&Packet::Pubrec(Ack::new(ID, ReasonCode::SUCCESS)));
            }
        }
        if source == Source::EarlierConnection {
            it.reconnect();
        }
        it
    }

    fn sent(&mut self) -> Vec<Sent> {
        let brief = |packet| match packet {
            Packet::Publish(publish) => Some(Ok((publish.qos, publish.dup))),
            Packet::Pubrel(ack) => Some(Err(ack.reason)),
            Packet::Disconnect(disconnect) => Some(Err(disconnect.reason)),
            _ => None,
        };
        self.w.sent(self.conn, self.connect.version).into_iter().filter_map(brief).collect()
    }

    fn send(&mut self, packet: &Packet) -> Vec<Sent> {
        let effects = self.w.packet(self.conn, self.connect.version, packet);
        self.w.settle(effects);
        self.sent()
    }

    fn deliver(&mut self, qos: QoS) -> Vec<Sent> {
        sessions::publish(&mut self.w, qos, "x");
        self.sent()
    }

    fn reconnect(&mut self) -> Vec<Sent> {
        self.w.run(Input::Closed { conn: self.conn });
        self.conn = self.w.connecting_as(Self::admitted(), self.connect.clone()).0;
        self.sent()
    }
}

fn check(version: Version, before: Before, (answer, reason, outcome): (Answer, ReasonCode, Outcome), source: Source) {
    let case = format!("{version:?} {before:?} {answer:?} {reason} {source:?}");
    let mut subscriber = Subscriber::at(before, version, source);
    let ack = Ack::new(ID, reason);
    let replies = subscriber.send(&match answer {
        Answer::Puback => Packet::Puback(ack),
        Answer::Pubrec => Packet::Pubrec(ack),
        Answer::Pubcomp => Packet::Pubcomp(ack),
    });
    assert_eq!(subscriber.w.core.closing(subscriber.conn), outcome == Outcome::Ends, "{case}");
    let after = match outcome {
        Outcome::Ends => {
            assert_eq!(
                replies,
                Vec::from_iter((version == Version::V5).then_some(Err(ReasonCode::PROTOCOL_ERROR))),
                "{case}"
            );
            before
        }
        Outcome::Pubrel(reason) => {
            assert_eq!(replies, [Err(if version == Version::V5 { reason } else { ReasonCode::SUCCESS })], "{case}");
            if before == Before::Free { Before::Free } else { Before::Releasing }
        }
        Outcome::Done | Outcome::Ignored => {
            assert_eq!(replies, [], "{case}");
            assert_eq!(
                subscriber.deliver(QoS::AtLeastOnce),
                [Ok((QoS::AtLeastOnce, false))],
                "{case}: the window is free"
            );
            Before::Sent(QoS::AtLeastOnce)
        }
    };
    let repeated = match (source, after) {
        (Source::Worker, _) | (_, Before::Free) => vec![],
        (_, Before::Sent(qos)) => vec![Ok((qos, true))],
        (_, Before::Releasing) => vec![Err(ReasonCode::SUCCESS)],
    };
    assert_eq!(subscriber.reconnect(), repeated, "{case}");
}

#[test]
fn every_answer_at_every_stage_of_a_delivery() {
    for (answer, reason, outcomes) in TABLE {
        for (before, outcome) in STATES.into_iter().zip(outcomes) {
            for source in [Source::Worker, Source::Shard, Source::EarlierConnection] {
                check(Version::V5, before, (answer, reason, outcome), source);
                if reason == ReasonCode::SUCCESS {
                    check(Version::V311, before, (answer, reason, outcome), source);
                }
            }
        }
    }
}

/// PUBREL at every stage of a client's PUBLISH with this identifier.
#[test]
fn pubrel_at_every_stage_of_a_publish() {
    const NOTHING: ReasonCode = ReasonCode::PACKET_ID_NOT_FOUND;
    for version in [Version::V311, Version::V5] {
        let mut session = Session::new(&Connect::new(version, "c"), &Settings::default(), NOW);
        assert_eq!(session.on_pubrel(ID), Ok(NOTHING));
        for qos in [QoS::AtLeastOnce, QoS::ExactlyOnce] {
            session.acks.push(ID, qos, ReasonCode::SUCCESS, 1, NOW);
            if qos == QoS::ExactlyOnce {
                session.received(ID);
            }
            // PUBCOMP would tell the client that the message was delivered.
            assert_eq!(session.on_pubrel(ID).expect_err("not accepted yet").reason, ReasonCode::PROTOCOL_ERROR);
            session.acks.accepted(session.acks.next_number() - 1, false);
            assert!(session.acks.pop_due().is_some());
        }
        assert_eq!(session.on_pubrel(ID), Ok(ReasonCode::SUCCESS));
        assert_eq!(session.on_pubrel(ID), Ok(NOTHING), "sent again after its PUBCOMP was lost");
    }
}
