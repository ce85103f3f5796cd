//! One route by itself.

use rookery_base::ids::{NodeId, WorkerId};

use super::*;

const B: BrokerId = BrokerId(1);

fn publisher(ack: u64) -> Waiter {
    Waiter::Publisher { conn: ConnKey { index: 0, generation: 0 }, ack }
}

fn run(broker: BrokerId, count: u32, body: &'static [u8]) -> Run {
    Run { broker, count, body: bytes::Bytes::from_static(body), retained: Vec::new() }
}

fn put(d: &mut Route, body: &'static [u8]) -> Appended {
    d.append(B, |b| b.put_slice(body))
}

#[test]
fn a_turn_makes_one_batch_and_acceptance_frees_in_order() {
    let mut d = Route::new(Holder::Peer(NodeId(2)));
    put(&mut d, b"a");
    let appended = put(&mut d, b"b");
    d.await_appended(appended, publisher(7), false);
    let batch = d.next(Moment::default()).expect("sealed");
    assert_eq!(batch, Batch { seq: 1, runs: vec![run(B, 2, b"ab")], bytes: 2 });
    let appended = put(&mut d, b"c");
    d.await_appended(appended, publisher(8), false);
    assert_eq!(d.next(Moment::default()).map(|batch| batch.seq), Some(2));
    let mut done = Vec::new();
    d.accepted(Moment::default(), 1, |waiter| done.push(waiter));
    assert_eq!(done, [publisher(7)]);
}

#[test]
fn a_refused_batch_stays_first_and_later_ones_gather() {
    let mut d = Route::new(Holder::Peer(NodeId(2)));
    let now = Moment::default();
    put(&mut d, b"a");
    let batch = d.next(now).expect("sealed");
    d.refused(batch.clone(), now);
    put(&mut d, b"b");
    assert_eq!(d.next(now), None);
    put(&mut d, b"c");
    assert!(d.is_congested());
    assert!(d.is_stuck(now + PUBLISH_TIMEOUT));
    d.credited();
    assert_eq!(d.next(now), Some(batch));
    assert_eq!(d.next(now), Some(Batch { seq: 2, runs: vec![run(B, 2, b"bc")], bytes: 2 }));
}

#[test]
fn no_batch_is_larger_than_its_bound_and_none_is_built_for_ever() {
    let mut d = Route::new(Holder::Peer(NodeId(2)));
    let now = Moment::default();
    let mut packets = 0;
    while !d.is_crowded(B, now) {
        d.append(B, |b| b.put_slice(&[0; 100_000]));
        packets += 1;
    }
    assert_eq!(packets, FORWARD_WINDOW_BYTES / 100_000 + 1);
    let mut sent = 0;
    while let Some(batch) = d.next(now) {
        assert!(batch.bytes <= FORWARD_BATCH_BYTES);
        sent += batch.bytes;
    }
    assert_eq!(sent, packets * 100_000);
    assert!(!d.is_crowded(B, now));
}

#[test]
fn what_another_broker_publishes_during_congestion_is_in_the_next_batch() {
    let mut d = Route::new(Holder::Peer(NodeId(2)));
    let now = Moment::default();
    put(&mut d, b"a");
    let batch = d.next(now).expect("sealed");
    d.refused(batch, now);
    while !d.is_crowded(B, now) {
        d.append(B, |b| b.put_slice(&[0; 10_000]));
    }
    let quiet = BrokerId(2);
    assert!(!d.is_crowded(quiet, now), "its own share is untouched");
    let appended = d.append(quiet, |b| b.put_slice(b"q"));
    d.await_appended(appended, publisher(9), false);
    d.credited();
    assert_eq!(d.next(now).map(|batch| batch.seq), Some(1));
    let next = d.next(now).expect("sealed");
    assert!(next.runs.contains(&run(quiet, 1, b"q")), "{next:?}");
    let mut done = Vec::new();
    d.accepted(Moment::default(), 2, |waiter| done.push(waiter));
    assert_eq!(done, [publisher(9)]);
}

#[test]
fn batches_that_are_refused_together_keep_their_order() {
    let mut d = Route::new(Holder::Peer(NodeId(2)));
    let now = Moment::default();
    let batches: Vec<Batch> = (1..=3).map(|seq| Batch { seq, runs: vec![run(B, 1, b"a")], bytes: 1 }).collect();
    for batch in &batches {
        d.refused(batch.clone(), now);
    }
    d.credited();
    for batch in batches {
        assert_eq!(d.next(now), Some(batch));
    }
}

