//! Every answer that a client may send, at every stage of a delivery.

use bytes::BytesMut;

use super::*;
use crate::mqtt::codec::{Connect, Publish, Sender, Version, decode, decode_publish, split};
use crate::mqtt::session::{Delivery, Message, Settings};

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

fn connect(version: Version) -> (Connect, Settings) {
    let mut connect = Connect::new(version, "c");
    connect.clean_start = false;
    connect.properties.session_expiry = (version == Version::V5).then_some(300);
    (connect, Settings { send_maximum: 1, ..Settings::default() })
}

fn deliver(session: &mut Session, out: &mut OutBuffer, qos: QoS) -> Delivery {
    let mut bytes = BytesMut::new();
    let publish = Publish { topic: "t".into(), qos, packet_id: Some(ID), ..Publish::default() };
    encode(&Packet::Publish(Box::new(publish)), Version::V5, &mut bytes).expect("encodes");
    let frame = split(&bytes, usize::MAX).expect("a frame").expect("whole");
    let publish = decode_publish(Version::V5, Sender::Client, frame.first_byte, frame.body(&bytes)).expect("decodes");
    session.deliver(NOW, out, &mut Message::new("t", &publish), qos, false, &[])
}

/// What was sent: QoS and DUP of a PUBLISH, or the reason code of a PUBREL.
fn sent(out: &mut OutBuffer, version: Version) -> Vec<Result<(QoS, bool), ReasonCode>> {
    let bytes = out.take();
    let mut rest = &bytes[..];
    let mut all = Vec::new();
    while let Some(frame) = split(rest, usize::MAX).expect("well formed") {
        match decode(Some(version), Sender::Server, frame.first_byte, frame.body(rest)).expect("decodes") {
            Packet::Publish(publish) => all.push(Ok((publish.qos, publish.dup))),
            Packet::Pubrel(ack) => all.push(Err(ack.reason)),
            other => panic!("{other:?}"),
        }
        rest = &rest[frame.total..];
    }
    all
}

fn session_at(before: Before, version: Version) -> Session {
    let (connect, settings) = connect(version);
    let (mut session, mut out) = (Session::new(&connect, &settings, NOW), OutBuffer::default());
    match before {
        Before::Free => {}
        Before::Sent(qos) => assert_eq!(deliver(&mut session, &mut out, qos), Delivery::Written),
        Before::Releasing => {
            deliver(&mut session, &mut out, QoS::ExactlyOnce);
            session.on_pubrec(NOW, &mut out, &Ack::new(ID, ReasonCode::SUCCESS)).expect("fits");
        }
    }
    session
}

/// What the session's next connection sends.
fn next_connection(session: &mut Session, version: Version) -> Vec<Result<(QoS, bool), ReasonCode>> {
    let ((connect, settings), mut out) = (connect(version), OutBuffer::default());
    session.park();
    session.reconnect(&connect, &settings, NOW);
    session.resume(NOW, &mut out).expect("goes on");
    sent(&mut out, version)
}

fn check(version: Version, before: Before, (answer, reason, outcome): (Answer, ReasonCode, Outcome), resent: bool) {
    let case = format!("{version:?} {before:?} {answer:?} {reason} {resent}");
    let mut session = session_at(before, version);
    if !resent {
        // It was sent over an earlier connection and not yet over this one.
        session.park();
    }
    let (ack, mut out) = (Ack::new(ID, reason), OutBuffer::default());
    let result = match answer {
        Answer::Puback => session.on_puback(NOW, &mut out, ID),
        Answer::Pubrec => session.on_pubrec(NOW, &mut out, &ack),
        Answer::Pubcomp => session.on_pubcomp(NOW, &mut out, ID),
    };
    let replies = sent(&mut out, version);
    let rest = match before {
        Before::Free => vec![],
        Before::Sent(qos) => vec![Ok((qos, true))],
        Before::Releasing => vec![Err(ReasonCode::SUCCESS)],
    };
    match outcome {
        Outcome::Ends => {
            assert_eq!(result.expect_err(&case).reason, ReasonCode::PROTOCOL_ERROR);
            assert_eq!((replies, next_connection(&mut session, version)), (vec![], rest), "{case}");
        }
        Outcome::Pubrel(reason) => {
            let reason = if version == Version::V5 { reason } else { ReasonCode::SUCCESS };
            assert_eq!((result, replies), (Ok(()), vec![Err(reason)]), "{case}");
            let rest = if before == Before::Free { vec![] } else { vec![Err(ReasonCode::SUCCESS)] };
            assert_eq!(next_connection(&mut session, version), rest, "{case}");
        }
        Outcome::Done | Outcome::Ignored => {
            assert_eq!((result, replies), (Ok(()), vec![]), "{case}");
            assert_eq!(
                deliver(&mut session, &mut out, QoS::AtLeastOnce),
                Delivery::Written,
                "{case}: the window is free"
            );
            assert_eq!(next_connection(&mut session, version), [Ok((QoS::AtLeastOnce, true))], "{case}");
        }
    }
}

#[test]
fn every_answer_at_every_stage_of_a_delivery() {
    for (answer, reason, outcomes) in TABLE {
        for (before, outcome) in STATES.into_iter().zip(outcomes) {
            for resent in [true, false] {
                check(Version::V5, before, (answer, reason, outcome), resent);
                if reason == ReasonCode::SUCCESS {
                    check(Version::V311, before, (answer, reason, outcome), resent);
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
        let mut session = session_at(Before::Free, version);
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
