//! R5 and R13: a claim that reaches its shard late displaces nobody. Few random schedules show this.

use super::*;

/// `A` sends a claim that stays on its way. The client leaves. Once `A` has noticed that, the client connects at `B`.
/// Then the claim arrives.
fn claim_comes_late(s: Scene, is_overtaken: bool) {
    // So `A` and `C` keep their leases without each other.
    s.lead(META, B);
    s.up("bob", A);
    s.run(1000);
    s.net.lock().hold_streams(A, C);
    s.cut(&[A], &[C], !is_overtaken);
    let gone = s.connect("ann", A, Terms::CLEAN);
    s.run(100);
    assert_eq!(s.phase(gone), Phase::Connecting);
    s.hang_up(gone);
    s.run(11_000);
    let new = s.up("ann", B);
    let before = s.status(C, SHARD).applied;
    s.heal_network();
    s.must("the claim arrives", 1000, || s.status(C, SHARD).applied > before);
    s.run(3000);
    assert!(s.is_served(new));
    s.end();
}

/// The claim has the next number when it arrives.
#[test]
fn r05_a_slow_claim_does_not_displace_a_later_connection() {
    scene(|s| claim_comes_late(s, false));
}

/// The node has given the stream up, and a copy of the claim has arrived over a new one.
#[test]
#[ignore = "cluster: a further scenario"]
fn r13_a_claim_whose_number_is_spent_does_nothing() {
    scene(|s| claim_comes_late(s, true));
}
