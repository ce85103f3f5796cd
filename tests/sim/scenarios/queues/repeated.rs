//! Tests clients that resume a session and then send the same SUBSCRIBE again.

use super::*;

#[test]
fn a_repeated_subscription_takes_no_round_trip_unless_it_brings_a_retained_message() {
    scene_of(
        |shape| shape.distance = ms(50),
        |s| {
            s.away("kay", A, AtLeastOnce);
            s.run(2000);
            let (kay, ann) = (s.resumes_to("kay", A, &[]), s.up("ann", B));
            // Node A may not know yet that all nodes have the filter. It finds out during this SUBSCRIBE.
            s.disconnect(s.subscribes(kay, "t", AtLeastOnce));
            s.run(2000);
            let kay = s.resumes_to("kay", A, &[]);
            s.subscribe(kay, "t", AtLeastOnce);
            s.must("subscribed", 20, || s.suback(kay, "t").is_some());
            let retained = s.publish_sized(ann, "t", 100, true);
            s.must("it arrives", 2000, || s.got(kay) == [retained]);
            s.run(2000);
            s.disconnect(kay);

            let kay = s.resumes_to("kay", A, &[]);
            s.subscribe(kay, "t", AtLeastOnce);
            s.run(20);
            assert_eq!(s.suback(kay, "t"), None, "the shard must remember that a message is owed");
            s.must("it arrives again", 2000, || s.got(kay) == [retained]);
            s.end();
        },
    );
}

/// B cannot hear of the filter from the shard's leader, but it confirms the resumed session to A.
#[test]
fn nothing_is_missed_after_the_repetition_of_a_subscription_that_had_no_suback() {
    scene(|s| {
        s.lead(SHARD, C);
        let (first, ann) = (s.kept("kay", A), s.up("ann", B));
        s.run(1000);
        s.cut_both(B, C);
        s.subscribe(first, "t", AtLeastOnce);
        s.run(100);
        assert_eq!(s.suback(first, "t"), None);
        // The second connection reads the retained messages, which removes the mark that would force a commit.
        let second = s.kept("kay", A);
        s.run(100);
        let third = s.kept("kay", A);
        assert!(s.present(second) && s.present(third));
        s.subscribe(third, "t", AtLeastOnce);
        s.after(500, |world| world.net.lock().heal());
        s.must("subscribed", 7000, || s.suback(third, "t").is_some());
        let message = s.publish(ann, "t", AtLeastOnce);
        s.must("it arrives", 5000, || s.got(third) == [message]);
        s.end();
    });
}
