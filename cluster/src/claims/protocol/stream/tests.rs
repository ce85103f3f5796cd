use rookery_base::ids::{BrokerId, IncarnationNumber, NodeId, Nonce};
use rookery_shard::{ClaimKey, Numbered};

use super::*;

const INCARNATION: Incarnation = Incarnation { node: NodeId(1), number: IncarnationNumber(1) };

fn at(millis: u64) -> Moment {
    Moment(Duration::from_millis(millis))
}

fn stream() -> Stream<u64> {
    Stream::new(INCARNATION, 4, 100)
}

/// Queues a proposal with this nonce.
fn put(stream: &mut Stream<u64>, now: u64, nonce: u64, urgency: Urgency) -> (Ticket, Wake) {
    let key = ClaimKey { broker: BrokerId(1), client: "c".into() };
    stream.push(at(now), Epoch(0), Proposal::Abandon { key, nonce: Nonce(nonce) }, urgency, nonce).unwrap()
}

fn push(stream: &mut Stream<u64>, now: u64, nonce: u64, urgency: Urgency) -> Wake {
    put(stream, now, nonce, urgency).1
}

fn next(stream: &mut Stream<u64>, now: u64) -> Next {
    stream.next(at(now), |_| None)
}

/// The batch that is sent now, and its nonces; 0 for proposals that were given up.
fn sent(stream: &mut Stream<u64>, now: u64) -> (Batch, Vec<u64>) {
    let Next::Propose(batch) = next(stream, now) else { panic!("nothing is sent: {stream:?}") };
    let nonce = |command: &Bytes| match Command::decode(command).unwrap() {
        Command::Numbered(Numbered { what: Proposal::Abandon { nonce, .. }, .. }) => nonce.0,
        Command::Numbered(Numbered { what: Proposal::Nothing, .. }) => 0,
        other => panic!("{other:?}"),
    };
    let nonces = batch.commands.iter().map(nonce).collect();
    (batch, nonces)
}

fn end(stream: &mut Stream<u64>, now: u64, batch: Batch, outcome: Result<Outcome, ProposeError>) -> Vec<(u64, Answer)> {
    let outcomes = outcome.map(|outcome| vec![outcome.encode(); batch.numbers.len()]);
    stream.batch_ended(at(now), batch.round, batch.numbers, outcomes)
}

#[test]
fn proposals_queued_while_a_batch_is_in_flight_are_sent_together() {
    let mut s = stream();
    assert_eq!(push(&mut s, 0, 1, Urgency::Now), Wake::AtFlush);
    assert_eq!(push(&mut s, 0, 2, Urgency::Now), Wake::No);
    assert_eq!(next(&mut s, 0), Next::Wait, "the flush has not come");
    s.flush();
    let (batch, nonces) = sent(&mut s, 1);
    assert_eq!((nonces, next(&mut s, 1)), (vec![1, 2], Next::Wait));
    assert_eq!(push(&mut s, 2, 3, Urgency::Now), Wake::No);
    assert_eq!(push(&mut s, 2, 4, Urgency::CanWait), Wake::No);
    assert_eq!(next(&mut s, 2), Next::Wait);
    assert_eq!(end(&mut s, 3, batch, Ok(Outcome::Done)), [(1, Ok(Outcome::Done)), (2, Ok(Outcome::Done))]);
    assert_eq!((next(&mut s, 3), next(&mut s, 3)), (Next::AwaitFlush, Next::Wait));
    s.flush();
    let (batch, nonces) = sent(&mut s, 5);
    assert_eq!((nonces, next(&mut s, 5)), (vec![3, 4], Next::Wait));
    end(&mut s, 6, batch, Ok(Outcome::Done));
    assert_eq!(next(&mut s, 6), Next::Wait);
    s.flush();
    assert_eq!(next(&mut s, 6), Next::Wait, "a flush that the stream does not wait for sends nothing");
}

