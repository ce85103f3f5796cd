//! Birth messages: a device whose will is "offline" says "online" with QoS 0, on the same topic (P10).

use rookery_base::topics::{NamedQueue, QueueOptions, ShareStrategy};

use super::*;
use crate::core::tests::jobs::{JOBS, jobs_queue};
use crate::mqtt::session::{LINK, POSITION};

/// Connects the device, which has a will on the topic `t`.
fn device_as(w: &mut World, admitted: Admitted, qos: QoS) -> ConnKey {
    let (topic, payload, properties) = ("t".into(), "offline".into(), MessageProperties::default());
    let will = Will { qos, retain: false, topic, payload, delay: None, properties };
    let (conn, _) = w.connecting_as(admitted, Connect { will: Some(will), ..Connect::new(Version::V5, "device") });
    w.settle(Vec::new());
    assert_eq!(got(w, conn), ["new session"]);
    conn
}

fn device(w: &mut World, qos: QoS) -> ConnKey {
    device_as(w, World::admitted("device"), qos)
}

fn online() -> Packet {
    Packet::Publish(Box::new(message(AtMostOnce, "online")))
}

/// The device loses its connection, returns, and says so.
fn flap(w: &mut World, qos: QoS) -> ConnKey {
    let conn = device(w, qos);
    w.run(Input::Closed { conn });
    let conn = device(w, qos);
    w.send(conn, &online());
    conn
}

/// The payload and QoS of each message that a client has got since the last call.
fn messages(w: &mut World, conn: ConnKey) -> Vec<String> {
    let brief = |packet| match packet {
        Packet::Publish(it) => Some(format!("{} {}", String::from_utf8_lossy(&it.payload), it.qos as u8)),
        _ => None,
    };
    w.sent(conn, Version::V5).into_iter().filter_map(brief).collect()
}

/// Subscribes a client with QoS 1.
fn watcher(w: &mut World, admitted: Admitted, connect: Connect, filter: &str) -> ConnKey {
    let (conn, _) = w.connecting_as(admitted, connect);
    got(w, conn);
    subscribe(w, conn, filter, AtLeastOnce);
    w.settle(Vec::new());
    conn
}

#[test]
fn an_offline_session_ends_with_the_birth_message_and_gets_it_once() {
    for filter in ["t", "$share/g/t"] {
        for qos in [AtLeastOnce, ExactlyOnce] {
            let mut w = World::new();
            let (conn, _) = first(&mut w);
            subscribe(&mut w, conn, filter, qos);
            w.run(Input::Closed { conn });
            flap(&mut w, qos);
            let (conn, _) = w.connecting_as(World::admitted("s"), durable(false));
            w.settle(Vec::new());
            let sent = w.sent(conn, Version::V5);
            let [_, Packet::Publish(will), Packet::Publish(birth)] = &sent[..] else { panic!("{filter}: {sent:?}") };
            assert_eq!((&will.payload[..], will.qos), (&b"offline"[..], qos));
            assert_eq!(**birth, message(AtMostOnce, "online"));

            let answer = Ack::new(will.packet_id.expect("an identifier"), ReasonCode::SUCCESS);
            w.send(
                conn,
                &if qos == AtLeastOnce { Packet::Puback(answer.clone()) } else { Packet::Pubrec(answer.clone()) },
            );
            if qos == ExactlyOnce {
                w.send(conn, &Packet::Pubcomp(answer));
            }
            w.run(Input::Closed { conn });
            assert_eq!(resume(&mut w).1, NOTHING);
            assert_eq!(w.core.stats.dropped, BTreeMap::new());
        }
    }
}

#[test]
fn a_birth_message_waits_behind_the_will_for_a_slow_subscriber() {
    for filter in ["t", "$share/g/t"] {
        for mut connect in [durable(false), Connect::new(Version::V5, "s")] {
            let mut w = World::new();
            connect.properties.receive_maximum = std::num::NonZeroU16::new(1);
            let conn = watcher(&mut w, World::admitted("s"), connect, filter);
            publish(&mut w, AtLeastOnce, "earlier");
            flap(&mut w, AtLeastOnce);
            let mut payloads = Vec::new();
            while let [Packet::Publish(it)] = &w.sent(conn, Version::V5)[..] {
                payloads.push((it.payload.clone(), it.qos));
                if let Some(id) = it.packet_id {
                    w.send(conn, &Packet::Puback(ack(id.get())));
                }
            }
            let expected = [("earlier", AtLeastOnce), ("offline", AtLeastOnce), ("online", AtMostOnce)];
            assert_eq!(payloads, expected.map(|(payload, qos)| (payload.into(), qos)), "{filter}");
        }
    }
}

