//! What a broker's clients can make a worker hold and do (P12).

use rookery_base::disk::DiskRoom;
use rookery_base::ids::GroupId;
use rookery_shard::footprint::{Footprint, Stored};
use rookery_shard::worker_api::{ANONYMOUS, FeedEvent, Owner, Ownership, Refusals};

use super::*;
use crate::budgets::Budgets;
use crate::mqtt::codec::Will;

const OTHER: BrokerId = BrokerId(10);

/// The filter whose levels are `+` where `shape` has a bit.
fn shaped(shape: u128, levels: u32) -> String {
    (0..levels).map(|bit| if shape >> bit & 1 == 1 { "+/" } else { "a/" }).chain(["end"]).collect()
}

fn suback(w: &mut World, conn: ConnKey, filter: &str) -> ReasonCode {
    if let [Effect::Subscribe { token, .. }] = w.subscribe(conn, filter, QoS::AtMostOnce)[..] {
        w.step(Input::Barrier { token, seen: true });
    }
    let [Packet::Suback(answer)] = &w.sent(conn, Version::V5)[..] else { panic!("no suback") };
    answer.reasons[0]
}

#[test]
fn the_shapes_of_a_brokers_filters_are_bounded() {
    let mut w = World::new();
    let (conn, other) = (w.connect(Version::V5, "c").0, w.connect_to(OTHER, Version::V5, "o").0);
    let refused = (0..100).find(|shape| suback(&mut w, conn, &shaped(*shape, 126)) == ReasonCode::QUOTA_EXCEEDED);
    let refused = shaped(refused.expect("one is refused"), 126);
    assert_eq!(suback(&mut w, conn, &format!("$share/g/{refused}")), ReasonCode::QUOTA_EXCEEDED);
    for fits in [shaped(1, 126).replace('a', "b"), format!("{}+", "a/".repeat(150))] {
        assert_eq!(suback(&mut w, conn, &fits), ReasonCode::SUCCESS);
    }
    assert_eq!(suback(&mut w, other, &refused), ReasonCode::SUCCESS);
}

#[test]
fn deep_shapes_of_one_client_do_not_lock_out_shallow_ones() {
    let mut w = World::new();
    let (hoarder, other) = (w.connect(Version::V5, "hoarder").0, w.connect(Version::V5, "other").0);
    // The shorter ones use up the room that the long ones leave.
    for levels in [126, 11] {
        (0..256).for_each(|shape| _ = suback(&mut w, hoarder, &format!("a/{}", shaped(shape, levels))));
    }
    assert_eq!(suback(&mut w, other, &shaped(u128::MAX, 10)), ReasonCode::QUOTA_EXCEEDED);
    assert_eq!(suback(&mut w, other, &format!("{}/#", shaped(u128::MAX, 9))), ReasonCode::SUCCESS);
}

#[test]
fn costly_topics_make_the_publishers_of_their_own_broker_wait() {
    let mut w = World::new();
    (0..1024).for_each(|shape| w.peer_wants(&shaped(shape, 10)));
    let (conn, other) = (w.connect(Version::V5, "c").0, w.connect_to(OTHER, Version::V5, "o").0);
    for n in 0..100 {
        w.publish(conn, &format!("{}{n}", "a/".repeat(10)), None);
    }
    let before = w.core.stats.publishes_received;
    assert!(before < 100 && !w.core.wants_read(conn), "{before}");
    w.publish(other, "a", None);
    assert_eq!(w.core.stats.publishes_received, before + 1);
    for _ in 0..10 {
        w.step(Input::Tick);
    }
    assert_eq!((w.core.stats.publishes_received, w.core.wants_read(conn)), (101, true));
}

#[test]
fn usual_topics_never_wait() {
    let mut w = World::new();
    (0..16).for_each(|shape| w.peer_wants(&shaped(shape, 4)));
    let (conn, _) = w.connect(Version::V5, "c");
    for n in 0..5000 {
        w.publish(conn, &format!("a/a/a/a/{n}"), None);
    }
    assert_eq!(w.core.stats.publishes_received, 5000);
}

