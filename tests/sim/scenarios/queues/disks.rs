//! Disks that are nearly full.

use std::path::Path;

use rookery_base::disk::Disk;
use rookery_proto::admin::access_client::AccessClient;
use rookery_proto::admin::{Topics, UpdateAccessRequest};

use super::*;
use crate::operator::{BROKER, NAMESPACE};

impl Scene {
    /// Lets anonymous clients publish and subscribe, and connects one.
    fn anonymous(&self, client: &str, node: Node, terms: Terms) -> Conn {
        let all = vec!["#".to_owned()];
        let request = UpdateAccessRequest {
            namespace: NAMESPACE.to_owned(),
            broker: BROKER.to_owned(),
            anonymous_topics: Some(Topics { publish: all.clone(), subscribe: all, ..Topics::default() }),
            ..UpdateAccessRequest::default()
        };
        let update = async |api, request| AccessClient::new(api).update(request).await;
        self.done(async move |world| world.call(node, request, update).await.map(drop));
        self.admitted(client, node, Terms { is_anonymous: true, ..terms })
    }

    /// Shrinks the node's disk until only `bytes` are free above the low watermark. On a small disk, the watermark is
    /// three eighths of the disk's size.
    fn leave_spare(&self, node: Node, bytes: u64) {
        let disk = self.machine(node).disk.clone();
        disk.set_capacity(Some(u64::MAX));
        let (free, size) = disk.space(Path::new("/")).expect("its space");
        disk.set_capacity(Some((size - free + bytes) / 5 * 8));
    }

    /// Publishes 100 kB, and gives the nodes time to measure their disks.
    fn takes_large(&self, publisher: Conn, topic: &str, retain: bool) -> bool {
        let message = self.publish_sized(publisher, topic, 100_000, retain);
        self.must("it is answered", 1000, || self.answer(message).is_some());
        self.run(200);
        self.accepted(&[message])
    }

    #[track_caller]
    fn must_name_anonymous_clients(&self, node: Node) {
        let expected = format!("anonymous clients of broker {BROKER} in {NAMESPACE} have reached their disk limit");
        self.must("the status names them", 10_000, || {
            self.cluster_status(node).warnings.iter().any(|warning| warning.starts_with(&expected))
        });
        let labels = format!("bottleneck=\"anonymous_storage\",namespace=\"{NAMESPACE}\",broker=\"{BROKER}\"");
        assert_eq!(self.metric(node, &format!("rookery_overloaded{{{labels}")), 1);
    }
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
    anonymous_clients_retain_until_refused(A);
}

#[test]
fn anonymous_retained_messages_are_refused_before_the_small_disk_of_a_peer_refuses_their_broker() {
    anonymous_clients_retain_until_refused(B);
}

/// The clients are at A, and the node `small` has a small disk.
fn anonymous_clients_retain_until_refused(small: Node) {
    scene(move |s| {
        let (guest, device) = (s.anonymous("bob", A, Terms::CLEAN), s.up("ann", A));
        let is_retained = |conn, topic: &str| s.takes_large(conn, topic, true);
        s.leave_spare(small, 3_000_000);
        let retained = (10..99).take_while(|n| is_retained(guest, &format!("guest/{n}"))).count();
        s.run(2000);
        assert!(is_retained(device, "device"), "after {retained} anonymous messages");
        assert!((6..11).contains(&retained), "{retained} messages are not a quarter of the room");
        assert!(is_retained(guest, "guest/10"), "it replaces a message");
        s.must_name_anonymous_clients(small);
        s.machine(small).disk.set_capacity(None);
        s.run(2000);
        assert!(is_retained(guest, "guest/99"), "the node has noticed the new room");
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn a_small_disk_is_compacted_before_replaced_retained_messages_get_their_broker_refused() {
    scene(|s| {
        let device = s.up("ann", A);
        assert!((0..40).all(|n| s.takes_large(device, &format!("device/{n}"), true)));
        // The usual compaction would come after 4 MB, and then take as much again.
        s.leave_spare(A, 5_500_000);
        for round in 0..80 {
            assert!(s.takes_large(device, "device/0", true), "replacement {round}");
            let (free, size) = s.machine(A).disk.space(Path::new("/")).expect("its space");
            assert!(free > size / 8 * 3 + 2_500_000, "only {free} of {size} bytes are free");
        }
        s.machine(A).disk.set_capacity(None);
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn anonymous_replacements_are_refused_first_on_a_disk_without_room_for_a_compaction() {
    anonymous_clients_replace_until_refused(A);
}

#[test]
#[ignore = "cluster: a further scenario"]
fn anonymous_replacements_are_refused_first_if_a_peer_has_no_room_for_a_compaction() {
    anonymous_clients_replace_until_refused(B);
}

fn anonymous_clients_replace_until_refused(small: Node) {
    scene(move |s| {
        let (guest, device) = (s.anonymous("bob", A, Terms::CLEAN), s.up("ann", A));
        assert!((0..40).all(|n| s.takes_large(device, &format!("device/{n}"), true)));
        s.leave_spare(small, 3_500_000);
        let replaced = (0..80).take_while(|_| s.takes_large(guest, "guest", true)).count();
        assert!((20..30).contains(&replaced), "{replaced} replacements");
        s.must_name_anonymous_clients(small);
        assert!(s.takes_large(device, "device/0", true));
        s.machine(small).disk.set_capacity(None);
        s.run(2000);
        assert!(s.takes_large(guest, "guest", true), "the node has noticed the new room");
        s.end();
    });
}

#[test]
fn anonymous_queues_are_full_before_a_small_disk_refuses_their_broker() {
    anonymous_queue_grows_until_full(A);
}

#[test]
fn anonymous_queues_are_full_before_the_small_disk_of_a_peer_refuses_their_broker() {
    anonymous_queue_grows_until_full(B);
}

fn anonymous_queue_grows_until_full(small: Node) {
    // With a limit of its own, the broker's queues do not follow the size of the disk.
    scene::scene_with(
        &[("queued_bytes", "1000000000")],
        |_| {},
        move |s| {
            s.disconnect(s.subscribes(s.anonymous("bob", A, Terms::KEEP), "large", AtLeastOnce));
            s.away("kay", A, AtLeastOnce);
            let publisher = s.up("ann", A);
            s.leave_spare(small, 6_000_000);
            for round in 0..70 {
                assert!(s.takes_large(publisher, "large", false), "message {round}");
            }
            s.must_name_anonymous_clients(small);
            let later = s.one_by_one(publisher, 1);
            s.resumes_to("kay", B, &later);
            s.machine(small).disk.set_capacity(None);
            let is_named = || s.cluster_status(A).warnings.iter().any(|warning| warning.contains("anonymous"));
            s.must("the node notices the new room", 10_000, || !is_named());
            s.end_without(&[Promise::P5]);
        },
    );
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
