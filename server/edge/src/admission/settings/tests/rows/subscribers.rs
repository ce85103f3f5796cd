//! "Subscribers per topic": the limit counts the subscribers of all nodes.

use rookery_broker::SharedQuota;

use super::*;

#[test]
fn subscribers_per_topic() {
    assert_eq!(BrokerLimits::of(Preset::Beta).subscribers_per_filter, 1000);
    let mut w = World::with(&[("subscribers_per_filter", 2)]);
    let (a, b, c, d) = (w.v5("a"), w.v5("b"), w.v5("c"), w.v5("d"));
    for conn in [a, b, a] {
        assert_eq!(w.subscribe(conn, "t", QoS::AtMostOnce), Some(ReasonCode::GRANTED_QOS_0));
    }
    assert_eq!(w.subscribe(c, "t", QoS::AtMostOnce), Some(ReasonCode::QUOTA_EXCEEDED));
    assert_eq!(w.subscribe(c, "other", QoS::AtMostOnce), Some(ReasonCode::GRANTED_QOS_0));
    w.step(Input::Closed { conn: a });
    assert_eq!(w.subscribe(c, "t", QoS::AtMostOnce), Some(ReasonCode::GRANTED_QOS_0));
    assert_eq!(w.subscribe(d, "t", QoS::AtMostOnce), Some(ReasonCode::QUOTA_EXCEEDED));
    let unsubscribe = Unsubscribe { packet_id: id(3), filters: vec!["t".into()], user_properties: Vec::new() };
    w.send(b, Version::V5, Packet::Unsubscribe(unsubscribe));
    assert_eq!(w.subscribe(d, "t", QoS::AtMostOnce), Some(ReasonCode::GRANTED_QOS_0));
}

/// A session counts as a subscriber only while it has a connection. It keeps its subscription above the limit.
#[test]
fn subscribers_that_are_kept() {
    let mut w = World::with(&[("subscribers_per_filter", 1)]);
    let mut connect = Connect { clean_start: false, ..Connect::new(Version::V5, "p") };
    connect.properties.session_expiry = Some(100);
    let (conn, _) = w.connect_as("p", connect.clone());
    assert_eq!(w.subscribe(conn, "t", QoS::AtMostOnce), Some(ReasonCode::GRANTED_QOS_0));
    w.step(Input::Closed { conn });
    let other = w.v5("other");
    assert_eq!(w.subscribe(other, "t", QoS::AtMostOnce), Some(ReasonCode::GRANTED_QOS_0));
    let (conn, _) = w.connect_as("p", connect.clone());
    assert_eq!(
        w.subscribe(conn, "t", QoS::AtMostOnce),
        Some(ReasonCode::GRANTED_QOS_0),
        "it already has this subscription"
    );
    let other = w.v5("other");
    assert_eq!(
        w.subscribe(other, "t", QoS::AtMostOnce),
        Some(ReasonCode::QUOTA_EXCEEDED),
        "the resumed session counts"
    );
    let clean = Connect { clean_start: true, ..connect };
    w.connect_as("p", clean);
    assert_eq!(w.subscribe(other, "t", QoS::AtMostOnce), Some(ReasonCode::GRANTED_QOS_0));
}

#[test]
fn subscribers_elsewhere_count_too() {
    let mut w = World::with(&[("subscribers_per_filter", 3)]);
    let (a, b, c) = (w.v5("a"), w.v5("b"), w.v5("c"));
    w.elsewhere = Some(2);
    assert_eq!(w.subscribe(a, "t", QoS::AtMostOnce), Some(ReasonCode::GRANTED_QOS_0));
    assert_eq!(w.subscribe(b, "t", QoS::AtMostOnce), Some(ReasonCode::QUOTA_EXCEEDED));
    w.elsewhere = None;
    assert_eq!(
        w.subscribe(b, "t", QoS::AtMostOnce),
        Some(ReasonCode::IMPLEMENTATION_SPECIFIC),
        "the other nodes did not answer"
    );
    assert_eq!(
        w.subscribe(a, "t", QoS::AtMostOnce),
        Some(ReasonCode::GRANTED_QOS_0),
        "it already has this subscription"
    );
    w.elsewhere = Some(1);
    assert_eq!(
        w.subscribe(b, "t", QoS::AtMostOnce),
        Some(ReasonCode::GRANTED_QOS_0),
        "refused subscribers do not count"
    );
    assert_eq!(w.subscribe(c, "t", QoS::AtMostOnce), Some(ReasonCode::QUOTA_EXCEEDED));
}

