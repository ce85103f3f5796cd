//! The switch from queues at homes to queues in shards. `A` and `B` are upgraded already, and `C` is the last node.

use super::*;

const GROUP: &str = "$share/crew/t";

fn before_the_last_node(play: impl FnOnce(Scene)) {
    scene_with_homes(|s| {
        for node in [A, B] {
            s.upgrade(node);
            s.must("it serves again", 15_000, || s.all_serve());
        }
        assert_eq!(s.level(A), Some(Level::BEFORE_QUEUES));
        s.run(1000);
        play(s);
    });
}

impl Scene {
    fn upgrade(&self, node: Node) {
        self.stop(node);
        self.machine(node).level.set(Level::LATEST);
        self.start(node);
    }

    fn stop(&self, node: Node) {
        self.machine(node).stop();
        self.must("it has stopped", 30_000, || !self.machine(node).runs());
    }

    #[track_caller]
    fn must_reach(&self, node: Node, level: Level) {
        self.must("the level has risen", 20_000, || self.level(node) >= Some(level));
    }

    /// Messages that wait at `A` for `kay`, who is away.
    fn queued_at_a_home(&self, count: usize, bytes: usize) -> Vec<Message> {
        self.away("kay", A, ExactlyOnce);
        let publisher = self.up("bob", B);
        let messages: Vec<_> = (0..count).map(|_| self.publish_sized(publisher, "t", bytes, false)).collect();
        self.must_accept(&messages);
        messages
    }
}

#[test]
fn queues_move_to_the_shards_while_publishers_stay_connected() {
    before_the_last_node(|s| {
        // The import needs several commands for them.
        let mut messages = s.queued_at_a_home(40, 30_000);
        s.disconnect(s.subscribes(s.kept("ned", B), GROUP, AtLeastOnce));
        let (publisher, clean) = (s.up("ann", A), s.subscribed("cid", B, "t"));
        s.upgrade(C);
        let mut later = Vec::new();
        while !s.is_ready(C) {
            later.extend(s.many(publisher, 1));
            s.run(15);
        }
        assert_eq!(s.level(C), Some(Level::QUEUES_IN_USE));
        later.extend(s.many(publisher, 3));
        s.must_accept(&later);
        s.run(100);
        assert_eq!((s.got(clean), s.sessions_at(A) + s.sessions_at(B)), (later.clone(), 0));

        [A, B, C].into_iter().for_each(|node| s.cut_power(node));
        s.run(100);
        [B, C].into_iter().for_each(|node| s.start(node));
        s.must("they serve", 15_000, || s.is_ready(B) && s.is_ready(C));
        messages.extend(&later);
        s.resumes_to("kay", B, &messages);
        let ned = s.kept("ned", C);
        s.must("the group has lost nothing", 3000, || s.got_by("ned") == later && s.got(ned).len() == later.len());
        s.end();
    });
}

/// The subscriber has messages whose PUBREC is missing, and the publisher has not seen its PUBRECs.
#[test]
fn open_handshakes_of_qos_2_go_on_after_the_switch() {
    before_the_last_node(|s| {
        let (kay, ann) = (s.subscribes(s.kept("kay", A), "t", ExactlyOnce), s.kept("ann", B));
        // So the identifiers in flight are not the first ones, which follow from the positions.
        let mut messages = [(); 2].map(|()| s.publish(ann, "t", ExactlyOnce)).to_vec();
        s.run(100);
        (s.conn_mut(kay).is_mute, s.conn_mut(ann).is_deaf) = (true, true);
        messages.extend([(); 3].map(|()| s.publish(ann, "t", ExactlyOnce)));
        s.must("delivered", 500, || s.got(kay) == messages);
        s.upgrade(C);
        s.must("it serves", 15_000, || s.is_ready(C));
        assert_eq!(s.conn(kay).told, Some(ReasonCode::SERVER_BUSY));

        let ann = s.resumes_to("ann", C, &[]);
        s.must_accept(&messages);
        let later = [(); 6].map(|()| s.publish(ann, "t", ExactlyOnce));
        s.must_accept(&later);
        s.resumes_to("kay", B, &later);
        s.end();
    });
}

#[test]
fn a_client_with_a_session_waits_for_the_end_of_the_switch() {
    before_the_last_node(|s| {
        let messages = s.queued_at_a_home(3, 0);
        s.upgrade(C);
        s.must_reach(B, Level::REPLICATED_QUEUES);
        s.stall(A, 1500);
        s.run(20);
        let (kay, clean) = (s.connect("kay", B, Terms::KEEP), s.up("cid", B));
        let held = s.many(clean, 1);
        s.run(1000);
        assert_eq!((s.phase(kay), s.answer(held[0])), (Phase::Connecting, None));
        s.must("it has all", 5000, || s.got(kay) == [&messages[..], &held].concat());
        s.end();
    });
}

#[test]
fn a_home_that_stops_during_the_import_finishes_it_from_its_disk() {
    before_the_last_node(|s| {
        let messages = s.queued_at_a_home(40, 30_000);
        s.upgrade(C);
        s.must_reach(A, Level::QUEUE_IMPORT);
        s.hang(Writer::Shards, &[A, B, C]);
        s.run(200);
        s.machine(A).stop();
        s.run(200);
        s.hang(Writer::Shards, &[]);
        s.must("it has stopped", 30_000, || !s.machine(A).runs());
        s.must_reach(B, Level::QUEUES_IN_USE);
        s.start(A);
        s.must("it serves", 15_000, || s.is_ready(A));
        s.resumes_to("kay", B, &messages);
        s.end();
    });
}

/// What it had in memory is lost, as in any crash before the switch.
#[test]
fn the_switch_ends_without_a_home_that_dies_during_the_import() {
    before_the_last_node(|s| {
        let lost = s.queued_at_a_home(40, 30_000);
        s.upgrade(C);
        s.must_reach(A, Level::QUEUE_IMPORT);
        s.ended(A);
        s.must_reach(B, Level::QUEUES_IN_USE);
        let later = [s.publish(s.up("ann", B), "t", ExactlyOnce)];
        s.must_accept(&later);
        let kay = s.kept("kay", B);
        s.must("the later message comes", 3000, || s.got(kay).last() == later.last());
        assert!(s.present(kay) && lost.starts_with(s.got(kay).split_last().expect("it has one").1));
        s.end_without(&[Promise::P5]);
    });
}
