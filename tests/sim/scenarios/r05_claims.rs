//! R5: the identity of a claim.

use super::*;

/// A newer claim replaces the one that waits, whose CONNECT gets 0x88.
#[test]
fn r05_a_claim_that_waits_is_replaced_by_a_newer_one() {
    scene(|s| {
        s.up("ann", A);
        s.lost_calls.lose(Call::Revoked, A, 0..3);
        let second = s.connect("ann", B, Terms::CLEAN);
        s.run(100);
        let third = s.connect("ann", C, Terms::CLEAN);
        s.must("refused", 200, || s.phase(second) == Phase::Refused(ReasonCode::SERVER_UNAVAILABLE));
        s.must("served", 1500, || s.is_up(third));
        s.end();
    });
}

/// A grant whose connection is gone is given back.
#[test]
#[ignore = "cluster: a further scenario"]
fn r05_a_grant_for_a_connection_that_is_gone_is_released() {
    scene(|s| {
        s.up("ann", A);
        s.lost_calls.lose(Call::Revoked, A, 0..2);
        let gone = s.connect("ann", B, Terms::CLEAN);
        s.run(100);
        s.hang_up(gone);
        s.run(1500);
        // Nobody holds the claim, so it need not be revoked.
        s.lost_calls.lose(Call::Revoked, B, 0..u32::MAX);
        s.up("ann", C);
        s.end();
    });
}

/// A notice of a grant is lost: the one that waits asks again.
#[test]
#[ignore = "cluster: a further scenario"]
fn r05_who_waits_asks_again() {
    scene(|s| {
        s.up("ann", A);
        s.lost_calls.lose(Call::Granted, B, 0..1);
        let new = s.connect("ann", B, Terms::CLEAN);
        s.run(500);
        assert_eq!(s.phase(new), Phase::Connecting);
        s.must("served", 1500, || s.is_up(new));
        s.end();
    });
}

/// Takeovers of one client ID are rate-limited: 0x9F.
#[test]
#[ignore = "cluster: a further scenario"]
fn r05_takeovers_that_come_too_fast_are_refused() {
    scene(|s| {
        let mut refused = 0;
        for node in [A, B].into_iter().cycle().take(70) {
            let conn = s.connect("ann", node, Terms::CLEAN);
            s.must("answered", 1000, || s.phase(conn) != Phase::Connecting);
            refused += u32::from(s.phase(conn) == Phase::Refused(ReasonCode::CONNECTION_RATE_EXCEEDED));
        }
        assert!((1..=20).contains(&refused), "{refused} of 70 were refused");
        s.run(3000);
        s.up("ann", C);
        s.end();
    });
}

/// A client that comes back at once goes on with its claim; who wants it elsewhere gets it.
#[test]
#[ignore = "cluster: a further scenario"]
fn r05_a_client_that_comes_back_goes_on_with_its_claim() {
    scene(|s| {
        let first = s.up("ann", A);
        s.disconnect(first);
        s.must("gone", 200, || s.phase(first) == Phase::Closed);
        let before = s.status(C, SHARD).applied;
        let back = s.up("ann", A);
        assert_eq!((s.status(C, SHARD).applied, s.metric(A, "rookery_claims_inherited_total")), (before, 1));
        let new = s.connect("ann", B, Terms::CLEAN);
        s.must("taken over", 500, || s.is_up(new));
        assert_eq!(s.conn(back).told, Some(ReasonCode::SESSION_TAKEN_OVER));
        s.end();
    });
}
