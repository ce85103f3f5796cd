//! Shared subscriptions: one member of each group gets a message (MQTT 5 §4.8.2).

use super::*;

const GROUP: &str = "$share/crew/t";
const NARROW: Terms = Terms { window: 1, ..Terms::CLEAN };

impl Scene {
    fn member(&self, client: &str, node: Node) -> Conn {
        self.subscribed(client, node, GROUP)
    }

    /// Publishes so many messages, and lets them arrive.
    fn jobs(&self, by: Conn, count: usize) -> Vec<Message> {
        let messages = self.many(by, count);
        self.must("all answered", 3000, || self.accepted(&messages));
        self.run(200);
        messages
    }

    fn got_together(&self, members: &[Conn]) -> Vec<Message> {
        let mut got: Vec<Message> = members.iter().flat_map(|conn| self.got(*conn)).collect();
        got.sort_unstable();
        got
    }
}

/// There are members at every node. Each message goes to one of them.
#[test]
fn shared_one_member_of_all_nodes_gets_it() {
    scene(|s| {
        let at = |worker| Terms { worker: Some(worker), ..Terms::CLEAN };
        let members = [("gil", A, 0), ("hal", B, 0), ("ida", B, 1), ("max", C, 1)];
        let members = members
            .map(|(client, node, worker)| s.subscribes(s.admitted(client, node, at(worker)), GROUP, AtLeastOnce));
        let publishers = [s.up("ann", A), s.up("bob", B), s.up("cid", C)];
        let mut messages: Vec<Message> = publishers.into_iter().flat_map(|by| s.jobs(by, 20)).collect();
        // Now only another node has members, at two workers.
        [members[0], members[3]].into_iter().for_each(|member| s.hang_up(member));
        s.run(200);
        messages.extend(s.jobs(publishers[0], 20));
        assert_eq!(s.got_together(&members), messages);
        s.end();
    });
}

/// A member leaves with unacknowledged messages. Another member gets them.
#[test]
#[ignore = "cluster: a further scenario"]
fn shared_what_a_member_leaves_goes_to_another() {
    scene(|s| {
        let mute = s.member("gil", B);
        s.conn_mut(mute).is_mute = true;
        let messages = s.jobs(s.up("ann", A), 10);
        assert_eq!(s.got(mute), messages);
        let other = s.member("hal", C);
        s.hang_up(mute);
        s.must("the other has them", 1000, || s.got_together(&[other]) == messages);
        s.end();
    });
}

/// A member with a full window leaves. Another member also gets the messages that were queued for it.
#[test]
#[ignore = "cluster: a further scenario"]
fn shared_what_waits_for_a_member_that_leaves_goes_to_another() {
    scene(|s| {
        let narrow = s.subscribes(s.admitted("gil", B, NARROW), GROUP, AtLeastOnce);
        s.conn_mut(narrow).is_mute = true;
        let messages = s.jobs(s.up("ann", A), 10);
        assert_eq!(s.got(narrow), messages[..1]);
        let other = s.member("hal", A);
        s.hang_up(narrow);
        s.must("the other has them", 1000, || s.got_together(&[other]) == messages);
        s.end();
    });
}

/// A member acknowledges nothing, and a message of one group fills its window. A message of its second group waits in
/// its queue and is not lost.
#[test]
#[ignore = "cluster: a further scenario"]
fn shared_what_waits_behind_another_group_is_not_lost() {
    scene(|s| {
        let narrow = s.subscribes(s.admitted("gil", B, NARROW), "$share/other/u", AtLeastOnce);
        s.subscribes(narrow, GROUP, AtLeastOnce);
        s.conn_mut(narrow).is_mute = true;
        let publisher = s.up("ann", A);
        let messages = ["u", "t"].map(|topic| s.publish(publisher, topic, AtLeastOnce));
        s.must("both answered", 3000, || s.accepted(&messages));
        assert_eq!(s.got(narrow), messages[..1]);
        let other = s.member("hal", C);
        s.hang_up(narrow);
        s.must("the other has it", 1000, || s.got(other) == messages[1..]);
        s.end();
    });
}

/// A member publishes two messages and disconnects at once. Its worker gives it the second message, then reads the
/// DISCONNECT, and gives this message to the remaining member, too.
#[test]
#[ignore = "cluster: a further scenario"]
fn shared_a_member_leaves_in_the_turn_that_it_is_given_something() {
    scene_of(
        |shape| shape.workers = 1,
        |s| {
            let [stays, leaves] = ["gil", "hal"].map(|client| s.member(client, B));
            s.stall(B, 500);
            let messages = s.many(leaves, 2);
            s.disconnect(leaves);
            s.must("the other has both", 1000, || s.got_together(&[stays]) == messages);
            s.end();
        },
    );
}

/// A member gets a message at QoS 2 and continues its session on a new connection: no other member gets the message.
/// The publisher's node dies during the handshake, and the publisher repeats the message.
#[test]
#[ignore = "cluster: a further scenario"]
fn shared_a_session_that_goes_on_is_one_member() {
    scene(|s| {
        let ned = s.subscribes(s.kept("ned", B), GROUP, ExactlyOnce);
        s.conn_mut(ned).is_mute = true;
        let lou = s.subscribes(s.kept("lou", A), "u", AtLeastOnce);
        s.conn_mut(lou).is_deaf = true;
        let message = s.publish(lou, "t", ExactlyOnce);
        s.must("delivered", 200, || s.got(ned) == [message]);
        s.kept("ned", B);
        s.ended(A);
        let other = s.member("gil", C);
        s.connect("lou", C, Terms::KEEP);
        s.must("accepted", 2000, || s.accepted(&[message]));
        assert_eq!(s.got(other), NOTHING);
        s.end();
    });
}

/// A node dies with its member. Once the node's incarnation is over, the remaining member gets all messages.
#[test]
#[ignore = "cluster: a further scenario"]
fn shared_members_of_a_node_that_is_gone_get_nothing() {
    scene(|s| {
        s.member("gil", B);
        let (other, publisher) = (s.member("hal", C), s.up("ann", A));
        s.ended(B);
        s.run(500);
        let messages = s.jobs(publisher, 20);
        assert_eq!(s.got(other), messages);
        s.end();
    });
}
