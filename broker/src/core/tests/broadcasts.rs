//! Admission control for messages with many subscribers (R21).

use rookery_base::ids::WorkerId;

use super::admission::{OTHER, TICK};
use super::hook::program;
use super::*;

const WORKER: Holder = Holder::Worker(WorkerId(1));
/// With this many subscribers, a message of `burst` weighs 2,048.
const MANY: &str = "$fanout\u{0}1024\0t/#";

impl World {
    fn subscribers(&mut self, count: usize, filter: impl Fn(usize) -> String) -> Vec<ConnKey> {
        let subscribe = |n: usize| {
            let (conn, _) = self.connect(Version::V5, &n.to_string());
            let effects = self.subscribe(conn, &filter(n), QoS::AtMostOnce);
            self.perform(effects);
            assert_matches!(&self.sent(conn, Version::V5)[..], [Packet::Suback(_)]);
            conn
        };
        (0..count).map(subscribe).collect()
    }

    /// A client that has been connected for a while.
    fn broadcaster(&mut self, broker: BrokerId) -> ConnKey {
        let (conn, _) = self.connect_to(broker, Version::V5, "p");
        self.wait(Duration::from_secs(6));
        conn
    }

    fn announced(&mut self, holder: Holder, broker: BrokerId, filters: &[&str]) {
        let add = |filter: &&str| InterestChange::Add { holder, broker, filter: (*filter).into(), need: Need::Copy };
        self.step(Input::Interest { token: 1, changes: &Vec::from_iter(filters.iter().map(add)) });
    }

    /// Sends numbered QoS 0 messages in one read. Topic and payload have 64 bytes together.
    fn burst(&mut self, conn: ConnKey, topic: &str, count: usize) {
        let mut bytes = BytesMut::new();
        for number in 0..count {
            let publish = Publish { topic: topic.into(), payload: format!("{number:61}").into(), ..Publish::default() };
            encode(&Packet::Publish(Box::new(publish)), Version::V5, &mut bytes).unwrap();
        }
        self.step(Input::Read { conn, bytes: &bytes });
    }

    /// Flushes until nothing is left. Returns the number of the last batch, and the publishes in all batches.
    fn send_all(&mut self) -> (u64, u32) {
        let mut sent = Vec::new();
        while self.core.has_batches() {
            sent.extend(batches(&self.flush()));
        }
        (sent.last().map_or(0, |(seq, _)| *seq), sent.iter().map(|(_, count)| count).sum())
    }
}

/// The announcements among the effects, with `+` for new ones and `-` for withdrawn ones.
fn announcements(effects: &[Effect]) -> Vec<String> {
    let of = |effect: &Effect| match effect {
        Effect::Subscribe { filter, .. } => Some(format!("+{}", filter.strip_prefix("$fanout\0")?)),
        Effect::Unsubscribe { filter, .. } => Some(format!("-{}", filter.strip_prefix("$fanout\0")?)),
        _ => None,
    };
    effects.iter().filter_map(of).map(|text| text.replace('\0', " ")).collect()
}

#[test]
fn a_worker_announces_filters_with_many_subscribers_and_seldom_changes_that() {
    let (mut w, mut conns, mut told) = (World::new(), Vec::new(), Vec::new());
    w.peer_wants("t/#");
    for count in 1..=70 {
        let (conn, _) = w.connect(Version::V5, &count.to_string());
        let effects = w.subscribe(conn, "t/#", QoS::AtMostOnce);
        told.extend(announcements(&effects).into_iter().map(|text| format!("{count}: {text}")));
        w.perform(effects);
        let replaced = w.subscribe(conn, "t/#", QoS::AtMostOnce);
        assert_eq!(announcements(&replaced), [""; 0]);
        conns.push(conn);
    }
    while let Some(conn) = conns.pop() {
        let effects = w.step(Input::Closed { conn });
        told.extend(announcements(&effects).into_iter().map(|text| format!("{}: {text}", conns.len())));
    }
    assert_eq!(told, ["17: +64 t/#", "65: +256 t/#", "65: -64 t/#", "32: +64 t/#", "32: -256 t/#", "8: -64 t/#"]);
}

