//! Named queues, their workers and their replays.

use rookery_base::ids::NamedQueueId;
use rookery_metadata::{CommandBody, Name, QueueChange};
use rookery_proto::admin::queues_client::QueuesClient;
use rookery_proto::admin::{CreateQueueRequest, Queue, QueueRequest};

use super::*;
use crate::operator::{BROKER, NAMESPACE};

const WORK: &str = "$queue/jobs";
const REPLAY: &str = "$replay/jobs/first";

impl Scene {
    /// Creates the queue `jobs` for the topic `t`.
    fn create_queue(&self, settings: CreateQueueRequest) {
        let (namespace, broker, name, filter) = (NAMESPACE.into(), BROKER.into(), "jobs".into(), "t".into());
        let request = CreateQueueRequest { namespace, broker, name, filter, ..settings };
        let created = self.run_task(async |world| {
            world.call(A, request, async |api, it| QueuesClient::new(api).create(it).await).await
        });
        assert_eq!(created.expect("the node answers").expect("it creates the queue").state, "ready");
    }

    fn queue(&self) -> Queue {
        let request =
            QueueRequest { namespace: NAMESPACE.into(), broker: BROKER.into(), name: "jobs".into(), ..<_>::default() };
        let described = self.run_task(async |world| {
            world.call(B, request, async |api, it| QueuesClient::new(api).describe(it).await).await
        });
        described.expect("the node answers").expect("it has the queue")
    }

    /// Changes the metadata, as a node does that dies before it tells the shards.
    fn commit_only(&self, change: QueueChange) {
        let metadata = self.machine(A).administration().expect("it runs").metadata;
        drop(self.machine(A).spawn(self.now(), async move { metadata.propose(CommandBody::Queue(change)).await }));
        self.run(12_000);
    }

    #[track_caller]
    fn must_get(&self, conn: Conn, messages: &[Message]) {
        self.must("they come", 9000, || self.got(conn).len() >= messages.len());
        self.run(300);
        assert_eq!(self.got(conn), messages);
    }
}

