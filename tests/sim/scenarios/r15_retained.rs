//! R15: retained messages on several nodes, with wrong clocks and slow disks.

use rookery_base::ids::CellId;
use rookery_storage::retained::store::Store;

use super::*;

/// Milliseconds of a wall clock.
const HOUR: i64 = 3_600_000;
/// Two workers of one node.
const FIRST: Terms = Terms { worker: Some(0), ..Terms::CLEAN };
const SECOND: Terms = Terms { worker: Some(1), ..Terms::CLEAN };

impl Scene {
    fn retain(&self, by: Conn, topic: &str) -> Message {
        self.publish_sized(by, topic, 0, true)
    }

    pub fn delete(&self, by: Conn, topic: &str) -> Message {
        self.publish_with(by, topic, AtLeastOnce, |publish| {
            (publish.retain, publish.payload) = (true, Default::default())
        })
    }

    #[track_caller]
    fn acknowledged(&self, message: Message, within: u64) -> Message {
        self.must("acknowledged", within, || self.accepted(&[message]));
        message
    }

    #[track_caller]
    fn retained(&self, by: Conn, topic: &str) -> Message {
        self.acknowledged(self.retain(by, topic), 4000)
    }

    #[track_caller]
    fn deleted(&self, by: Conn, topic: &str) {
        self.acknowledged(self.delete(by, topic), 4000);
    }

    fn store(&self, node: Node) -> Option<Store> {
        self.machine(node).look(|parts| Some(parts.stores.as_ref()?.retained.clone()))
    }

    fn has_all(&self, node: Node) -> bool {
        self.is_ready(node) && self.store(node).is_some_and(|store| store.complete())
    }

    /// What a node's store has on a topic.
    fn retained_at(&self, node: Node, topic: &str) -> Option<Message> {
        let store = self.store(node)?;
        let record =
            store.record(self.broker(node), topic).ok()?.filter(|record| !record.gone(store.cluster_time()))?;
        record.message?.last_chunk().copied().map(Message::from_be_bytes)
    }

    /// The retained messages of a topic that a new subscriber at `node` gets.
    #[track_caller]
    fn read(&self, client: &str, node: Node, topic: &str) -> Vec<Message> {
        let conn = self.up(client, node);
        self.subscribe(conn, topic, AtLeastOnce);
        self.must("it may answer", 9000, || self.suback(conn, topic).is_some() && self.has_all(node));
        self.run(100);
        self.got(conn)
    }

    #[track_caller]
    fn comes_back(&self, node: Node) {
        self.start(node);
        self.must("it serves", 4000, || self.is_ready(node));
    }

    fn set_clocks(&self, ahead: [i64; 3]) {
        [A, B, C].into_iter().zip(ahead).for_each(|(node, ahead)| self.machine(node).clock.set_ahead(ahead));
    }
}

/// Messages are acknowledged while a node starts. The first message that is published at that node must replace them,
/// although the node's clock is behind.
#[test]
fn r15_a_node_that_comes_back_writes_after_what_was_acknowledged() {
    scene(|s| {
        s.set_clocks([230, -240, 0]);
        let publisher = s.up("ann", A);
        s.ended(B);
        s.start(B);
        s.net.lock().hold_publishes(A, B);
        let mut newest = s.retain(publisher, "t");
        s.must("it serves", 4000, || {
            if s.accepted(&[newest]) && !s.is_ready(B) {
                newest = s.retain(publisher, "t");
            }
            s.is_ready(B)
        });
        s.heal_network();
        s.acknowledged(newest, 4000);
        let last = s.retained(s.up("bob", B), "t");
        s.run(5000);
        assert_eq!(s.read("cid", C, "t"), [last]);
        s.end();
    });
}

/// All machines lose power, and the publisher's node never returns. The acknowledged message is still there.
#[test]
#[ignore = "cluster: a further scenario"]
fn r15_a_power_loss_of_all_loses_nothing() {
    scene(|s| {
        // Other nodes would write later than they answer, if they did not wait for their disks.
        [B, C].into_iter().for_each(|node| s.machine(node).sync_time.set([ms(1), ms(1), ms(200)]));
        s.run(100);
        let last = s.retained(s.up("ann", A), "t");
        [A, B, C].into_iter().for_each(|node| s.cut_power(node));
        s.run(100);
        [B, C].into_iter().for_each(|node| s.start(node));
        s.must("they serve", 15_000, || s.is_ready(B) && s.is_ready(C));
        assert_eq!(s.read("bob", B, "t"), [last]);
        assert_eq!(s.read("cid", C, "t"), [last]);
        s.end();
    });
}

