//! R8: what "accepted" means.

use super::*;

/// A subscriber that takes nothing holds back no publisher elsewhere; what was accepted for it reaches it later.
#[test]
fn r08_a_slow_subscriber_holds_back_nobody() {
    scene(|s| {
        let (slow, publisher) = (s.subscribed("ann", A, "t"), s.up("bob", B));
        s.conn_mut(slow).is_deaf = true;
        let messages: Vec<_> = (0..50).map(|_| s.publish_sized(publisher, "t", 8000, false)).collect();
        s.must("all answered", 1000, || s.accepted(&messages));
        s.conn_mut(slow).is_deaf = false;
        s.must("all delivered", 1000, || s.got(slow) == messages);
        s.end();
    });
}

/// The same for one whose window is one message wide.
#[test]
#[ignore = "cluster: a further scenario"]
fn r08_a_narrow_subscriber_gets_all_in_order() {
    scene(|s| {
        let narrow = s.subscribes(s.admitted("ann", A, Terms { window: 1, ..Terms::CLEAN }), "t", AtLeastOnce);
        let messages = s.many(s.up("bob", B), 50);
        s.must("all delivered", 2000, || s.got(narrow) == messages);
        s.end();
    });
}
