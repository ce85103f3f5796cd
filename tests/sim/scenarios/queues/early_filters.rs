//! Over a distance, nodes get the filters of a subscription while the shard commits it.

use super::*;

/// Three regions, with round trips of 100 to 125 ms.
fn distant(play: impl FnOnce(Scene)) {
    scene_of(|shape| shape.distance = ms(50), play);
}

#[test]
fn a_subscription_takes_two_round_trips_and_misses_nothing_after_its_suback() {
    distant(|s| {
        let (kay, ann) = (s.kept("kay", A), s.up("ann", B));
        s.subscribe(kay, "t", AtLeastOnce);
        s.must("subscribed", 290, || s.suback(kay, "t").is_some());
        let messages = s.many(ann, 1);
        s.must("it arrives", 2000, || s.got(kay) == messages);
        s.end();
    });
}

/// The leader and its links change at each moment of a subscription.
#[test]
#[ignore = "cluster: a further scenario"]
fn nothing_is_missed_after_a_suback_while_links_break() {
    distant(|s| {
        let (kay, ann) = (s.kept("kay", A), s.up("ann", B));
        for step in 0..16 {
            let topic = format!("t/{step}");
            s.subscribe(kay, &topic, AtLeastOnce);
            s.run(step / 2 * 30);
            match step % 2 {
                0 => s.net.lock().reset(|from, to| (from, to) == (B, C)),
                _ => s.lead(SHARD, if s.leader(SHARD) == Some(C) { B } else { C }),
            }
            s.must("subscribed", 5000, || s.suback(kay, &topic).is_some());
            let message = s.publish(ann, &topic, AtLeastOnce);
            s.must("it arrives", 5000, || s.got(kay).contains(&message));
            s.run(1000);
        }
        s.end();
    });
}
