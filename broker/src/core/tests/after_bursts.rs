//! No budget counts the spare capacity of a connection's queues. So a connection must not keep it after a burst.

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
