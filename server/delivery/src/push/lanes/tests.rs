use std::time::Duration;

use proptest::prelude::*;
use rookery_broker::mqtt::codec::Publish;
use rookery_metadata::PushDestination;

use super::*;

const NOW: Moment = Moment(Duration::ZERO);
const TOPICS: u64 = 16;

fn target(kind: PushKind) -> PushTarget {
    let destination = PushDestination { kind, ..<_>::default() };
    PushTarget { dead_letter_topic: Some("dead".into()), attempts: 2, destination, ..<_>::default() }
}

fn message(number: u64, bytes: usize) -> Taken {
    let topic = (number % TOPICS).to_string();
    let packet_id = PacketId::new(number as u16);
    Taken {
        number,
        message: Publish { topic, packet_id, payload: vec![0; bytes].into(), ..<_>::default() },
        ..<_>::default()
    }
}

fn with(target: &PushTarget, count: u64) -> Lanes {
    let mut lanes = Lanes::new(target);
    (1..=count).for_each(|number| lanes.add(message(number, 1)));
    lanes
}

fn outage() -> Sent {
    Sent::Failed(Failure::Unavailable, "down".into())
}

#[test]
fn what_is_held_is_bounded() {
    for (kind, messages, mebibytes) in [(PushKind::Http, 1024, 2), (PushKind::Kafka, 10_240, 5)] {
        assert!(with(&target(kind), messages - 1).has_room() && !with(&target(kind), messages).has_room());
        let mut lanes = with(&target(kind), 0);
        for number in 1..=mebibytes {
            assert!(lanes.has_room());
            lanes.add(message(number, 1 << 20));
        }
        assert!(!lanes.has_room());
    }
}

#[test]
fn an_outage_of_http_uses_up_attempts_unless_it_is_to_wait() {
    for waits in [false, true] {
        let mut target = target(PushKind::Http);
        target.options.waits_in_outage = waits;
        let mut lanes = with(&target, 1);
        let later = NOW + Duration::from_secs(100);
        for sent in [outage(), Sent::Failed(Failure::Refused, "500".into())] {
            assert_eq!(lanes.take_due(later).0[0].given_up, None);
            lanes.settle(0, &sent, &target, NOW);
        }
        assert_eq!(lanes.take_due(later).0[0].given_up.is_none(), waits);
    }
}

#[test]
fn acknowledgements_wait_for_an_older_batch_only_while_it_is_in_flight() {
    let target = target(PushKind::Postgres);
    let mut lanes = with(&target, 64);
    let (oldest, others): (Vec<_>, Vec<_>) =
        lanes.take_due(NOW).0.into_iter().partition(|it| it.messages[0].number == 1);
    assert_eq!(others.len(), 3, "all lanes send at once");
    for batch in others {
        lanes.settle(batch.lane, &Sent::Delivered(batch.messages.len()), &target, NOW);
    }
    assert!(lanes.take_acknowledgements().is_empty());
    lanes.settle(oldest[0].lane, &outage(), &target, NOW);
    assert_eq!(lanes.take_acknowledgements().len(), 64 - oldest[0].messages.len());
}

proptest! {
    #[test]
    fn topics_keep_their_order_and_only_rejected_messages_are_dead_letters(
        bad in prop::collection::btree_set(1..=100_u64, 0..10),
        steps in prop::collection::vec((any::<usize>(), 0..8_u8), 0..200),
    ) {
        let target = target(PushKind::Postgres);
        let mut lanes = with(&target, 0);
        let mut steps = steps.into_iter();
        let mut arriving = 1..=100;
        let mut now = NOW;
        let mut in_flight = Vec::new();
        let [mut stored, mut dead, mut acknowledged] = <[Vec<u64>; 3]>::default();
        for _ in 0..500 {
            now = now + Duration::from_secs(10);
            arriving.by_ref().take(7).for_each(|number| lanes.add(message(number, 1)));
            in_flight.extend(lanes.take_due(now).0);
            for number in lanes.take_acknowledgements().into_iter().map(|id| u64::from(id.get())) {
                prop_assert!(stored.contains(&number) || dead.contains(&number));
                acknowledged.push(number);
            }
            if in_flight.is_empty() {
                break;
            }
            let (which, fault) = steps.next().unwrap_or((0, 7));
            if fault == 0 {
                lanes.begin_again();
            }
            let Batch { lane, messages, given_up } = in_flight.swap_remove(which % in_flight.len());
            let numbers = Vec::from_iter(messages.iter().map(|it| it.number));
            let sent = match (given_up, fault < 4) {
                (Some(_), true) => Sent::DeadLetters(vec![false], Some("busy".into())),
                (Some(_), false) => {
                    prop_assert!(messages.iter().all(|it| it.rejection == Some(it.number.to_string())));
                    dead.extend(&numbers);
                    Sent::DeadLetters(vec![true; numbers.len()], None)
                }
                (None, true) => outage(),
                (None, false) => {
                    stored.extend(numbers.iter().filter(|it| !bad.contains(it)));
                    let why = Vec::from_iter(numbers.iter().map(|it| bad.get(it).map(u64::to_string)));
                    if why.iter().any(Option::is_some) { Sent::Rejected(why) } else { Sent::Delivered(why.len()) }
                }
            };
            lanes.settle(lane, &sent, &target, now);
        }
        for topic in 0..TOPICS {
            let expected = (1..=100).filter(|it| it % TOPICS == topic && !bad.contains(it));
            prop_assert!(stored.iter().copied().filter(|it| it % TOPICS == topic).eq(expected), "topic {}", topic);
        }
        dead.sort_unstable();
        prop_assert_eq!(dead, Vec::from_iter(bad));
        prop_assert_eq!(acknowledged.len(), 100);
    }
}
