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
#[ignore = "cluster: a further scenario"]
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
#[ignore = "cluster: a further scenario"]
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

/// Saved sessions cannot be loaded under an incarnation that has ended, so the node must not wait for that.
#[test]
#[ignore = "cluster: a further scenario"]
fn r03_a_node_that_loses_its_lease_while_it_starts_begins_again() {
    scene_of(
        |shape| shape.distance = ms(20),
        |s| {
            s.hang_up(s.subscribes(s.kept("kay", A), "t", AtLeastOnce));
            s.isolate(A);
            s.run(6000);
            s.heal_network();
            s.must("it has saved the session and starts again", 10_000, || s.machine(A).workers().is_empty());
            s.must("its workers run", 10_000, || !s.machine(A).workers().is_empty());
            s.isolate(A);
            s.run(6000);
            s.heal_network();
            s.must("all serve again, after the quarantine for two cuts in a row", 20_000, || s.all_serve());
            s.end();
        },
    );
}

/// All nodes would wait for a new incarnation, which cannot serve before the workers of the last one have ended.
#[test]
#[ignore = "cluster: a further scenario"]
fn r03_a_node_with_a_hung_worker_registers_no_incarnation() {
    scene(|s| {
        let bob = s.up("bob", B);
        s.stall(A, 20_000);
        s.run(6000);
        for filter in 0..24 {
            s.subscribes(bob, &filter.to_string(), AtLeastOnce);
            s.run(500);
        }
        s.end();
    });
}
