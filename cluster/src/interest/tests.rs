//! Outputs of one exchange for single inputs. `sim.rs` tests whole clusters.

use std::sync::Arc;
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::limits;
use rookery_shard::worker_api::{Holder, InterestChange};

use super::*;

mod sim;

const W0: WorkerId = WorkerId(0);
const W1: WorkerId = WorkerId(1);
const B: BrokerId = BrokerId(7);
const P2: Incarnation = Incarnation { node: NodeId(2), number: IncarnationNumber(1) };

fn interest(filter: &str) -> Interest {
    Interest { broker: B, filter: filter.into() }
}

fn add(holder: Holder, filter: &str) -> InterestChange {
    InterestChange::Add { holder, broker: B, filter: filter.into(), need: Need::Acceptance }
}

/// Takes the list for the workers out of `out`, and checks it.
#[track_caller]
fn after_list(mut out: Vec<Output>, wanted: (&[WorkerId], u64, &[InterestChange])) -> Vec<Output> {
    let at = out.iter().position(|output| matches!(output, Output::Interest { .. })).expect("a list");
    let Output::Interest { workers, token, list } = out.remove(at) else { unreachable!() };
    assert_eq!((&workers[..], token, &Vec::from_iter(list.into_changes())[..]), wanted);
    out
}

fn snapshot(seq: u64, filters: &[&str]) -> Message {
    Message { seq, content: Content::Snapshot(filters.iter().map(|f| (interest(f), Need::Acceptance)).collect()) }
}

fn changes(seq: u64, filters: &[(&str, bool)]) -> Message {
    Message {
        seq,
        content: Content::Changes(
            filters.iter().map(|(f, wanted)| (interest(f), wanted.then_some(Need::Acceptance))).collect(),
        ),
    }
}

fn at(millis: u64) -> Moment {
    Moment(Duration::from_millis(millis))
}

fn step(exchange: &mut Exchange, input: Input) -> Vec<Output> {
    step_at(exchange, 0, input)
}

fn step_at(exchange: &mut Exchange, millis: u64, input: Input) -> Vec<Output> {
    let mut out = Vec::new();
    exchange.step(at(millis), input, &mut out);
    out
}

fn live(nodes: &[(u64, u64)]) -> Input {
    Input::Live(nodes.iter().map(|(node, incarnation)| (NodeId(*node), IncarnationNumber(*incarnation))).collect())
}

fn subscribe(worker: WorkerId, filter: &str, token: u64) -> Input {
    Input::Subscribe { worker, interest: interest(filter), need: Need::Acceptance, token }
}

fn unsubscribe(filter: &str) -> Input {
    Input::Unsubscribe { worker: W0, interest: interest(filter), need: Need::Acceptance }
}

fn seen(worker: WorkerId, token: u64) -> Input {
    Input::Seen { worker, token }
}

fn serving(workers: &[WorkerId]) -> Output {
    Output::Serving { broker: B, workers: workers.to_vec() }
}

/// An exchange with two workers and peer 2. Both links are up, and both snapshots were acknowledged.
fn settled() -> Exchange {
    let mut exchange = Exchange::new(2);
    for input in [
        live(&[(2, 1)]),
        Input::Connected { peer: P2, link: 1, resumes: false },
        Input::Acknowledged { peer: P2, link: 1, through: 1 },
        Input::Opened { peer: P2, link: 1 },
        Input::Received { peer: P2, link: 1, message: snapshot(1, &[]) },
        seen(W0, 1),
        seen(W1, 1),
    ] {
        step(&mut exchange, input);
    }
    exchange
}

#[test]
fn alone_with_one_worker_nothing_is_waited_for() {
    let mut exchange = Exchange::new(1);
    assert_eq!(step(&mut exchange, live(&[])), [Output::Complete]);
    assert_eq!(
        step(&mut exchange, subscribe(W0, "a", 9)),
        [serving(&[W0]), Output::Barrier { worker: W0, token: 9, seen: true }]
    );
    assert_eq!(step(&mut exchange, unsubscribe("a")), [serving(&[])]);
    assert_eq!(exchange.next_wakeup(), None);
}

#[test]
fn nothing_is_complete_before_the_live_set_is_known() {
    let mut exchange = Exchange::new(1);
    assert_eq!(step(&mut exchange, Input::Tick), []);
}

#[test]
fn the_other_workers_see_a_filter_before_its_barrier_ends() {
    let mut exchange = Exchange::new(2);
    step(&mut exchange, live(&[]));
    assert_eq!(
        after_list(step(&mut exchange, subscribe(W0, "a", 9)), (&[W1], 1, &[add(Holder::Worker(W0), "a")])),
        [serving(&[W0])]
    );
    assert_eq!(step(&mut exchange, seen(W1, 1)), [Output::Barrier { worker: W0, token: 9, seen: true }]);
}

