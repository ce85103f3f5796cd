//! R15: retained messages on several nodes, with wrong clocks and slow disks.

use super::*;
use crate::oracle::{MsgId, Retain};

/// Milliseconds of a wall clock.
const HOUR: i64 = 3_600_000;

impl Scene {
    fn retained(&mut self, by: SockId, topic: &str, what: Retain) -> MsgId {
        let msg = self.0.publish_retained(by, topic, QoS::AtLeastOnce, what);
        self.acknowledged(msg, 4000);
        msg
    }

    fn retained_within(&mut self, by: SockId, topic: &str, millis: u64) -> MsgId {
        let msg = self.0.publish_retained(by, topic, QoS::AtLeastOnce, Retain::Stays);
        self.acknowledged(msg, millis);
        msg
    }

    fn acknowledged(&mut self, msg: MsgId, millis: u64) {
        self.must("acknowledged", millis, |w| w.oracle.msg(msg).answered.is_some_and(|(_, why)| !why.is_error()));
    }

    /// The retained messages of a topic that a new subscriber at `node` gets.
    fn read(&mut self, client: &str, node: NodeId, topic: &str) -> Vec<MsgId> {
        let id = self.up(client, node);
        self.0.subscribe(id, &[(topic, QoS::AtLeastOnce)]);
        self.must("read", 8000, |w| w.oracle.reading.done.contains(&(id, topic.to_owned())));
        self.run(20);
        self.0.socks.get(id).got.clone()
    }

    fn ended(&mut self, node: NodeId) {
        self.0.kill_node(node);
        self.must("its incarnation is over", 8000, |w| {
            w.node(ONE).live().iter().all(|incarnation| incarnation.node != node)
        });
    }
}

/// A message is acknowledged while a node is down. A message that is published at that node after its return must
/// replace the first one, although the node's clock is behind.
#[test]
fn r15_a_node_that_comes_back_writes_after_what_was_acknowledged() {
    let mut s = Scene::new(3);
    (s.0.node(ONE).shelf.ahead, s.0.node(TWO).shelf.ahead, s.0.node(THREE).shelf.ahead) = (230, -240, 0);
    let publisher = s.up("ann", ONE);
    s.ended(TWO);
    s.0.net.lose.extend([(("compare", ONE), 1), (("compare", THREE), 1)]);
    s.0.group(META).slow = ms(100);
    s.0.start_node(TWO);
    s.must("it registers", 3000, |w| w.group(META).waiting() > 0);
    s.retained(publisher, "t", Retain::Stays);
    s.must("it serves", 300, |w| w.all_serve());
    let late = s.up("bob", TWO);
    let last = s.retained(late, "t", Retain::Stays);
    s.run(5000);
    assert_eq!(s.read("cid", THREE, "t"), [last]);
    s.end();
}

/// All machines lose power, and the publisher's node never returns. The acknowledged message is still there.
#[test]
fn r15_a_power_loss_of_all_loses_nothing() {
    let mut s = Scene::new(3);
    let publisher = s.up("ann", ONE);
    let last = s.retained(publisher, "t", Retain::Stays);
    for node in [ONE, TWO, THREE] {
        s.0.kill_without_power(node);
    }
    s.run(100);
    s.0.start_node(TWO);
    s.0.start_node(THREE);
    s.must("they serve", 15_000, |w| w.lease_holds(TWO) && w.lease_holds(THREE));
    assert_eq!(s.read("bob", TWO, "t"), [last]);
    assert_eq!(s.read("cid", THREE, "t"), [last]);
    s.end();
}

/// A message is deleted while a node is down. The node must not bring it back.
#[test]
fn r15_a_deletion_reaches_who_was_away() {
    let mut s = Scene::new(3);
    let publisher = s.up("ann", ONE);
    s.retained(publisher, "t", Retain::Stays);
    s.ended(TWO);
    s.retained(publisher, "t", Retain::Deletes);
    s.0.start_node(TWO);
    s.must("it serves", 3000, |w| w.all_serve());
    assert!(s.read("bob", TWO, "t").is_empty());
    assert!(s.read("cid", THREE, "t").is_empty());
    s.end();
}

