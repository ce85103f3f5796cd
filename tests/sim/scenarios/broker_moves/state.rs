//! What a move must take along, and what it must not leave behind.

use rookery_proto::admin::DeleteBrokerRequest;
use rookery_proto::admin::brokers_client::BrokersClient;

use super::super::scene::CLIENTS;
use super::*;
use crate::operator::{BROKER, NAMESPACE};

/// Moves to `target` and back, each time with open deliveries and handshakes, a delayed will and a retained message.
fn takes_everything_along(s: Scene, target: Target) {
    let mut watcher = s.subscribes(s.kept("ned", B), "will/#", AtLeastOnce);
    let mut subscriber = s.subscribes(s.kept("lou", A), "t", ExactlyOnce);
    let mut member = s.subscribes(s.kept("gil", C), "$share/crew/t", ExactlyOnce);
    s.away("kay", A, ExactlyOnce);
    for target in [target, NO_HOME] {
        let retained = s.publish_sized(s.up("bob", C), "r", 0, true);
        s.must_accept(&[retained]);
        let device = s.admitted("dot", A, Terms { will: Some(3), ..Terms::KEEP });
        let will = s.conn(device).will.expect("a will");
        s.conn_mut(subscriber).is_mute = true;
        s.conn_mut(member).is_mute = true;
        // The publisher sees no PUBREC, so it repeats its messages after the move.
        let publisher = s.kept("ann", B);
        s.conn_mut(publisher).is_deaf = true;
        let sent = [(); 3].map(|()| s.publish(publisher, "t", ExactlyOnce));
        s.must("they are delivered", 1000, || s.got(subscriber) == sent && s.got(member) == sent);

        s.moves_to(target);

        assert!(!s.is_up(watcher));
        watcher = s.kept("ned", B);
        s.resumes_to("ann", C, &[]);
        s.must_accept(&sent);
        s.disconnect(s.resumes_to("kay", B, &sent));
        subscriber = s.resumes_to("lou", C, &[]);
        member = s.resumes_to("gil", A, &[]);
        for conn in [subscriber, member] {
            assert!(s.conn(conn).session.borrow().unreleased.is_empty(), "{} gets no PUBREL", s.conn(conn).client);
        }
        let reader = s.subscribed("cid", B, "r");
        s.must("the retained message comes", 1000, || s.got(reader) == [retained]);
        s.run(5000);
        assert!(s.got(watcher).is_empty(), "the device gets no time to return");
        s.must("the will comes", 35_000, || s.got(watcher) == [will]);
    }
    s.end_moves();
}

#[test]
#[ignore = "long: a further scenario"]
fn open_handshakes_wills_and_retained_messages_move_to_a_home_and_back() {
    scene_of(one_region, |s| takes_everything_along(s, HOME));
}

#[test]
fn open_handshakes_wills_and_retained_messages_move_to_one_shard_and_back() {
    scene_of(three_regions, |s| takes_everything_along(s, SURVIVING));
}

#[test]
#[ignore = "long: a further scenario"]
fn after_shards_were_merged_a_repeated_publish_reaches_only_the_queues_that_lack_it() {
    scene_of(three_regions, |s| {
        let ([has_it, lacks_it], [near, far, third]) = s.in_two_shards();
        let connected = s.subscribes(s.kept(has_it, near), "t", ExactlyOnce);
        s.away(lacks_it, near, ExactlyOnce);
        let publisher = s.beside(has_it);
        let first = s.kept(publisher, third);
        s.cut(&[third], &[far], true);
        let messages = [s.publish(first, "t", ExactlyOnce)];
        s.must("one shard has it", 500, || s.got(connected) == messages);
        s.ended(third);
        assert_eq!(s.answer(messages[0]), None);
        s.heal_network();
        s.start(third);
        assert_eq!(s.settle(), Ok(()));
        // Each further move translates the IDs of the queues again.
        [SURVIVING, NO_HOME, SURVIVING].into_iter().for_each(|target| s.moves_to(target));
        s.resumes_to(publisher, far, &[]);
        s.must_accept(&messages);
        s.resumes_to(lacks_it, near, &messages);
        s.resumes_to(has_it, near, &[]);
        s.end_moves();
    });
}