#[test]
fn a_live_peer_acknowledges_before_the_barrier_ends() {
    let mut exchange = settled();
    assert_eq!(
        after_list(step(&mut exchange, subscribe(W0, "a", 9)), (&[W1], 2, &[add(Holder::Worker(W0), "a")])),
        [serving(&[W0]), Output::Send { peer: P2, link: 1, message: changes(2, &[("a", true)]) },]
    );
    assert_eq!(step(&mut exchange, seen(W1, 2)), []);
    assert_eq!(
        step(&mut exchange, Input::Acknowledged { peer: P2, link: 1, through: 2 }),
        [Output::Barrier { worker: W0, token: 9, seen: true }]
    );
    // The peer knows the filter already.
    assert_eq!(
        after_list(step(&mut exchange, subscribe(W1, "a", 4)), (&[W0], 3, &[add(Holder::Worker(W1), "a")])),
        [serving(&[W0, W1])]
    );
}

#[test]
fn a_barrier_times_out_and_is_counted() {
    let mut exchange = settled();
    step_at(&mut exchange, 100, subscribe(W0, "a", 9));
    let deadline = at(100) + limits::SUBACK_BARRIER;
    assert_eq!(exchange.next_wakeup(), Some(deadline));
    let mut out = Vec::new();
    exchange.step(deadline, Input::Tick, &mut out);
    assert_eq!(out, [Output::Barrier { worker: W0, token: 9, seen: false }]);
    assert_eq!(exchange.stats(), Stats { barriers_timed_out: 1, ..Stats::default() });
    // A late acknowledgement does not end the barrier twice.
    step(&mut exchange, seen(W1, 2));
    assert_eq!(step(&mut exchange, Input::Acknowledged { peer: P2, link: 1, through: 2 }), []);
}

#[test]
fn a_peer_that_expires_is_no_longer_waited_for() {
    let mut exchange = settled();
    step(&mut exchange, Input::Received { peer: P2, link: 1, message: changes(2, &[("x", true)]) });
    step(&mut exchange, seen(W0, 2));
    step(&mut exchange, subscribe(W0, "a", 9));
    step(&mut exchange, seen(W1, 3));
    let clear = [InterestChange::Clear { holder: Holder::Peer(P2.node) }];
    assert_eq!(
        after_list(step(&mut exchange, live(&[(2, 2)])), (&[W0, W1], 4, &clear)),
        [Output::Expired { peer: P2, token: 4 }, Output::Barrier { worker: W0, token: 9, seen: true },]
    );
    // The new incarnation is another peer. Messages on links of the old one are ignored.
    assert_eq!(step(&mut exchange, Input::Acknowledged { peer: P2, link: 1, through: 2 }), []);
    assert_eq!(step(&mut exchange, Input::Opened { peer: P2, link: 2 }), [Output::Close { peer: P2, link: 2 }]);
}

#[test]
fn a_message_is_acknowledged_when_all_workers_have_seen_it() {
    let mut exchange = Exchange::new(2);
    step(&mut exchange, live(&[(2, 1)]));
    step(&mut exchange, Input::Opened { peer: P2, link: 1 });
    // All workers learn about the peer with its first snapshot.
    let x = [InterestChange::Clear { holder: Holder::Peer(P2.node) }, add(Holder::Peer(P2.node), "x")];
    let out = step(&mut exchange, Input::Received { peer: P2, link: 1, message: snapshot(1, &["x"]) });
    assert_eq!(after_list(out, (&[W0, W1], 1, &x)), []);
    assert_eq!(step(&mut exchange, seen(W1, 1)), []);
    assert_eq!(
        step(&mut exchange, seen(W0, 1)),
        [Output::Acknowledge { peer: P2, link: 1, through: 1 }, Output::Complete]
    );
    // A repeated message is acknowledged again, and changes nothing.
    assert_eq!(
        step(&mut exchange, Input::Received { peer: P2, link: 1, message: changes(1, &[("x", false)]) }),
        [Output::Acknowledge { peer: P2, link: 1, through: 1 }]
    );
    // A gap closes the link, but the known interest stays (R11).
    assert_eq!(
        step(&mut exchange, Input::Received { peer: P2, link: 1, message: changes(3, &[("x", false)]) }),
        [Output::Close { peer: P2, link: 1 }]
    );
    // The next link's snapshot replaces it, in one list.
    step(&mut exchange, Input::Opened { peer: P2, link: 2 });
    let out = step(&mut exchange, Input::Received { peer: P2, link: 2, message: snapshot(4, &["x", "y"]) });
    let holder = Holder::Peer(P2.node);
    after_list(out, (&[W0, W1], 2, &[InterestChange::Replace { holder }, add(holder, "x"), add(holder, "y")]));
    // Messages of the replaced link are ignored.
    assert_eq!(step(&mut exchange, Input::Received { peer: P2, link: 1, message: changes(5, &[("x", false)]) }), []);
}

#[test]
fn changes_gather_while_enough_is_in_flight() {
    let mut exchange = settled();
    let mut sent = 0;
    for i in 0..20 {
        let out = step(&mut exchange, subscribe(W0, &format!("f{i}"), i));
        sent += out.iter().filter(|o| matches!(o, Output::Send { .. })).count();
    }
    assert_eq!(sent as u64, IN_FLIGHT);
    step(&mut exchange, unsubscribe("f19"));
    let out = step(&mut exchange, Input::Acknowledged { peer: P2, link: 1, through: 5 });
    let Some(Output::Send { message: Message { seq: 6, content: Content::Changes(changes) }, .. }) = out.first() else {
        panic!("{out:?}")
    };
    assert_eq!(changes.len(), 16);
    assert_eq!(changes.get(&interest("f19")), Some(&None));
}

