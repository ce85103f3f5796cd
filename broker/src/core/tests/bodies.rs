//! Large messages are held once, and only while the node has room (P12).

use std::assert_matches;
use std::io::IoSlice;

use rookery_storage::retained::{Record, Source, Stamp, Table, Time};

use super::*;
use crate::bodies::Bodies;
use crate::mqtt::session::LARGE_BYTES;

const SIZE: usize = 100_000;

/// A worker whose broker has room for three messages.
fn world() -> (World, Bodies) {
    let mut w = retained::world(retained::three());
    let pool = Bodies::new(4 * SIZE);
    w.core.share_bodies(Arc::new(pool.clone()));
    (w, pool)
}

fn message(topic: &str, byte: u8) -> Publish {
    let payload = vec![byte; SIZE].into();
    Publish { topic: topic.into(), qos: QoS::AtLeastOnce, packet_id: Some(id(1)), payload, ..Publish::default() }
}

fn publish(w: &mut World, messages: impl IntoIterator<Item = Publish>) {
    let (conn, _) = w.connect(Version::V5, "publisher");
    for message in messages {
        w.send(conn, &Packet::Publish(Box::new(message)));
    }
    w.run(Input::Closed { conn });
}

fn store(messages: impl IntoIterator<Item = Publish>) -> Table {
    let mut table = Table::default();
    for message in messages {
        let topic = message.topic.clone();
        let mut bytes = BytesMut::new();
        encode(&Packet::Publish(Box::new(message)), Version::V5, &mut bytes).expect("encodes");
        let stamp = Stamp { time: Time(1), node: NodeId(1) };
        let record = Record { stamp, expires: None, message: Some(bytes.freeze()) };
        table.merge(Moment::default(), B, &topic, record, Source::Published);
    }
    table
}

/// A subscriber with a persistent session.
pub(super) fn session(w: &mut World, client: &str, filter: &str) -> ConnKey {
    let connect = Connect { client_id: client.into(), ..sessions::durable(false) };
    let (conn, _) = w.connecting_as(World::admitted(client), connect);
    let effects = w.subscribe(conn, filter, QoS::AtLeastOnce);
    w.perform(effects);
    assert_matches!(w.sent(conn, Version::V5)[..], [Packet::Connack(_), Packet::Suback(_)]);
    conn
}

/// Empties the client's output. Returns the first byte of each payload.
fn read(w: &mut World, conn: ConnKey) -> Vec<u8> {
    let packets = w.sent(conn, Version::V5);
    w.core.drained(w.now, conn);
    let first = |packet| if let Packet::Publish(it) = packet { it.payload[0] } else { panic!("{packet:?}") };
    packets.into_iter().map(first).collect()
}

/// The address of the largest part of the client's output.
fn address(w: &mut World, conn: ConnKey) -> *const u8 {
    let mut slices = [IoSlice::new(&[]); 4];
    assert_ne!(w.core.outbound(conn).expect("is open").slices(&mut slices), 0);
    slices.iter().max_by_key(|slice| slice.len()).expect("has slices").as_ptr()
}

#[test]
fn a_body_is_held_once_whether_it_is_live_queued_lent_or_retained() {
    let (mut w, pool) = world();
    let live = w.subscribed("live", "t", QoS::AtMostOnce);
    let queued = session(&mut w, "queued", "t");
    let lent = session(&mut w, "lent", "$share/g/t");
    publish(&mut w, [message("t", 7)]);
    let late = w.subscribed("late", "t", QoS::AtLeastOnce);
    w.serve_reads(&store([message("t", 7)]));
    let all = [live, queued, lent, late];
    assert_eq!(all.map(|conn| address(&mut w, conn)), [address(&mut w, live); 4]);
    assert_eq!(pool.total(), SIZE);
    assert_eq!(all.map(|conn| read(&mut w, conn)), [[7]; 4]);
    assert_eq!(pool.total(), 0);
}

#[test]
fn large_properties_are_held_once_too() {
    let (mut w, _) = world();
    let all = [w.subscribed("live", "t", QoS::AtMostOnce), session(&mut w, "queued", "t")];
    let mut sent = Publish { payload: "x".into(), ..message("t", 0) };
    sent.properties.correlation_data = Some(vec![1; 60_000].into());
    publish(&mut w, [sent.clone()]);
    assert_eq!(address(&mut w, all[0]), address(&mut w, all[1]));
    for conn in all {
        let [Packet::Publish(got)] = &w.sent(conn, Version::V5)[..] else { panic!("no message") };
        assert!(got.properties == sent.properties && got.payload == sent.payload);
    }
}