#[test]
fn proposals_that_can_wait_are_sent_after_a_while_or_when_expedited() {
    let mut s = stream();
    assert_eq!(push(&mut s, 0, 1, Urgency::CanWait), Wake::Now);
    assert_eq!(push(&mut s, 5, 2, Urgency::CanWait), Wake::No);
    assert_eq!(next(&mut s, 5), Next::Sleep(at(10)));
    assert_eq!(next(&mut s, 10), Next::AwaitFlush);
    s.flush();
    let (batch, nonces) = sent(&mut s, 10);
    assert_eq!((nonces, next(&mut s, 10)), (vec![1, 2], Next::Wait));
    assert_eq!(s.expedite(), Wake::No, "it was sent");
    // Its time runs while others are in flight.
    assert_eq!(push(&mut s, 20, 3, Urgency::CanWait), Wake::No);
    assert_eq!(next(&mut s, 20), Next::Wait);
    end(&mut s, 25, batch, Ok(Outcome::Done));
    assert_eq!(next(&mut s, 25), Next::Sleep(at(30)));
    assert_eq!((s.expedite(), s.expedite()), (Wake::AtFlush, Wake::No));
    s.flush();
    assert_eq!(sent(&mut s, 26).1, [3]);
}

#[test]
fn a_failed_batch_is_sent_again_after_a_pause_and_a_missing_one_at_once() {
    let mut s = stream();
    _ = push(&mut s, 0, 1, Urgency::Now);
    let given_up = put(&mut s, 0, 2, Urgency::Now).0;
    s.flush();
    let (batch, _) = sent(&mut s, 0);
    let (round, numbers) = (batch.round, batch.numbers.clone());
    assert!(s.give_up(given_up), "the shard may have applied it");
    assert_eq!(end(&mut s, 1, batch, Err(ProposeError::Unknown)), []);
    assert_eq!(push(&mut s, 2, 3, Urgency::Now), Wake::No);
    assert_eq!(next(&mut s, 2), Next::Sleep(at(51)));
    let (again, nonces) = sent(&mut s, 51);
    assert_eq!((nonces, &again.numbers[..2]), (vec![1, 0, 3], &numbers[..]));
    // An outcome of the first copy counts as well.
    assert_eq!(
        s.batch_ended(at(52), round, vec![numbers[0]], Ok(vec![Outcome::Done.encode()])),
        [(1, Ok(Outcome::Done))]
    );
    assert_eq!(next(&mut s, 52), Next::Wait);
    assert_eq!(end(&mut s, 53, again, Ok(Outcome::Gap { applied: Sequence(1) })), []);
    let (batch, nonces) = sent(&mut s, 53);
    assert_eq!(nonces, [0, 3]);
    assert_eq!(end(&mut s, 54, batch, Ok(Outcome::Done)), [(3, Ok(Outcome::Done))]);
    assert_eq!(next(&mut s, 54), Next::Wait);
}

#[test]
fn the_window_bounds_what_is_in_flight() {
    let mut s = stream();
    (1..=6).for_each(|nonce| _ = push(&mut s, 0, nonce, Urgency::CanWait));
    assert_eq!(s.expedite(), Wake::AtFlush);
    s.flush();
    let (batch, nonces) = sent(&mut s, 1);
    assert_eq!((nonces, next(&mut s, 1)), (vec![1, 2, 3, 4], Next::Wait));
    end(&mut s, 2, batch, Ok(Outcome::Done));
    assert_eq!(next(&mut s, 2), Next::AwaitFlush, "the others are urgent now");
    s.flush();
    assert_eq!(sent(&mut s, 3).1, [5, 6]);
}

#[test]
fn every_waiter_hears_that_the_shard_has_stopped() {
    let mut s = stream();
    (1..=2).for_each(|nonce| _ = push(&mut s, 0, nonce, Urgency::Now));
    s.flush();
    let (batch, _) = sent(&mut s, 0);
    _ = push(&mut s, 1, 3, Urgency::Now);
    let why = ProposeError::Stopped("no disk".to_owned());
    let told: Vec<(u64, Answer)> = (1..=3).map(|nonce| (nonce, Err(why.clone()))).collect();
    assert_eq!(end(&mut s, 1, batch, Err(why)), told);
    assert_eq!(next(&mut s, 1), Next::Sleep(at(51)));
}

