//! Full queues, full disks, and messages that expire.

use std::path::Path;

use rookery_base::disk::Disk;
use rookery_proto::admin::access_client::AccessClient;
use rookery_proto::admin::{Topics, UpdateAccessRequest};

use super::*;
use crate::operator::{BROKER, NAMESPACE};

fn limited(limits: &'static [(&str, &str)], play: impl FnOnce(Scene)) {
    scene::scene_with(limits, |_| {}, play);
}

impl Scene {
    /// Publishes so many messages, with time for all nodes to learn what each has done.
    fn one_by_one(&self, publisher: Conn, count: usize) -> Vec<Message> {
        let one = |_| {
            let message = self.publish(publisher, "t", AtLeastOnce);
            self.must("it is answered", 1000, || self.answer(message).is_some());
            self.run(1500);
            message
        };
        (0..count).map(one).collect()
    }

    /// Lets anonymous clients publish, and connects one.
    fn anonymous(&self, client: &str, node: Node) -> Conn {
        let request = UpdateAccessRequest {
            namespace: NAMESPACE.to_owned(),
            broker: BROKER.to_owned(),
            anonymous_topics: Some(Topics { publish: vec!["#".to_owned()], ..Topics::default() }),
            ..UpdateAccessRequest::default()
        };
        let update = async |api, request| AccessClient::new(api).update(request).await;
        self.done(async move |world| world.call(node, request, update).await.map(drop));
        self.admitted(client, node, Terms { is_anonymous: true, ..Terms::CLEAN })
    }

    /// The shard's leader counts them.
    fn dropped(&self, reason: &str) -> u64 {
        self.metric(C, &format!("rookery_publishes_dropped_total{{reason=\"{reason}\""))
    }
}

