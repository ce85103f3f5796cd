//! R16: wills are published although nodes die.

use rookery_broker::mqtt::codec::QoS::AtMostOnce;

use super::*;

const WILL: Terms = Terms { will: Some(0), ..Terms::KEEP };

impl Scene {
    pub fn watcher(&self, node: Node) -> Conn {
        self.subscribes(self.kept("lou", node), "will/#", ExactlyOnce)
    }

    pub fn wills(&self, conns: &[Conn]) -> Vec<Message> {
        conns.iter().filter_map(|conn| self.conn(*conn).will).collect()
    }
}

/// A node dies with its clients: each will comes once, when the node's lease is over.
#[test]
fn r16_the_wills_of_a_dead_nodes_clients_come_once() {
    scene(|s| {
        let watcher = s.watcher(B);
        let lost = ["ann", "bob", "cid", "dot", "kay"].map(|client| s.admitted(client, A, WILL));
        s.kill(A);
        s.run(2000);
        assert_eq!(s.got(watcher), NOTHING);
        s.must("all came", 8000, || s.got_by("lou") == s.wills(&lost));
        s.run(5000);
        assert_eq!(s.got(watcher).len(), lost.len());
        s.end();
    });
}

/// A device says "online" with QoS 0 on the topic of its will. Its subscribers get that once, in order with its wills.
#[test]
fn p10_a_birth_message_takes_the_path_of_the_will_at_every_node() {
    scene(|s| {
        let (connected, clean) = (s.watcher(B), s.subscribed("cid", B, "will/#"));
        s.disconnect(s.subscribes(s.kept("max", C), "will/#", AtLeastOnce));
        s.run(50);
        let mut expected = Vec::new();
        for node in [A, C, B] {
            let device = s.admitted("kay", node, WILL);
            let will = s.wills(&[device])[0];
            expected.push(s.publish(device, &format!("will/kay/{will}"), AtMostOnce));
            s.must("online", 2000, || s.got(connected) == expected && s.got(clean) == expected);
            if node != B {
                s.hang_up(device);
                expected.push(will);
            }
        }
        s.resumes_to("max", A, &expected);
        s.end();
    });
}

/// A will is published after a lost connection and after a takeover, but not after a DISCONNECT.
#[test]
#[ignore = "cluster: a further scenario"]
fn r16_a_will_comes_after_a_loss_and_not_after_a_goodbye() {
    scene(|s| {
        let watcher = s.watcher(B);
        s.disconnect(s.admitted("kay", A, WILL));
        s.run(1000);
        let lost = s.admitted("kay", A, WILL);
        s.hang_up(lost);
        s.must("after a loss", 1000, || s.got(watcher) == s.wills(&[lost]));
        let taken_over = s.admitted("kay", A, WILL);
        s.admitted("kay", C, WILL);
        s.must("after a takeover", 1000, || s.got(watcher) == s.wills(&[lost, taken_over]));
        s.end();
    });
}

/// A will waits for its delay. If the client resumes the session in time, it is not published. If the client begins a
/// new session, it is published at once.
#[test]
#[ignore = "cluster: a further scenario"]
fn r16_a_will_waits_for_its_delay() {
    scene(|s| {
        let (watcher, delayed) = (s.watcher(B), Terms { will: Some(4), ..Terms::KEEP });
        // Another session expires only after a long time, so shard time advances in large steps.
        s.hang_up(s.kept("max", C));
        s.run(15_000);
        s.hang_up(s.admitted("kay", A, delayed));
        s.run(3000);
        let second = s.admitted("kay", B, delayed);
        s.hang_up(second);
        s.run(3000);
        let third = s.admitted("kay", C, Terms { clean: true, ..delayed });
        assert_eq!(s.got(watcher), s.wills(&[second]), "the end of its session is the end of its delay");
        s.hang_up(third);
        s.run(3500);
        assert_eq!(s.got(watcher).len(), 1);
        s.must("in its time", 3000, || s.got(watcher) == s.wills(&[second, third]));
        // The checker knows no delays, so it misses the first will.
        s.end_without(&[Promise::P10]);
    });
}

/// The leader of the shard dies between the publishing of a will and its confirmation: its successor publishes it once
/// more, as the same one.
#[test]
#[ignore = "cluster: a further scenario"]
fn r16_a_will_whose_confirmation_is_lost_with_the_leader() {
    scene(|s| {
        let (watcher, kay) = (s.watcher(B), s.admitted("kay", A, WILL));
        // The subscriber's node accepts the will too late for the confirmation.
        s.stall(B, 1500);
        s.hang_up(kay);
        s.run(200);
        s.kill(C);
        s.must("heard", 3000, || s.got(watcher) == s.wills(&[kay]));
        // A client's next CONNECT waits until its will is confirmed.
        let next = s.connect("kay", A, Terms::KEEP);
        s.must("published again", 11_000, || s.is_up(next));
        assert_eq!(s.got(watcher).len(), 1);
        s.end();
    });
}
