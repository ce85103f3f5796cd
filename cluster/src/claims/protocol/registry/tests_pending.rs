//! Claims without an answer.

use super::tests::{
    LIFE, answer, at, by, claim, granted, granted_event, key, notice, proposes_claim, registry, without_timers,
};
use super::*;
use crate::ids::GroupId;
use crate::sessions::Outcome;
use crate::sessions::Ticket;

const WAITING: Outcome = Outcome::Waiting { holder: Claimant { life: LIFE, nonce: Nonce(99) } };
const GROUP: GroupId = GroupId(1);

fn post_unavailable() -> Action {
    post_refusal(key(), Nonce(1), WorkerId(0), ClaimRefusal::Unavailable)
}

fn abandon() -> Action {
    let proposal = Proposal::Abandon { key: key(), nonce: Nonce(1) };
    Action::Propose(Request { life: LIFE, key: key(), proposal, urgency: Urgency::Now, purpose: Purpose::Abandon })
}

/// A connection has claimed the client ID at 0, and the claim is in a stream.
fn claimed() -> Registry {
    let mut registry = registry(10, 10, 10);
    assert!(proposes_claim(&claim(&mut registry, 0, 1)));
    registry.queued(by(1), GROUP, Ticket::default());
    registry
}

fn given_up(actions: Vec<Action>) -> GivenUp {
    let mut actions = without_timers(actions);
    match actions.pop() {
        Some(Action::GiveUp(given_up)) if actions.is_empty() => given_up,
        other => panic!("{actions:?} {other:?}"),
    }
}

#[test]
fn a_waiting_claim_is_repeated_until_it_times_out() {
    let mut registry = claimed();
    assert_eq!(registry.timer(), Some(at(12_000)));
    for second in 0..11 {
        let now = second * 1000;
        let actions = registry.answered(at(now), Purpose::Claim(key(), by(1)), Ok(WAITING));
        assert_eq!(actions, [Action::SetTimer(at(now + 1000))]);
        assert!(proposes_claim(&without_timers(registry.on_timer(at(now + 1000)))));
    }
    answer(&mut registry, 11_500, 1, WAITING);
    let mut actions = without_timers(registry.on_timer(at(12_000)));
    let Some(Action::GiveUp(given_up)) = actions.pop() else { panic!("{actions:?}") };
    assert_eq!((actions, given_up.then(false)), (vec![post_unavailable()], Some(abandon())));
    assert_eq!((registry.counts(), registry.stats().timed_out, registry.timer()), ((0, 0), 1, None));
}

#[test]
fn an_outdated_claim_is_repeated_at_once() {
    let mut registry = claimed();
    assert!(proposes_claim(&answer(&mut registry, 5, 1, Outcome::Outdated { epoch: Epoch(3) })));
    let outdated = || notice(1, NoticeKind::Refused(Refusal::Outdated));
    assert_eq!(without_timers(registry.notice(outdated())), [], "it is proposed already");
    answer(&mut registry, 10, 1, WAITING);
    assert!(proposes_claim(&without_timers(registry.notice(outdated()))));
    // There is a pause if the shard has no leader.
    let actions = registry.answered(at(20), Purpose::Claim(key(), by(1)), Err(ProposeError::Unavailable));
    assert_eq!(actions, [Action::SetTimer(at(70))]);
}

#[test]
fn a_connection_that_ends_before_the_answer_leaves_nothing_in_the_shard() {
    let proposal = Some((GROUP, Ticket::default()));
    let unsent = given_up(claimed().abandon(&key(), Nonce(1)));
    assert_eq!((unsent.proposal, unsent.then(false)), (proposal, None));
    let mut registry = claimed();
    let sent = given_up(registry.abandon(&key(), Nonce(1)));
    assert_eq!((registry.counts(), sent.then(true)), ((0, 0), Some(abandon())));
    // The answer arrives while the proposal is being given up.
    assert_eq!(answer(&mut registry, 5, 1, WAITING), [abandon()]);
    let actions = answer(&mut registry, 5, 1, granted(1));
    let released = matches!(&actions[..], [Action::Propose(Request { proposal: Proposal::Release { .. }, .. })]);
    assert!(released, "{actions:?}");
}

/// The notice of a grant overtakes the answer that the claim must wait.
#[test]
fn an_answer_that_comes_after_the_grant_changes_nothing() {
    let mut registry = claimed();
    let actions = registry.notice(notice(1, NoticeKind::Granted { epoch: Epoch(1), session: None }));
    assert_eq!(without_timers(actions), [Action::Post(WorkerId(0), granted_event(1, 1))]);
    assert_eq!(answer(&mut registry, 5, 1, WAITING), []);
    registry.release(at(10), key(), Nonce(1), Epoch(1), Leave::default());
    assert_eq!((answer(&mut registry, 15, 1, WAITING), registry.resting()), (vec![], 1));
}