#[test]
fn a_later_incarnation_starts_over() {
    let mut s = stream();
    _ = push(&mut s, 0, 1, Urgency::Now);
    s.flush();
    let (batch, _) = sent(&mut s, 0);
    _ = push(&mut s, 1, 2, Urgency::Now);
    let later = Incarnation { number: IncarnationNumber(2), ..INCARNATION };
    assert_eq!((s.begin_incarnation(later), s.begin_incarnation(later)), (Ok(vec![1, 2]), Ok(vec![])));
    assert_eq!(s.begin_incarnation(INCARNATION), Err(ProposeError::Unavailable));
    assert_eq!(next(&mut s, 2), Next::Wait);
    assert_eq!(push(&mut s, 3, 3, Urgency::Now), Wake::AtFlush);
    s.flush();
    let (new, nonces) = sent(&mut s, 4);
    assert_eq!((nonces, &new.numbers), (vec![3], &batch.numbers));
    assert_eq!(end(&mut s, 5, batch, Ok(Outcome::Done)), [], "the number belonged to another proposal");
    assert_eq!(end(&mut s, 6, new, Ok(Outcome::Done)), [(3, Ok(Outcome::Done))]);
}

#[test]
fn a_claim_has_the_last_epoch_that_its_node_knows_unless_it_brings_one() {
    let mut s = stream();
    for (own, applied, outcome, heard) in [(0, 3, 7, 3), (0, 5, 6, 7), (0, 9, 9, 9), (4, 9, 9, 4)] {
        let (key, nonce) = (ClaimKey { broker: BrokerId(1), client: "c".into() }, Nonce(1));
        let (clean_start, session_expiry, will) = (true, 0, None);
        let claim = Proposal::Claim { key, nonce, clean_start, session_expiry, heard: Epoch(own), will };
        assert_eq!(s.push(at(0), Epoch(applied), claim, Urgency::Now, 1).unwrap().1, Wake::AtFlush);
        s.flush();
        let Next::Propose(batch) = next(&mut s, 0) else { panic!("nothing is sent") };
        let Ok(Command::Numbered(numbered)) = Command::decode(&batch.commands[0]) else { panic!("another command") };
        let Proposal::Claim { heard: said, .. } = numbered.what else { panic!("another proposal") };
        assert_eq!(said, Epoch(heard));
        end(&mut s, 0, batch, Ok(Outcome::Granted { epoch: Epoch(outcome), session_present: false }));
        assert_eq!(next(&mut s, 0), Next::Wait);
    }
}

/// A stream with a round trip of 80 ms, and its first batch, which was sent at time 0.
fn distant() -> (Stream<u64>, Batch) {
    let mut s = stream();
    s.set_round_trip(Duration::from_millis(80));
    let first = send_alone(&mut s, 0, 1);
    (s, first)
}

/// Queues an urgent proposal, which must leave with the next flush.
#[track_caller]
fn send_alone(stream: &mut Stream<u64>, now: u64, nonce: u64) -> Batch {
    if push(stream, now, nonce, Urgency::Now) == Wake::Now {
        assert_eq!(next(stream, now), Next::AwaitFlush);
    }
    stream.flush();
    let (batch, nonces) = sent(stream, now);
    assert_eq!((nonces, next(stream, now)), (vec![nonce], Next::Wait));
    batch
}

