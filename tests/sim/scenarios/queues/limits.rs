//! Full queues, and messages that expire.

use super::*;

fn limited(limits: &'static [(&str, &str)], play: impl FnOnce(Scene)) {
    scene::scene_with(limits, |_| {}, play);
}

impl Scene {
    /// Publishes so many messages, with time for all nodes to learn what each has done.
    pub(super) fn one_by_one(&self, publisher: Conn, count: usize) -> Vec<Message> {
        let one = |_| {
            let message = self.publish(publisher, "t", AtLeastOnce);
            self.must("it is answered", 1000, || self.answer(message).is_some());
            self.run(1500);
            message
        };
        (0..count).map(one).collect()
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
