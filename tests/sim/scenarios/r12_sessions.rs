//! R12: a session outlives its connections, and is gone on with wherever its client comes.

use super::*;

/// Away without a word, with a goodbye, half open: what is published meanwhile waits.
#[test]
fn r12_what_comes_while_a_client_is_away_waits_for_it() {
    scene(|s| {
        let (publisher, mut kay) = (s.up("bob", B), s.subscribes(s.kept("kay", A), "t", AtLeastOnce));
        let mut messages = Vec::new();
        for (away, node) in [(0, A), (1, A), (2, B), (0, C), (1, B), (2, A)] {
            match away {
                0 => s.hang_up(kay),
                1 => s.disconnect(kay),
                _ => s.vanish(kay),
            }
            s.run(20);
            messages.extend(s.many(publisher, 10));
            s.run(20);
            kay = s.kept("kay", node);
            assert!(s.present(kay));
            s.must("all that waited comes", 500, || s.got_by("kay") == messages);
        }
        s.end();
    });
}

/// The client's last node dies.
#[test]
#[ignore = "cluster: a further scenario"]
fn r12_a_session_whose_node_died_goes_on_with_its_subscriptions() {
    scene(|s| {
        let publisher = s.up("bob", B);
        s.hang_up(s.subscribes(s.kept("kay", A), "t", AtLeastOnce));
        s.hang_up(s.subscribes(s.kept("lou", A), "t", ExactlyOnce));
        s.run(50);
        s.ended(A);
        let kay = s.kept("kay", C);
        assert!(s.present(kay));
        let message = s.publish(publisher, "t", AtLeastOnce);
        s.must("it is subscribed as before", 500, || s.got(kay) == [message]);
        let lou = s.kept("lou", C);
        s.must("its queue has the message", 500, || s.got(lou) == [message]);
        s.end();
    });
}

/// A session ends with its time, not before: shard time is read seldom while another one waits for ever.
#[test]
#[ignore = "cluster: a further scenario"]
fn r12_a_session_ends_in_its_time() {
    scene(|s| {
        s.hang_up(s.admitted("lou", B, Terms { expiry: 100, ..Terms::KEEP }));
        s.run(12_000);
        let short = Terms { expiry: 4, ..Terms::KEEP };
        for (away, present) in [(3000, true), (9000, false)] {
            s.hang_up(s.admitted("kay", A, short));
            s.run(away);
            let kay = s.admitted("kay", B, short);
            assert_eq!(s.present(kay), present, "after {away} ms");
            s.hang_up(kay);
            s.run(9000);
        }
        s.end();
    });
}

/// A clean start ends what was there, wherever it was kept.
#[test]
#[ignore = "cluster: a further scenario"]
fn r12_a_clean_start_ends_the_session() {
    scene(|s| {
        s.hang_up(s.subscribes(s.kept("kay", A), "t", AtLeastOnce));
        s.run(50);
        assert!(!s.present(s.admitted("kay", B, Terms { clean: true, ..Terms::KEEP })));
        let messages = s.many(s.up("ann", C), 1);
        s.must("answered", 500, || s.answer(messages[0]).is_some());
        s.run(100);
        assert_eq!(s.got_by("kay"), NOTHING);
        // The checker of P5 does not know that a clean start ends the subscriptions.
        s.end_without(&[Promise::P5]);
    });
}
