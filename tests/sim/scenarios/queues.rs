//! Sessions whose queues are in their shards.

mod disks;
mod early_filters;
mod limits;
mod named;
mod publishers;
mod races;
mod repeated;
mod shared;

use rookery_broker::mqtt::codec::QoS;
use rookery_check::history::{Entry, Event};

use super::*;

impl Scene {
    /// A session that is subscribed to `t`, and has no connection.
    pub fn away(&self, client: &str, node: Node, qos: QoS) {
        self.disconnect(self.subscribes(self.kept(client, node), "t", qos));
        self.run(50);
    }

    #[track_caller]
    pub fn must_accept(&self, messages: &[Message]) {
        self.must("all are acknowledged", 7000, || self.accepted(messages));
    }

    /// The client resumes its session, and must get exactly these messages, in this order.
    #[track_caller]
    pub fn resumes_to(&self, client: &str, node: Node, messages: &[Message]) -> Conn {
        let conn = self.connect(client, node, Terms::KEEP);
        self.must("connected", 9000, || self.is_up(conn));
        assert!(self.present(conn));
        self.must("all that waited comes", 3000, || self.got(conn).len() >= messages.len());
        self.run(200);
        assert_eq!(self.got(conn), messages);
        conn
    }

    /// The DUP flags of the messages on a connection.
    fn dups(&self, of: Conn) -> Vec<bool> {
        let flag = |entry: &Entry| match entry.event {
            Event::Receive { conn, dup, .. } if conn == of => Some(dup),
            _ => None,
        };
        self.history.borrow().iter().filter_map(flag).collect()
    }
}