#[test]
fn announcements_leave_with_their_node() {
    let mut w = World::new();
    w.announced(PEER, B, &[MANY]);
    assert_eq!(w.core.tenants.len(), 1);
    w.step(Input::Left { holder: PEER });
    assert_eq!(w.core.tenants.len(), 0);
}

#[test]
fn a_burst_of_broadcasts_takes_several_turns_and_other_brokers_are_served_between_them() {
    let mut w = World::new();
    let subscribers = w.subscribers(128, |_| "t/#".to_owned());
    let (p, q) = (w.broadcaster(B), w.broadcaster(OTHER));
    w.burst(p, "t/a", 600);
    assert_eq!((w.core.stats.publishes_delivered, w.core.wants_read(p)), (256 * 128, false));
    w.publish(q, "t/a", Some(1));
    assert_matches!(&w.sent(q, Version::V5)[..], [Packet::Puback(_)]);
    for published in [512, 600] {
        w.step(Input::NextTurn);
        assert_eq!(w.core.stats.publishes_delivered, published * 128);
    }
    let number = |packet| match packet {
        Packet::Publish(publish) => std::str::from_utf8(&publish.payload).unwrap().trim().parse::<usize>().unwrap(),
        other => panic!("{other:?}"),
    };
    assert!(w.sent(subscribers[127], Version::V5).into_iter().map(number).eq(0..600));
    assert!(w.core.wants_read(p));
}

#[test]
fn many_shared_subscriptions_make_a_broadcast_too() {
    let mut w = World::new();
    w.subscribers(128, |n| format!("$share/{n}/t/#"));
    let p = w.broadcaster(B);
    w.burst(p, "t/a", 600);
    assert_eq!(w.core.stats.publishes_received, 256);
}

#[test]
fn a_new_client_does_not_wait_with_its_first_broadcasts() {
    let mut w = World::new();
    w.subscribers(128, |_| "t/#".to_owned());
    let p = w.broadcaster(B);
    w.burst(p, "t/a", 600);
    let (new, _) = w.connect(Version::V5, "new");
    w.burst(new, "t/b", 20);
    assert_eq!(w.core.stats.publishes_received, 256 + 8);
}

#[test]
fn bursts_that_wait_only_for_the_next_turn_are_no_overload() {
    let mut w = World::new();
    w.subscribers(128, |_| "t/#".to_owned());
    let p = w.broadcaster(B);
    for _ in 0..20 {
        w.burst(p, "t/a", 300);
        assert!(!w.core.wants_read(p));
        while w.core.has_broadcast() {
            w.step(Input::NextTurn);
        }
        w.wait(TICK);
        assert_eq!(w.core.stats.backlog.overload, None);
    }
    w.burst(p, "t/a", 5000);
    for _ in 0..16 {
        w.step(Input::NextTurn);
        w.wait(TICK);
    }
    assert_eq!(w.core.stats.backlog.overload.map(|it| it.broker), Some(B));
}

#[test]
fn broadcasts_for_another_worker_or_node_are_admitted_as_fast_as_it_accepts_them() {
    for to in [WORKER, PEER] {
        let mut w = World::new();
        w.announced(to, B, &["t/#", MANY, "u/#"]);
        w.announced(to, OTHER, &["t/#"]);
        let (p, q) = (w.broadcaster(B), w.broadcaster(OTHER));
        w.burst(p, "u/a", 5000);
        assert_eq!(w.send_all().1, 5000, "few subscribers");
        w.burst(p, "t/a", 5000);
        assert_eq!(w.send_all().1, 512, "a burst");
        w.publish(q, "t/a", Some(1));
        let (through, published) = w.send_all();
        assert_eq!(published, 1, "another broker");

        w.step(Input::Accepted { from: to, through });
        let (mut through, mut published) = w.send_all();
        assert_eq!(published, 520, "a quick answer widens the window");
        for _ in 0..20 {
            w.wait(3 * TICK);
            w.step(Input::Accepted { from: to, through });
            (through, published) = w.send_all();
        }
        assert_matches!(published, 8..32, "slow answers narrow it, and allow no burst");
    }
}

