//! The encodings of release 0.0.1. Running clusters have these bytes in logs and snapshots, and send them between
//! nodes.

use rookery_base::ids::{
    BrokerId, Epoch, Incarnation, IncarnationNumber, NodeId, Nonce, Sequence, SessionId, WorkerId,
};
use rookery_base::level::Level;

use crate::worker_api::{Home, Keep, Leave, SessionGrant};
use crate::*;

const INCARNATION: Incarnation = Incarnation { node: NodeId(2), number: IncarnationNumber(3) };
const HOME: Home = Home { incarnation: INCARNATION, worker: WorkerId(14) };
const NONCE: Nonce = Nonce(4);
const EPOCH: Epoch = Epoch(13);

fn key() -> ClaimKey {
    ClaimKey { broker: BrokerId(7), client: "c".into() }
}

fn numbered(number: u64, what: Proposal) -> Numbered {
    Numbered { incarnation: INCARNATION, number: Sequence(number), what }
}

fn claim() -> Proposal {
    let will = Some(Will { message: b"m".to_vec().into(), delay: 12 });
    Proposal::Claim { key: key(), nonce: NONCE, clean_start: true, session_expiry: 60, heard: Epoch(11), will }
}

fn release(epoch: Epoch) -> Proposal {
    let leave = Leave { keep: Some(Keep { expiry: Some(60), home: Some(HOME) }), fire_will: true };
    Proposal::Release { key: key(), nonce: NONCE, epoch, leave }
}

#[test]
fn commands_keep_their_bytes() {
    let limits = ShardLimits { sessions: 6, filter_bytes: 8 };
    let commands: [(Command, &[u8]); 4] = [
        (Command::Expire { incarnation: INCARNATION }, &[1, 3, 2, 3]),
        (Command::Bounded(Bounded { numbered: numbered(5, Proposal::Nothing), limits }), &[1, 6, 2, 3, 5, 0, 6, 8]),
        (Command::Forget { broker: BrokerId(7) }, &[1, 7, 7]),
        (Command::TickAfter { by: INCARNATION, millis: 9, timers_set: 10 }, &[1, 8, 2, 3, 9, 10]),
    ];
    let changes = vec![("f".into(), Some(1)), ("g".into(), None)];
    let proposals: [(Proposal, &[u8]); 9] = [
        (Proposal::Nothing, &[0]),
        (claim(), &[1, 7, 1, b'c', 4, 1, 60, 11, 1, 1, b'm', 12]),
        (release(EPOCH), &[2, 7, 1, b'c', 4, 13, 1, 1, 60, 1, 2, 3, 14, 1]),
        (Proposal::Abandon { key: key(), nonce: NONCE }, &[3, 7, 1, b'c', 4]),
        (
            Proposal::Subscribe { key: key(), nonce: NONCE, epoch: EPOCH, changes },
            &[4, 7, 1, b'c', 4, 13, 2, 1, b'f', 1, 1, 1, b'g', 0],
        ),
        (Proposal::Recall { key: key(), nonce: NONCE, after: Some("f".into()) }, &[5, 7, 1, b'c', 4, 1, 1, b'f']),
        (Proposal::WillPublished { key: key(), epoch: EPOCH }, &[6, 7, 1, b'c', 13]),
        (Proposal::WillTimed { key: key(), epoch: EPOCH, time: 15 }, &[7, 7, 1, b'c', 13, 15]),
        (Proposal::Renew { key: key(), nonce: NONCE, epoch: EPOCH }, &[8, 7, 1, b'c', 4, 13]),
    ];
    let proposals =
        proposals.map(|(what, bytes)| (Command::Numbered(numbered(5, what)), [&[1, 5, 2, 3, 5], bytes].concat()));
    for (command, bytes) in commands.map(|(command, bytes)| (command, bytes.to_vec())).into_iter().chain(proposals) {
        assert_eq!(command.encode(), bytes, "{command:?}");
        assert_eq!(Command::decode(&bytes), Ok(command));
    }
}

#[test]
fn outcomes_keep_their_bytes() {
    let session = SessionGrant { id: SessionId(16), present: true, home: Some(HOME) };
    let outcomes: [(Outcome, &[u8]); 13] = [
        (Outcome::Granted { epoch: EPOCH, session_present: true }, &[1, 0, 13, 1]),
        (Outcome::Waiting { holder: Claimant { incarnation: INCARNATION, nonce: NONCE } }, &[1, 1, 2, 3, 4]),
        (Outcome::Refused(Refusal::Superseded), &[1, 2, 0]),
        (Outcome::Refused(Refusal::TooFast), &[1, 2, 1]),
        (Outcome::Refused(Refusal::Expired), &[1, 2, 2]),
        (Outcome::Refused(Refusal::QuotaExceeded), &[1, 2, 3]),
        (Outcome::Refused(Refusal::Outdated), &[1, 2, 4]),
        (Outcome::Done, &[1, 3]),
        (Outcome::Spent, &[1, 4]),
        (Outcome::Gap { applied: Sequence(5) }, &[1, 5, 5]),
        (Outcome::Outdated { epoch: EPOCH }, &[1, 6, 13]),
        (Outcome::GrantedSession { epoch: EPOCH, session }, &[1, 7, 13, 16, 1, 1, 2, 3, 14]),
        (Outcome::Subscriptions { subscriptions: vec![("f".into(), 1)], more: true }, &[1, 8, 1, 1, b'f', 1, 1]),
    ];
    for (outcome, bytes) in outcomes {
        assert_eq!(outcome.encode(), bytes, "{outcome:?}");
        assert_eq!(Outcome::decode(bytes), Ok(outcome));
    }
}

/// After a claim, a subscription, the end of the connection, and a claim that is still served.
const SNAPSHOT: &[u8] = &[
    4, 2, 0, 0, 1, 2, 2, 1, 7, 1, 100, 2, 3, 4, 1, 0, 2, 0, 0, 0, 0, 0, 1, 2, 3, 4, 0, 1, 7, 1, 99, 1, 1, 1, 102, 1, 1,
    2, 3, 14, 1, 60, 1, 224, 212, 3, 1, 7, 1, 99, 1, 224, 93, 1, 109, 0, 0, 2, 224, 93, 1, 7, 1, 99, 224, 212, 3, 0, 7,
    1, 99, 2, 2, 1, 2,
];

#[test]
fn snapshots_keep_their_bytes() {
    let mut state = ShardState::default();
    let subscribe =
        Proposal::Subscribe { key: key(), nonce: NONCE, epoch: Epoch(1), changes: vec![("f".into(), Some(1))] };
    let other = ClaimKey { client: "d".into(), ..key() };
    let served = Proposal::Claim {
        key: other,
        nonce: NONCE,
        clean_start: true,
        session_expiry: 0,
        heard: Epoch(11),
        will: None,
    };
    for (number, what) in (1..).zip([claim(), subscribe, release(Epoch(1)), served]) {
        state.apply(Command::Numbered(numbered(number, what)), &mut Vec::new());
    }
    assert_eq!(state.level, Level::FIRST);
    assert_eq!(state.snapshot(), SNAPSHOT);
    assert_eq!(ShardState::restore(SNAPSHOT), Ok(state));
}
