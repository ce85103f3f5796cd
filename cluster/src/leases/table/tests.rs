//! Tests of the table of leases.

use rookery_base::ids::IncarnationNumber;

use super::*;

fn at(millis: u64) -> Moment {
    Moment(Duration::from_millis(millis))
}

fn incarnation(node: u64) -> Incarnation {
    Incarnation { node: NodeId(node), number: IncarnationNumber(1) }
}

fn request(incarnation: Incarnation, asked: Moment) -> Request {
    let round = Some(Duration::from_millis(1));
    Request {
        incarnation,
        asked,
        round,
        disk_hangs: false,
        live: true,
        ended: false,
        has_left: false,
        nodes: 1,
        flapped: None,
    }
}

/// Checks every 250 ms, and returns the result of the last check.
fn check(t: &mut LeaseTable, from: u64, to: u64, live: &[Incarnation]) -> Vec<Incarnation> {
    (from..=to).step_by(250).map(|now| t.due(at(now), live)).last().unwrap_or_default()
}

#[test]
fn a_new_leader_waits_a_full_lease_and_margin() {
    let mut t = LeaseTable::default();
    assert_eq!(t.due(at(0), &[incarnation(1)]), vec![]);
    assert!(t.took_over(3, Some(3)));
    assert_eq!(t.due(at(10_000), &[incarnation(1), incarnation(2)]), vec![]);
    assert!(t.all_punctual(at(11_000)) && !t.all_punctual(at(13_000)));
    assert_eq!(check(&mut t, 10_250, 14_000, &[incarnation(1), incarnation(2)]), vec![]);
    assert_eq!(t.due(at(14_249), &[incarnation(1), incarnation(2)]), vec![]);
    assert_eq!(t.renew(at(14_249), incarnation(2), true), Verdict::Granted);
    assert_eq!(t.due(at(14_250), &[incarnation(1), incarnation(2)]), vec![incarnation(1)]);
    assert!(t.took_over(4, Some(4)));
    assert_eq!(t.due(at(15_000), &[incarnation(1)]), vec![]);
}

#[test]
fn an_incarnation_whose_expiry_is_proposed_is_never_renewed() {
    let mut t = LeaseTable::default();
    t.took_over(1, Some(1));
    assert_eq!(check(&mut t, 0, 4000, &[incarnation(1)]), vec![]);
    assert_eq!(t.due(at(4250), &[incarnation(1)]), vec![incarnation(1)]);
    assert_eq!(t.renew(at(4251), incarnation(1), true), Verdict::Refused);
    assert_eq!(t.due(at(4500), &[incarnation(1)]), vec![incarnation(1)], "until it is committed");
    assert_eq!(t.due(at(4600), &[]), vec![]);
    assert_eq!(t.renew(at(4700), incarnation(1), true), Verdict::Refused);
    assert_eq!(t.renew(at(4700), incarnation(1), false), Verdict::Ended);
}

#[test]
fn a_new_incarnation_gets_a_full_lease() {
    let mut t = LeaseTable::default();
    t.took_over(1, Some(1));
    check(&mut t, 0, 8750, &[]);
    assert_eq!(check(&mut t, 9000, 13_000, &[incarnation(5)]), vec![]);
    assert_eq!(t.due(at(13_249), &[incarnation(5)]), vec![]);
    assert_eq!(t.due(at(13_250), &[incarnation(5)]), vec![incarnation(5)]);
}

#[test]
fn time_without_processor_time_for_the_leader_does_not_count() {
    let mut t = LeaseTable::default();
    t.took_over(1, Some(1));
    assert_eq!(check(&mut t, 0, 2000, &[incarnation(1)]), vec![]);
    assert_eq!(t.due(at(9000), &[incarnation(1)]), vec![], "it may find requests now that arrived in the meantime");
    assert_eq!(t.renew(at(9001), incarnation(1), true), Verdict::Granted);
    assert_eq!(check(&mut t, 9250, 13_250, &[incarnation(1)]), vec![]);
    assert_eq!(check(&mut t, 13_500, 13_500, &[incarnation(1)]), vec![incarnation(1)]);
    assert!(t.took_over(2, Some(2)));
    assert_eq!(check(&mut t, 20_000, 22_000, &[incarnation(2)]), vec![]);
    assert_eq!(t.due(at(28_000), &[incarnation(2)]), vec![]);
    assert_eq!(check(&mut t, 28_250, 30_000, &[incarnation(2)]), vec![], "2000 of its 4250 ms are used up");
    assert_eq!(check(&mut t, 30_250, 30_250, &[incarnation(2)]), vec![incarnation(2)]);
}

#[test]
fn the_lease_of_a_stuck_incarnation_expires() {
    let mut t = LeaseTable::default();
    t.took_over(1, Some(1));
    assert_eq!(t.renew(at(0), incarnation(1), true), Verdict::Granted);
    t.stuck(incarnation(1));
    assert_eq!(t.renew(at(1000), incarnation(1), true), Verdict::Refused);
    assert_eq!(check(&mut t, 250, 4000, &[incarnation(1)]), vec![]);
    assert_eq!(t.due(at(4250), &[incarnation(1)]), vec![incarnation(1)]);
}