/// A starting node first compares its store with the peer that deleted a message. The tombstone is not sent, because
/// the node lacks the message. Then a peer that does not know of the deletion sends the message: the node must not keep
/// it.
#[test]
fn r15_what_one_peer_has_deleted_is_not_copied_from_another() {
    let mut s = Scene::new(3);
    let publisher = s.up("ann", ONE);
    s.ended(TWO);
    s.retained(publisher, "t", Retain::Stays);
    s.0.cut(ONE, THREE);
    s.0.after(ms(1300), |w| w.net.heal_one(ONE, THREE));
    let deletion = s.0.publish_retained(publisher, "t", QoS::AtLeastOnce, Retain::Deletes);
    s.0.start_node(TWO);
    s.must("it serves", 3000, |w| w.all_serve());
    s.must("acknowledged", 4000, |w| w.oracle.msg(deletion).answered.is_some_and(|(_, why)| !why.is_error()));
    assert!(s.read("bob", TWO, "t").is_empty());
    s.end();
}

/// Clocks are set while the nodes run, back and forward, by minutes, hours and a year. No publisher has to wait, and
/// the last message wins on every node.
#[test]
fn r15_clocks_that_are_set_refuse_nobody() {
    let mut s = Scene::new(3);
    let publishers = [s.up("ann", ONE), s.up("bob", TWO), s.up("cid", THREE)];
    for [one, two, three] in [[0, 0, 0], [-2 * HOUR; 3], [-2 * HOUR, 0, HOUR], [HOUR, 9000 * HOUR, 0], [-60_000, 0, 0]]
    {
        for (node, ahead) in [(ONE, one), (TWO, two), (THREE, three)] {
            s.0.node(node).shelf.ahead = ahead;
        }
        for publisher in publishers {
            let msg = s.retained_within(publisher, "t", 300);
            for node in [ONE, TWO, THREE] {
                assert_eq!(s.0.retained_at(node, "t"), Some(msg));
            }
        }
    }
    s.end();
}

/// A message expires at the same time on all nodes, and not too early, although the publisher's node has a clock that
/// is an hour behind and another clock jumps.
#[test]
fn r15_a_message_expires_when_its_time_has_passed_whatever_clocks_show() {
    let mut s = Scene::new(3);
    let publisher = s.up("ann", ONE);
    s.0.node(ONE).shelf.ahead = -HOUR;
    let msg = s.retained(publisher, "t", Retain::Expires);
    let seconds = s.0.oracle.msg(msg).expiry.expect("it expires");
    s.0.node(TWO).shelf.ahead = 9000 * HOUR;
    s.run(u64::from(seconds) * 1000 - 500);
    assert_eq!([ONE, TWO, THREE].map(|node| s.0.retained_at(node, "t")), [Some(msg); 3]);
    s.run(1000);
    assert_eq!([ONE, TWO, THREE].map(|node| s.0.retained_at(node, "t")), [None; 3]);
    s.end();
}

/// All machines were off for weeks, and start with clocks that are right, behind, and a year ahead.
#[test]
fn r15_machines_that_were_off_for_weeks_have_what_they_had() {
    let mut s = Scene::new(3);
    let publisher = s.up("ann", ONE);
    let msg = s.retained(publisher, "t", Retain::Stays);
    s.run(1000);
    for (node, ahead) in [(ONE, 500 * HOUR), (TWO, 0), (THREE, 9000 * HOUR)] {
        s.0.kill_without_power(node);
        s.0.node(node).shelf.ahead = ahead;
    }
    s.run(100);
    [ONE, TWO, THREE].into_iter().for_each(|node| s.0.start_node(node));
    s.must("they have everything", 20_000, |w| [ONE, TWO, THREE].iter().all(|node| w.has_all_retained(*node)));
    assert_eq!(s.read("bob", TWO, "t"), [msg]);
    let other = s.up("dan", TWO);
    let last = s.retained(other, "t", Retain::Stays);
    assert_eq!(s.read("cid", THREE, "t"), [last]);
    s.end();
}