#[test]
fn aliases_and_the_properties_of_a_connect_are_held_for_the_connection() {
    let mut w = World::new();
    let mut connect = Connect::new(Version::V5, "c");
    connect.properties.user_properties = vec![Default::default(); 1000];
    let (conn, nonce) = w.claiming_by(connect);
    let held = |w: &World| w.core.holding(conn).expect("open").bytes;
    assert!(held(&w) > 1000 * size_of::<(String, String)>());
    w.grant("c", nonce, 1);
    assert_eq!(w.core.holding(conn), Some(Holding { broker: Some(B), bytes: 0 }));
    for alias in [1, 2, 3, 3] {
        let topic = format!("{alias}{}", "x".repeat(9999));
        let publish = Publish { topic, topic_alias: Some(alias), ..Publish::default() };
        w.packet(conn, Version::V5, &Packet::Publish(Box::new(publish)));
    }
    assert_eq!(held(&w) / 10_000, 4, "three aliases, and the last topic");
}

/// A worker whose only broker may keep about `bytes`.
fn world_that_keeps(bytes: usize) -> (World, Arc<Budgets>) {
    let (mut w, budgets) = (World::new(), Budgets::new(0, bytes * 8 / 3));
    w.core.share_budget(budgets.clone());
    (w, budgets)
}

fn connack(w: &mut World, conn: ConnKey) -> ReasonCode {
    let [Packet::Connack(answer)] = &w.sent(conn, Version::V5)[..] else { panic!("no connack") };
    answer.reason
}

#[test]
fn a_broker_without_memory_gets_no_new_sessions_but_resumes_its_own() {
    let (mut w, _) = world_that_keeps(5_300);
    let (away, _) = sessions::first(&mut w);
    w.run(Input::Closed { conn: away });
    w.step(Input::Tick);
    let is_refused = |n: u64| {
        let connect = Connect { client_id: format!("c{n}"), ..sessions::durable(false) };
        let (conn, _) = w.connecting_as(World::admitted(&connect.client_id), connect);
        w.step(Input::Tick);
        connack(&mut w, conn) == ReasonCode::QUOTA_EXCEEDED
    };
    assert_eq!((0..100).position(is_refused), Some(10));
    sessions::resume(&mut w);
    w.connect(Version::V5, "without a session");
}

/// A new client of `owner` subscribes until it is refused. Returns its connection, and how many subscriptions it has.
fn fill(w: &mut World, owner: Option<Owner>, client: &str) -> (ConnKey, usize) {
    let ownership = Ownership { owner, ..Ownership::default() };
    let admitted = Admitted { ownership, ..World::admitted(client) };
    let (conn, _) = w.connecting_as(admitted, Connect::new(Version::V5, client));
    assert_eq!(connack(w, conn), ReasonCode::SUCCESS);
    let is_refused = |n| suback(w, conn, &format!("{client}/{n:0>300}")) == ReasonCode::QUOTA_EXCEEDED;
    (conn, (0..1000).position(is_refused).expect("one is refused"))
}

#[test]
fn a_client_with_a_credential_of_its_own_leaves_memory_to_the_others() {
    let (mut w, _) = world_that_keeps(100_000);
    let (taken, left) = (fill(&mut w, None, "a").1, fill(&mut w, None, "b").1);
    assert!(left >= taken / 10, "{left} after {taken}");
}

#[test]
fn one_identity_leaves_memory_to_the_others_and_gets_its_own_back() {
    let (mut w, _) = world_that_keeps(100_000);
    let (guest, taken) = fill(&mut w, Some(ANONYMOUS), "a");
    assert_eq!(fill(&mut w, Some(ANONYMOUS), "b").1, 0);
    let (user, left) = fill(&mut w, Owner::new(7), "c");
    assert!(left >= taken / 10, "{left} after {taken}");
    [guest, user].into_iter().for_each(|conn| drop(w.run(Input::Closed { conn })));
    assert_eq!(fill(&mut w, Some(ANONYMOUS), "d").1, taken);
}

