//! What the worker reports about refusals.

use super::*;

fn taken(w: &mut World) -> Vec<(Attempt, String, u64)> {
    w.core.take_refusals().into_iter().map(|it| (it.attempt, it.topic, it.times)).collect()
}

#[test]
fn each_refusal_counts_once_and_repetitions_share_a_report() {
    let mut w = World::new();
    let (conn, _) = w.connect(Version::V5, "p");
    for n in 1..=3 {
        w.publish(conn, "$x", Some(n));
        w.subscribe(conn, "$y", QoS::AtMostOnce);
    }
    assert_eq!(taken(&mut w), [(Attempt::Publish, "$x".into(), 3), (Attempt::Subscribe, "$y".into(), 3)]);
    w.publish(conn, "$z", None);
    assert!(w.core.closing(conn));
    assert_eq!(taken(&mut w), [(Attempt::Publish, "$z".into(), 1)]);
}

#[test]
fn a_check_that_takes_long_learns_that_its_client_has_hung_up() {
    let mut w = World::new();
    let conn = w.core.open(w.now, ([127, 0, 0, 1], 9).into(), Some("name".into()), Transport::Tls);
    let effects = w.packet(conn, Version::V5, &Packet::Connect(Box::new(Connect::new(Version::V5, "c"))));
    let [Effect::Authenticate { request, .. }] = &effects[..] else { panic!("{effects:?}") };
    w.now = w.now + Duration::from_millis(250);
    w.step(Input::Tick);
    assert!(w.core.wants_read(conn));
    w.now = w.now + CONNECT_DEADLINE * 2;
    w.view.serving_until = w.now + LEASE;
    w.step(Input::Tick);
    assert!(w.core.wants_read(conn) && !request.is_abandoned());
    w.step(Input::Closed { conn });
    assert!(request.is_abandoned());
}