/// A message is deleted while a node is down. The node must not bring it back.
#[test]
#[ignore = "cluster: a further scenario"]
fn r15_a_deletion_reaches_who_was_away() {
    scene(|s| {
        let publisher = s.up("ann", A);
        s.retained(publisher, "t");
        s.ended(B);
        s.deleted(publisher, "t");
        s.comes_back(B);
        assert_eq!((s.read("bob", B, "t"), s.read("cid", C, "t")), (vec![], vec![]));
        s.end();
    });
}

/// A starting node first compares its store with the peer that deleted a message. The tombstone is not sent, because
/// the node lacks the message. Then a peer that does not know of the deletion sends the message: the node must not keep
/// it.
#[test]
#[ignore = "cluster: a further scenario"]
fn r15_what_one_peer_has_deleted_is_not_copied_from_another() {
    scene(|s| {
        let publisher = s.up("ann", A);
        s.ended(B);
        s.retained(publisher, "t");
        s.net.lock().hold_publishes(A, C);
        s.net.lock().link(C, B).distance = ms(20);
        let deletion = s.delete(publisher, "t");
        s.comes_back(B);
        assert!(s.retained_at(C, "t").is_some(), "it does not know of the deletion");
        s.run(1000);
        s.heal_network();
        s.acknowledged(deletion, 4000);
        assert_eq!(s.read("bob", B, "t"), NOTHING);
        s.end();
    });
}

/// Clocks are set while the nodes run, back and forward, by minutes, hours and a year. No publisher has to wait, and
/// the last message wins on every node.
#[test]
#[ignore = "cluster: a further scenario"]
fn r15_clocks_that_are_set_refuse_nobody() {
    scene(|s| {
        let publishers = [s.up("ann", A), s.up("bob", B), s.up("cid", C)];
        for ahead in [[0, 0, 0], [-2 * HOUR; 3], [-2 * HOUR, 0, HOUR], [HOUR, 9000 * HOUR, 0], [-60_000, 0, 0]] {
            s.set_clocks(ahead);
            for publisher in publishers {
                let message = s.acknowledged(s.retain(publisher, "t"), 300);
                assert_eq!([A, B, C].map(|node| s.retained_at(node, "t")), [Some(message); 3]);
            }
        }
        s.end();
    });
}

/// A message expires at the same time on all nodes, and not too early, although the publisher's node has a clock that
/// is an hour behind and another clock jumps.
#[test]
#[ignore = "cluster: a further scenario"]
fn r15_a_message_expires_when_its_time_has_passed_whatever_clocks_show() {
    scene(|s| {
        let publisher = s.up("ann", A);
        s.set_clocks([-HOUR, 0, 0]);
        let message = s.publish_with(publisher, "t", AtLeastOnce, |publish| {
            (publish.retain, publish.properties.message_expiry) = (true, Some(3));
        });
        s.acknowledged(message, 300);
        s.set_clocks([-HOUR, 9000 * HOUR, 0]);
        s.run(2500);
        assert_eq!([A, B, C].map(|node| s.retained_at(node, "t")), [Some(message); 3]);
        s.run(1000);
        assert_eq!([A, B, C].map(|node| s.retained_at(node, "t")), [None; 3]);
        s.end();
    });
}

/// Two of three clocks are corrected by two days, and the third is a year ahead when all nodes restart. Dates follow the
/// majority, and a message with a day to live stays.
#[test]
#[ignore = "cluster: a further scenario"]
fn r15_corrected_and_wrong_clocks_expire_nothing_early() {
    scene(|s| {
        let message = s.publish_with(s.up("ann", A), "t", AtLeastOnce, |publish| {
            (publish.retain, publish.properties.message_expiry) = (true, Some(86_400));
        });
        s.acknowledged(message, 300);
        let follows = |node| s.store(node).is_some_and(|store| (store.lag().0 - 48 * HOUR).abs() < 5000);
        s.set_clocks([48 * HOUR, 48 * HOUR, 0]);
        s.must("dates follow the majority", 4000, || [A, B, C].into_iter().all(follows));
        s.run(2000);
        let warnings = s.cluster_status(A).warnings;
        assert_eq!(warnings.iter().filter(|it| it.contains("seconds behind the cluster's")).count(), 1, "{warnings:?}");
        [A, B, C].into_iter().for_each(|node| s.cut_power(node));
        s.set_clocks([48 * HOUR, 48 * HOUR, 9000 * HOUR]);
        s.run(100);
        [A, B, C].into_iter().for_each(|node| s.start(node));
        s.must("they have everything", 20_000, || [A, B, C].into_iter().all(|node| s.has_all(node) && follows(node)));
        assert_eq!([A, B, C].map(|node| s.retained_at(node, "t")), [Some(message); 3]);
        s.end();
    });
}

