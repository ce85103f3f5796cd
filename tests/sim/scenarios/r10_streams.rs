//! R10: streams resume, and a full one stops only who fills it.

use super::*;

/// Streams break again and again under load, before and after a batch has arrived: everything arrives, once and in order.
#[test]
fn r10_a_stream_resumes_from_the_last_batch_seen() {
    scene(|s| {
        let (to, publisher) = (s.subscribed("ann", B, "t"), s.up("bob", A));
        let mut messages = Vec::new();
        for round in 0..12 {
            messages.extend(s.many(publisher, 5));
            s.run_micros(round * 200);
            s.net.lock().reset(|from, to| (from, to) == (A, B));
            s.must("all answered", 5000, || s.accepted(&messages));
        }
        assert_eq!(s.got(to), messages);
        s.end();
    });
}

/// A worker that stands still fills up: its publisher waits, the others do not.
#[test]
#[ignore = "cluster: a further scenario"]
fn r10_a_full_destination_pauses_only_who_fills_it() {
    scene(|s| {
        let slow = s.subscribed("ann", B, "big");
        let (other, filler, publisher) = (s.subscribed("cid", C, "small"), s.up("bob", A), s.up("dot", A));
        s.stall(B, 2000);
        let big: Vec<_> = (0..60).map(|_| s.publish_sized(filler, "big", 200_000, false)).collect();
        s.run(700);
        let small = s.publish(publisher, "small", AtLeastOnce);
        s.must("the other is answered at once", 100, || s.accepted(&[small]));
        assert_eq!((s.got(other), s.answer(big[0])), (vec![small], None));
        assert!(!s.conn(filler).unsent.is_empty(), "its socket is not read");
        s.must("all answered and delivered", 6000, || s.accepted(&big) && s.got(slow) == big);
        s.end();
    });
}