#[test]
fn a_lack_of_memory_is_a_transient_refusal() {
    let (mut w, _) = world_that_keeps(0);
    w.view.closes_on_transient = true;
    w.step(Input::Tick);
    let (conn, _) =
        w.connecting_as(World::admitted("c"), Connect { client_id: "c".into(), ..sessions::durable(false) });
    assert!(w.core.closing(conn));
    assert_eq!(w.sent(conn, Version::V5), []);
    assert_eq!(Vec::from_iter(w.core.stats.clients_refused.clone()), [(0x97, 1)]);
}

#[test]
fn large_wills_count_until_their_clients_are_gone() {
    let (mut w, budgets) = world_that_keeps(200_000);
    let mut connect = |client: &str| {
        let connect = with_large_will(client, 0);
        let conn = w.open();
        w.packet(conn, Version::V5, &Packet::Connect(Box::new(connect)));
        if let [Effect::Claim(claim)] = &w.step(Input::Authenticated { conn, result: Ok(World::admitted(client)) })[..]
        {
            w.grant(client, claim.nonce, 1);
        }
        (conn, connack(&mut w, conn))
    };
    let all = ["a", "b", "c"].map(&mut connect);
    assert_eq!(all.map(|(_, reason)| reason), [ReasonCode::SUCCESS, ReasonCode::SUCCESS, ReasonCode::QUOTA_EXCEEDED]);
    for (conn, _) in all {
        w.step(Input::Closed { conn });
    }
    w.step(Input::Tick);
    assert_eq!(budgets.stats().clients, 0);
}

#[test]
fn large_acls_count_until_their_clients_are_gone() {
    let (mut w, budgets) = world_that_keeps(80_000);
    let filters = Vec::from_iter((0..64).map(|n| format!("{n}/{}", "x".repeat(300))));
    let mut connect = |client: &str, filters: &[String]| {
        let acl = Arc::new(Acl::new(filters, filters, client).unwrap());
        let conn = w.open();
        w.packet(conn, Version::V5, &Packet::Connect(Box::new(Connect::new(Version::V5, client))));
        w.run(Input::Authenticated { conn, result: Ok(Admitted { acl, ..World::admitted(client) }) });
        (conn, connack(&mut w, conn))
    };
    let all = [("a", &filters[..]), ("b", &filters), ("c", &filters), ("a", &filters), ("small", &filters[..1])];
    let all = all.map(|(client, filters)| connect(client, filters));
    assert_eq!(all.map(|(_, reason)| reason == ReasonCode::QUOTA_EXCEEDED), [false, false, true, false, false]);
    for (conn, _) in all {
        w.run(Input::Closed { conn });
    }
    w.step(Input::Tick);
    assert_eq!(budgets.stats().clients, 0);
}

fn with_large_will(client: &str, delay: u32) -> Connect {
    with_will(client, 30_000, delay)
}

fn with_will(client: &str, bytes: usize, delay: u32) -> Connect {
    let (qos, retain, properties) = Default::default();
    let will = Will { topic: "w".into(), payload: vec![0; bytes].into(), qos, retain, delay: Some(delay), properties };
    let mut connect = Connect { will: Some(will), clean_start: false, ..Connect::new(Version::V5, client) };
    connect.properties.session_expiry = Some(1000);
    connect
}

#[test]
fn wills_that_come_together_do_not_pass_the_limit() {
    let (mut w, _) = world_that_keeps(200_000);
    let claims = ["a", "b", "c"].map(|client| (client, w.claiming_by(with_large_will(client, 0))));
    let reasons = claims.map(|(client, (conn, nonce))| {
        w.grant(client, nonce, 1);
        connack(&mut w, conn)
    });
    assert_eq!(reasons, [ReasonCode::SUCCESS, ReasonCode::SUCCESS, ReasonCode::QUOTA_EXCEEDED]);
}