/// Of four nodes, one is replaced and a second one fails. Retained wills and messages are still stored. The replaced node
/// gets them when it returns, and then counts again.
#[test]
#[ignore = "cluster: a further scenario"]
fn r15_a_replaced_node_does_not_count_until_it_has_caught_up() {
    scene_of(
        |shape| (shape.nodes, shape.workers) = (4, 1),
        |s| {
            s.replicates(3);
            let bears_one = || s.cluster_status(1).bears.starts_with("one node");
            let counted = || Some(s.machine(1).administration()?.metadata.view().counted_nodes(CellId::CLUSTER).len());
            s.ended(4);
            assert!(!bears_one());
            s.must("it does not count", 20_000, || counted() == Some(3));
            assert!(bears_one());
            s.ended(3);
            let with_will = Terms { will: Some(0), ..Terms::CLEAN };
            // The second connection waits for the will of the first.
            let watcher = s.watcher(2);
            let first = s.admitted("kay", 1, with_will);
            s.admitted("kay", 2, with_will);
            s.must("the will comes", 2000, || s.got(watcher) == s.wills(&[first]));
            let message = s.retained(s.up("ann", 1), "t");
            s.comes_back(4);
            assert_eq!(s.read("bob", 4, "t"), [message]);
            s.must("it counts again", 4000, || counted() == Some(4));
            s.end();
        },
    );
}

/// All machines were off for weeks, and start with clocks that are right, behind, and a year ahead.
#[test]
#[ignore = "cluster: a further scenario"]
fn r15_machines_that_were_off_for_weeks_have_what_they_had() {
    scene(|s| {
        let message = s.retained(s.up("ann", A), "t");
        s.run(1000);
        [A, B, C].into_iter().for_each(|node| s.cut_power(node));
        s.set_clocks([500 * HOUR, 0, 9000 * HOUR]);
        s.run(100);
        [A, B, C].into_iter().for_each(|node| s.start(node));
        s.must("they have everything", 20_000, || [A, B, C].into_iter().all(|node| s.has_all(node)));
        assert_eq!(s.read("bob", B, "t"), [message]);
        let last = s.retained(s.up("dot", B), "t");
        assert_eq!(s.read("cid", C, "t"), [last]);
        s.end();
    });
}

/// One node was down while a message was written and deleted, so it knows neither. Another was down only during the
/// deletion, and returns with the message. The first must not copy it from the second.
#[test]
#[ignore = "cluster: a further scenario"]
fn r15_a_deletion_is_not_undone_by_who_returns_last() {
    scene_of(
        |shape| (shape.nodes, shape.workers) = (5, 1),
        |s| {
            let publisher = s.up("ann", 1);
            s.ended(2);
            s.retained(publisher, "t");
            s.ended(3);
            s.deleted(publisher, "t");
            s.start(2);
            s.must("it has everything", 9000, || s.has_all(2));
            // The nodes that know of the deletion answer late.
            [1, 4, 5].into_iter().for_each(|node| s.net.lock().link(node, 3).distance = ms(100));
            s.start(3);
            s.must("it serves", 9000, || s.all_serve());
            s.run(1000);
            assert_eq!((s.read("bob", 2, "t"), s.read("cid", 3, "t")), (vec![], vec![]));
            s.end();
        },
    );
}

/// A node starts with a clock that is two hours behind. Its first message must replace the one that was acknowledged in
/// the meantime.
#[test]
#[ignore = "cluster: a further scenario"]
fn r15_a_node_whose_clock_is_behind_follows_the_others() {
    scene(|s| {
        let publisher = s.up("ann", A);
        s.ended(B);
        s.retained(publisher, "t");
        s.set_clocks([0, -2 * HOUR, 0]);
        s.comes_back(B);
        let message = s.retained(s.up("bob", B), "t");
        assert_eq!(s.read("cid", C, "t"), [message]);
        s.end();
    });
}

/// A disk hangs. Publishers wait no longer for it than for a dead node, and later not at all. The node serves again once
/// its disk works.
#[test]
#[ignore = "cluster: a further scenario"]
fn r15_a_disk_that_hangs_is_not_waited_for() {
    scene(|s| {
        let publisher = s.up("ann", A);
        s.hang(Writer::Retained, &[B]);
        let message = s.acknowledged(s.retain(publisher, "t"), 7900);
        assert!(!s.is_ready(B) && s.is_ready(C));
        let other = s.acknowledged(s.retain(publisher, "u"), 300);
        s.hang(Writer::Retained, &[]);
        s.must("it serves again", 20_000, || s.all_serve());
        assert_eq!((s.read("bob", B, "t"), s.read("cid", B, "u")), (vec![message], vec![other]));
        s.end();
    });
}