#[test]
fn a_sibling_gets_no_more_than_its_window() {
    let mut d = Route::new(Holder::Worker(WorkerId(1)));
    let now = Moment::default();
    let mut sent = 0;
    for _ in 0..6 {
        d.append(B, |b| b.put_slice(&vec![0; 1 << 20]));
        while let Some(b) = d.next(now) {
            sent = b.seq;
        }
    }
    assert_eq!(sent, 4);
    assert!(d.is_congested());
    d.accepted(Moment::default(), 2, |_| {});
    assert_eq!(d.next(now).map(|b| b.seq), Some(5));
}

#[test]
fn it_is_drained_once_all_that_came_of_the_broker_is_accepted() {
    let mut d = Route::new(Holder::Peer(NodeId(2)));
    let now = Moment::default();
    let claim = Waiter::Claim(7);
    assert!(!d.await_all(B, claim), "nothing came");
    put(&mut d, b"a");
    assert_eq!(d.next(now).map(|batch| batch.seq), Some(1));
    assert!(d.await_all(B, claim), "it is on its way");
    put(&mut d, b"b");
    let other = Waiter::Claim(8);
    assert!(d.await_all(B, other), "it is in no batch yet");
    assert!(d.await_all(BrokerId(2), Waiter::Claim(9)), "as above: batches are all brokers'");
    assert_eq!(d.next(now).map(|batch| batch.seq), Some(2));
    let mut done = Vec::new();
    d.accepted(Moment::default(), 1, |waiter| done.push(waiter));
    assert_eq!(done, [7, 9].map(Waiter::Claim));
    d.accepted(Moment::default(), 2, |waiter| done.push(waiter));
    assert_eq!(done, [7, 9, 8].map(Waiter::Claim));
    assert!(!d.await_all(B, claim));
    put(&mut d, b"c");
    assert!(d.await_all(B, claim));
    d.expired(|waiter| done.push(waiter));
    assert_eq!(done[3..], [claim]);
    assert!(!d.await_all(B, claim), "its next incarnation has had nothing yet");
}

#[test]
fn expiry_voids_what_waited() {
    let mut d = Route::new(Holder::Peer(NodeId(2)));
    let appended = put(&mut d, b"a");
    d.await_appended(appended, publisher(3), false);
    let mut done = Vec::new();
    assert_eq!(d.expired(|waiter| done.push(waiter)), (1, Vec::new()));
    assert_eq!(done, [publisher(3)]);
    put(&mut d, b"b");
    assert_eq!(d.next(Moment::default()).map(|b| b.seq), Some(1), "the next incarnation's stream starts at 1");
}

fn broadcast(d: &mut Route, weight: usize) {
    put(d, b"a");
    d.add_broadcast(Moment::default(), B, weight);
}

#[test]
fn the_weight_of_broadcasts_stops_new_batches_for_a_node_but_not_those_that_it_has_refused() {
    let (mut d, now) = (Route::new(Holder::Peer(NodeId(2))), Moment::default());
    broadcast(&mut d, FORWARD_WINDOW_BYTES);
    let batch = d.next(now).expect("sealed");
    d.refused(batch.clone(), now);
    put(&mut d, b"b");
    d.credited();
    assert_eq!([d.next(now), d.next(now)], [Some(batch), None]);
    assert!(d.has_credit() && d.is_congested() && d.is_stuck(now + PUBLISH_TIMEOUT));
    assert!(d.take_broadcasts(1).is_some());
    assert_eq!(d.next(now).map(|batch| batch.seq), Some(2));
}

#[test]
fn accepted_broadcasts_are_no_credit_from_the_stream() {
    let (mut d, now) = (Route::new(Holder::Peer(NodeId(2))), Moment::default());
    broadcast(&mut d, 100);
    d.next(now).expect("sealed");
    put(&mut d, b"b");
    let batch = d.next(now).expect("sealed");
    d.refused(batch, now);
    assert!(d.take_broadcasts(1).is_some());
    d.accepted(now, 1, |_| {});
    assert_eq!(d.next(now), None);
}
