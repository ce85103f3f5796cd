//! What a burst leaves with a connection. Its messages count at their true size. No budget counts the spare capacity of
//! queues, so that must be freed.

use std::num::NonZeroU16;

use allocation_counter::measure;
use rookery_base::topics::QueueOptions;

use super::jobs::{JOBS, jobs_queue};
use super::sessions::{durable, subscriber};
use super::*;
use crate::mqtt::codec::QoS::{AtLeastOnce, ExactlyOnce};

const BURST: u16 = 500;

/// Checks that the connections keep as much after `scenario` has run with [`BURST`] messages as with one.
#[track_caller]
fn assert_leaves_nothing(scenario: impl Fn(&mut World, u16)) {
    let kept_after = |messages| {
        let mut w = World::new();
        scenario(&mut w, messages);
        for _ in 0..4 {
            w.pass(Duration::from_millis(250));
        }
        w.core.take_dirty(&mut Vec::new());
        -measure(|| w.core.clients = Clients::default()).bytes_current
    };
    assert_eq!(kept_after(BURST), kept_after(1));
}

/// A client publishes so many messages in one read, and stays connected.
fn publish(w: &mut World, conn: ConnKey, topic: &str, qos: QoS, messages: u16) {
    let mut bytes = BytesMut::new();
    for n in 1..=messages {
        let publish = Publish { topic: topic.into(), qos, packet_id: Some(id(n)), ..Publish::default() };
        encode(&Packet::Publish(Box::new(publish)), Version::V5, &mut bytes).unwrap();
    }
    w.run(Input::Read { conn, bytes: &bytes });
    assert_eq!(w.sent(conn, Version::V5).len(), usize::from(messages));
}

fn post(w: &mut World, topic: &str, messages: u16) {
    let conn = w.join(Connect::new(Version::V5, "p"));
    publish(w, conn, topic, AtLeastOnce, messages);
    w.run(Input::Closed { conn });
}

/// The client reads and acknowledges so many messages.
fn acknowledge(w: &mut World, conn: ConnKey, messages: u16) {
    let mut got = 0;
    for _ in 0..=messages {
        for packet in w.sent(conn, Version::V5) {
            let Packet::Publish(message) = packet else { continue };
            w.send(conn, &Packet::Puback(Ack::new(message.packet_id.unwrap(), ReasonCode::SUCCESS)));
            got += 1;
        }
    }
    assert_eq!(got, messages);
}

/// The CONNECT of a client that takes fewer messages at a time than a burst has.
fn narrow(mut connect: Connect) -> Connect {
    connect.properties.receive_maximum = NonZeroU16::new(100);
    connect
}

fn subscribed(w: &mut World, filter: &str) -> ConnKey {
    let conn = w.join(narrow(Connect::new(Version::V5, "s")));
    let effects = w.subscribe(conn, filter, AtLeastOnce);
    w.settle(effects);
    conn
}

/// Checks that the broker's account has about what `scenario` leaves with the connections.
#[track_caller]
fn assert_counted(scenario: impl Fn(&mut World)) {
    let (mut w, mut usage) = (World::new(), Vec::new());
    scenario(&mut w);
    w.pass(Duration::from_millis(250));
    w.core.take_usage(&mut usage);
    let counted = usage.last().map_or(0, |usage| usage.bytes);
    let kept = measure(|| w.core.clients = Clients::default()).bytes_current.unsigned_abs() as usize;
    assert!((counted / 2..counted * 3 / 2).contains(&kept), "{kept} bytes count as {counted}");
}

#[test]
fn small_messages_in_a_queue_count_at_their_size() {
    assert_counted(|w| {
        let conn = subscribed(w, "t");
        post(w, "t", BURST);
        w.sent(conn, Version::V5);
    });
}

#[test]
fn unacknowledged_messages_of_a_shared_subscription_count() {
    assert_counted(|w| {
        let conn = subscribed(w, "$share/g/t");
        post(w, "t", 100);
        w.sent(conn, Version::V5);
    });
}

#[test]
fn a_member_that_does_not_acknowledge_gets_no_more_while_its_broker_lacks_memory() {
    let mut w = World::new();
    let conn = subscribed(&mut w, "$share/g/t");
    w.core.set_memory_limit(B, Some(MemoryLimit::Broker));
    let got = (0..100).filter(|_| {
        post(&mut w, "t", 1);
        w.sent(conn, Version::V5).iter().any(|packet| matches!(packet, Packet::Publish(_)))
    });
    assert_matches!(got.count(), 50..100);
}

#[test]
fn a_subscriber() {
    assert_leaves_nothing(|w, messages| {
        let conn = subscribed(w, "t");
        post(w, "t", messages);
        acknowledge(w, conn, messages);
    });
}

#[test]
fn a_session_that_has_read_its_backlog() {
    assert_leaves_nothing(|w, messages| {
        let conn = subscriber(w, "t");
        w.run(Input::Closed { conn });
        post(w, "t", messages);
        let (conn, _) = w.connecting_as(World::admitted("s"), narrow(durable(false)));
        w.settle(Vec::new());
        acknowledge(w, conn, messages);
    });
}

#[test]
fn a_consumer_of_a_named_queue() {
    assert_leaves_nothing(|w, messages| {
        w.set_queue(&jobs_queue(1, QueueOptions::default()));
        post(w, "j/x", messages);
        let conn = subscribed(w, JOBS);
        acknowledge(w, conn, messages);
    });
}

#[test]
fn a_publisher_with_a_session() {
    assert_leaves_nothing(|w, messages| {
        let conn = subscriber(w, "t");
        w.run(Input::Closed { conn });
        let conn = w.join(Connect { client_id: "p".into(), ..durable(false) });
        publish(w, conn, "t", ExactlyOnce, messages);
        let mut bytes = BytesMut::new();
        for n in 1..=messages {
            encode(&Packet::Pubrel(Ack::new(id(n), ReasonCode::SUCCESS)), Version::V5, &mut bytes).unwrap();
        }
        w.run(Input::Read { conn, bytes: &bytes });
        assert_eq!(w.sent(conn, Version::V5).len(), usize::from(messages));
    });
}
