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
