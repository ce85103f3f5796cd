//! A publisher with a session repeats a QoS 2 message at another node. A queue gets it once.

use super::*;

fn with_shards(shards: u32, play: impl FnOnce(Scene)) {
    scene_of(|shape| shape.shards = shards, play);
}

#[test]
fn a_publish_whose_pubrec_was_lost_in_a_crash_is_queued_once() {
    with_shards(3, |s| {
        ["kay", "lou", "max"].into_iter().for_each(|client| s.away(client, B, ExactlyOnce));
        let first = s.kept("ann", A);
        s.conn_mut(first).is_deaf = true;
        let messages = [(); 3].map(|()| s.publish(first, "t", ExactlyOnce));
        s.run(300);
        s.ended(A);
        assert_eq!(s.answer(messages[0]), None);
        s.resumes_to("ann", C, &[]);
        s.must_accept(&messages);
        ["kay", "lou", "max"].into_iter().for_each(|client| _ = s.resumes_to(client, B, &messages));
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn a_publish_that_its_node_could_not_queue_is_queued_when_it_is_repeated() {
    scene(|s| {
        s.away("kay", B, ExactlyOnce);
        let first = s.kept("ann", A);
        s.isolate(A);
        let messages = [s.publish(first, "t", ExactlyOnce)];
        s.run(100);
        s.ended(A);
        s.resumes_to("ann", C, &[]);
        s.must_accept(&messages);
        s.resumes_to("kay", B, &messages);
        s.end();
    });
}

/// The node dies at each moment of a handshake. The client then uses the packet identifier for a new message.
#[test]
#[ignore = "cluster: a further scenario"]
fn a_packet_identifier_is_free_after_its_pubcomp() {
    with_shards(2, |s| {
        ["kay", "lou"].into_iter().for_each(|client| s.away(client, B, ExactlyOnce));
        let mut messages = Vec::new();
        for micros in [500, 3000, 6000, 50_000] {
            let first = s.kept("ann", A);
            messages.push(s.publish(first, "t", ExactlyOnce));
            s.run_micros(micros);
            s.ended(A);
            let second = s.resumes_to("ann", C, &[]);
            s.must("the handshake ends", 7000, || s.conn(second).session.borrow().unfinished.is_empty());
            s.conn(second).session.borrow_mut().last_id -= 1;
            messages.push(s.publish(second, "t", ExactlyOnce));
            s.must_accept(&messages);
            s.disconnect(second);
            s.start(A);
            s.must("all serve", 15_000, || s.all_serve());
        }
        ["kay", "lou"].into_iter().for_each(|client| _ = s.resumes_to(client, B, &messages));
        s.end();
    });
}

/// The copies arrive at `B`, but their acceptance does not arrive at the publisher's node.
fn repeats_for_a_subscriber_without_a_session(returns_at: Node) {
    scene(|s| {
        let subscriber = s.subscribes(s.up("kay", B), "t", ExactlyOnce);
        let first = s.kept("ann", A);
        s.cut(&[B], &[A], true);
        let messages = [(); 3].map(|()| s.publish(first, "t", ExactlyOnce));
        s.must("the copies arrive", 300, || s.got(subscriber) == messages);
        s.ended(A);
        assert_eq!(s.answer(messages[0]), None);
        s.resumes_to("ann", returns_at, &[]);
        s.must_accept(&messages);
        s.run(200);
        assert_eq!(s.got(subscriber), messages);
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn a_subscriber_without_a_session_gets_a_publish_once_that_is_repeated_at_its_node() {
    repeats_for_a_subscriber_without_a_session(B);
}

#[test]
#[ignore = "cluster: a further scenario"]
fn a_subscriber_without_a_session_gets_a_publish_once_that_is_repeated_elsewhere() {
    repeats_for_a_subscriber_without_a_session(C);
}

/// Otherwise the subscriber's node could take the next message with that identifier for a repetition.
#[test]
#[ignore = "cluster: a further scenario"]
fn pubcomp_waits_until_the_subscribers_node_has_released_the_identifier() {
    scene(|s| {
        let subscriber = s.subscribes(s.up("kay", B), "t", ExactlyOnce);
        let publisher = s.kept("ann", A);
        s.conn_mut(publisher).is_deaf = true;
        let messages = [s.publish(publisher, "t", ExactlyOnce)];
        s.run(200);
        assert_eq!(s.got(subscriber), messages);
        s.stall(B, 1000);
        s.conn_mut(publisher).is_deaf = false;
        s.serve_clients(A);
        s.run(900);
        let is_open = || !s.conn(publisher).session.borrow().unfinished.is_empty();
        assert!(s.accepted(&messages) && is_open());
        s.must("the handshake ends", 300, || !is_open());
        s.end();
    });
}
