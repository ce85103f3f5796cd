//! One tenant by itself.

use rookery_base::topics::{TopicRules, Variables, has_fingerprint};

use super::*;

const A: ConnKey = ConnKey { index: 1, generation: 1 };
const B: ConnKey = ConnKey { index: 2, generation: 1 };

fn options(qos: QoS) -> (Options, Need) {
    with_id(qos, None)
}

fn with_id(qos: QoS, id: Option<u32>) -> (Options, Need) {
    (Options { qos, no_local: false, retain_as_published: false, id }, Need::Copy)
}

fn tenant() -> Tenant {
    Tenant::new(BrokerId(1), 7, Counts::default())
}

#[test]
fn overlapping_subscriptions_deliver_once_at_the_highest_qos() {
    let mut t = tenant();
    t.subscribe(A, &"a/+".into(), with_id(QoS::AtMostOnce, Some(3)), 1);
    t.subscribe(A, &"a/#".into(), with_id(QoS::AtLeastOnce, Some(4)), 2);
    t.subscribe(B, &"a/b".into(), options(QoS::AtMostOnce), 3);
    t.add_route(7, &"#".into(), Need::Copy);
    t.add_route(7, &"a/b".into(), Need::Acceptance);
    let m = t.matches("a/b");
    assert_eq!((&m.routes[..], m.awaited), (&[7][..], 1));
    assert_eq!(m.receivers.len(), 2);
    assert_eq!((m.receivers[0].conn, m.receivers[0].qos), (A, QoS::AtLeastOnce));
    let mut ids = m.receivers[0].ids.clone();
    ids.sort_unstable();
    assert_eq!(ids, [3, 4]);
}

#[test]
fn others_are_told_of_the_first_and_the_last_only() {
    let mut t = tenant();
    let f: Arc<str> = "x".into();
    assert_eq!(t.subscribe(A, &f, options(QoS::AtMostOnce), 1).0, Interest::New(1));
    assert_eq!(t.subscribe(B, &f, options(QoS::AtMostOnce), 2).0, Interest::Pending(1));
    assert!(!t.barrier_ended(&f, 2, true));
    assert!(t.barrier_ended(&f, 1, true));
    assert!(!t.barrier_ended(&f, 1, true));
    assert_eq!(t.subscribe(B, &f, options(QoS::AtLeastOnce), 3).0, Interest::Known);
    assert_eq!(t.unsubscribe(A, "x"), None);
    assert_eq!(t.unsubscribe(A, "x"), None);
    assert_eq!(t.unsubscribe(B, "x"), Some(Need::Copy));
    assert_eq!(t.subscribe(B, &f, options(QoS::AtMostOnce), 4).0, Interest::New(4));
    assert!(t.barrier_ended(&f, 4, false));
    assert_eq!(t.subscribe(A, &f, options(QoS::AtMostOnce), 5).0, Interest::New(5), "not all know of it");
    assert_eq!(t.subscribe(B, &f, options(QoS::AtMostOnce), 6).0, Interest::Pending(5));
    assert!(t.matches("y").receivers.is_empty());
}

#[test]
fn what_is_remembered_is_bounded() {
    let mut t = tenant();
    for index in 0..100 {
        let conn = ConnKey { index, generation: 1 };
        t.subscribe(conn, &"#".into(), options(QoS::AtMostOnce), 1);
    }
    let long = "x".repeat(60_000);
    for n in 0..1500 {
        assert_eq!(t.matches(&n.to_string()).receivers.len(), 100);
        t.matches(&format!("{long}{}", n % 1000));
        let topics: usize = t.remembered.keys().map(|topic| topic.len()).sum();
        let held: usize = t.remembered.values().map(|found| found.bytes()).sum();
        assert!(topics + held <= REMEMBERED_BYTES);
    }
}

#[test]
fn a_change_voids_what_was_remembered() {
    let mut t = tenant();
    assert!(t.matches("a").receivers.is_empty());
    let before = t.generation();
    t.subscribe(A, &"a".into(), options(QoS::AtMostOnce), 1);
    assert_ne!(before, t.generation());
    assert_eq!(t.matches("a").receivers.len(), 1);
}

#[test]
fn a_full_queue_refuses_no_topic_that_is_hidden_from_its_session() {
    let hiding = |denied: &str| {
        let rules = TopicRules { publish: Vec::new(), subscribe: vec!["#".into()], deny: vec![denied.into()] };
        rules.acl(&Variables::of("c")).read_rights().narrow(&"#".into()).pop_first().unwrap()
    };
    let refused =
        |t: &mut Tenant| ["open", "secret/a", "secret/b"].map(|topic| t.matches(topic).full_queues == [TO_FULL_QUEUES]);
    let mut t = tenant();
    assert!(!has_fingerprint(&hiding("secret/#")), "workers need its text");
    t.add_route(TO_FULL_QUEUES, &hiding("secret/#"), Need::Acceptance);
    assert_eq!(refused(&mut t), [true, false, false]);
    t.add_route(TO_FULL_QUEUES, &hiding("secret/b"), Need::Acceptance);
    assert_eq!(refused(&mut t), [true, true, false], "another session may read more");
    t.remove_route(TO_FULL_QUEUES, &hiding("secret/b"));
    assert_eq!((refused(&mut t), t.is_idle()), ([true, false, false], false));
    t.clear_route(TO_FULL_QUEUES);
    assert_eq!((refused(&mut t), t.is_idle(), t.kept_bytes.filters), ([false; 3], true, 0));
}
