//! Counts the allocations of the hot paths, and the bytes that a worker keeps for one of each thing. The counts are the
//! same in every run. If a change must raise one, raise its figure here, and say why in the commit.

use std::assert_matches;

use allocation_counter::measure;
use rookery_shard::worker_api::InterestTable;

use super::*;
use crate::tls::TlsStream;
use crate::transport::Movable;

/// How often each thing is done.
const TIMES: u64 = 1000;

/// Fails if `counted`, for all [`TIMES`], exceeds `figure` for each by more than 5%. A count far below `figure` fails
/// too: lower the figure then, to protect the improvement.
#[track_caller]
fn check(what: &str, counted: u64, figure: f64) {
    let each = counted as f64 / TIMES as f64;
    assert!((figure * 0.8 - 0.1..=figure * 1.05 + 0.1).contains(&each), "{what}: {each}, but the figure is {figure}");
}

fn encoded(packet: &Packet) -> BytesMut {
    let mut bytes = BytesMut::new();
    encode(packet, Version::V5, &mut bytes).expect("encodes");
    bytes
}

/// Empties a connection's output, as its socket would. Returns whether there was any.
fn write(w: &mut World, conn: ConnKey) -> bool {
    let out = w.core.outbound(conn).expect("open");
    let bytes = out.len();
    out.advance(bytes);
    w.core.drained(w.now, conn);
    bytes > 0
}

fn message(qos: QoS) -> BytesMut {
    let (packet_id, payload) = ((qos != QoS::AtMostOnce).then(|| id(1)), vec![0; 64].into());
    encoded(&Packet::Publish(Box::new(Publish { topic: "t/1".into(), qos, packet_id, payload, ..Publish::default() })))
}

#[test]
fn a_message_to_a_subscriber_of_the_same_worker() {
    for (qos, figure) in [(QoS::AtMostOnce, 0.0), (QoS::AtLeastOnce, 0.0)] {
        let mut w = World::new();
        let (s, p) = (w.subscribed("s", "t/+", qos), w.connect(Version::V5, "p").0);
        let acks: Vec<_> =
            (1..=TIMES as u16).map(|n| encoded(&Packet::Puback(Ack::new(id(n), ReasonCode::SUCCESS)))).collect();
        let bytes = message(qos);
        let counted = measure(|| {
            for ack in &acks {
                w.step(Input::Read { conn: p, bytes: &bytes });
                assert!(write(&mut w, s));
                if write(&mut w, p) {
                    w.step(Input::Read { conn: s, bytes: ack });
                }
            }
        });
        check(&format!("allocations at {qos:?}"), counted.count_total, figure);
    }
}

#[test]
fn a_message_that_goes_to_another_node_by_itself() {
    let (mut from, mut to) = (World::new(), World::at(2, 0));
    from.peer_wants("t/+");
    let (s, p) = (to.subscribed("s", "t/+", QoS::AtMostOnce), from.connect(Version::V5, "p").0);
    let bytes = message(QoS::AtLeastOnce);
    let counted = measure(|| {
        for through in 1..=TIMES {
            from.step(Input::Read { conn: p, bytes: &bytes });
            let [Effect::Send { batch, .. }] = &from.flush()[..] else { panic!("one batch") };
            to.step(Input::Forwarded { origin: 1, via: Via::Worker, runs: &batch.runs });
            from.step(Input::Accepted { from: PEER, through });
            assert!(write(&mut to, s) && write(&mut from, p));
        }
    });
    check("allocations", counted.count_total, 10.0);
}

#[test]
fn a_client_that_connects_and_subscribes() {
    let mut w = World::new();
    let counted = measure(|| {
        for n in 0..TIMES {
            // The shard is left out, so that only the worker's memory counts.
            let client = format!("dev-{n}");
            let (conn, nonce) = w.claiming(Version::V5, &client);
            w.grant(&client, nonce, 1);
            assert_matches!(w.sent(conn, Version::V5)[..], [Packet::Connack(_)]);
            let [Effect::Subscribe { token, .. }] = w.subscribe(conn, &format!("cmd/dev-{n}"), QoS::AtLeastOnce)[..]
            else {
                panic!("no barrier")
            };
            w.step(Input::Barrier { token, seen: true });
            assert_matches!(w.sent(conn, Version::V5)[..], [Packet::Suback(_)]);
        }
    });
    check("allocations, with those of the test's client", counted.count_total, 66.4);
    check("bytes", counted.bytes_current.unsigned_abs(), 1270.0);
    assert!(size_of::<clients::Client>() <= 448, "the allocator's next size is 512 bytes");
}

#[test]
fn cached_matches_stay_within_their_limit() {
    const LIMIT: usize = 1 << 20;
    let mut w = World::new();
    w.core.limit_caches(LIMIT);
    let publishers = Vec::from_iter((0..20).map(|n| w.connect_to(BrokerId(n), Version::V5, "p").0));
    let counted = measure(|| {
        for conn in &publishers {
            (0..TIMES).for_each(|n| _ = w.publish(*conn, &format!("devices/{n}/state"), None));
        }
        w.step(Input::Tick);
    });
    let kept = counted.bytes_current as usize;
    assert!((LIMIT / 2..=LIMIT).contains(&kept), "{kept} bytes");
}

#[test]
fn the_stream_of_a_tls_client() {
    let bytes = size_of::<TlsStream<Movable>>();
    assert!(bytes <= 1280, "it has {bytes} bytes, and the allocator's next size is 1,536");
}

#[test]
fn a_filter_of_another_node_for_eight_workers_together() {
    const THOUSANDS: u64 = 40;
    let (mut table, mut workers) = (InterestTable::new(1), Vec::from_iter((0..8).map(|_| World::new())));
    let add = |n: u64| {
        let filter = format!("cmd/dev-{n}/{}", ["a/b", "#", "+/b"][n as usize % 3]).into();
        InterestChange::Add { holder: PEER, broker: B, filter, need: Need::Acceptance }
    };
    let counted = measure(|| {
        for token in 0..THOUSANDS {
            let changes = table.apply((token * TIMES..).take(TIMES as usize).map(add));
            workers.iter_mut().for_each(|w| _ = w.step(Input::Interest { token, changes: &changes }));
        }
    });
    check("bytes", counted.bytes_current.unsigned_abs() / THOUSANDS, 11.4);
    let tenants = &mut workers[7].core.tenants;
    let tenant = tenants.of(B);
    for n in (0..2 * THOUSANDS * TIMES).step_by(7) {
        let routes = tenants[tenant].matches(&format!("cmd/dev-{n}/a/b")).routes.len();
        assert_eq!(routes, usize::from(n < THOUSANDS * TIMES), "{n}");
    }
}
