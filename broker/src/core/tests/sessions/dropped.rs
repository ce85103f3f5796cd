//! Reports of dropped messages below `$dropped/`.

use super::*;

fn expiring(w: &mut World, payload: &'static str, message_expiry: Option<u32>) {
    let user_properties = vec![("rookery-subscriber".to_owned(), "forged".to_owned())];
    let properties =
        MessageProperties { message_expiry, content_type: Some("a/b".into()), user_properties, ..<_>::default() };
    post(w, Publish { properties, ..message(AtLeastOnce, payload) });
}

fn reports(w: &mut World, conn: ConnKey) -> Vec<Publish> {
    w.flush();
    let publish = |packet| if let Packet::Publish(it) = packet { Some(*it) } else { None };
    w.sent(conn, Version::V5).into_iter().filter_map(publish).collect()
}

fn brief(w: &mut World, conn: ConnKey) -> Vec<String> {
    reports(w, conn).iter().map(|it| format!("{} {}", it.topic, String::from_utf8_lossy(&it.payload))).collect()
}

#[test]
fn a_message_that_expires_for_a_client_that_is_away_is_reported_in_its_time() {
    let mut w = World::new();
    let r = w.subscribed("r", "$dropped/#", QoS::AtLeastOnce);
    away(&mut w, "t");
    expiring(&mut w, "soon", Some(5));
    expiring(&mut w, "lasts", None);
    expiring(&mut w, "behind", Some(5));
    w.pass(Duration::from_secs(4));
    assert_eq!(reports(&mut w, r), []);
    w.pass(Duration::from_secs(1));
    let [report] = &reports(&mut w, r)[..] else { panic!("one report") };
    assert_eq!(
        (&*report.topic, &report.payload[..], report.qos),
        ("$dropped/expired/t", &b"soon"[..], QoS::AtLeastOnce)
    );
    let user_properties = vec![("rookery-subscriber".to_owned(), "s".to_owned())];
    assert_eq!(
        report.properties,
        MessageProperties { content_type: Some("a/b".into()), user_properties, ..<_>::default() }
    );

    w.pass(Duration::from_secs(100));
    assert_eq!(brief(&mut w, r), ["$dropped/session_ended/t lasts", "$dropped/session_ended/t behind"]);
}

#[test]
fn a_message_that_expired_behind_another_is_reported_when_its_client_returns() {
    let mut w = World::new();
    let r = w.subscribed("r", "$dropped/expired/#", QoS::AtMostOnce);
    away(&mut w, "t");
    expiring(&mut w, "lasts", None);
    expiring(&mut w, "behind", Some(5));
    w.pass(Duration::from_secs(5));
    assert_eq!(resume(&mut w).1, ["lasts"]);
    assert_eq!(brief(&mut w, r), ["$dropped/expired/t behind"]);
    assert_eq!(w.core.stats.dropped[&DropReason::Subscriber(Dropped::Expired)], 1);
}

/// Connects a subscriber that drops every message of QoS 0, because it does not read.
fn slow_subscriber(w: &mut World, filters: &[&str]) {
    let settings = Arc::new(Settings { outbound_bytes: 1, ..Settings::default() });
    let (conn, _) = w.connecting_as(Admitted { settings, ..World::admitted("s") }, durable(false));
    for filter in filters {
        let effects = w.subscribe(conn, filter, AtMostOnce);
        w.settle(effects);
    }
}

#[test]
fn reports_are_bounded_and_never_about_reports() {
    let mut w = World::new();
    slow_subscriber(&mut w, &["t", "$dropped/#"]);
    let r = w.subscribed("r", "$dropped/#", AtMostOnce);
    let (p, _) = w.connect(Version::V5, "p");
    (0..10_003).for_each(|_| drop(w.publish(p, "t", None)));
    assert_eq!(brief(&mut w, r), vec!["$dropped/slow_subscriber/t x"; 10_000]);
    assert_eq!(w.core.stats.drops_unreported, 3);
    w.now = w.now + Duration::from_secs(1);
    w.publish(p, "t", None);
    assert_eq!(brief(&mut w, r), ["$dropped/slow_subscriber/t x"]);
    assert!(!w.core.has_batches());
}

#[test]
fn the_search_for_subscribers_of_reports_is_bounded_too() {
    let mut w = World::new();
    slow_subscriber(&mut w, &["#"]);
    w.subscribed("r", "$dropped/+/other", AtMostOnce);
    let (p, _) = w.connect(Version::V5, "p");
    let long = "x".repeat(60_000);
    (0..300).for_each(|_| drop(w.publish(p, &long, None)));
    assert_eq!(w.core.stats.drops_unreported, 300 - (16 << 20) / 60_064);
}
