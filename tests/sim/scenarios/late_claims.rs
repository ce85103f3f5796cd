//! R5 and R13: a claim that reaches its shard late displaces nobody. Few random schedules show this, so each of these
//! also runs with the guard taken out.

use super::*;
use crate::world::Sabotage;

/// How long a slow claim is on its way, ms. Its connection has ended long before.
const LATE: u64 = 20_000;

/// Node 1 sends a claim that is slow. Later proposals wait behind the claim, unless `overtake` is set. Then the client
/// leaves and connects at node 2. Returns when the claim has arrived.
fn claim_comes_late(sabotage: Sabotage, overtake: bool) -> (Scene, SockId) {
    let mut s = Scene::of(3, Config { sabotage, ..Config::calm(3) });
    s.0.net.slow.insert(("propose", ONE), ms(LATE));
    s.0.net.sent.clear();
    let gone = s.0.connect("ann", ONE);
    s.must("the claim is sent", 100, |w| w.net.sent.contains_key("propose"));
    if overtake {
        s.0.net.slow.clear();
    }
    s.0.hang_up(gone);
    s.run(LATE - 1000);
    let new = s.up("ann", TWO);
    s.0.run(ms(2000));
    (s, new)
}

/// The claim has the next number when it arrives.
fn slow_claim(sabotage: Sabotage) -> (Scene, SockId) {
    claim_comes_late(sabotage, false)
}

/// A copy of the claim has arrived before it.
fn claim_whose_number_is_spent(sabotage: Sabotage) -> (Scene, SockId) {
    claim_comes_late(sabotage, true)
}

fn stays((s, new): (Scene, SockId)) {
    assert!(s.0.socks.get(new).up());
    s.end();
}

fn is_found((s, _): (Scene, SockId)) {
    let broken = &s.0.oracle.broken;
    assert!(broken.iter().any(|what| what.contains("P3: ")), "{broken:?}");
}

#[test]
fn r05_a_slow_claim_does_not_displace_a_later_connection() {
    stays(slow_claim(Sabotage::None));
}

#[test]
fn finds_a_claim_that_takes_from_anybody() {
    is_found(slow_claim(Sabotage::TakeFromAnybody));
}

#[test]
fn r13_a_claim_whose_number_is_spent_does_nothing() {
    // The numbers alone protect here.
    stays(claim_whose_number_is_spent(Sabotage::TakeFromAnybody));
}

#[test]
fn finds_proposals_without_numbers() {
    is_found(claim_whose_number_is_spent(Sabotage::NoNumbers));
}