#[test]
fn a_client_is_not_kept_out_by_its_own_earlier_will() {
    for delay in [0, 60] {
        let (mut w, budgets) = world_that_keeps(100_000);
        w.connect(Version::V5, "another client of the broker");
        // The second connection takes over from the first one, and the third one comes after a pause.
        for leaves in [false, true, true] {
            let (conn, _) = w.connecting_as(World::admitted("c"), with_large_will("c", delay));
            assert_eq!(connack(&mut w, conn), ReasonCode::SUCCESS);
            if leaves {
                w.run(Input::Closed { conn });
            }
            w.step(Input::Tick);
            assert_eq!(budgets.stats().clients > 30_000, !leaves);
        }
    }
}

/// Returns the code of the CONNACK, also if the client is refused before its claim.
fn try_to_connect(w: &mut World, admitted: Admitted, connect: Connect) -> (ConnKey, ReasonCode) {
    let conn = w.open();
    w.packet(conn, Version::V5, &Packet::Connect(Box::new(connect)));
    w.run(Input::Authenticated { conn, result: Ok(admitted) });
    (conn, connack(w, conn))
}

/// Books the world's shard in a budget, of which a lone broker gets 700 kB.
struct Replica(Arc<Budgets>, Footprint);

impl Replica {
    fn of(w: &mut World) -> Self {
        let holders = Arc::new(|broker| rookery_base::quota::Holder::NODE.broker(broker));
        let budgets = Budgets::shared_by(holders, 0, usize::MAX, 800_000);
        w.core.share_budget(budgets.clone());
        Self(budgets, Footprint::default())
    }

    fn book(&mut self, w: &World) {
        self.1.update(&w.shard.state().view(), |broker, before, now| self.0.book_stored(broker, before, now));
    }

    /// Connects a client, and returns its connection unless it is refused.
    fn admit(&mut self, w: &mut World, connect: Connect) -> Option<ConnKey> {
        self.book(w);
        match try_to_connect(w, World::admitted(&connect.client_id), connect) {
            (_, ReasonCode::QUOTA_EXCEEDED) => None,
            (conn, reason) => {
                assert_eq!(reason, ReasonCode::SUCCESS);
                Some(conn)
            }
        }
    }
}

/// Lets clients connect, subscribe and leave until one is refused, with 700 kB for their sessions. Returns how many were served.
fn visit_until_refused(w: &mut World, connect: impl Fn(&str) -> Connect, filter: &str) -> Option<usize> {
    visit_as(w, None, connect, filter)
}

/// The same for the clients of one identity.
fn visit_as(w: &mut World, owner: Option<Owner>, connect: impl Fn(&str) -> Connect, filter: &str) -> Option<usize> {
    let mut replica = Replica::of(w);
    (0..2000).position(|n| {
        replica.book(w);
        let client = format!("{}{n:04}", owner.map_or(0, Owner::get));
        let ownership = Ownership { owner, ..Ownership::default() };
        let (conn, reason) = try_to_connect(w, Admitted { ownership, ..World::admitted(&client) }, connect(&client));
        if reason == ReasonCode::QUOTA_EXCEEDED {
            assert_eq!(sessions::in_shard(w, &client), None);
            return true;
        }
        let effects = w.subscribe(conn, filter, QoS::AtLeastOnce);
        w.perform(effects);
        let [Packet::Suback(answer)] = &w.sent(conn, Version::V5)[..] else { panic!("no suback") };
        w.run(Input::Closed { conn });
        answer.reasons == [ReasonCode::QUOTA_EXCEEDED]
    })
}

#[test]
fn offline_sessions_and_their_filters_count_and_can_always_resume() {
    for (filter, served) in [("f".repeat(10_000), 33), ("f".to_owned(), 935)] {
        let mut w = World::new();
        let (away, _) = sessions::first(&mut w);
        w.run(Input::Closed { conn: away });
        let connect = |client: &str| Connect { client_id: client.into(), ..sessions::durable(false) };
        assert_eq!(visit_until_refused(&mut w, connect, &filter), Some(served));
        sessions::resume(&mut w);
        let (conn, _) = w.connect(Version::V5, "without a session");
        assert_eq!(suback(&mut w, conn, &filter), ReasonCode::SUCCESS);
    }
}

