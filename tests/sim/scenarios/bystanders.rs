//! Publishers do not wait for nodes whose subscribers were promised nothing, or have their messages in a shard.

use rookery_broker::mqtt::codec::QoS::AtMostOnce;

use super::*;

impl Scene {
    #[track_caller]
    fn acknowledges(&self, publisher: Conn, within: u64) -> Message {
        let message = self.publish(publisher, "t", AtLeastOnce);
        self.must("acknowledged", within, || self.accepted(&[message]));
        message
    }

    #[track_caller]
    fn keeps_waiting(&self, publisher: Conn, millis: u64) {
        let message = self.publish(publisher, "t", AtLeastOnce);
        self.run(millis);
        assert_eq!(self.answer(message), None);
        self.must("acknowledged", 8000, || self.accepted(&[message]));
    }
}

#[test]
fn a_puback_waits_for_another_region_only_while_a_subscriber_there_has_qos_1() {
    scene_of(
        |shape| shape.distance = ms(60),
        |s| {
            let (watcher, publisher) = (s.subscribes(s.up("bob", B), "t", AtMostOnce), s.up("ann", A));
            let message = s.acknowledges(publisher, 30);
            s.must("it arrives all the same", 500, || s.got(watcher) == [message]);
            let other = s.subscribed("cid", B, "t");
            s.keeps_waiting(publisher, 100);
            s.subscribe(other, "t", AtMostOnce);
            s.run(300);
            s.acknowledges(publisher, 30);
            s.end();
        },
    );
}

#[test]
#[ignore = "cluster: a further scenario"]
fn the_death_of_a_node_with_qos_0_subscribers_stalls_no_publisher() {
    scene(|s| {
        let (watcher, publisher) = (s.subscribes(s.up("bob", B), "t", AtMostOnce), s.up("ann", A));
        s.stall(B, 150);
        s.keeps_waiting(publisher, 100);
        s.must("it arrives", 100, || s.got(watcher).len() == 1);
        s.kill(B);
        s.acknowledges(publisher, 600);
        s.run(800);
        for _ in 0..50 {
            let message = s.publish_sized(publisher, "t", 250_000, false);
            s.must("acknowledged, although the queue for B is full", 100, || s.accepted(&[message]));
        }
        s.must("the drops are counted", 1000, || {
            s.metric(A, "rookery_publishes_dropped_total{reason=\"destination_stuck\"}") > 0
        });
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn the_death_of_a_node_with_sessions_stalls_no_publisher() {
    scene(|s| {
        let (kay, publisher) = (s.subscribes(s.kept("kay", B), "t", ExactlyOnce), s.kept("ann", A));
        let unqueued = s.publish(publisher, "t", AtMostOnce);
        s.must("QoS 0 takes the direct way", 100, || s.got(kay) == [unqueued]);
        s.kill(B);
        let messages = [AtLeastOnce, ExactlyOnce].map(|qos| s.publish(publisher, "t", qos));
        s.must("acknowledged", 200, || s.accepted(&messages));
        let again = s.connect("kay", A, Terms::KEEP);
        s.must("they come", 9000, || s.got(again) == messages);
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn the_next_connection_does_not_overtake_qos_0() {
    scene(|s| {
        let (watcher, old) = (s.subscribes(s.up("bob", B), "t", AtMostOnce), s.up("ann", A));
        s.cut(&[A], &[B], true);
        s.after(2500, |world| world.net.lock().heal());
        let first = s.publish(old, "t", AtMostOnce);
        s.disconnect(old);
        s.run(20);
        let new = s.connect("ann", C, Terms::CLEAN);
        s.must("connected", 6000, || s.is_up(new));
        let second = s.publish(new, "t", AtMostOnce);
        s.must("both arrive", 4000, || s.got(watcher).len() == 2);
        assert_eq!(s.got(watcher), [first, second]);
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn a_reconnect_waits_for_a_dead_node_only_if_the_client_has_published_to_it() {
    scene(|s| {
        s.subscribes(s.up("bob", B), "to/b", AtMostOnce);
        s.subscribes(s.up("cid", C), "to/c", AtMostOnce);
        let (ann, dot) = (s.up("ann", A), s.up("dot", A));
        s.kill(B);
        for (publisher, topic) in [(ann, "to/b"), (dot, "to/c")] {
            s.publish(publisher, topic, AtMostOnce);
            s.disconnect(publisher);
        }
        s.run(20);
        let [ann, dot] = ["ann", "dot"].map(|client| s.connect(client, C, Terms::CLEAN));
        s.must("the bystander is connected", 1500, || s.is_up(dot));
        s.run(1000);
        assert_eq!(s.phase(ann), Phase::Connecting);
        s.must("the other one too, when the lease is over", 5000, || s.is_up(ann));
        s.end();
    });
}