/// A client may disconnect, or reach another limit, while its SUBSCRIBE waits for the counts of other nodes. The client
/// does not count as a subscriber then.
#[test]
fn a_subscribe_that_fails_leaves_no_count() {
    let mut w = World::with(&[("subscribers_per_filter", 1), ("subscriptions_per_client", 1)]);
    let quota = SharedQuota::default();
    w.rig.core.share_quota(Box::new(quota.clone()));
    let filters: [Arc<str>; 2] = ["t".into(), "u".into()];
    let mut connect = Connect { clean_start: false, ..Connect::new(Version::V5, "p") };
    connect.properties.session_expiry = Some(100);
    let (conn, _) = w.connect_as("p", connect);
    w.answers = false;
    assert_eq!(w.subscribe(conn, "t", QoS::AtMostOnce), None);
    assert_eq!(quota.subscribers(B, &filters), [1, 0]);
    w.step(Input::Closed { conn });
    assert_eq!(quota.subscribers(B, &filters), [0, 0], "its session is kept, without the subscription");
    w.step(Input::Counted { conn, elsewhere: Some(vec![0]) });
    w.answers = true;

    let conn = w.v5("q");
    let both = ["t", "u"].map(|filter| SubscribeFilter::new(filter, QoS::AtMostOnce)).into();
    let both = Subscribe { packet_id: id(1), filters: both, subscription_id: None, user_properties: Vec::new() };
    w.send(conn, Version::V5, Packet::Subscribe(both));
    let (packets, _) = w.got(conn, Version::V5);
    let [Packet::Suback(suback)] = &packets[..] else { panic!("{packets:?}") };
    assert_eq!(suback.reasons, [ReasonCode::GRANTED_QOS_0, ReasonCode::QUOTA_EXCEEDED]);
    assert_eq!(quota.subscribers(B, &filters), [1, 0]);
}

/// The steps in which a node grants a subscription, in their order.
#[derive(Clone, Copy, Debug)]
enum Move {
    Ask,
    Count,
    Answer,
}

/// One of two nodes whose subscribers want the last place.
struct Rival {
    world: World,
    quota: SharedQuota,
    conn: ConnKey,
    elsewhere: Vec<u32>,
    moves: Vec<Move>,
}

impl Rival {
    fn new() -> Self {
        let mut world = World::with(&[("subscribers_per_filter", 1)]);
        let quota = SharedQuota::default();
        world.rig.core.share_quota(Box::new(quota.clone()));
        world.answers = false;
        let conn = world.v5("c");
        Self { world, quota, conn, elsewhere: Vec::new(), moves: vec![Move::Answer, Move::Count, Move::Ask] }
    }

    fn next(&mut self, other: &SharedQuota) {
        match self.moves.pop().unwrap() {
            Move::Ask => assert_eq!(self.world.subscribe(self.conn, "t", QoS::AtMostOnce), None),
            Move::Count => self.elsewhere = other.subscribers(B, &["t".into()]),
            Move::Answer => {
                self.world.step(Input::Counted { conn: self.conn, elsewhere: Some(self.elsewhere.clone()) });
            }
        }
    }

    /// Whether this subscriber got the place.
    fn won(&mut self) -> bool {
        let (packets, _) = self.world.got(self.conn, Version::V5);
        let [Packet::Suback(suback)] = &packets[..] else { panic!("{packets:?}") };
        suback.reasons == [ReasonCode::GRANTED_QOS_0]
    }
}

/// Two nodes with all possible orders of their steps. The last place is never given twice. A node that asks after the
/// other has finished gets the place if it is free.
#[test]
fn the_last_place_is_not_given_at_two_nodes() {
    let mut both_refused = 0;
    for order in (0_u32..64).filter(|order| order.count_ones() == 3) {
        let (mut one, mut two) = (Rival::new(), Rival::new());
        for at in 0..6 {
            if order >> at & 1 == 1 { one.next(&two.quota) } else { two.next(&one.quota) }
        }
        let won = [one.won(), two.won()];
        assert_ne!(won, [true, true], "order {order:b}");
        both_refused += u32::from(won == [false, false]);
        match order {
            0b000_111 => assert_eq!(won, [true, false]),
            0b111_000 => assert_eq!(won, [false, true]),
            _ => {}
        }
    }
    assert!(both_refused > 0);
}