#[test]
fn a_full_queue_drops_the_oldest_messages_if_its_broker_says_so() {
    limited(&[("queue_messages", "3"), ("queue_full", "drop_oldest")], |s| {
        s.away("kay", A, AtLeastOnce);
        let messages = s.many(s.up("ann", B), 5);
        s.must_accept(&messages);
        s.resumes_to("kay", C, &messages[2..]);
        // Workers publish their counters twice a second.
        s.run(1000);
        assert_eq!(s.dropped("displaced"), 2);
        s.end_without(&[Promise::P5]);
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn a_full_queue_refuses_publishes_until_it_has_room_if_its_broker_says_so() {
    limited(&[("queue_messages", "2"), ("queue_full", "refuse")], |s| {
        s.away("kay", A, AtLeastOnce);
        let publisher = s.up("ann", B);
        let messages = s.one_by_one(publisher, 3);
        assert_eq!(s.answer(messages[2]), Some(ReasonCode::QUOTA_EXCEEDED));
        s.must_accept(&[s.publish(publisher, "u", AtLeastOnce)]);
        let kay = s.resumes_to("kay", C, &messages[..2]);
        s.run(3000);
        let later = s.one_by_one(publisher, 1);
        assert_eq!(s.got(kay)[2..], later);
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn absent_clients_that_fill_the_brokers_queues_do_not_stop_a_connected_one() {
    limited(&[("queued_messages", "16"), ("queue_messages", "100")], |s| {
        s.away("kay", A, AtLeastOnce);
        let publisher = s.up("ann", B);
        let kept = s.many(publisher, 16);
        s.must_accept(&kept);
        let lou = s.subscribes(s.kept("lou", A), "t", AtLeastOnce);
        s.run(3000);
        let later = s.one_by_one(publisher, 1);
        assert_eq!(s.got(lou), later);
        s.resumes_to("kay", C, &kept);
        assert_eq!(s.dropped("queues_full"), 1);
        s.end_without(&[Promise::P5]);
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn messages_expire_while_their_client_is_away_and_make_room() {
    limited(&[("queue_messages", "3"), ("queue_age_s", "5")], |s| {
        s.away("kay", A, AtLeastOnce);
        let publisher = s.up("ann", B);
        s.must_accept(&s.many(publisher, 3));
        s.run(4000);
        assert_eq!(s.dropped("expired"), 0);
        s.must("they expire", 5000, || s.dropped("expired") == 3);
        let later = s.many(publisher, 3);
        s.must_accept(&later);
        s.resumes_to("kay", C, &later);
        s.end_without(&[Promise::P5]);
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn publishes_for_queues_are_refused_while_a_replicas_disk_is_at_its_reserve() {
    scene(|s| {
        s.away("kay", A, AtLeastOnce);
        let (publisher, disk) = (s.up("ann", A), s.machine(B).disk.clone());
        disk.set_capacity(Some(u64::MAX));
        let (free, size) = disk.space(Path::new("/")).expect("its space");
        // A fifth is free.
        disk.set_capacity(Some((size - free) / 4 * 5));
        // A node looks at its disk only while queues change.
        let before = s.one_by_one(publisher, 1);
        let refused = s.one_by_one(publisher, 1);
        assert_eq!(s.answer(refused[0]), Some(ReasonCode::QUOTA_EXCEEDED));
        s.must_accept(&[s.publish(publisher, "u", AtLeastOnce)]);
        let names_both = |warning: &String| warning.contains("is nearly full") && warning.ends_with("stores the most");
        s.must("the status names the disk and the broker", 10_000, || {
            s.cluster_status(A).warnings.iter().any(names_both)
        });
        let labels = format!("bottleneck=\"disk_space\",namespace=\"{NAMESPACE}\",broker=\"{BROKER}\"");
        assert_eq!(s.metric(B, &format!("rookery_overloaded{{{labels}")), 1);
        disk.set_capacity(None);
        s.must("the warning ends", 10_000, || s.cluster_status(A).warnings.is_empty());
        s.run(3000);
        let after = s.one_by_one(publisher, 1);
        s.resumes_to("kay", C, &[before, after].concat());
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn a_disk_near_its_reserve_takes_messages_only_while_their_broker_has_queued_little() {
    scene(|s| {
        s.away("kay", A, AtLeastOnce);
        let (publisher, disk) = (s.up("ann", A), s.machine(B).disk.clone());
        let leave_a_third_free = || {
            disk.set_capacity(Some(u64::MAX));
            let (free, size) = disk.space(Path::new("/")).expect("its space");
            disk.set_capacity(Some((size - free) / 2 * 3));
        };
        leave_a_third_free();
        let small = s.one_by_one(publisher, 2);
        s.must_accept(&small);
        disk.set_capacity(None);
        s.run(3000);
        let large = Vec::from_iter((0..20).map(|_| s.publish_sized(publisher, "t", 60_000, false)));
        s.must_accept(&large);
        s.run(3000);
        leave_a_third_free();
        // A node looks at its disk only while queues change.
        let last = s.one_by_one(publisher, 1);
        let refused = s.one_by_one(publisher, 1);
        assert_eq!(s.answer(refused[0]), Some(ReasonCode::QUOTA_EXCEEDED));
        disk.set_capacity(None);
        s.resumes_to("kay", C, &[small, large, last].concat());
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn queues_are_emptied_while_all_disks_are_at_their_reserve() {
    scene(|s| {
        s.away("kay", A, AtLeastOnce);
        let publisher = s.up("ann", A);
        let mut messages = Vec::from_iter((0..10).map(|_| s.publish_sized(publisher, "t", 60_000, false)));
        s.must_accept(&messages);
        s.run(3000);
        let disks = [A, B, C].map(|node| s.machine(node).disk.clone());
        for disk in &disks {
            disk.set_capacity(Some(u64::MAX));
            let (free, size) = disk.space(Path::new("/")).expect("its space");
            disk.set_capacity(Some((size - free) / 4 * 5));
        }
        messages.extend(s.one_by_one(publisher, 1));
        assert_eq!(s.answer(s.one_by_one(publisher, 1)[0]), Some(ReasonCode::QUOTA_EXCEEDED));
        s.disconnect(s.resumes_to("kay", B, &messages));
        s.resumes_to("kay", C, &[]);
        disks.iter().for_each(|disk| disk.set_capacity(None));
        s.end();
    });
}

#[test]
fn anonymous_retained_messages_are_refused_before_a_small_disk_refuses_their_broker() {
    scene(|s| {
        let (guest, device, disk) = (s.anonymous("bob", A), s.up("ann", A), s.machine(A).disk.clone());
        let is_retained = |conn, topic: &str| {
            let message = s.publish_sized(conn, topic, 100_000, true);
            s.must("it is answered", 1000, || s.answer(message).is_some());
            s.run(200);
            s.accepted(&[message])
        };
        disk.set_capacity(Some(u64::MAX));
        let (free, size) = disk.space(Path::new("/")).expect("its space");
        // The low watermark of a small disk is three eighths of it.
        disk.set_capacity(Some((size - free + 3_000_000) / 5 * 8));
        let retained = (10..99).take_while(|n| is_retained(guest, &format!("guest/{n}"))).count();
        s.run(2000);
        assert!(is_retained(device, "device"), "after {retained} anonymous messages");
        assert!((6..11).contains(&retained), "{retained} messages are not a quarter of the room");
        assert!(is_retained(guest, "guest/10"), "it replaces a message");
        s.run(3000);
        disk.set_capacity(None);
        s.run(2000);
        assert!(is_retained(guest, "guest/99"), "the node has noticed the new room");
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn retained_messages_are_refused_but_can_be_deleted_while_a_peers_disk_is_at_its_reserve() {
    scene(|s| {
        s.away("kay", A, AtLeastOnce);
        let publisher = s.up("ann", A);
        s.must_accept(&[s.publish_sized(publisher, "t", 60_000, true)]);
        s.run(3000);
        let disk = s.machine(B).disk.clone();
        disk.set_capacity(Some(u64::MAX));
        let (free, size) = disk.space(Path::new("/")).expect("its space");
        disk.set_capacity(Some((size - free) / 4 * 5));
        // A node looks at its disk only after it has written messages.
        s.must_accept(&[s.publish_sized(publisher, "u", 10, true)]);
        s.run(3000);
        let refused = s.publish_sized(publisher, "v", 10, true);
        s.must("it is refused", 1000, || s.answer(refused) == Some(ReasonCode::QUOTA_EXCEEDED));
        // The first deletion also goes into a queue, and the second has nothing to delete.
        for topic in ["t", "v"] {
            s.must_accept(&[s.delete(publisher, topic)]);
        }
        s.must("it is deleted", 2000, || s.metric(B, "rookery_retained_messages") == 1);
        disk.set_capacity(None);
        s.run(3000);
        s.must_accept(&[s.publish_sized(publisher, "v", 10, true)]);
        s.end();
    });
}