#[test]
fn a_new_link_to_a_peer_that_cannot_resume_begins_with_a_snapshot() {
    let mut exchange = settled();
    step(&mut exchange, subscribe(W0, "a", 1));
    step(&mut exchange, Input::Disconnected { peer: P2, link: 1 });
    step(&mut exchange, subscribe(W0, "b", 2));
    step(&mut exchange, seen(W1, 3));
    assert_eq!(
        step(&mut exchange, Input::Connected { peer: P2, link: 2, resumes: false }),
        [Output::Send { peer: P2, link: 2, message: snapshot(3, &["a", "b"]) }]
    );
    assert_eq!(step(&mut exchange, Input::Acknowledged { peer: P2, link: 1, through: 3 }), []);
    assert_eq!(
        step(&mut exchange, Input::Acknowledged { peer: P2, link: 2, through: 3 }),
        [1, 2].map(|token| Output::Barrier { worker: W0, token, seen: true })
    );
}

#[test]
fn workers_hear_of_a_peer_that_wants_nothing() {
    let mut exchange = Exchange::new(1);
    step(&mut exchange, live(&[(2, 1)]));
    step(&mut exchange, Input::Opened { peer: P2, link: 1 });
    let clear = [InterestChange::Clear { holder: Holder::Peer(P2.node) }];
    let out = step(&mut exchange, Input::Received { peer: P2, link: 1, message: snapshot(1, &[]) });
    assert_eq!(
        after_list(out, (&[W0], 1, &clear)),
        [],
        "the workers must first forward what they collected without the peer"
    );
    assert_eq!(
        step(&mut exchange, seen(W0, 1)),
        [Output::Acknowledge { peer: P2, link: 1, through: 1 }, Output::Complete]
    );
}

#[test]
fn a_link_that_comes_back_carries_what_was_not_acknowledged_up_to_a_bound() {
    let mut exchange = settled();
    for input in [
        subscribe(W0, "known", 1),
        Input::Acknowledged { peer: P2, link: 1, through: 2 },
        subscribe(W0, "lost", 2),
        subscribe(W0, "brief", 3),
        Input::Disconnected { peer: P2, link: 1 },
        unsubscribe("brief"),
    ] {
        step(&mut exchange, input);
    }
    assert_eq!(
        step(&mut exchange, Input::Connected { peer: P2, link: 2, resumes: true }),
        [Output::Send { peer: P2, link: 2, message: changes(5, &[("lost", true), ("brief", false)]) }]
    );
    step(&mut exchange, Input::Disconnected { peer: P2, link: 2 });
    for filter in (0..600).map(|number| number.to_string() + &"x".repeat(60_000)) {
        step(&mut exchange, subscribe(W0, &filter, 4));
        step(&mut exchange, unsubscribe(&filter));
    }
    assert_eq!(
        step(&mut exchange, Input::Connected { peer: P2, link: 3, resumes: true }),
        [Output::Send { peer: P2, link: 3, message: snapshot(6, &["known", "lost"]) }]
    );
}

/// A session subscribes to each of `filters`, and then leaves. Returns the changes that the peer is sent about its leaving.
fn session_leaves(exchange: &mut Exchange, filters: &[String]) -> usize {
    let need = Need::Unqueued;
    for (through, filter) in (2..).zip(filters) {
        step(exchange, Input::Subscribe { worker: W0, interest: interest(filter), need, token: through });
        step(exchange, Input::Acknowledged { peer: P2, link: 1, through });
    }
    let leave = |filter: &String| step(exchange, Input::UnsubscribeSoon { worker: W0, interest: interest(filter) });
    let count = |output| match output {
        Output::Send { message: Message { content: Content::Changes(changes), .. }, .. } => changes.len(),
        _ => 0,
    };
    filters.iter().flat_map(leave).map(count).sum()
}

#[test]
fn the_filter_of_a_session_that_leaves_is_removed_with_the_next_change_or_after_a_delay() {
    let cases: [(_, &[_]); 3] = [
        (subscribe(W0, "b", 9), &[("a", false), ("b", true)]),
        (subscribe(W0, "a", 9), &[("a", true)]),
        (Input::Tick, &[("a", false)]),
    ];
    for (next, sent) in cases {
        let mut exchange = settled();
        assert_eq!(session_leaves(&mut exchange, &["a".into()]), 0);
        assert_eq!(exchange.next_wakeup(), Some(at(0) + exchange::REMOVAL_DELAY));
        assert!(step(&mut exchange, next).contains(&Output::Send { peer: P2, link: 1, message: changes(3, sent) }));
    }
}

#[test]
fn many_removals_do_not_wait() {
    let many = Vec::from_iter((0..=exchange::WAITING_REMOVALS).map(|number| number.to_string()));
    assert_eq!(session_leaves(&mut settled(), &many), many.len());
}
