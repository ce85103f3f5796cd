//! R14: a session moves to another node while messages are on their way to it.

use super::*;

/// A move drains the old home three times: for the subscriptions, before the state leaves, and after it has arrived.
const BEFORE_THE_STATE: u32 = 1;
const AFTER_THE_STATE: u32 = 2;

impl Scene {
    /// The client `kay` is away from `A`, where messages of the returned publisher wait for it.
    fn away_with_a_queue(&self) -> (Conn, Vec<Message>) {
        let publisher = self.up("bob", C);
        self.hang_up(self.subscribes(self.kept("kay", A), "t", AtLeastOnce));
        self.run(20);
        let messages = self.many(publisher, 10);
        self.must("queued", 100, || self.accepted(&messages));
        (publisher, messages)
    }
}

/// Three publishers at three nodes, and a subscriber that keeps changing its node.
#[test]
fn r14_nothing_is_lost_and_nothing_comes_twice_while_a_session_moves() {
    scene_with_homes(|s| {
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
        s.must("all delivered", 2000, || s.got_by("kay") == messages);
        s.end();
    });
}

/// A peer's message to the old home is delayed. The session's state must not leave before the message has arrived.
#[test]
fn r14_the_state_waits_for_what_is_on_its_way_to_its_home() {
    scene_with_homes(|s| {
        let publisher = s.up("bob", C);
        s.hang_up(s.subscribes(s.kept("kay", A), "t", AtLeastOnce));
        s.run(50);
        s.net.lock().hold_publishes(C, A);
        let message = s.publish(publisher, "t", AtLeastOnce);
        s.run(20);
        let kay = s.connect("kay", B, Terms::KEEP);
        s.run(1000);
        assert_eq!(s.phase(kay), Phase::Connecting, "the message is not there");
        s.heal_network();
        s.must("delivered", 4000, || s.got(kay) == [message]);
        s.end();
    });
}

/// The client gets a message from its old home, and moves. The copy for another subscriber at the new node is still on
/// its way: the client must not get that one, too.
#[test]
fn r14_what_the_client_had_before_does_not_come_again_from_its_new_node() {
    scene_with_homes(|s| {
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

/// The old home's answers are lost in every moment of a move, also the one with the state. The new home asks again.
#[test]
fn r14_a_state_whose_answer_is_lost_is_not() {
    scene_with_homes(|s| {
        let (publisher, mut messages) = s.away_with_a_queue();
        s.net.lock().link(A, B).distance = ms(4);
        s.net.lock().link(B, A).distance = ms(4);
        for (millis, (from, to)) in (0..).step_by(4).zip([(A, B), (B, A)].into_iter().cycle()) {
            let mut kay = s.connect("kay", to, Terms::KEEP);
            s.run(millis);
            if s.is_up(kay) {
                break;
            }
            s.net.lock().reset(|one, other| (one, other) == (from, to));
            messages.extend(s.many(publisher, 2));
            s.must("served", 20_000, || {
                if matches!(s.phase(kay), Phase::Refused(_)) {
                    kay = s.connect("kay", to, Terms::KEEP);
                }
                s.is_up(kay)
            });
            assert!(s.present(kay));
            s.must("all delivered", 5000, || s.got_by("kay") == messages && s.accepted(&messages));
            s.hang_up(kay);
            s.run(1500);
            messages.extend(s.many(publisher, 2));
            s.must("queued", 500, || s.accepted(&messages));
        }
        s.end();
    });
}

/// The old home dies right after it has sent the state. Until its lease is over, not all live nodes can confirm that
/// the new home has all messages.
#[test]
fn r14_a_state_that_has_come_is_not_lost_with_its_home() {
    scene_with_homes(|s| {
        let (_, messages) = s.away_with_a_queue();
        s.lost_calls.lose(Call::Drain, A, AFTER_THE_STATE..u32::MAX);
        let kay = s.connect("kay", B, Terms::KEEP);
        s.must("the state has come", 500, || s.lost_calls.made(Call::Drain, A) > AFTER_THE_STATE);
        assert_eq!(s.phase(kay), Phase::Connecting);
        s.kill(A);
        s.hang_up(kay);
        s.run(9000);
        let kay = s.kept("kay", B);
        assert!(s.present(kay));
        s.must("all delivered", 500, || s.got(kay) == messages);
        s.end();
    });
}

/// The client disconnects before its new node has fetched the session, and returns to the old node, which still has all
/// of it. The new node must not use its incomplete copy later.
#[test]
fn r14_a_session_that_did_not_move_goes_on_where_it_is_and_nowhere_else() {
    scene_of(
        |shape| (shape.workers, shape.level) = (1, Level::BEFORE_QUEUES),
        |s| {
            let (publisher, mut messages) = s.away_with_a_queue();
            s.lost_calls.lose(Call::Drain, A, BEFORE_THE_STATE..u32::MAX);
            let kay = s.connect("kay", B, Terms::KEEP);
            s.must("it asks for the state", 500, || s.lost_calls.made(Call::Drain, A) > BEFORE_THE_STATE);
            s.hang_up(kay);
            s.run(20);
            messages.extend(s.many(publisher, 1));
            let kay = s.connect("kay", A, Terms::KEEP);
            s.must("all delivered", 5000, || s.got(kay) == messages);
            messages.extend(s.many(publisher, 1));
            s.must("acknowledged", 500, || s.got(kay) == messages);
            s.run(20);
            s.hang_up(kay);
            s.run(20);
            let last = s.many(publisher, 1);
            s.run(20);
            s.heal_network();
            s.run(11_000);
            let kay = s.kept("kay", B);
            assert!(s.present(kay));
            s.must("what it has yet to get, delivered", 500, || s.got(kay) == last);
            s.end();
        },
    );
}