#[test]
fn without_room_only_live_messages_are_dropped_and_the_others_wait() {
    let (mut w, pool) = world();
    let slow = w.subscribed("slow", "fill", QoS::AtMostOnce);
    let live = w.subscribed("live", "t", QoS::AtMostOnce);
    let queued = session(&mut w, "queued", "t");
    publish(&mut w, [1, 2, 3].map(|byte| message("fill", byte)));
    publish(&mut w, [3, 4, 5].map(|byte| message("t", byte)));
    let table = store([message("kept", 6)]);
    let late = w.subscribed("late", "kept", QoS::AtMostOnce);
    assert_eq!(w.serve_reads(&table), 1);
    w.step(Input::Tick);
    assert_eq!((w.serve_reads(&table), pool.total()), (0, 3 * SIZE));
    assert_eq!([live, queued, late].map(|conn| read(&mut w, conn)), [vec![3], vec![3], vec![]]);
    assert_eq!(w.core.stats.dropped[&DropReason::NodeMemory], 2);

    assert_eq!(read(&mut w, slow), [1, 2, 3]);
    w.step(Input::Tick);
    w.serve_reads(&table);
    w.settle(Vec::new());
    assert_eq!([live, queued, late].map(|conn| read(&mut w, conn)), [vec![], vec![4, 5], vec![6]]);
}

#[test]
fn a_consumer_without_room_is_disconnected_and_its_message_stays() {
    let (mut w, _) = world();
    let slow = w.subscribed("slow", "fill", QoS::AtMostOnce);
    let consumer = session(&mut w, "consumer", "$share/g/t");
    publish(&mut w, [message("fill", 1), message("fill", 2), message("fill", 3), message("t", 4)]);
    assert_eq!(w.sent(consumer, Version::V5), [disconnect(ReasonCode::SERVER_BUSY)]);
    read(&mut w, slow);
    let next = w.subscribed("next", "$share/g/t", QoS::AtLeastOnce);
    w.settle(Vec::new());
    assert_eq!(read(&mut w, next), [4]);
}

#[test]
fn a_slow_session_of_a_broker_at_its_limit_gets_more_only_when_it_has_read() {
    let (mut w, _) = world();
    let conn = session(&mut w, "queued", "t");
    publish(&mut w, [message("t", 1)]);
    w.core.set_memory_limit(B, Some(MemoryLimit::Node));
    publish(&mut w, (2..22).map(|byte| Publish { payload: vec![byte; 3000].into(), ..message("t", 0) }));
    assert_eq!(read(&mut w, conn), [1]);
    let mut got = Vec::new();
    for _ in 0..20 {
        w.settle(Vec::new());
        got.extend(read(&mut w, conn));
    }
    assert_eq!(got, Vec::from_iter(2..22));
}

#[test]
fn sessions_that_stop_reading_hold_a_bounded_amount_beyond_the_limit_and_then_make_way() {
    let (mut w, _) = world();
    let stuck = Vec::from_iter((0..14).map(|n| session(&mut w, &n.to_string(), "t")));
    let reading = session(&mut w, "reading", "later");
    let small = |topic| Publish { payload: vec![1; 10_000].into(), ..message(topic, 0) };
    w.core.set_memory_limit(B, Some(MemoryLimit::Node));
    publish(&mut w, [small("t"), small("later")]);
    let holders = Vec::from_iter(stuck.into_iter().filter(|conn| !w.core.outbound(*conn).expect("is open").is_empty()));
    assert_eq!((holders.len(), read(&mut w, reading)), (10, vec![]), "a quarter of the node's budget");

    w.pass(Duration::from_secs(1));
    w.pass(crate::core::room::BLOCKS_AT_MOST);
    assert!(holders.iter().all(|conn| w.core.closing(*conn)));
    w.pass(Duration::from_secs(1));
    w.settle(Vec::new());
    assert_eq!(read(&mut w, reading), [1]);
}

#[test]
fn retained_messages_go_into_the_queues_of_sessions_a_few_at_a_time() {
    let (mut w, _) = world();
    let table = store([Publish { payload: vec![7; 1_000_000].into(), ..message("t", 0) }]);
    let all = Vec::from_iter((0..16).map(|n| session(&mut w, &format!("c{n}"), "t")));
    let mut reads = w.flush();
    let mut served = Vec::new();
    while !reads.is_empty() {
        for effect in reads {
            let Effect::ReadRetained { conn, filter, after, most, .. } = effect else { panic!("{effect:?}") };
            w.step(Input::Retained { conn, filter: &filter, page: table.page(B, &filter, after, w.view.wall, most) });
        }
        reads = w.settle(Vec::new());
        served.push(all.iter().flat_map(|conn| read(&mut w, *conn)).count());
    }
    assert_eq!(served, [1, 2, 4, 5, 4]);
}

