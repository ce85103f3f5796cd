//! Shared subscriptions of members with sessions have a queue of their own.

use super::*;

const GROUP: &str = "$share/crew/t";

impl Scene {
    fn kept_member(&self, client: &str, node: Node, qos: QoS) -> Conn {
        self.subscribes(self.kept(client, node), GROUP, qos)
    }
}

#[test]
fn what_waits_for_a_group_outlives_a_power_failure_and_goes_to_the_first_member_that_returns() {
    scene(|s| {
        ["gil", "hal"].into_iter().for_each(|client| s.disconnect(s.kept_member(client, A, AtLeastOnce)));
        s.run(100);
        let messages = s.many(s.up("ann", B), 50);
        s.must_accept(&messages);
        [A, B, C].into_iter().for_each(|node| s.cut_power(node));
        s.run(100);
        [B, C].into_iter().for_each(|node| s.start(node));
        s.must("they serve", 15_000, || s.is_ready(B) && s.is_ready(C));
        s.resumes_to("hal", B, &messages);
        s.resumes_to("gil", C, &[]);
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn each_message_goes_to_one_member_and_all_members_get_some() {
    scene(|s| {
        let members =
            [s.kept_member("gil", A, AtLeastOnce), s.kept_member("hal", B, AtLeastOnce), s.subscribed("ida", C, GROUP)];
        let messages = s.many(s.up("ann", B), 60);
        s.must_accept(&messages);
        s.run(300);
        let mut got = members.map(|member| s.got(member)).concat();
        got.sort_unstable();
        assert_eq!(got, messages);
        assert!(members.iter().all(|member| !s.got(*member).is_empty()));
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn what_a_member_of_a_dead_node_has_not_acknowledged_goes_to_another() {
    scene(|s| {
        let mute = s.kept_member("gil", A, AtLeastOnce);
        s.conn_mut(mute).is_mute = true;
        let messages = s.many(s.up("ann", B), 10);
        s.must("it has them", 1000, || s.got(mute) == messages);
        let other = s.kept_member("hal", B, AtLeastOnce);
        s.ended(A);
        s.must("the other has them", 7000, || s.got(other) == messages);
        s.end();
    });
}

/// Its connections to the shard's leader stay open.
#[test]
#[ignore = "long: a further scenario"]
fn what_a_member_of_an_isolated_node_has_not_acknowledged_goes_to_another_when_its_lease_ends() {
    scene(|s| {
        let mute = s.kept_member("gil", A, AtLeastOnce);
        s.conn_mut(mute).is_mute = true;
        let messages = s.many(s.up("ann", B), 10);
        s.must("it has them", 1000, || s.got(mute) == messages);
        let other = s.kept_member("hal", B, AtLeastOnce);
        s.isolate(A);
        s.must("the other has them", 12_000, || s.got(other) == messages);
        s.end();
    });
}

/// MQTT 5 §4.8.2: a QoS 2 message that was sent to one member goes to no other.
#[test]
#[ignore = "cluster: a further scenario"]
fn a_qos_2_message_stays_with_its_member_through_a_crash() {
    scene(|s| {
        let deaf = s.kept_member("gil", A, ExactlyOnce);
        s.conn_mut(deaf).is_deaf = true;
        let messages = [s.publish(s.kept("ann", B), "t", ExactlyOnce)];
        s.must_accept(&messages);
        s.run(300);
        let other = s.kept_member("hal", B, ExactlyOnce);
        s.ended(A);
        s.run(1000);
        s.resumes_to("gil", C, &messages);
        assert_eq!(s.got(other), NOTHING);
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn a_groups_queue_ends_with_its_last_session() {
    scene(|s| {
        s.disconnect(s.kept_member("gil", A, AtLeastOnce));
        let publisher = s.up("ann", B);
        s.must_accept(&s.many(publisher, 3));
        s.disconnect(s.up("gil", A));
        s.run(25_000);
        let unwanted = s.publish(publisher, "t", AtLeastOnce);
        s.must_accept(&[unwanted]);
        assert_eq!(s.answer(unwanted), Some(ReasonCode::NO_MATCHING_SUBSCRIBERS));
        let member = s.kept_member("hal", C, AtLeastOnce);
        s.run(500);
        assert_eq!(s.got(member), NOTHING);
        s.end_without(&[Promise::Shared]);
    });
}
