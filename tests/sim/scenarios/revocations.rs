//! P2 with wrong clocks.

use super::*;

const DAY: i64 = 86_400_000;

/// A revocation of a client covers its credentials up to a time, and their IDs have the time of the issuer's clock.
fn revoke_client_with_clocks(issuer_ahead: i64, revoker_ahead: i64) {
    scene(|s| {
        let issue = |node| s.done(async move |world| world.issue(node, vec!["ann".to_owned()]).await);
        s.machine(A).clock.set_ahead(issuer_ahead);
        s.machine(B).clock.set_ahead(revoker_ahead);
        issue(A);
        let before = s.up("ann", C);
        s.done(async |world| world.revoke(B, "ann".to_owned()).await);
        s.must("its connection ends", 10, || s.phase(before) == Phase::Closed);
        let after = s.connect("ann", C, Terms::CLEAN);
        s.must("it is refused", 1000, || s.phase(after) == Phase::Refused(ReasonCode::NOT_AUTHORIZED));
        issue(B);
        s.up("ann", C);
        s.end();
    });
}

#[test]
fn a_client_is_revoked_at_a_node_whose_clock_is_behind() {
    revoke_client_with_clocks(0, -DAY / 12);
}

#[test]
#[ignore = "cluster: a further scenario"]
fn a_client_is_revoked_whose_credential_came_from_a_clock_that_is_ahead() {
    revoke_client_with_clocks(DAY, 0);
}
