//! Sessions of the node itself, for which some limits of the broker do not hold.

use super::*;

#[test]
fn exemptions_outlast_a_change_of_the_broker_and_other_limits_follow_it() {
    let mut w = World::new();
    let settings = Arc::new(Settings::default().with_exemptions(&Settings::default()));
    let admitted = Admitted { settings, ..World::admitted("own") };
    let (conn, nonce) = w.claiming_as(admitted, Connect::new(Version::V5, "own"));
    w.grant("own", nonce, 1);
    w.sent(conn, Version::V5);
    for _ in 0..2 {
        let strict = Settings { wildcard_available: false, max_qos: QoS::AtMostOnce, ..Settings::default() };
        w.step(Input::Reconfigured { broker: B, settings: Arc::new(strict) });
    }
    if let [Effect::Subscribe { token, .. }] = w.subscribe(conn, "a/#", QoS::AtLeastOnce)[..] {
        w.step(Input::Barrier { token, seen: true });
    }
    let (sent, granted) = (w.sent(conn, Version::V5), ReasonCode::granted(QoS::AtMostOnce));
    assert!(matches!(&sent[..], [Packet::Suback(it)] if it.reasons == [granted]), "{sent:?}");
}
