//! The steps of messages that administrators see.

use rookery_shard::worker_api::{TapWanted, TraceWanted, TracedStep};

use super::*;

fn wanted(client: Option<&str>, filter: Option<&str>) -> TraceWanted {
    TraceWanted { trace: 5, broker: B, client: client.map(Into::into), filter: filter.map(Into::into) }
}

fn words(steps: &[TracedStep]) -> Vec<(&str, &str, &str)> {
    steps.iter().map(|step| (&*step.topic, &*step.step, &*step.client)).collect()
}

fn publish(w: &mut World, conn: ConnKey, topic: &str, n: u16) {
    let publish = Publish { topic: topic.into(), qos: QoS::AtLeastOnce, packet_id: Some(id(n)), ..Publish::default() };
    w.packet(conn, Version::V5, &Packet::Publish(Box::new(publish)));
}

#[test]
fn a_trace_shows_the_steps_of_matching_messages_until_nobody_asks() {
    let mut w = World::new();
    let (p, _) = w.connect(Version::V5, "p");
    w.subscribed("s", "t/#", QoS::AtLeastOnce);
    w.peer_wants("t/1");
    let trace = |w: &mut World, wanted: &TraceWanted| w.core.trace(w.now, wanted).steps;
    let by_topic = wanted(None, Some("t/+"));
    assert_eq!(trace(&mut w, &by_topic), []);
    publish(&mut w, p, "t/1", 1);
    publish(&mut w, p, "other", 2);
    let steps = trace(&mut w, &by_topic);
    assert_eq!(words(&steps), [("t/1", "sent", "s"), ("t/1", "published", "p")]);
    assert_eq!(steps[0].message, steps[1].message);
    assert!(steps[1].detail.contains("node 2"), "{}", steps[1].detail);
    assert_eq!(trace(&mut w, &by_topic), [], "each step comes once");

    let by_client = TraceWanted { trace: 6, ..wanted(Some("s"), None) };
    trace(&mut w, &by_client);
    publish(&mut w, p, "t/1", 3);
    assert_eq!(words(&trace(&mut w, &by_client)), [("t/1", "sent", "s")]);

    w.now = w.now + Duration::from_secs(20);
    w.step(Input::Tick);
    assert!(!w.core.traces.are_on());
}

#[test]
fn an_offline_session_is_named_among_the_subscribers() {
    let mut w = World::new();
    let conn = sessions::subscriber(&mut w, "t");
    w.run(Input::Closed { conn });
    let (p, _) = w.connect(Version::V5, "p");
    let of_publisher = wanted(Some("p"), None);
    w.core.trace(w.now, &of_publisher);
    for (topic, packet_id, detail) in [
        ("t", Some(1), "QoS 1; subscribers: persistent sessions or queues"),
        ("t", None, "QoS 0; subscribers: persistent sessions (QoS 0 is not queued)"),
        ("other", Some(2), "QoS 1; subscribers: none"),
    ] {
        w.publish(p, topic, packet_id);
        assert_eq!(w.core.trace(w.now, &of_publisher).steps[0].detail, detail);
    }
}

#[test]
fn it_is_known_who_would_get_a_message() {
    let mut w = World::new();
    w.subscribed("s", "t/#", QoS::AtMostOnce);
    w.subscribed("g", "$share/g/t/1", QoS::AtLeastOnce);
    let steps = w.core.receivers(B, "t/1").steps;
    assert_eq!(words(&steps), [("t/1", "subscribed", "s"), ("t/1", "shares", "g")]);
    assert_eq!(w.core.receivers(B, "u").steps, []);
    assert_eq!(w.core.receivers(BrokerId(1), "t/1").steps, []);
}

#[test]
fn other_brokers_neither_see_nor_end_a_trace() {
    let mut w = World::new();
    let (p, _) = w.connect(Version::V5, "p");
    let mine = wanted(None, None);
    w.core.trace(w.now, &mine);
    publish(&mut w, p, "t", 1);
    for trace in 0..500 {
        let broker = BrokerId(100 + u128::from(trace) % 100);
        assert_eq!(w.core.trace(w.now, &TraceWanted { trace, broker, ..mine.clone() }).steps, []);
    }
    assert_eq!(w.core.trace(w.now, &mine).steps.len(), 1);
}

#[test]
fn steps_count_in_the_memory_of_their_broker() {
    let (mut w, budgets) = (World::new(), crate::budgets::Budgets::new(0, 8000));
    w.core.share_budget(budgets.clone());
    let ((p, _), all) = (w.connect(Version::V5, "p"), wanted(None, None));
    w.core.trace(w.now, &all);
    (1..=100).for_each(|id| publish(&mut w, p, "t", id));
    assert!((2000..=3000).contains(&budgets.stats().clients));
    let found = w.core.trace(w.now, &all);
    assert!(found.missed > 0 && found.steps.len() as u64 + found.missed == 100);
    publish(&mut w, p, "t", 101);
    w.now = w.now + Duration::from_secs(20);
    w.step(Input::Tick);
    assert_eq!(budgets.stats().clients, 0);
}

#[test]
fn a_will_is_traced_like_any_message_of_its_client() {
    let (mut w, of_client) = (World::new(), wanted(Some("w"), None));
    w.core.trace(w.now, &of_client);
    super::wills::fire(&mut w, 1, &super::wills::will(QoS::AtMostOnce, false));
    assert_eq!(words(&w.core.trace(w.now, &of_client).steps), [("t", "published", "w")]);
}

#[test]
fn a_tap_is_bounded_by_the_memory_of_its_broker_and_ends_when_nobody_asks() {
    let mut w = World::new();
    let budgets = crate::budgets::Budgets::new(0, 8000);
    w.core.share_budget(budgets.clone());
    let (p, _) = w.connect(Version::V5, "p");
    let wanted = Arc::new(TapWanted { tap: 1, broker: B, filters: vec!["t".into()], with_content: true, most: 100 });
    w.core.tap(w.now, wanted.clone());
    (1..=100).for_each(|id| publish(&mut w, p, if id == 1 { "other" } else { "t" }, id));
    let seen = w.core.tap(w.now, wanted);
    assert_eq!((&*seen.messages[0].client, &*seen.messages[0].topic), ("p", "t"));
    assert!(seen.missed > 0 && seen.messages.len() as u64 + seen.missed == 99);
    publish(&mut w, p, "t", 101);
    w.now = w.now + Duration::from_secs(20);
    w.step(Input::Tick);
    assert!(!w.core.samplers.are_on());
    assert_eq!(budgets.stats().clients, 0);
}
