//! R2: which leader renews leases, when a lease begins, and how much clock drift it tolerates.

use super::*;
use crate::machine::clock::MOST_DRIFT;

/// The leader of group 0 is cut off with its clients. It must not renew its own lease. The other nodes elect a leader,
/// wait until the lease is over, and serve the client.
#[test]
fn r02_a_deposed_leader_does_not_renew() {
    scene(|s| {
        let old = s.up("ann", C);
        s.isolate(C);
        let new = s.connect("ann", A, Terms::CLEAN);
        s.run(3500);
        assert_eq!(s.phase(new), Phase::Connecting);
        s.must("taken over", 8000, || s.is_up(new));
        assert!(!s.is_served(old) && !s.is_ready(C));
        s.end();
    });
}

/// The clocks of the holder and of the leader drift, and the holder is cut off.
pub fn take_over_with_drift(s: &Scene, holder: i64, leader: i64) -> bool {
    s.machine(A).clock.set_drift(holder);
    s.machine(C).clock.set_drift(leader);
    s.up("ann", A);
    s.isolate(A);
    let new = s.connect("ann", B, Terms::CLEAN);
    s.run_until(ms(6000), |_| s.is_up(new)) && !s.has_failed()
}

/// The holder's clock is as slow, and the leader's as fast, as the margin allows. The client must never be served twice
/// at the same time.
#[test]
#[ignore = "cluster: a further scenario"]
fn r02_expiry_against_clock_drift() {
    scene(|s| {
        for (holder, leader) in [(-MOST_DRIFT, MOST_DRIFT), (MOST_DRIFT, -MOST_DRIFT)] {
            assert!(take_over_with_drift(&s, holder, leader), "{:?}", s.broken);
            s.heal_network();
            assert_eq!(s.settle(), Ok(()));
        }
        s.end();
    });
}

/// A late answer extends the lease only from the time of the request.
#[test]
#[ignore = "cluster: a further scenario"]
fn r02_a_late_answer_gives_no_more_time() {
    scene(|s| {
        let old = s.up("ann", A);
        s.net.lock().link(C, A).distance = ms(700);
        s.run(3000);
        assert!(s.is_served(old));
        // The answers that are on their way still arrive.
        s.cut(&[A], &[B, C], true);
        let new = s.connect("ann", B, Terms::CLEAN);
        s.must("taken over", 7000, || s.is_up(new));
        assert!(!s.is_served(old));
        s.net.lock().link(C, A).distance = ms(0);
        s.end();
    });
}

/// A new leader waits for a full lease before it ends a lease that its predecessor renewed.
#[test]
#[ignore = "cluster: a further scenario"]
fn r02_a_new_leader_waits_a_full_lease() {
    scene(|s| {
        let ann = s.up("ann", B);
        for leader in [A, B, C, A] {
            s.run(3000);
            s.lead(META, leader);
        }
        s.run(5000);
        assert!(s.is_served(ann), "nobody lost a lease");
        s.end();
    });
}