/// All disks hang at the same time, as those of virtual machines may. All nodes go on serving, because no node could
/// take over.
#[test]
#[ignore = "cluster: a further scenario"]
fn r15_if_all_disks_hang_all_nodes_serve_on() {
    scene(|s| {
        let publisher = s.up("ann", A);
        s.hang(Writer::Retained, &[A, B, C]);
        let message = s.retain(publisher, "t");
        s.run(7500);
        assert_eq!(s.answer(message), None);
        s.hang(Writer::Retained, &[]);
        s.acknowledged(message, 400);
        assert!(s.all_serve() && s.is_up(publisher));
        s.end();
    });
}

/// A node was down for more than a week, and the others have forgotten the tombstone of a deleted message. The node
/// must copy all messages again.
#[test]
#[ignore = "cluster: a further scenario"]
fn r15_a_node_away_for_long_copies_afresh() {
    scene(|s| {
        let publisher = s.up("ann", A);
        s.retained(publisher, "t");
        let (other, broker) = (s.retained(publisher, "u"), s.broker(A));
        s.ended(B);
        s.deleted(publisher, "t");
        [A, C].into_iter().for_each(|node| s.kill(node));
        // The clock of the node that is away knows nothing of the week.
        s.set_clocks([8 * 24 * HOUR, 0, 8 * 24 * HOUR]);
        [A, C].into_iter().for_each(|node| s.start(node));
        let has_forgotten = |node| s.store(node).is_some_and(|store| store.record(broker, "t").unwrap().is_none());
        s.must("nobody remembers", 90_000, || has_forgotten(A) && has_forgotten(C));
        s.comes_back(B);
        assert_eq!((s.read("bob", B, "t"), s.read("cid", B, "u")), (vec![], vec![other]));
        assert_eq!(s.retained_at(A, "t"), None);
        s.end();
    });
}

/// A worker has collected publishes for its store, but cannot write them because another worker is stalled. A node that
/// starts and copies in the meantime must get them, too.
#[test]
#[ignore = "cluster: a further scenario"]
fn r15_what_waits_for_the_store_is_not_missed_by_who_copies() {
    scene(|s| {
        s.ended(B);
        let publisher = s.admitted("ann", A, FIRST);
        let subscriber = s.subscribes(s.admitted("bob", A, SECOND), "t/#", AtLeastOnce);
        s.stall_one(A, 1, 2000);
        let topics: Vec<String> = (0..40).map(|number| format!("t/{number}")).collect();
        let messages: Vec<_> = topics.iter().map(|topic| s.publish_sized(publisher, topic, 200_000, true)).collect();
        s.run(200);
        s.start(B);
        s.must("all answered", 6000, || s.accepted(&messages) && s.got(subscriber) == messages);
        s.must("it has everything", 3000, || s.has_all(B));
        let (store, broker) = (s.store(B).expect("it runs"), s.broker(B));
        assert!(topics.iter().all(|topic| store.record(broker, topic).unwrap().is_some()));
        s.end();
    });
}

/// A client subscribes while another client publishes a retained message. The subscriber must get the last message: as
/// a publish, as a retained message, or as both.
fn subscribe_meanwhile(s: Scene, at: Node) {
    let (publisher, subscriber) = (s.admitted("ann", A, FIRST), s.admitted("bob", at, SECOND));
    for round in 0..40 {
        let topic = format!("t/{round}");
        s.retained(publisher, &topic);
        let last = s.retain(publisher, &topic);
        s.run_micros(round * 50);
        s.subscribe(subscriber, &topic, AtLeastOnce);
        s.must("it hears what stays", 1000, || s.got(subscriber).contains(&last) && s.accepted(&[last]));
        s.run(10);
        assert_eq!(s.got(subscriber).last(), Some(&last));
    }
    s.end();
}

#[test]
#[ignore = "cluster: a further scenario"]
fn r15_who_subscribes_meanwhile_at_another_worker_hears_what_stays() {
    scene_of(|shape| shape.nodes = 1, |s| subscribe_meanwhile(s, A));
}

#[test]
#[ignore = "cluster: a further scenario"]
fn r15_who_subscribes_meanwhile_at_another_node_hears_what_stays() {
    scene(|s| subscribe_meanwhile(s, B));
}