#[test]
fn a_will_that_is_redelivered_is_followed_by_the_birth_message_again() {
    for (filter, again) in [("t", ["offline dup", "online"]), ("$share/g/t", ["offline", "online"])] {
        let mut w = World::new();
        let conn = watcher(&mut w, World::admitted("s"), durable(false), filter);
        flap(&mut w, AtLeastOnce);
        assert_eq!(got(&mut w, conn), ["offline", "online"]);
        w.run(Input::Closed { conn });
        assert_eq!(resume(&mut w).1, again);
    }
}

#[test]
fn a_birth_message_waits_for_a_will_whose_retry_is_delayed() {
    let mut w = World::new();
    let mut conn = watcher(&mut w, World::admitted("s"), durable(false), "$share/g/t");
    flap(&mut w, AtLeastOnce);
    let mut payloads = got(&mut w, conn);
    for _ in 0..4 {
        w.run(Input::Closed { conn });
        let (resumed, at_once) = resume(&mut w);
        conn = resumed;
        payloads.extend(at_once);
        for _ in 0..20 {
            w.pass(Duration::from_secs(1));
        }
        payloads.extend(got(&mut w, conn));
    }
    assert_eq!(payloads, ["offline", "online"].repeat(5));
}

#[test]
fn the_member_that_has_a_will_gets_the_birth_message() {
    let mut w = World::new();
    let members = ["s", "other"].map(|id| {
        let connect = Connect { client_id: id.into(), ..durable(false) };
        watcher(&mut w, World::admitted(id), connect, "$share/g/t")
    });
    flap(&mut w, AtLeastOnce);
    let mut payloads = members.map(|conn| got(&mut w, conn));
    payloads.sort();
    assert_eq!(payloads, [&[][..], &["offline", "online"]]);
}

#[test]
fn a_birth_message_follows_a_will_that_the_consumer_of_a_named_queue_has_rejected() {
    for strategy in [ShareStrategy::RoundRobin, ShareStrategy::HashTopic, ShareStrategy::HashClient] {
        let mut w = World::new();
        let options = QueueOptions { retries_on_error: true, ..QueueOptions::default() };
        w.set_queue(&NamedQueue { filter: "t".into(), ..jobs_queue(1, options) });
        w.configure(|settings| settings.shared_strategy = strategy);
        let conn = w.join(Connect::new(Version::V5, "s"));
        subscribe(&mut w, conn, JOBS, AtLeastOnce);
        w.settle(Vec::new());
        let admitted = Admitted { settings: w.view.settings.clone(), ..World::admitted("device") };
        let lost = device_as(&mut w, admitted.clone(), AtLeastOnce);
        w.run(Input::Closed { conn: lost });
        let returned = device_as(&mut w, admitted, AtLeastOnce);
        w.send(returned, &online());
        let sent = w.sent(conn, Version::V5);
        let [Packet::Publish(will), _] = &sent[..] else { panic!("{sent:?}") };
        w.send(conn, &Packet::Puback(Ack::new(will.packet_id.expect("qos 1"), ReasonCode::UNSPECIFIED_ERROR)));
        for _ in 0..5 {
            w.pass(Duration::from_secs(1));
        }
        assert_eq!(messages(&mut w, conn), ["offline 1", "online 0"], "{strategy:?}");
    }
}