/// Node 2 was down while a message was written and deleted, so it knows neither. Node 3 was down only during the
/// deletion, and returns with the message. Node 2 must not copy it from node 3.
#[test]
fn r15_a_deletion_is_not_undone_by_who_returns_last() {
    let (four, five) = (NodeId(4), NodeId(5));
    let mut s = Scene::new(5);
    let publisher = s.up("ann", ONE);
    s.ended(TWO);
    s.retained(publisher, "t", Retain::Stays);
    s.ended(THREE);
    s.retained(publisher, "t", Retain::Deletes);
    s.0.start_node(TWO);
    s.must("it has everything", 9000, |w| w.has_all_retained(TWO));
    // The nodes that know of the deletion answer late.
    s.0.net.lose.extend([ONE, four, five].map(|node| (("compare", node), 1)));
    s.0.start_node(THREE);
    s.must("it serves", 3000, |w| w.all_serve());
    s.run(1000);
    assert!(s.read("bob", TWO, "t").is_empty());
    s.must("all have everything", 9000, |w| w.has_all_retained(THREE));
    assert!(s.read("cid", THREE, "t").is_empty());
    s.end();
}

/// A node starts with a clock that is two hours behind. Its first message must replace the one that was acknowledged in
/// the meantime.
#[test]
fn r15_a_node_whose_clock_is_behind_follows_the_others() {
    let mut s = Scene::new(3);
    let publisher = s.up("ann", ONE);
    s.ended(TWO);
    s.retained(publisher, "t", Retain::Stays);
    s.0.node(TWO).shelf.ahead = -2 * HOUR;
    s.0.start_node(TWO);
    s.must("it serves", 3000, |w| w.all_serve());
    let other = s.up("bob", TWO);
    let msg = s.retained(other, "t", Retain::Stays);
    assert_eq!(s.read("cid", THREE, "t"), [msg]);
    s.end();
}

/// A disk hangs for 20 seconds. Publishers wait no longer for it than for a dead node, and later not at all. The node
/// serves again once its disk works.
#[test]
fn r15_a_disk_that_hangs_is_not_waited_for() {
    let mut s = Scene::new(3);
    let publisher = s.up("ann", ONE);
    s.0.node(TWO).shelf.slow = ms(20_000);
    let msg = s.retained_within(publisher, "t", 7900);
    assert!(!s.0.lease_holds(TWO) && s.0.lease_holds(THREE));
    s.0.node(TWO).shelf.slow = ms(0);
    let other = s.retained_within(publisher, "u", 300);
    s.must("it serves again", 20_000, |w| w.all_serve());
    assert_eq!(s.read("bob", TWO, "t"), [msg]);
    assert_eq!(s.read("cid", TWO, "u"), [other]);
    s.end();
}

/// All disks hang at the same time, as those of virtual machines may. All nodes go on serving, because no node could
/// take over.
#[test]
fn r15_if_all_disks_hang_all_nodes_serve_on() {
    let mut s = Scene::new(3);
    let publisher = s.up("ann", ONE);
    for node in [ONE, TWO, THREE] {
        s.0.node(node).shelf.slow = ms(7500);
    }
    s.retained_within(publisher, "t", 7900);
    s.0.heal_disks();
    assert!(s.0.all_serve() && s.0.socks.get(publisher).up());
    s.end();
}