#[test]
fn one_identity_leaves_an_eighth_of_the_memory_for_sessions_to_the_others() {
    let mut w = World::new();
    let connect = |client: &str| Connect { client_id: client.into(), ..sessions::durable(false) };
    let served = [ANONYMOUS, Owner::MIN].map(|owner| visit_as(&mut w, Some(owner), connect, "f").unwrap());
    assert_eq!(served.map(|sessions| sessions / 10), [81, 11], "of about 935");
}

#[test]
fn delayed_wills_count_until_their_sessions_end() {
    let mut w = World::new();
    assert_eq!(visit_until_refused(&mut w, |client| with_large_will(client, 600), "f"), Some(7));
    w.pass(Duration::from_secs(2000));
    assert_eq!(w.shard.state().view().tallies.get(&B), None);
}

#[test]
fn a_client_keeps_the_room_for_its_delayed_will_when_new_sessions_take_the_rest() {
    let mut w = World::new();
    let mut replica = Replica::of(&mut w);
    let [_online, lost, fired] = [("online", 600), ("lost", 600), ("fired", 1)]
        .map(|(client, delay)| replica.admit(&mut w, with_will(client, 900, delay)).expect("has room"));
    w.run(Input::Closed { conn: lost });
    w.run(Input::Closed { conn: fired });
    w.pass(Duration::from_secs(30));
    let connect = |client: &str| Connect { client_id: client.into(), ..sessions::durable(false) };
    assert_eq!(visit_until_refused(&mut w, connect, "f"), Some(922), "of 936 without the wills");

    let mut replica = Replica::of(&mut w);
    for client in ["online", "lost", "fired"] {
        assert!(replica.admit(&mut w, with_will(client, 1000, 600)).is_none(), "{client} has no room for more");
        assert!(replica.admit(&mut w, with_will(client, 900, 600)).is_some(), "{client}");
    }
    let undelayed = replica.admit(&mut w, with_will("00000", 900, 0)).expect("needs no room");
    assert!(replica.admit(&mut w, with_will("00000", 900, 600)).is_none());
    assert_eq!(w.sent(undelayed, Version::V5), [], "a refused client displaces nobody");
}

/// Publishes with QoS 2, and sends no PUBREL. Returns the reason code of the PUBREC.
fn open_handshake(w: &mut World, conn: ConnKey, packet_id: u16, dup: bool) -> ReasonCode {
    let (qos, packet_id) = (QoS::ExactlyOnce, Some(id(packet_id)));
    w.send(conn, &Packet::Publish(Box::new(Publish { topic: "t".into(), qos, packet_id, dup, ..<_>::default() })));
    match &w.sent(conn, Version::V5)[..] {
        [Packet::Pubrec(answer)] => answer.reason,
        other => panic!("{other:?}"),
    }
}

