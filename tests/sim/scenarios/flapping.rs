//! A node whose links go off and on.

use super::*;

#[test]
#[ignore = "long: a slow scenario"]
fn a_flapping_leader_is_quarantined_and_returns_when_its_links_are_steady() {
    scene(|s| {
        let subscriber = s.up("ann", A);
        let leads_a_shard = || (1..=16).any(|shard| s.leader(GroupId(shard)) == Some(C));
        assert!(leads_a_shard());
        for gaps in 1..=5 {
            s.isolate(C);
            s.run(2000);
            s.heal_network();
            let mut has_given_up = false;
            for _ in 0..40 {
                s.run(50);
                has_given_up |= !leads_a_shard();
            }
            assert!(gaps < 2 || has_given_up, "C keeps a shard after {gaps} gaps");
            // Until the quarantine, a successor that has measured no gaps may hand the shard back.
            assert!(gaps < 4 || !leads_a_shard(), "C leads a shard after {gaps} gaps");
        }
        assert!(s.readiness(C).is_err_and(|why| why.contains("keeps losing contact")), "{:?}", s.readiness(C));
        for client in ["bob", "cid", "dot"] {
            s.isolate(C);
            // Each of these steps has a second.
            s.subscribes(subscriber, client, AtLeastOnce);
            let message = s.publish_sized(s.up(client, B), client, 10, true);
            s.must("nobody waits for C", 1000, || s.accepted(&[message]));
            s.run(2000);
            s.heal_network();
            s.run(2000);
        }
        s.must("it serves again", 12_000, || s.is_ready(C));
        assert!(s.is_up(subscriber));
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn cuts_of_less_than_a_second_quarantine_the_metadata_leader_and_no_other_node() {
    scene(|s| {
        let bystanders = [s.up("ann", A), s.up("bob", B)];
        assert_eq!(s.leader(GroupId(0)), Some(C));
        for _ in 0..10 {
            s.isolate(C);
            s.run(800);
            s.heal_network();
            s.run(800);
        }
        assert!(s.readiness(C).is_err_and(|why| why.contains("keeps losing contact")), "{:?}", s.readiness(C));
        s.must("it serves again", 12_000, || s.is_ready(C));
        assert!(bystanders.iter().all(|client| s.is_up(*client)));
        s.end();
    });
}