#[test]
fn acknowledged_messages_outlive_a_power_failure_of_all_nodes() {
    scene(|s| {
        s.away("kay", A, AtLeastOnce);
        let publisher = s.up("ann", A);
        // So many that some are in files, and others only in the log.
        let messages: Vec<_> = (0..100).map(|_| s.publish_sized(publisher, "t", 400, false)).collect();
        s.must_accept(&messages);
        let messages = [messages, s.many(publisher, 3)].concat();
        s.must_accept(&messages);
        [A, B, C].into_iter().for_each(|node| s.cut_power(node));
        s.run(100);
        [B, C].into_iter().for_each(|node| s.start(node));
        s.must("they serve", 15_000, || s.is_ready(B) && s.is_ready(C));
        s.disconnect(s.resumes_to("kay", B, &messages));
        s.resumes_to("kay", C, &[]);
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn a_session_resumes_in_three_round_trips() {
    scene_of(
        |shape| shape.distance = ms(50),
        |s| {
            s.away("kay", B, AtLeastOnce);
            s.run(2000);
            // To the shard's leader, from there to a replica, and to all nodes with the subscription.
            let conn = s.connect("kay", B, Terms::KEEP);
            s.must("connected", 400, || s.is_up(conn));
            assert!(s.present(conn));

            // The release is still in flight. Waiting for its outcome would add almost two round trips.
            s.run(1000);
            s.disconnect(conn);
            s.run(20);
            let conn = s.connect("kay", B, Terms::KEEP);
            s.must("connected behind the release", 420, || s.is_up(conn));
            assert!(s.present(conn));
            s.end();
        },
    );
}

#[test]
#[ignore = "cluster: a further scenario"]
fn sessions_resume_while_overlapping_claims_lose_their_link_or_leader() {
    scene_of(
        |shape| shape.distance = ms(50),
        |s| {
            let clients = ["kay", "lou", "max", "ned"];
            let mut conns = clients.map(|client| s.subscribes(s.kept(client, A), "t", AtLeastOnce));
            let publisher = s.up("ann", B);
            for step in 0..4 {
                let leader = s.leader(SHARD).expect("a leader");
                for (position, (client, conn)) in clients.iter().zip(&mut conns).enumerate() {
                    s.disconnect(*conn);
                    s.run(20);
                    *conn = s.connect(client, A, Terms::KEEP);
                    s.run(20);
                    if position == step && step < 2 {
                        s.net.lock().reset(|from, to| (from, to) == (A, leader));
                    } else if position == step {
                        s.lead(SHARD, if leader == C { B } else { C });
                    }
                }
                s.must("all are connected", 9000, || conns.iter().all(|conn| s.is_up(*conn)));
                let messages = s.many(publisher, 1);
                s.must("each gets only the new message", 5000, || conns.iter().all(|conn| s.got(*conn) == messages));
                s.run(500);
                s.must("the shard has a leader", 5000, || s.leader(SHARD).is_some());
            }
            s.end();
        },
    );
}

#[test]
#[ignore = "cluster: a further scenario"]
fn no_puback_leaves_before_a_majority_has_synced_and_others_do_not_wait() {
    scene(|s| {
        s.away("kay", A, AtLeastOnce);
        let (publisher, other, clean) = (s.up("ann", A), s.up("bob", A), s.subscribed("cid", B, "u"));
        s.hang(Writer::Shards, &[A, B]);
        let (queued, direct) = (s.many(publisher, 1), s.publish(other, "u", AtLeastOnce));
        s.run(1000);
        assert_eq!((s.answer(queued[0]), s.accepted(&[direct]), s.got(clean)), (None, true, vec![direct]));
        s.hang(Writer::Shards, &[A]);
        s.must_accept(&queued);
        s.end();
    });
}

/// The leader commits publishes whose answers never arrive, and dies. Its filters must not go with it.
#[test]
#[ignore = "cluster: a further scenario"]
fn publishes_are_queued_once_and_in_order_through_a_change_of_the_leader() {
    scene(|s| {
        s.away("kay", C, AtLeastOnce);
        let publisher = s.up("ann", A);
        s.cut(&[C], &[A], true);
        let mut messages = Vec::new();
        for _ in 0..10 {
            messages.extend(s.many(publisher, 3));
            s.run(10);
        }
        assert_eq!(s.answer(messages[0]), None);
        s.ended(C);
        messages.extend(s.many(publisher, 3));
        s.must_accept(&messages);
        s.resumes_to("kay", B, &messages);
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn suback_waits_until_every_node_has_the_shards_filter() {
    scene(|s| {
        let (kay, lou, publisher) = (s.kept("kay", A), s.subscribed("lou", A, "t"), s.up("ann", B));
        // B learns the filter of the shard only from C.
        s.cut(&[C], &[B], true);
        s.subscribe(kay, "t", AtLeastOnce);
        s.run(500);
        assert_eq!(s.suback(kay, "t"), None);
        s.heal_network();
        s.must("subscribed", 4000, || s.suback(kay, "t").is_some());
        let messages = s.many(publisher, 1);
        s.must("both get it", 1000, || s.got(kay) == messages && s.got(lou) == messages);
        s.end();
    });
}

/// Two nodes have no replica, and the leader changes while messages flow.
#[test]
#[ignore = "cluster: a further scenario"]
fn a_connected_session_gets_each_message_once_from_changing_leaders() {
    scene_of(
        |shape| shape.nodes = 5,
        |s| {
            s.replicates(3);
            let (replicas, others): (Vec<Node>, Vec<Node>) =
                s.members().iter().partition(|node| s.status(**node, SHARD).replica);
            let (kay, publisher) = (s.subscribes(s.kept("kay", others[0]), "t", AtLeastOnce), s.up("ann", others[1]));
            let mut messages = Vec::new();
            for leader in replicas.iter().cycle().take(4) {
                messages.extend(s.many(publisher, 20));
                s.lead(SHARD, *leader);
                messages.extend(s.many(publisher, 20));
                s.must("they come", 3000, || s.got(kay).len() >= messages.len());
            }
            assert_eq!((s.got(kay), s.dups(kay)), (messages, vec![false; 160]));
            s.end();
        },
    );
}

#[test]
#[ignore = "cluster: a further scenario"]
fn a_takeover_repeats_only_what_was_sent_and_not_acknowledged() {
    scene(|s| {
        let first = s.subscribes(s.admitted("kay", A, Terms { window: 2, ..Terms::KEEP }), "t", AtLeastOnce);
        let publisher = s.up("ann", C);
        let done = s.many(publisher, 3);
        s.must("they come", 500, || s.got(first) == done);
        s.run(10);
        s.conn_mut(first).is_mute = true;
        let open = s.many(publisher, 4);
        s.must_accept(&open);
        s.must("its window is full", 500, || s.got(first).len() == 5);
        let second = s.resumes_to("kay", B, &open);
        assert_eq!(s.dups(second), [true, true, false, false]);
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn after_a_crash_the_unreported_messages_come_again_with_dup() {
    scene(|s| {
        let (first, publisher) = (s.subscribes(s.kept("kay", A), "t", AtLeastOnce), s.up("ann", B));
        let reported = s.many(publisher, 3);
        s.run(1500);
        assert_eq!(s.got(first), reported);
        s.conn_mut(first).is_mute = true;
        let mut open = s.many(publisher, 2);
        s.must_accept(&open);
        s.kill(A);
        open.extend(s.many(publisher, 2));
        s.ended(A);
        s.must_accept(&open);
        assert_eq!(s.dups(s.resumes_to("kay", C, &open))[..2], [true, true]);
        s.end();
    });
}

/// With a PUBREL before the commit, the client would forget the message, and get it again after the crash.
#[test]
#[ignore = "cluster: a further scenario"]
fn pubrel_waits_until_the_shard_has_the_pubrec() {
    scene(|s| {
        let (first, publisher) = (s.subscribes(s.kept("kay", A), "t", ExactlyOnce), s.kept("ann", B));
        s.conn_mut(first).is_deaf = true;
        let message = s.publish(publisher, "t", ExactlyOnce);
        s.must_accept(&[message]);
        s.run(100);
        s.isolate(A);
        s.conn_mut(first).is_deaf = false;
        s.must("it comes", 1000, || s.got(first) == [message]);
        s.run(300);
        s.ended(A);
        let second = s.resumes_to("kay", C, &[]);
        let later = s.publish(publisher, "t", ExactlyOnce);
        s.must("the next one comes", 1000, || s.got(second) == [later]);
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn a_new_session_has_none_of_the_old_ones_messages_or_filters() {
    scene(|s| {
        s.away("kay", A, AtLeastOnce);
        let publisher = s.up("ann", B);
        s.must_accept(&s.many(publisher, 3));
        let kay = s.admitted("kay", C, Terms { clean: true, ..Terms::KEEP });
        s.run(200);
        let unwanted = s.publish(publisher, "t", AtLeastOnce);
        s.must_accept(&[unwanted]);
        assert_eq!(s.answer(unwanted), Some(ReasonCode::NO_MATCHING_SUBSCRIBERS));
        s.subscribes(kay, "t", AtLeastOnce);
        let messages = [s.publish(publisher, "t", QoS::AtMostOnce), s.publish(publisher, "t", AtLeastOnce)];
        s.must("both come", 500, || s.got(kay) == messages);
        // The checker does not know that Clean Start ends a session.
        s.end_without(&[Promise::P5]);
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn a_retained_message_for_a_new_subscription_outlives_the_subscribers_node() {
    scene(|s| {
        let retained = [s.publish_sized(s.up("ann", B), "t", 0, true)];
        s.must_accept(&retained);
        s.run(200);
        let first = s.kept("kay", A);
        s.subscribe(first, "t", AtLeastOnce);
        s.conn_mut(first).is_mute = true;
        s.must("it comes", 1000, || s.got(first) == retained);
        s.ended(A);
        s.disconnect(s.resumes_to("kay", C, &retained));
        s.resumes_to("kay", B, &[]);
        s.end();
    });
}
