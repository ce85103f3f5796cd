//! Incoming rules that overlap in part, at servers without Subscription Identifiers.

use super::*;

const INCOMING: [&str; 2] = ["a/+/c in 1", "a/b/+ in 1"];
const TWO_WAY: [&str; 2] = ["a/+/c both 1", "a/b/+ both 1"];
const WIDER: [&str; 1] = ["a/+/+"];
const OWN: [&str; 2] = ["a/+/c", "a/b/+"];

/// One pair of connections to a server with the bridge bit. A reconnect fails the test, because it can lose messages.
struct World<'a> {
    link: Splice<'a>,
    out: [BytesMut; 2],
    forbidden: &'a [&'a str],
    /// The subscriptions of the session at the server.
    filters: BTreeSet<String>,
    delivered: String,
}

fn with_world(rules: [&str; 2], forbidden: &[&str], test: impl FnOnce(&mut World<'_>)) {
    let (topics, mut history, mut out) = (topics(&rules), History::new(true), <[BytesMut; 2]>::default());
    let server = Terms { version: Version::V311, has_bridge_bit: true, has_subscription_ids: false, ..terms("b") };
    let terms = with_server(Terms { had_session: false, ..server });
    let link = Splice::begin(&topics, terms, &mut history, &mut out.each_mut());
    let mut world = World { link, out, forbidden, filters: BTreeSet::new(), delivered: String::new() };
    world.carries(".....");
    test(&mut world);
    assert_eq!(history.counts[1].refused, 0);
}

impl World<'_> {
    fn answer(&mut self, side: Side) {
        while let Some(frame) = split(&self.out[side as usize], MAX_PACKET).unwrap() {
            let bytes = self.out[side as usize].split_to(frame.total);
            let version = self.link.terms[side as usize].version;
            match decode(Some(version), Sender::Client, frame.first_byte, frame.body(&bytes)).unwrap() {
                Packet::Subscribe(it) => {
                    let filter = &it.filters[0].filter;
                    let is_granted = side == Local || !self.forbidden.contains(&filter.as_str());
                    self.filters.extend((is_granted && side == Remote).then(|| filter.clone()));
                    let reason = if is_granted { ReasonCode::GRANTED_QOS_1 } else { ReasonCode::UNSPECIFIED_ERROR };
                    let answer = Suback { packet_id: it.packet_id, reasons: vec![reason], properties: <_>::default() };
                    handles(&mut self.link, side, &Packet::Suback(answer), &mut self.out.each_mut()).unwrap();
                }
                Packet::Unsubscribe(it) => {
                    self.filters.retain(|filter| !it.filters.contains(filter));
                    assert!(self.has(&WIDER) || self.has(&OWN), "a rule has no subscription: {:?}", self.filters);
                }
                Packet::Publish(it) => self.delivered.push(it.payload[0].into()),
                other => panic!("{other:?}"),
            }
        }
    }

    fn has(&self, filters: &[&str]) -> bool {
        self.filters.iter().eq(filters)
    }

    /// Checks that all wanted messages pass. A letter is a message for both rules, `-` one for no rule, and `.` a second.
    fn carries(&mut self, arriving: &str) {
        for letter in arriving.bytes() {
            let out = &mut self.out.each_mut();
            if letter == b'.' {
                self.link.tick(false, out).unwrap();
            } else {
                let topic = if letter == b'-' { "a/x/x" } else { "a/b/c" };
                let message = Publish { topic: topic.into(), payload: vec![letter].into(), ..<_>::default() };
                handles(&mut self.link, Remote, &Packet::Publish(Box::new(message)), out).unwrap();
            }
            Side::BOTH.into_iter().for_each(|side| self.answer(side));
        }
        assert_eq!(std::mem::take(&mut self.delivered), arriving.replace(['.', '-'], ""));
    }

    fn floods(&mut self) {
        self.carries(&("-".repeat(1000) + ".x-.y-.z-......"));
    }
}

#[test]
fn all_equal_messages_pass_with_a_warning_if_the_wider_filter_is_refused() {
    with_world(INCOMING, &WIDER, |world| {
        world.carries(&"aabbcc....".repeat(100));
        assert!(world.has(&OWN));
        assert!(world.link.warnings().any(|it| it.contains("may arrive twice; allow that filter")));
    });
}

#[test]
fn a_wasteful_wider_filter_is_given_up_until_the_server_doubles_messages() {
    for rules in [INCOMING, TWO_WAY] {
        with_world(rules, &[], |world| {
            world.carries(&("-a".repeat(1000) + "....."));
            assert!(world.has(&WIDER));
            world.floods();
            world.carries("aabccddeff.....g.g.g.g.g.g.g.....");
            assert!(world.has(&OWN), "some messages have come once");
            world.carries(&"aabbcc....".repeat(3));
            assert!(world.has(&WIDER));
            world.floods();
            assert!(world.has(&WIDER), "it stays");
        });
    }
}

#[test]
fn a_wasteful_wider_filter_stays_if_the_filter_of_a_rule_is_refused() {
    for rules in [INCOMING, TWO_WAY] {
        with_world(rules, &OWN[1..], |world| {
            world.floods();
            assert!(world.has(&WIDER));
            assert_eq!(world.link.warnings().count(), 1);
        });
    }
}