#[test]
fn open_qos_2_handshakes_count_and_leave_room_for_other_publishers_repeats_and_sessions() {
    let mut w = World::new();
    let away = sessions::subscriber(&mut w, "t");
    w.run(Input::Closed { conn: away });
    let mut replica = Replica::of(&mut w);
    let connect = || Connect { client_id: "p".into(), ..sessions::durable(false) };
    let other = replica.admit(&mut w, Connect { client_id: "q".into(), ..connect() }).expect("has room");
    let conn = replica.admit(&mut w, connect()).expect("has room");
    (1..=250).for_each(|packet_id| assert_eq!(open_handshake(&mut w, conn, packet_id, false), ReasonCode::SUCCESS));
    assert!(w.core.holding(conn).is_some_and(|held| held.bytes > 250 * 100));

    let (budgets, mut booked) = (replica.0.clone(), Stored::default());
    let mut fill_with = |bytes, handshakes| {
        let now = Stored { bytes, handshakes, largest: None };
        budgets.book_stored(B, std::mem::replace(&mut booked, now), now);
    };
    fill_with(700_000, 20_000);
    assert_eq!(open_handshake(&mut w, conn, 251, false), ReasonCode::SUCCESS, "sessions leave an allowance");
    fill_with(480_000, 470_000);
    assert_eq!(open_handshake(&mut w, conn, 252, false), ReasonCode::SUCCESS, "what sessions do not use");
    fill_with(540_000, 530_000);
    assert_eq!(open_handshake(&mut w, conn, 253, false), ReasonCode::QUOTA_EXCEEDED);
    assert_eq!(open_handshake(&mut w, other, 1, false), ReasonCode::SUCCESS, "one publisher cannot take all");
    fill_with(550_000, 540_000);
    assert_eq!(open_handshake(&mut w, other, 2, false), ReasonCode::QUOTA_EXCEEDED);

    w.run(Input::Closed { conn });
    let conn = replica.admit(&mut w, connect()).expect("resumes");
    assert!(w.core.holding(conn).is_some_and(|held| held.bytes < 250 * 20), "it must have room to release them");
    assert_eq!(open_handshake(&mut w, conn, 254, true), ReasonCode::SUCCESS, "it may be queued already");
    assert_eq!(open_handshake(&mut w, conn, 255, false), ReasonCode::QUOTA_EXCEEDED);
    fill_with(580_000, 570_000);
    assert_eq!(open_handshake(&mut w, conn, 256, true), ReasonCode::UNSPECIFIED_ERROR);
    let largest = Owner::new(1);
    replica.0.book_stored(B, Stored::default(), Stored { bytes: 1, handshakes: 0, largest });
    assert_eq!(replica.0.check_storing(B, largest, 20_000), Ok(()), "new sessions still fit");
}

#[test]
fn anonymous_clients_leave_room_for_the_handshakes_of_all_others() {
    // Handshakes use the share, or else the allowance that sessions leave.
    for [(bytes, handshakes), (more_bytes, more_handshakes)] in
        [[(400_000, 390_000), (80_000, 80_000)], [(700_000, 10_000), (0, 10_000)]]
    {
        let mut w = World::new();
        let away = sessions::subscriber(&mut w, "t");
        w.run(Input::Closed { conn: away });
        let replica = Replica::of(&mut w);
        let connect = |w: &mut World, client: &str, owner| {
            let admitted = Admitted { ownership: Ownership { owner, ..<_>::default() }, ..World::admitted(client) };
            try_to_connect(w, admitted, Connect { client_id: client.into(), ..sessions::durable(false) }).0
        };
        let (guest, user) = (connect(&mut w, "guest", Some(ANONYMOUS)), connect(&mut w, "user", Owner::new(7)));
        (1..=100).for_each(|packet_id| _ = open_handshake(&mut w, user, packet_id, false));
        let add = |bytes, handshakes| {
            replica.0.book_stored(B, Stored::default(), Stored { bytes, handshakes, largest: Some(ANONYMOUS) });
        };

        add(bytes, handshakes);
        assert_eq!(open_handshake(&mut w, guest, 1, false), ReasonCode::SUCCESS);
        add(more_bytes, more_handshakes);
        assert_eq!(open_handshake(&mut w, guest, 2, false), ReasonCode::QUOTA_EXCEEDED);
        assert_eq!(open_handshake(&mut w, user, 101, false), ReasonCode::SUCCESS, "even with many open ones");
        w.run(Input::Closed { conn: guest });
        let guest = connect(&mut w, "guest", Some(ANONYMOUS));
        assert_eq!(open_handshake(&mut w, guest, 3, true), ReasonCode::UNSPECIFIED_ERROR, "DUP takes no more");
    }
}

#[test]
fn a_client_that_abandons_handshakes_gains_no_room_by_reconnecting() {
    let mut w = World::new();
    let away = sessions::subscriber(&mut w, "t");
    w.run(Input::Closed { conn: away });
    let mut replica = Replica::of(&mut w);
    let connect = || Connect { client_id: "p".into(), ..sessions::durable(false) };
    let conn = replica.admit(&mut w, connect()).expect("has room");
    let last = Settings::default().receive_maximum + 1;
    (1..=last).for_each(|packet_id| assert_eq!(open_handshake(&mut w, conn, packet_id, false), ReasonCode::SUCCESS));
    w.run(Input::Closed { conn });

    let conn = replica.admit(&mut w, connect()).expect("resumes");
    replica.0.book_stored(B, Stored::default(), Stored { bytes: 540_000, handshakes: 530_000, largest: None });
    assert_eq!(open_handshake(&mut w, conn, last, true), ReasonCode::SUCCESS, "an open one needs no more room");
    assert_eq!(open_handshake(&mut w, conn, last + 1, true), ReasonCode::UNSPECIFIED_ERROR);
}