#[test]
fn a_queue_fills_without_subscribers_and_outlives_a_power_failure_of_all_nodes() {
    scene(|s| {
        s.create_queue(CreateQueueRequest { keep_s: 3600, ..<_>::default() });
        let publisher = s.up("ann", B);
        let mut messages = vec![s.publish(publisher, "t", QoS::AtMostOnce)];
        messages.extend((0..100).map(|_| s.publish_sized(publisher, "t", 400, false)));
        s.must_accept(&messages[1..]);
        [A, B, C].into_iter().for_each(|node| s.cut_power(node));
        s.run(100);
        [B, C].into_iter().for_each(|node| s.start(node));
        s.must("they serve", 15_000, || s.is_ready(B) && s.is_ready(C));
        s.ended(A);
        s.run(2000);
        let queue = s.queue();
        assert!((queue.messages, queue.lag) == (101, 101) && queue.oldest_age_ms >= 2000, "{queue:?}");

        s.must_get(s.subscribed("kay", B, REPLAY), &messages);
        s.must_get(s.subscribed("lou", C, WORK), &messages);
        s.must_get(s.subscribed("max", C, "$replay/jobs/99"), &messages[99..]);
        let queue = s.queue();
        assert_eq!((queue.messages, queue.kept_messages, queue.workers, queue.replays), (0, 101, 1, 2));
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn a_worker_that_comes_before_its_queue_is_refused_and_a_replay_beyond_the_end_begins_there() {
    scene(|s| {
        let (early, publisher) = (s.kept("kay", A), s.up("ann", B));
        s.subscribe(early, WORK, AtLeastOnce);
        s.must("it is refused", 1000, || s.suback(early, WORK) == Some(ReasonCode::TOPIC_FILTER_INVALID));
        s.create_queue(CreateQueueRequest { keep_s: 3600, ..<_>::default() });
        let replay = s.subscribed("lou", C, "$replay/jobs/1000");
        s.run(100);
        let messages = s.many(publisher, 3);
        s.must_get(replay, &messages);
        s.must_get(s.subscribed("max", A, WORK), &messages);
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn deleting_a_queue_disconnects_a_worker_and_leaves_its_session() {
    scene(|s| {
        s.create_queue(<_>::default());
        let worker = s.subscribes(s.subscribes(s.kept("kay", A), WORK, AtLeastOnce), "u", AtLeastOnce);
        s.commit_only(QueueChange::Delete { broker: s.broker(A), name: Name::parse("jobs").unwrap() });
        assert!(!s.is_up(worker));
        let own = [s.publish(s.up("ann", B), "u", AtLeastOnce)];
        s.must_accept(&own);
        s.resumes_to("kay", B, &own);
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn what_a_worker_has_not_acknowledged_goes_to_another_one() {
    scene(|s| {
        s.create_queue(<_>::default());
        let (first, publisher) = (s.subscribes(s.up("kay", A), WORK, ExactlyOnce), s.up("ann", B));
        assert_eq!(s.suback(first, WORK), Some(ReasonCode::granted(AtLeastOnce)), "it has no session");
        s.conn_mut(first).is_mute = true;
        let messages = s.many(publisher, 5);
        s.must_get(first, &messages);
        assert_eq!((s.queue().messages, s.queue().lag), (5, 0));
        let second = s.subscribed("lou", B, WORK);
        s.must_get(second, &[]);
        s.ended(A);
        s.must_get(second, &messages);
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn a_worker_with_a_session_gets_qos_2_once_through_the_death_of_the_leader() {
    scene(|s| {
        s.create_queue(<_>::default());
        let (first, publisher) = (s.subscribes(s.kept("kay", C), WORK, ExactlyOnce), s.kept("ann", B));
        let mut messages = Vec::from_iter((0..5).map(|_| s.publish(publisher, "t", ExactlyOnce)));
        s.must("they come", 1000, || s.got(first) == messages);
        s.ended(C);
        messages = Vec::from_iter((0..5).map(|_| s.publish(publisher, "t", ExactlyOnce)));
        s.must_accept(&messages);
        s.resumes_to("kay", A, &messages);
        s.end();
    });
}

#[test]
fn a_planned_change_of_the_leader_hands_out_no_job_twice() {
    scene(|s| {
        s.create_queue(<_>::default());
        let workers = [s.subscribed("kay", A, WORK), s.subscribed("lou", B, WORK), s.subscribed("max", C, WORK)];
        s.conn_mut(workers[0]).is_mute = true;
        let (publisher, mut messages) = (s.up("ann", B), Vec::new());
        let got = || workers.map(|worker| s.got(worker)).concat();
        for leader in [A, B, C, A] {
            messages.extend(s.many(publisher, 30));
            // Some jobs are unacknowledged now, and the shard has yet to commit the end of others.
            s.must("they come", 3000, || got().len() >= messages.len());
            s.lead(SHARD, leader);
        }
        s.run(3000);
        let mut all = got();
        all.sort_unstable();
        assert_eq!(all, messages);
        assert_eq!((s.queue().messages, s.queue().lag), (s.got(workers[0]).len() as u64, 0));
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn a_replay_gets_each_message_once_from_changing_leaders() {
    scene(|s| {
        s.create_queue(CreateQueueRequest { keep_s: 3600, ..<_>::default() });
        let reader = s.subscribes(s.admitted("kay", A, Terms { window: 2, ..Terms::CLEAN }), REPLAY, AtLeastOnce);
        let (publisher, mut messages) = (s.up("ann", B), Vec::new());
        for leader in [A, B, C] {
            messages.extend(s.many(publisher, 30));
            s.must("some come", 3000, || s.got(reader).len() + 25 >= messages.len());
            s.lead(SHARD, leader);
        }
        s.must_get(reader, &messages);
        assert_eq!(s.queue().messages, 90, "they still wait for a worker");
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn a_log_keeps_messages_for_its_own_time() {
    let limits = &[("queue_age_s", "2")];
    scene::scene_with(
        limits,
        |_| {},
        |s| {
            s.create_queue(CreateQueueRequest { keep_s: 6, ..<_>::default() });
            let messages = s.many(s.up("ann", B), 3);
            s.run(4000);
            assert_eq!((s.queue().messages, s.queue().kept_messages), (0, 3));
            s.must_get(s.subscribed("kay", A, REPLAY), &messages);
            s.run(4000);
            let queue = s.queue();
            assert_eq!((queue.kept_messages, queue.first_positions, queue.next_positions), (0, vec![3], vec![3]));
            assert_eq!(
                s.metric(C, "rookery_publishes_dropped_total{reason=\"expired\""),
                3,
                "the log's are not counted"
            );
            s.end();
        },
    );
}

#[test]
#[ignore = "cluster: a further scenario"]
fn a_full_queue_refuses_publishes_until_a_worker_has_made_room() {
    let limits = &[("queue_full", "refuse")];
    scene::scene_with(
        limits,
        |_| {},
        |s| {
            s.create_queue(CreateQueueRequest { partition_bytes: Some(1024), ..<_>::default() });
            let publisher = s.up("ann", B);
            let mut messages = vec![s.publish_sized(publisher, "t", 1024, false)];
            s.run(500);
            let [_, refused] = [QoS::AtMostOnce, AtLeastOnce].map(|qos| s.publish(publisher, "t", qos));
            s.run(500);
            assert_eq!((s.answer(refused), s.is_up(publisher)), (Some(ReasonCode::QUOTA_EXCEEDED), true));
            let worker = s.subscribed("kay", A, WORK);
            s.must_get(worker, &messages);
            messages.extend(s.many(publisher, 1));
            s.must_get(worker, &messages);
            s.end();
        },
    );
}

#[test]
#[ignore = "cluster: a further scenario"]
fn shards_follow_the_metadata_if_the_node_that_changed_it_does_not_tell_them() {
    scene(|s| {
        let (broker, name, publisher) = (s.broker(A), Name::parse("jobs").unwrap(), s.up("ann", B));
        let (id, filter, partition_bytes) = (NamedQueueId(1), "t".into(), 1 << 20);
        s.commit_only(QueueChange::Create {
            id,
            broker,
            name: name.clone(),
            filter,
            keep_s: 0,
            partitions: 2,
            partition_bytes,
            options: Default::default(),
        });
        for change in [QueueChange::Purge { broker, name: name.clone() }, QueueChange::Delete { broker, name }] {
            s.must_accept(&s.many(publisher, 2));
            assert_eq!(s.metric(C, "rookery_queued_messages"), 2);
            s.commit_only(change);
            assert_eq!(s.metric(C, "rookery_queued_messages"), 0);
        }
        let unwanted = s.many(publisher, 1);
        s.must_accept(&unwanted);
        assert_eq!(s.answer(unwanted[0]), Some(ReasonCode::NO_MATCHING_SUBSCRIBERS));
        s.end();
    });
}
