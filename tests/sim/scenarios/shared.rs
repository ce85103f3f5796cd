//! Shared subscriptions: one member of each group gets a message (MQTT 5 §4.8.2).

use rookery_broker::mqtt::codec::ReasonCode;

use super::*;
use crate::oracle::MsgId;
use crate::share::GroupNo;

const ONE_A: GroupNo = 1;
const TWO_ALL: GroupNo = 2;
const THREE_C: GroupNo = 3;

impl Scene {
    fn member(&mut self, client: &str, node: NodeId) -> SockId {
        let id = self.up(client, node);
        self.0.join(id, TWO_ALL, QoS::AtLeastOnce);
        self.must("it is a member", 1000, |w| w.socks.get(id).subacks.len() == 1);
        id
    }

    fn many(&mut self, by: SockId, n: usize) -> Vec<MsgId> {
        let msgs: Vec<MsgId> = (0..n).map(|_| self.0.publish(by, "t", QoS::AtLeastOnce)).collect();
        self.must("all answered", 3000, |w| msgs.iter().all(|m| w.oracle.msg(*m).answered.is_some()));
        self.run(200);
        msgs
    }

    fn got(&self, members: &[SockId]) -> Vec<MsgId> {
        let mut got: Vec<MsgId> = members.iter().flat_map(|id| self.0.socks.get(*id).got.clone()).collect();
        got.sort_unstable();
        got
    }
}

/// There are members at every node. Each message goes to one of them.
#[test]
fn shared_one_member_of_all_nodes_gets_it() {
    let mut s = Scene::new(3);
    let members = [("gil", ONE), ("hal", TWO), ("ida", TWO), ("jon", THREE)].map(|(name, node)| s.member(name, node));
    let publishers = [ONE, TWO, THREE].map(|node| s.up(&format!("pub{node}"), node));
    let mut msgs: Vec<MsgId> = publishers.into_iter().flat_map(|by| s.many(by, 20)).collect();
    msgs.sort_unstable();
    assert_eq!(s.got(&members), msgs);
    s.end();
}

/// A member leaves with unacknowledged messages. Another member gets them.
#[test]
fn shared_what_a_member_leaves_goes_to_another() {
    let mut s = Scene::new(3);
    let mute = s.member("gil", TWO);
    s.0.mute(mute);
    let publisher = s.up("ann", ONE);
    let msgs = s.many(publisher, 10);
    assert_eq!(s.got(&[mute]), msgs);
    let other = s.member("hal", THREE);
    s.0.hang_up(mute);
    s.must("the other has them", 1000, |w| w.socks.get(other).got.len() == 10);
    assert_eq!(s.got(&[other]), msgs);
    s.end();
}

/// A member with a full window leaves. Another member also gets the messages that were queued for it.
#[test]
fn shared_what_waits_for_a_member_that_leaves_goes_to_another() {
    let mut s = Scene::new(3);
    let narrow = s.0.connect_as("gil", TWO, rookery_broker::mqtt::codec::Version::V5, "gil", Some(1));
    s.must("connected", 1000, |w| w.socks.get(narrow).up());
    s.0.join(narrow, TWO_ALL, QoS::AtLeastOnce);
    s.must("it is a member", 1000, |w| w.socks.get(narrow).subacks.len() == 1);
    s.0.mute(narrow);
    let publisher = s.up("ann", ONE);
    let msgs = s.many(publisher, 10);
    assert_eq!(s.got(&[narrow]), msgs[..1]);
    let other = s.member("hal", ONE);
    s.0.hang_up(narrow);
    s.must("the other has them", 1000, |w| w.socks.get(other).got.len() == 10);
    s.end();
}

/// A member acknowledges nothing, and a message of one group fills its window. A message of its second group waits in
/// its queue and is not lost.
#[test]
fn shared_what_waits_behind_another_group_is_not_lost() {
    let mut s = Scene::new(3);
    let narrow = s.0.connect_as("gil", TWO, rookery_broker::mqtt::codec::Version::V5, "gil", Some(1));
    s.must("connected", 1000, |w| w.socks.get(narrow).up());
    for group in [ONE_A, THREE_C] {
        s.0.join(narrow, group, QoS::AtLeastOnce);
    }
    s.must("it is a member of both", 1000, |w| w.socks.get(narrow).subacks.len() == 2);
    s.0.mute(narrow);
    let publisher = s.up("ann", ONE);
    let msgs = ["c", "a/1"].map(|topic| s.0.publish(publisher, topic, QoS::AtLeastOnce));
    s.must("both answered", 3000, |w| msgs.iter().all(|m| w.oracle.msg(*m).answered.is_some()));
    assert_eq!(s.got(&[narrow]), msgs[..1]);
    s.end();
}

/// A member publishes two messages and disconnects at once. Its worker gives it the second message, then reads the
/// DISCONNECT, and gives this message to the remaining member, too.
#[test]
fn shared_a_member_leaves_in_the_turn_that_it_is_given_something() {
    let mut s = Scene::of_one_worker(3);
    let [stays, leaves] = ["gil", "hal"].map(|name| s.member(name, TWO));
    s.stall(TWO, 500);
    let msgs = [(); 2].map(|()| s.0.publish(leaves, "t", QoS::AtLeastOnce));
    s.0.disconnect(leaves);
    s.must("the other has both", 1000, |w| w.socks.get(stays).got == msgs);
    s.end();
}

/// A member gets a message at QoS 2 and continues its session on a new connection: no other member gets the message.
/// The publisher's home dies during the handshake. When the publisher repeats the message, PUBREC says that the outcome
/// is unknown.
#[test]
fn shared_a_session_that_goes_on_is_one_member() {
    let mut s = Scene::new(3);
    let ned = s.kept("ned", TWO, Terms::KEEP);
    s.0.join(ned, TWO_ALL, QoS::ExactlyOnce);
    s.must("it is a member", 1000, |w| w.socks.get(ned).subacks.len() == 1);
    s.0.mute(ned);
    let lou = s.kept("lou", ONE, Terms::KEEP);
    s.kept_subscribes(lou, "u", QoS::AtLeastOnce);
    let for_long = s.0.now + ms(60_000);
    s.0.sock(lou).expect("a connection").blocked_until = for_long;
    let msg = s.0.publish(lou, "t", QoS::ExactlyOnce);
    s.run(200);
    s.kept("ned", TWO, Terms::KEEP);
    s.0.kill_node(ONE);
    s.must("its incarnation is over", 8000, |w| w.node(TWO).live().iter().all(|incarnation| incarnation.node != ONE));
    let other = s.member("gil", THREE);
    s.0.connect_keeper("lou", THREE, Terms::KEEP);
    let doubt = |w: &mut World| w.oracle.msg(msg).answered.is_some_and(|(_, it)| it == ReasonCode::UNSPECIFIED_ERROR);
    s.must("nobody knows", 2000, doubt);
    assert!(s.0.socks.get(other).got.is_empty());
    s.end();
}

/// A node dies with its member. Once the node's incarnation is over, the remaining member gets all messages.
#[test]
fn shared_members_of_a_node_that_is_gone_get_nothing() {
    let mut s = Scene::new(3);
    s.member("gil", TWO);
    let other = s.member("hal", THREE);
    let publisher = s.up("ann", ONE);
    s.0.kill_node(TWO);
    s.must("its incarnation is over", 8000, |w| w.node(ONE).live().iter().all(|incarnation| incarnation.node != TWO));
    s.run(500);
    let msgs = s.many(publisher, 20);
    assert_eq!(s.got(&[other]), msgs);
    s.end();
}
