//! R3: a new incarnation ends the one before it.

use super::*;

/// A restarted node's clients come back at once, at any node, without waiting for a lease.
#[test]
fn r03_clients_of_a_restarted_node_come_back_at_once() {
    scene(|s| {
        s.up("ann", A);
        s.up("bob", A);
        s.kill(A);
        s.run(100);
        s.start(A);
        s.must("it serves again", 2000, || s.all_serve());
        let back = [s.connect("ann", A, Terms::CLEAN), s.connect("bob", B, Terms::CLEAN)];
        s.must("both are back", 500, || back.iter().all(|conn| s.is_up(*conn)));
        s.end();
    });
}

/// Restarting everything locks nobody out.
#[test]
fn r03_restarting_everything_locks_nobody_out() {
    scene(|s| {
        let clients = [("ann", A), ("bob", B), ("cid", C)];
        clients.into_iter().for_each(|(client, node)| _ = s.up(client, node));
        [A, B, C].into_iter().for_each(|node| s.kill(node));
        s.run(200);
        [A, B, C].into_iter().for_each(|node| s.start(node));
        s.must("all serve again", 8000, || s.all_serve());
        let back = clients.map(|(client, _)| s.connect(client, B, Terms::CLEAN));
        s.must("all are back", 500, || back.iter().all(|conn| s.is_up(*conn)));
        s.end();
    });
}

/// A dead node's clients are free once its lease has run out, without a sweep.
#[test]
fn r03_claims_of_a_dead_node_are_free_by_comparison() {
    scene(|s| {
        s.up("ann", A);
        s.up("bob", A);
        s.kill(A);
        let waits = s.connect("ann", B, Terms::CLEAN);
        s.must("served", 6000, || s.is_up(waits));
        s.up("bob", C);
        s.end();
    });
}