/// The copy takes several batches, and the target's replicas make snapshots between them.
#[test]
#[ignore = "long: a slow scenario"]
fn long_queues_outlive_power_failures_during_their_copy_and_a_replica_that_missed_it_gets_them() {
    scene_of(one_region, |s| {
        let clients = ["kay", "lou", "max"];
        clients.into_iter().for_each(|client| s.away(client, A, AtLeastOnce));
        let publisher = s.up("ann", B);
        let mut sent = Vec::new();
        for _ in 0..10 {
            sent.extend((0..8).map(|_| s.publish_sized(publisher, "t", 5000, false)));
            s.must_accept(&sent);
        }
        s.moves_to(HOME);
        s.ended(B);
        s.starts_move(NO_HOME);
        for phase in [Copying, Switching] {
            s.reaches(phase);
            s.run(10);
            [A, C].into_iter().for_each(|node| s.cut_power(node));
            [A, C].into_iter().for_each(|node| s.start(node));
        }
        assert_eq!(s.move_ends(), Done);
        s.start(B);
        assert_eq!(s.settle(), Ok(()));
        [SHARD, GroupId(2)].into_iter().for_each(|shard| s.lead(shard, B));
        clients.into_iter().for_each(|client| _ = s.resumes_to(client, B, &sent));
        s.end_moves();
    });
}

/// The source's store must not bring back what was deleted while the broker was elsewhere, nor the target's what a
/// cancelled move had copied.
#[test]
#[ignore = "long: a further scenario"]
fn a_node_that_missed_the_moves_brings_back_no_deleted_retained_message() {
    scene_of(one_region, |s| {
        let delete = |topic| {
            let deletion = s.publish_with(s.up("ann", A), topic, AtLeastOnce, |publish| {
                publish.retain = true;
                publish.payload.clear();
            });
            s.must_accept(&[deletion]);
        };
        let publisher = s.up("ann", A);
        let retained = ["r/kept", "r/early", "r/late"].map(|topic| s.publish_sized(publisher, topic, 0, true));
        s.must_accept(&retained);
        s.starts_move(HOME);
        s.reaches(Pausing);
        s.cut_power(B);
        s.starts_cancel();
        assert_eq!(s.move_ends(), Cancelled);
        delete("r/early");
        s.moves_to(HOME);
        delete("r/late");
        s.moves_to(NO_HOME);
        s.start(B);
        for target in [HOME, NO_HOME] {
            assert_eq!(s.settle(), Ok(()));
            for node in [A, B, C] {
                let reader = s.subscribed("cid", node, "r/#");
                s.run(300);
                assert_eq!(s.got(reader), retained[..1], "at node {node}");
            }
            s.moves_to(target);
        }
        s.end_moves();
    });
}

#[test]
#[ignore = "long: a slow scenario"]
fn a_broker_that_is_deleted_in_any_phase_leaves_nothing() {
    scene_of(one_region, |s| {
        for phase in [Copying, Pausing, Switching, Cleaning] {
            let broker = s.broker(A);
            ["kay", "lou", "max", "ned"].into_iter().for_each(|client| s.away(client, A, AtLeastOnce));
            let publisher = s.admitted("ann", B, Terms { will: Some(600), ..Terms::KEEP });
            s.must_accept(&[s.publish_sized(publisher, "t", 0, true)]);
            s.starts_move(HOME);
            s.reaches(phase);
            let request =
                DeleteBrokerRequest { namespace: NAMESPACE.into(), broker: BROKER.into(), ..Default::default() };
            let delete = async |api, request| BrokersClient::new(api).delete(request).await;
            s.done(async move |world| world.call(A, request, delete).await.map(drop));
            assert_eq!(s.await_cleanup(broker), Ok(()), "deleted in {phase:?}; {:?}", s.broken.borrow());
            assert!(!s.is_up(publisher));
            s.done(async |world| world.create_broker(&[], CLIENTS.split(' ').map(str::to_owned).collect()).await);
        }
        assert_eq!(s.settle(), Ok(()));
    });
}
