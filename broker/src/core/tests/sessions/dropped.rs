//! Reports of dropped messages below `$dropped/`.

use super::*;

/// A session of `s` without a connection, subscribed to `filter`, and a publisher.
fn away(w: &mut World, filter: &str) -> ConnKey {
    let (conn, nonce) = first(w);
    subscribe(w, conn, nonce, filter);
    w.step(Input::Closed { conn });
    w.connect(Version::V5, "p").0
}

fn post(w: &mut World, conn: ConnKey, payload: &'static str, message_expiry: Option<u32>) {
    let user_properties = vec![("rookery-subscriber".to_owned(), "forged".to_owned())];
    let properties =
        MessageProperties { message_expiry, content_type: Some("a/b".into()), user_properties, ..<_>::default() };
    let (qos, packet_id) = (QoS::AtLeastOnce, Some(id(1)));
    let publish = Publish { topic: "t".into(), qos, packet_id, properties, payload: payload.into(), ..<_>::default() };
    w.packet(conn, Version::V5, &Packet::Publish(Box::new(publish)));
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
    let (r, p) = (w.subscribed("r", "$dropped/#", QoS::AtLeastOnce), away(&mut w, "t"));
    post(&mut w, p, "soon", Some(5));
    post(&mut w, p, "lasts", None);
    post(&mut w, p, "behind", Some(5));
    w.now = w.now + Duration::from_secs(4);
    w.step(Input::Tick);
    assert_eq!(reports(&mut w, r), []);
    w.now = w.now + Duration::from_secs(1);
    w.step(Input::Tick);
    assert!(w.core.has_batches());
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

    w.step(Input::Claim(ClaimEvent::Discard { broker: B, client: "s".into(), session: ID }));
    assert_eq!(brief(&mut w, r), ["$dropped/session_ended/t lasts", "$dropped/expired/t behind"]);
}

#[test]
fn a_message_that_expired_behind_another_is_reported_when_its_client_returns() {
    let mut w = World::new();
    let (r, p) = (w.subscribed("r", "$dropped/expired/#", QoS::AtMostOnce), away(&mut w, "t"));
    post(&mut w, p, "lasts", None);
    post(&mut w, p, "behind", Some(5));
    w.publish(p, "t", None);
    w.now = w.now + Duration::from_secs(5);
    let (_, nonce) = w.claiming_by(durable(false));
    let home = Some(here(&w));
    w.step(granted(nonce, 2, true, home));
    assert_eq!(brief(&mut w, r), ["$dropped/expired/t behind"]);
    assert_eq!(w.core.stats.dropped[&DropReason::Subscriber(Dropped::Expired)], 1);
}

#[test]
fn reports_are_bounded_and_never_about_reports() {
    let mut w = World::new();
    let (conn, nonce) = first(&mut w);
    subscribe(&mut w, conn, nonce, "t");
    subscribe(&mut w, conn, nonce, "$dropped/#");
    w.step(Input::Closed { conn });
    let (r, p) = (w.subscribed("r", "$dropped/#", QoS::AtMostOnce), w.connect(Version::V5, "p").0);
    (0..10_003).for_each(|_| drop(w.publish(p, "t", None)));
    assert_eq!(brief(&mut w, r), vec!["$dropped/offline/t x"; 10_000]);
    assert_eq!(w.core.stats.drops_unreported, 3);
    w.now = w.now + Duration::from_secs(1);
    w.publish(p, "t", None);
    assert_eq!(brief(&mut w, r), ["$dropped/offline/t x"]);
    assert!(!w.core.has_batches());
}

#[test]
fn the_search_for_subscribers_of_reports_is_bounded_too() {
    let mut w = World::new();
    let (_, p) = (w.subscribed("r", "$dropped/+/other", QoS::AtMostOnce), away(&mut w, "#"));
    let long = "x".repeat(60_000);
    (0..300).for_each(|_| drop(w.publish(p, &long, None)));
    assert_eq!(w.core.stats.drops_unreported, 300 - (16 << 20) / 60_064);
}
