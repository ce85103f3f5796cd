//! Elections start on a hint, and a lease ends early only on proof (R2).

use super::*;

/// The crashed node leads both groups, and has a subscriber and a client with a will.
#[test]
fn after_a_crash_no_client_waits_for_a_timeout() {
    scene(|s| {
        let (ann, bob) = (s.up("ann", A), s.up("bob", B));
        s.subscribes(s.kept("kay", C), "t", AtLeastOnce);
        s.subscribed("cid", C, "t");
        s.crash(C);
        let (messages, kay) = (s.many(ann, 1), s.connect("kay", B, Terms::KEEP));
        s.subscribe(bob, "u", AtLeastOnce);
        s.must("all are served", 400, || {
            s.accepted(&messages) && s.suback(bob, "u").is_some() && s.is_up(kay) && s.got(kay) == messages
        });
        s.end();
    });
}

/// To its peers, such a node looks as if it had crashed. But it may serve until its lease has expired.
fn behind_a_rejecting_firewall(is_paused: bool) {
    scene(|s| {
        let first = s.up("cid", C);
        s.machine(C).pause(is_paused);
        for (from, to) in [(A, C), (B, C), (C, A), (C, B)] {
            s.net.lock().link(from, to).rejects = true;
        }
        s.break_streams(C);
        let second = s.connect("cid", A, Terms::CLEAN);
        s.must("the others elect a leader", 400, || [A, B].iter().any(|node| s.status(*node, META).leads));
        s.run(2000);
        s.machine(C).pause(false);
        s.run(100);
        assert!(s.is_up(first) && !s.is_up(second));
        s.must("the lease expires", 4000, || s.is_up(second));
        assert!(!s.is_up(first));
        s.end();
    });
}

#[test]
fn a_refused_connection_ends_no_lease_of_a_paused_node() {
    behind_a_rejecting_firewall(true);
}

#[test]
#[ignore = "cluster: a further scenario"]
fn a_refused_connection_ends_no_lease_of_a_running_node() {
    behind_a_rejecting_firewall(false);
}

/// The report arrives when the node has started again.
#[test]
#[ignore = "cluster: a further scenario"]
fn a_late_report_does_not_end_the_next_incarnation() {
    scene(|s| {
        s.crash(B);
        s.run_micros(4000);
        [A, C].into_iter().for_each(|to| s.net.lock().hold_streams(B, to));
        s.start(B);
        s.must("it serves again", 2000, || s.all_serve());
        let bob = s.up("bob", B);
        s.heal_network();
        s.run(2000);
        assert!(s.is_served(bob));
        s.end();
    });
}