#[test]
fn another_node_gives_it_directly_only_to_those_who_get_the_will_directly() {
    let (mut here, mut there) = (World::new(), World::at(2, 0));
    here.peer_wants("t");
    let fed = subscriber(&mut there, "t");
    let direct = [("zero", AtMostOnce), ("clean", AtLeastOnce)].map(|(client, qos)| there.subscribed(client, "t", qos));
    let conn = device(&mut here, AtLeastOnce);
    let effects = here.send(conn, &online());
    let [Effect::Send { to: PEER, batch }] = &effects[..] else { panic!("{effects:?}") };
    there.step(Input::Forwarded { origin: 1, via: Via::Worker, runs: &batch.runs });
    assert_eq!(direct.map(|conn| messages(&mut there, conn)), [["online 0"], ["online 0"]]);
    assert_eq!(got(&mut there, fed), NOTHING);
}

#[test]
fn links_push_subscriptions_and_streams_acknowledge_it() {
    let with = |name: &str, value: &str| {
        let mut connect = durable(false);
        connect.properties.user_properties.push((name.into(), value.into()));
        connect
    };
    for (principal, connect, expected) in [
        (Principal::Link, with(LINK, "2"), ["offline 2", "online 2"]),
        (Principal::Push, durable(false), ["offline 1", "online 1"]),
        (Principal::Hub(None), with(POSITION, ""), ["offline 1", "online 1"]),
    ] {
        let mut w = World::new();
        let conn = watcher(&mut w, Admitted { principal, ..World::admitted("s") }, connect, "t");
        flap(&mut w, AtLeastOnce);
        assert_eq!(messages(&mut w, conn), expected);
    }
}

#[test]
fn it_is_queued_after_a_hook_too() {
    let mut w = World::new();
    away(&mut w, "t");
    let settings = Arc::new(Settings { hook: Some(Arc::default()), ..Settings::default() });
    let conn = device_as(&mut w, Admitted { settings, ..World::admitted("device") }, AtLeastOnce);
    w.packet(conn, Version::V5, &online());
    let effects = w.flush();
    let [Effect::AskHook(asked)] = &effects[..] else { panic!("{effects:?}") };
    w.run(Input::Hooked(vec![(asked[0].token, Verdict::Publish(None))]));
    assert_eq!(resume(&mut w).1, ["online"]);
}

#[test]
fn a_full_queue_that_refuses_drops_it_and_the_device_stays_connected() {
    let mut w = World::new();
    w.shard.limits.when_full = WhenFull::Refuse;
    w.shard.limits.most.messages = 1;
    away(&mut w, "t");
    let conn = device(&mut w, AtLeastOnce);
    for _ in 0..3 {
        w.send(conn, &online());
    }
    assert!(!w.core.closing(conn));
    assert_eq!(resume(&mut w).1, ["online"]);
    assert_eq!(w.core.stats.dropped, BTreeMap::from([(DropReason::Subscriber(Dropped::QueueFull), 2)]));
}

#[test]
fn the_next_will_waits_until_a_slow_shard_has_the_birth_message() {
    let mut w = World::new();
    away(&mut w, "t");
    let conn = device(&mut w, AtLeastOnce);
    w.packet(conn, Version::V5, &online());
    let append = w.flush();
    let mut effects = w.step(Input::Closed { conn });
    w.now = w.now + PUBLISH_TIMEOUT / 2;
    effects.extend(w.step(Input::Tick));
    assert!(!effects.iter().any(|it| matches!(it, Effect::Release { .. })), "{effects:?}");
    w.settle(append);
    assert_eq!(resume(&mut w).1, ["online", "offline"]);
}

#[test]
fn other_messages_of_qos_0_take_the_direct_path_and_so_do_all_beside_nodes_of_0_2_0() {
    for (has_old_nodes, will_qos, topic) in
        [(false, AtLeastOnce, "u"), (false, AtMostOnce, "t"), (true, AtLeastOnce, "t")]
    {
        let mut w = World::new();
        if has_old_nodes {
            w.add_old_nodes();
        }
        away(&mut w, "+");
        w.peer_wants("+");
        let (conn, plain) = (device(&mut w, will_qos), w.connect(Version::V5, "plain").0);
        let [of_device, of_plain] = [conn, plain].map(|conn| {
            w.publish(conn, topic, None);
            let effects = w.flush();
            let [Effect::Send { to: PEER, batch }] = &effects[..] else { panic!("{effects:?}") };
            batch.runs[0].body.clone()
        });
        assert_eq!(of_device, of_plain);
    }
}