#[test]
fn over_a_distance_urgent_batches_overlap_and_may_end_in_any_order() {
    let (mut s, first) = distant();
    assert_eq!((push(&mut s, 1, 2, Urgency::CanWait), next(&mut s, 1)), (Wake::No, Next::Wait));
    assert_eq!(push(&mut s, 2, 3, Urgency::Now), Wake::Now);
    assert_eq!((next(&mut s, 2), next(&mut s, 10)), (Next::Sleep(at(10)), Next::AwaitFlush));
    s.flush();
    let (second, nonces) = sent(&mut s, 10);
    assert_eq!((nonces, next(&mut s, 10)), (vec![2, 3], Next::Wait));
    assert_eq!(end(&mut s, 170, second, Ok(Outcome::Done)), [(2, Ok(Outcome::Done)), (3, Ok(Outcome::Done))]);
    assert_eq!(end(&mut s, 171, first, Err(ProposeError::Unknown)), []);
    assert_eq!(sent(&mut s, 221).1, [1], "only the unanswered proposal is sent again");
}

#[test]
fn batches_do_not_overlap_while_the_shard_is_slow() {
    let (mut s, first) = distant();
    _ = push(&mut s, 320, 2, Urgency::Now);
    assert_eq!(next(&mut s, 320), Next::Wait, "the first batch is late");
    end(&mut s, 400, first, Ok(Outcome::Done));
    assert_eq!(next(&mut s, 400), Next::AwaitFlush);
    s.flush();
    let (second, _) = sent(&mut s, 400);
    assert_eq!(next(&mut s, 400), Next::Wait);
    _ = push(&mut s, 450, 3, Urgency::Now);
    assert_eq!(next(&mut s, 450), Next::Wait, "the first batch was late");
    end(&mut s, 560, second, Ok(Outcome::Done));
    assert_eq!(next(&mut s, 560), Next::AwaitFlush);
    s.flush();
    assert_eq!((sent(&mut s, 560).1, next(&mut s, 560)), (vec![3], Next::Wait));
    send_alone(&mut s, 570, 4);
}

#[test]
fn batches_that_overtake_another_cause_one_resend_in_order() {
    let (mut s, first) = distant();
    let second = send_alone(&mut s, 10, 2);
    let third = send_alone(&mut s, 20, 3);
    _ = push(&mut s, 170, 4, Urgency::Now);
    assert_eq!(next(&mut s, 170), Next::AwaitFlush);
    assert_eq!(end(&mut s, 170, second, Ok(Outcome::Gap { applied: Sequence(0) })), []);
    let (again, nonces) = sent(&mut s, 170);
    assert_eq!((nonces, next(&mut s, 170)), (vec![1, 2, 3, 4], Next::Wait));
    s.flush();
    assert_eq!(end(&mut s, 180, third, Ok(Outcome::Gap { applied: Sequence(0) })), []);
    assert_eq!(end(&mut s, 190, first, Ok(Outcome::Done)), [(1, Ok(Outcome::Done))]);
    assert_eq!(next(&mut s, 190), Next::Wait);
    assert_eq!(end(&mut s, 330, again, Ok(Outcome::Done)).len(), 3);
}

#[test]
fn overlapping_batches_stay_within_the_window() {
    let (mut s, _) = distant();
    for nonce in 2..=4 {
        send_alone(&mut s, 10 * nonce, nonce);
    }
    _ = push(&mut s, 50, 5, Urgency::Now);
    assert_eq!(next(&mut s, 50), Next::AwaitFlush);
    s.flush();
    assert_eq!(next(&mut s, 50), Next::Sleep(at(60)));
}

#[test]
fn a_waiting_stream_asks_again_for_the_proposal_of_another_broker() {
    let mut s = stream();
    assert_eq!(push(&mut s, 0, 1, Urgency::Now), Wake::AtFlush);
    let of_other = Proposal::Abandon { key: ClaimKey { broker: BrokerId(2), client: "c".into() }, nonce: Nonce(2) };
    assert_eq!(s.push(at(0), Epoch(0), of_other, Urgency::Now, 2).unwrap().1, Wake::AtFlush);
    assert_eq!(Vec::from_iter(s.waiting_brokers()), [BrokerId(1), BrokerId(2)]);
    assert!(s.flush());
    assert_eq!((sent(&mut s, 1).1, next(&mut s, 1)), (vec![1, 2], Next::Wait));
    assert_eq!((s.waiting_brokers().count(), s.flush()), (0, false));
}