#[test]
fn broadcasts_leave_credit_for_other_messages() {
    let mut w = World::new();
    w.announced(WORKER, B, &["t/#", MANY]);
    let p = w.broadcaster(B);
    w.burst(p, "t/a", 20_000);
    let mut published = 0;
    for _ in 0..8 {
        let through;
        (through, published) = w.send_all();
        w.step(Input::Accepted { from: WORKER, through });
    }
    assert_eq!(published, 1024);
}

#[test]
fn a_silent_node_holds_up_broadcasts_for_a_second_and_gets_a_bounded_backlog() {
    let mut w = World::new();
    w.announced(PEER, B, &["t/#", MANY]);
    let p = w.broadcaster(B);
    w.burst(p, "t/a", 1000);
    let (_, mut sent) = w.send_all();
    w.wait(4 * TICK);
    assert!(!w.core.wants_read(p));
    w.wait(TICK);
    for _ in 0..20 {
        assert!(w.core.wants_read(p));
        w.burst(p, "t/a", 1000);
        sent += w.send_all().1;
    }
    assert_matches!(sent, 2048..3000);
    assert!(w.core.stats.dropped[&DropReason::DestinationStuck] > 15_000);
}

#[test]
fn the_end_of_a_node_frees_its_gate() {
    let mut w = World::new();
    w.announced(PEER, B, &["t/#", MANY]);
    let p = w.broadcaster(B);
    w.burst(p, "t/a", 600);
    w.step(Input::Expired { holder: PEER });
    assert_eq!(w.core.stats.publishes_received, 600);
}

#[test]
fn another_worker_gets_all_batches_of_a_turn_so_that_the_store_cannot_overtake_them() {
    let mut w = World::new();
    w.announced(WORKER, B, &["t/#", MANY]);
    let p = w.broadcaster(B);
    w.burst(p, "t/a", 5000);
    for _ in 0..5 {
        let (through, _) = w.send_all();
        w.step(Input::Accepted { from: WORKER, through });
    }
    assert_eq!(batches(&w.flush()).len(), 2);
    assert!(!w.core.routes.has_unsent(WORKER));
}

#[test]
fn only_a_waiting_qos_0_message_keeps_a_connection_whose_socket_has_failed() {
    let mut w = World::new();
    w.subscribers(128, |_| "t/#".to_owned());
    let [p, confirming, member] = ["p", "confirming", "member"].map(|client| w.connect(Version::V5, client).0);
    let effects = w.subscribe(member, "$share/g/jobs", QoS::AtLeastOnce);
    w.perform(effects);
    w.wait(Duration::from_secs(6));
    assert!(!w.core.outlasts_socket(p));
    w.burst(p, "t/a", 600);
    w.publish(confirming, "t/a", Some(1));
    w.publish(member, "t/a", None);
    let states = [p, confirming, member].map(|conn| (w.core.wants_read(conn), w.core.outlasts_socket(conn)));
    assert_eq!(states, [(false, true), (false, false), (false, false)]);
}

#[test]
fn messages_of_programs_neither_wait_at_these_gates_nor_fill_them() {
    let mut w = World::new();
    w.subscribers(128, |_| "t/#".to_owned());
    w.announced(PEER, B, &["t/#", MANY]);
    let p = w.broadcaster(B);
    let publish = |w: &mut World, tickets: std::ops::Range<u64>| {
        for ticket in tickets {
            let effects = w.step(Input::Publish { ticket, publish: program("t/a", QoS::AtMostOnce) });
            assert_eq!(effects, [Effect::Published { ticket, reason: ReasonCode::SUCCESS }]);
        }
    };
    publish(&mut w, 0..1000);
    w.burst(p, "t/a", 600);
    assert_eq!(w.core.stats.publishes_delivered, (1000 + 256) * 128);
    publish(&mut w, 1000..1001);
}