#[test]
fn handshakes_count_in_the_shard_until_their_release() {
    let mut w = World::new();
    let away = sessions::subscriber(&mut w, "t");
    w.run(Input::Closed { conn: away });
    let publishers = ["a", "b", "c"].map(|client| {
        let connect = Connect { client_id: client.into(), ..sessions::durable(false) };
        try_to_connect(&mut w, World::admitted(client), connect).0
    });
    let all = || publishers.into_iter().flat_map(|conn| (1..=200).map(move |packet_id| (conn, packet_id)));
    let counted = |w: &World| Stored::from(&w.shard.state().tally(B)).handshakes;
    all().for_each(|(conn, packet_id)| _ = open_handshake(&mut w, conn, packet_id, false));
    assert_eq!(counted(&w), 4096);
    all().for_each(|(conn, packet_id)| _ = w.send(conn, &Packet::Pubrel(Ack::new(id(packet_id), ReasonCode::SUCCESS))));
    assert_eq!(counted(&w), 0);
}

#[test]
fn the_disk_must_hold_the_large_wills_of_connected_clients() {
    let (mut w, budgets) = world_that_keeps(100 << 20);
    // The broker must leave 1,152 KiB free, and each will needs 118 KiB.
    budgets.set_disk_room(DiskRoom { size: 4 << 20, free: 2 << 20, log: 0, unflushed: 0 });
    let mut footprint = Footprint::default();
    let refused = (0..100).position(|n| {
        footprint.update(&w.shard.state().view(), |broker, before, now| budgets.book_stored(broker, before, now));
        let client = format!("c{n}");
        let connect = Connect { will: with_large_will("", 0).will, ..Connect::new(Version::V5, client.as_str()) };
        try_to_connect(&mut w, World::admitted(&client), connect).1 == ReasonCode::QUOTA_EXCEEDED
    });
    assert_eq!(refused, Some(7));
    w.connect(Version::V5, "without a will");
}

#[test]
fn only_a_broker_with_few_sessions_gets_more_while_another_nodes_disk_is_full() {
    let (mut w, budgets) = world_that_keeps(100 << 20);
    let full_disk = Refusals { full_shards: [GroupId(1)].into(), ..Refusals::default() };
    let new_session = |w: &mut World, client: &str| {
        try_to_connect(w, World::admitted(client), Connect { client_id: client.into(), ..sessions::durable(false) }).1
    };
    w.step(Input::Feed(&FeedEvent::Refusals(Arc::new(full_disk))));
    assert_eq!(new_session(&mut w, "a"), ReasonCode::SUCCESS);
    budgets.book_stored(B, Stored::default(), Stored { bytes: 16 << 20, ..Stored::default() });
    assert_eq!(new_session(&mut w, "b"), ReasonCode::QUOTA_EXCEEDED);
    w.step(Input::Feed(&FeedEvent::Refusals(Arc::default())));
    assert_eq!(new_session(&mut w, "b"), ReasonCode::SUCCESS);
}

#[test]
fn consumers_of_shared_queues_count_until_they_leave() {
    let (mut w, budgets) = world_that_keeps(10_000);
    let (conn, _) = w.connect(Version::V5, "c");
    let refused = (0..100).find(|n| suback(&mut w, conn, &format!("$share/g/{n}")) == ReasonCode::QUOTA_EXCEEDED);
    assert!(refused.is_some_and(|n| (5..10).contains(&n)), "{refused:?}");
    w.run(Input::Closed { conn });
    w.step(Input::Tick);
    assert_eq!(budgets.stats().clients, 0);
}
