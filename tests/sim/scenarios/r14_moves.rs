//! R14: a client resumes its session at another node while messages are on their way to it.

use super::*;

/// Three publishers at three nodes, and a subscriber that keeps changing its node.
#[test]
fn r14_nothing_is_lost_and_nothing_comes_twice_while_a_session_moves() {
    scene(|s| {
        let publishers = [s.up("ann", A), s.up("bob", B), s.up("cid", C)];
        s.subscribes(s.kept("kay", A), "t", ExactlyOnce);
        let mut messages = Vec::new();
        for node in [B, C, A].into_iter().cycle().take(9) {
            let kay = s.connect("kay", node, Terms::KEEP);
            for publisher in publishers.into_iter().cycle().take(30) {
                messages.push(s.publish(publisher, "t", ExactlyOnce));
                s.run_micros(600);
            }
            s.must("served", 2000, || s.is_up(kay));
        }
        s.must("all delivered", 2000, || s.got_by("kay").len() == messages.len());
        s.end();
    });
}

/// The client gets a message from its old node, and moves. The copy for another subscriber at the new node is still on
/// its way: the client must not get that one, too.
#[test]
#[ignore = "cluster: a further scenario"]
fn r14_what_the_client_had_before_does_not_come_again_from_its_new_node() {
    scene(|s| {
        let (other, publisher) = (s.subscribed("ann", B, "t"), s.kept("lou", C));
        let old = s.subscribes(s.kept("kay", A), "t", ExactlyOnce);
        s.net.lock().hold_publishes(C, B);
        let message = s.publish(publisher, "t", ExactlyOnce);
        s.must("delivered", 500, || s.got(old) == [message]);
        s.run(20);
        let new = s.connect("kay", B, Terms::KEEP);
        s.run(1000);
        assert_eq!(s.got(other), NOTHING);
        s.heal_network();
        s.must("served", 4000, || s.is_up(new));
        s.run(500);
        assert_eq!((s.got(other), s.got(new)), (vec![message], vec![]));
        s.end();
    });
}