#[test]
fn one_read_of_small_messages_cannot_fill_the_node() {
    let (mut w, _) = world();
    let all = Vec::from_iter((0..20).map(|n| w.subscribed(&format!("c{n}"), "t", QoS::AtMostOnce)));
    let (conn, _) = w.connect(Version::V5, "publisher");
    let small = Publish { topic: "t".into(), payload: vec![0; 1000].into(), ..Publish::default() };
    let mut bytes = BytesMut::new();
    encode(&Packet::Publish(Box::new(small)), Version::V5, &mut bytes).expect("encodes");
    w.step(Input::Read { conn, bytes: &bytes.repeat(100) });
    let written = all.iter().flat_map(|conn| read(&mut w, *conn)).count();
    assert_eq!((written, w.core.stats.dropped[&DropReason::NodeMemory]), (400, 1600));
}

#[test]
fn small_messages_count_while_their_consumer_is_behind_and_its_broker_is_at_its_limit() {
    let (mut w, pool) = world();
    let conn = session(&mut w, "consumer", "$share/g/t");
    w.core.set_memory_limit(B, Some(MemoryLimit::Node));
    publish(&mut w, (0..10).map(|byte| Publish { payload: vec![byte; 10_000].into(), ..message("t", 0) }));
    assert_eq!(pool.total() / 10_000, 8);
    for packet in w.sent(conn, Version::V5) {
        let Packet::Publish(message) = packet else { panic!("{packet:?}") };
        w.send(conn, &Packet::Puback(Ack::new(message.packet_id.expect("has QoS 1"), ReasonCode::SUCCESS)));
    }
    assert_eq!(pool.total(), 0);
}

#[test]
fn a_client_that_blocks_its_brokers_room_is_disconnected_and_one_that_reads_is_not() {
    let (mut w, pool) = world();
    let [stuck, reading] = ["stuck", "reading"].map(|client| w.subscribed(client, client, QoS::AtMostOnce));
    publish(&mut w, [message("stuck", 1)]);
    w.pass(Duration::from_secs(1));
    w.pass(crate::core::room::BLOCKS_AT_MOST);
    assert!(!w.core.closing(stuck), "there is room for others");

    publish(&mut w, [message("reading", 2), message("stuck", 3)]);
    assert_eq!(pool.room(B), 0);
    w.pass(Duration::from_secs(1));
    w.core.outbound(reading).expect("is open").advance(1000);
    w.pass(crate::core::room::BLOCKS_AT_MOST);
    assert_eq!([stuck, reading].map(|conn| w.core.closing(conn)), [true, false]);
}

#[test]
fn unacknowledged_messages_of_a_shared_subscription_block_the_room_only_if_they_are_large() {
    let (mut w, pool) = world();
    let members = ["small", "large"].map(|name| w.subscribed(name, &format!("$share/g/{name}"), QoS::AtLeastOnce));
    publish(&mut w, (0..5).map(|byte| Publish { payload: vec![byte; LARGE_BYTES].into(), ..message("small", 0) }));
    publish(&mut w, [1, 2, 3].map(|byte| message("large", byte)));
    assert_eq!((members.map(|conn| read(&mut w, conn).len()), pool.room(B)), ([5, 3], 0));
    w.pass(Duration::from_secs(1));
    w.pass(crate::core::room::BLOCKS_AT_MOST);
    assert_eq!(members.map(|conn| w.core.closing(conn)), [false, true]);
}

#[test]
fn tiny_messages_pause_a_feed_by_their_memory_when_its_broker_is_at_its_limit() {
    let (mut w, _) = world();
    let mut connect = sessions::durable(false);
    connect.properties.receive_maximum = std::num::NonZeroU16::new(1);
    let (conn, _) = w.connecting_as(World::admitted("s"), connect);
    let effects = w.subscribe(conn, "t", QoS::AtLeastOnce);
    w.perform(effects);
    w.core.set_memory_limit(B, Some(MemoryLimit::Node));
    (0..200).for_each(|_| publish(&mut w, [Publish { payload: "x".into(), ..message("t", 0) }]));
    let held = w.core.clients.served(conn).expect("is served").session().held_bytes();
    assert!((LARGE_BYTES / 2..LARGE_BYTES + 1000).contains(&held), "{held} bytes");
}

#[test]
fn a_client_that_reads_but_does_not_acknowledge_queues_nothing_beyond_the_memory_limit() {
    let mut w = World::new();
    let mut connect = Connect::new(Version::V5, "s");
    connect.properties.receive_maximum = std::num::NonZeroU16::new(1);
    let (s, _) = w.connecting_as(World::admitted("s"), connect);
    let effects = w.subscribe(s, "t", QoS::AtLeastOnce);
    w.perform(effects);
    let (p, _) = w.connect(Version::V5, "p");
    w.publish(p, "t", Some(1));
    assert_eq!(w.sent(s, Version::V5).len(), 3);
    w.core.set_memory_limit(B, Some(MemoryLimit::Node));
    w.publish(p, "t", Some(2));
    assert_eq!(w.core.stats.dropped.get(&DropReason::NodeMemory), Some(&1));
}
