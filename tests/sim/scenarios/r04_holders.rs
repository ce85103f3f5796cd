//! R4: a holder that does not release.

use super::*;

/// Notices are lost; they come again until the claim is released.
#[test]
fn r04_a_revocation_is_sent_until_it_is_released() {
    scene(|s| {
        let old = s.up("ann", A);
        s.lost_calls.lose(Call::Revoked, A, 0..4);
        let new = s.connect("ann", B, Terms::CLEAN);
        s.run(600);
        assert_eq!(s.phase(new), Phase::Connecting);
        s.must("taken over", 1500, || s.is_up(new));
        assert!(s.lost_calls.made(Call::Revoked, A) > 4);
        assert_eq!(s.conn(old).told, Some(ReasonCode::SESSION_TAKEN_OVER));
        s.end();
    });
}

/// A leader of the shard that knows nothing of what its predecessor sent starts from the state alone.
#[test]
#[ignore = "cluster: a further scenario"]
fn r04_a_new_shard_leader_goes_on_revoking() {
    scene(|s| {
        s.up("ann", A);
        s.lost_calls.lose(Call::Revoked, A, 0..u32::MAX);
        let new = s.connect("ann", B, Terms::CLEAN);
        s.must("revoked", 100, || s.lost_calls.made(Call::Revoked, A) > 0);
        s.lead(SHARD, B);
        s.lost_calls.clear();
        // A proposal to the old leader may be lost, which takes a while to be noticed.
        s.must("taken over", 8000, || s.is_up(new));
        s.end();
    });
}

/// A node with a stalled worker stops renewing its lease, so the worker's clients can connect elsewhere.
#[test]
#[ignore = "cluster: a further scenario"]
fn r04_a_worker_that_stands_still_costs_the_lease() {
    scene(|s| {
        let old = s.up("ann", A);
        s.stall(A, 60_000);
        let new = s.connect("ann", B, Terms::CLEAN);
        s.must("taken over", 10_000, || s.is_up(new));
        assert!(!s.is_served(old));
        s.end();
    });
}

/// A node that hears no revocation is reported, and its lease not renewed.
#[test]
#[ignore = "cluster: a further scenario"]
fn r04_a_revocation_not_carried_out_is_reported() {
    scene(|s| {
        let old = s.up("ann", A);
        s.lost_calls.lose(Call::Revoked, A, 0..u32::MAX);
        let mut new = s.connect("ann", B, Terms::CLEAN);
        s.must("taken over in the end", 20_000, || {
            if matches!(s.phase(new), Phase::Refused(_) | Phase::Closed) {
                new = s.connect("ann", B, Terms::CLEAN);
            }
            s.is_up(new)
        });
        assert!(s.metric(C, "rookery_revocations_stuck_total") >= 1);
        assert!(!s.is_served(old));
        s.end();
    });
}

/// Several notices of one revocation wait for a worker that stood still, and the old client takes nothing: the
/// second notice must not give the claim back before 0x8E had its time.
#[test]
#[ignore = "cluster: a further scenario"]
fn r04_a_repeated_revocation_does_not_overtake_the_flush() {
    scene(|s| {
        let old = s.subscribed("ann", A, "t");
        s.conn_mut(old).is_deaf = true;
        let fills_the_socket = s.publish_sized(old, "t", 100_000, false);
        s.run(100);
        assert_eq!(s.answer(fills_the_socket), None);
        s.stall(A, 1500);
        let new = s.connect("ann", B, Terms::CLEAN);
        s.run(1600);
        assert_eq!(s.phase(new), Phase::Connecting, "0x8E waits to be flushed");
        s.must("taken over", 500, || s.is_up(new));
        s.end();
    });
}