#[test]
fn a_report_counts_only_from_a_node_with_steady_links() {
    let mut t = LeaseTable::default();
    t.took_over(1, Some(1));
    for second in 0..=15 {
        let now = at(second * 1000);
        for node in (1..=3).filter(|node| *node != 3 || !(3..5).contains(&second)) {
            let request = Request { nodes: 3, ..request(incarnation(node), now) };
            assert_eq!(t.answer(now, Some(1), request), Verdict::Granted);
        }
        if second >= 4 {
            assert_eq!(t.report_stuck(now, incarnation(2), NodeId(3)), second == 15);
        }
    }
    assert_eq!(t.renew(at(16_000), incarnation(2), true), Verdict::Refused);
}

#[test]
fn the_lease_of_a_node_whose_disk_hangs_expires_if_most_others_can_write() {
    let mut t = LeaseTable::default();
    t.took_over(1, Some(1));
    check(&mut t, 0, 1000, &[incarnation(1), incarnation(2), incarnation(3)]);
    let mut asks = |n, hangs| {
        t.disk(incarnation(n), hangs);
        t.renew(at(1000), incarnation(n), true)
    };
    assert_eq!(asks(1, true), Verdict::Refused);
    assert_eq!(asks(2, true), Verdict::Granted, "one node alone cannot commit");
    assert_eq!(asks(1, true), Verdict::Granted);
    assert_eq!(asks(2, false), Verdict::Granted);
    assert_eq!(asks(1, true), Verdict::Refused);
    assert_eq!(asks(1, false), Verdict::Granted, "its disk works again");
    t.took_over(2, Some(2));
    check(&mut t, 4000, 5000, &[incarnation(1)]);
    t.disk(incarnation(1), true);
    assert_eq!(t.renew(at(5000), incarnation(1), true), Verdict::Granted, "there is no other node");
}

#[test]
fn a_leader_takes_over_before_it_keeps_the_leases() {
    let mut t = LeaseTable::default();
    let live = || vec![incarnation(1)];
    let request = request(incarnation(1), at(0));
    assert_eq!(t.check(at(0), None, live), Duty::Follow);
    assert_eq!(t.check(at(0), Some(3), live), Duty::TakeOver { term: 3 });
    assert_eq!(t.answer(at(0), Some(3), request), Verdict::NotLeader);
    assert!(!t.took_over(3, Some(4)), "there was another election");
    assert_eq!(t.check(at(0), Some(4), live), Duty::TakeOver { term: 4 });
    assert!(t.took_over(4, Some(4)));
    assert_eq!(t.check(at(0), Some(4), live), Duty::End { term: 4, incarnations: vec![] });
    assert_eq!(t.answer(at(10), Some(4), request), Verdict::Granted);
    assert_eq!(
        t.answer(at(10), Some(5), request),
        Verdict::NotLeader,
        "it leads in a new term, and has not taken over"
    );
    assert_eq!(t.check(at(20), None, live), Duty::Follow);
    assert_eq!(t.answer(at(20), None, request), Verdict::NotLeader);
}

#[test]
fn the_answer_depends_on_what_group_0_says() {
    let mut t = LeaseTable::default();
    t.took_over(1, Some(1));
    let request = request(incarnation(1), at(0));
    let mut answer = |request| t.answer(at(0), Some(1), request);
    assert_eq!(answer(Request { live: false, ..request }), Verdict::NotLeader, "it is not applied here yet");
    assert_eq!(answer(Request { live: false, ended: true, ..request }), Verdict::Ended);
    assert_eq!(answer(request), Verdict::Granted);
    assert_eq!(answer(Request { has_left: true, ..request }), Verdict::Refused);
    assert_eq!(answer(request), Verdict::Refused, "its lease must expire");
}

#[test]
fn only_requests_that_have_time_wait_for_a_shared_round() {
    let mut t = LeaseTable::default();
    t.took_over(1, Some(1));
    check(&mut t, 0, 1000, &[incarnation(1)]);
    assert_eq!(t.delay(at(1000), incarnation(1)), Duration::ZERO, "an earlier leader may have renewed it long ago");
    assert_eq!(t.answer(at(1001), Some(1), request(incarnation(1), at(1000))), Verdict::Granted);
    assert_eq!(at(2010) + t.delay(at(2010), incarnation(1)), at(2250).lazily());
    assert_eq!(t.delay(at(2010), incarnation(2)), Duration::ZERO);
    assert_eq!(t.delay(at(3500), incarnation(1)), Duration::ZERO, "a request was lost");
    assert_eq!(check(&mut t, 1250, 3500, &[incarnation(1)]), vec![]);
    let slow = Request { round: Some(Duration::from_millis(300)), ..request(incarnation(1), at(3500)) };
    assert_eq!(t.answer(at(3800), Some(1), slow), Verdict::Granted);
    assert_eq!(t.delay(at(4500), incarnation(1)), Duration::ZERO, "the quorum is far away");
    assert_eq!(check(&mut t, 3750, 7500, &[incarnation(1)]), vec![]);
    assert_eq!(t.due(at(7750), &[incarnation(1)]), vec![incarnation(1)], "it counts from when the request arrived");
}