/// A node was down for more than a week, and the others have forgotten the tombstone of a deleted message. The node
/// must copy all messages again.
#[test]
fn r15_a_node_away_for_long_copies_afresh() {
    let mut s = Scene::new(3);
    let publisher = s.up("ann", ONE);
    s.retained(publisher, "t", Retain::Stays);
    let other = s.retained(publisher, "u", Retain::Stays);
    s.ended(TWO);
    s.retained(publisher, "t", Retain::Deletes);
    for node in [ONE, THREE] {
        s.0.kill_node(node);
        s.0.node(node).shelf.ahead += 8 * 24 * HOUR;
        s.0.start_node(node);
    }
    s.must("nobody remembers", 90_000, |w| [ONE, THREE].iter().all(|node| !w.records(*node).contains_key("t")));
    // Its own clock knows nothing of the week.
    s.0.start_node(TWO);
    s.must("it serves", 3000, |w| w.all_serve());
    assert!(s.read("bob", TWO, "t").is_empty());
    assert_eq!(s.read("cid", TWO, "u"), [other]);
    assert!(s.0.shown(ONE).iter().all(|(topic, _)| topic != "t"));
}

/// A worker has collected publishes for its store, but cannot write them because another worker is stalled. A node that
/// starts and copies in the meantime must get them, too.
#[test]
fn r15_what_waits_for_the_store_is_not_missed_by_who_copies() {
    let mut s = Scene::new(3);
    s.ended(TWO);
    let (publisher, subscriber) = on_two_workers(&mut s);
    s.0.subscribe(subscriber, &[("t/#", QoS::AtLeastOnce)]);
    s.must("subscribed", 1000, |w| w.socks.get(subscriber).subacks.contains_key("t/#"));
    s.0.group(META).slow = ms(100);
    s.0.start_node(TWO);
    s.must("it registers", 3000, |w| w.group(META).waiting() > 0);
    let (sibling, until) = (usize::from(s.0.socks.get(subscriber).worker), s.0.now + ms(1200));
    s.0.node(ONE).broker.as_mut().expect("serves").workers[sibling].stalled_until = until;
    for n in 0..40 {
        let (topic, qos) = (format!("t/{n}"), QoS::AtLeastOnce);
        s.0.publish_retained_sized(publisher, &topic, qos, Retain::Stays, 200_000);
    }
    s.must("all answered", 5000, |w| w.socks.get(publisher).unanswered.is_empty());
    assert!(s.0.socks.get(publisher).up());
    s.end();
}

/// A client subscribes while another client publishes a retained message. The subscriber must get the last message: as
/// a publish, as a retained message, or as both.
#[test]
fn r15_who_subscribes_meanwhile_hears_what_stays() {
    for nodes in [1, 3] {
        let mut s = Scene::new(nodes);
        let (publisher, subscriber) =
            if nodes == 1 { on_two_workers(&mut s) } else { (s.up("ann", ONE), s.up("bob", TWO)) };
        for n in 0..150 {
            let topic: &'static str = format!("t/{n}").leak();
            s.retained(publisher, topic, Retain::Stays);
            let delay = s.0.rng.micros(0, 3000);
            s.0.after(delay, move |w| w.subscribe(subscriber, &[(topic, QoS::AtLeastOnce)]));
            let last = s.retained(publisher, topic, Retain::Stays);
            s.must("read", 8000, |w| w.oracle.reading.done.contains(&(subscriber, topic.to_owned())));
            s.must("its last", 1000, |w| w.socks.get(subscriber).got.contains(&last));
        }
        s.end();
    }
}

/// A publisher and a subscriber at node 1, at different workers.
fn on_two_workers(s: &mut Scene) -> (SockId, SockId) {
    let publisher = s.up("pub", ONE);
    let worker = s.0.socks.get(publisher).worker;
    let all: Vec<SockId> = (0..20).map(|n| s.up(&format!("sub{n}"), ONE)).collect();
    let other = all.into_iter().find(|id| s.0.socks.get(*id).worker != worker);
    (publisher, other.expect("one of twenty is at the other worker"))
}
