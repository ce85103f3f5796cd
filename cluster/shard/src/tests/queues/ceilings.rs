//! Brokers at their ceilings.

use super::*;

const CEILING: u64 = 1 << 20;
const RESERVE: u64 = 512 << 10;
const MESSAGE: u64 = 16 << 10;

impl Shard {
    /// Publishes in one command, by a proposer that believes the broker to be empty.
    fn flood(&mut self, topic: &str, count: usize, when_full: WhenFull) {
        let content = "x".repeat(MESSAGE as usize - topic.len());
        let mut command = append(self.append(&append(0, &[])), &vec![publish(topic, &content); count]);
        let ceiling = QueueSize { messages: u64::MAX, bytes: CEILING };
        let ceiling = Some(ShardCeiling::new(ceiling, QueueSize::default(), 16));
        command.head.totals.insert(BROKER, crate::Total { ceiling, ..<_>::default() });
        command.runs[0].limits.when_full = when_full;
        self.append(&command);
        self.state().assert_invariants();
    }

    /// An offline session has taken all room.
    fn at_ceiling() -> Self {
        let mut shard = Self::at(Level::LATEST, 1);
        let offline = shard.subscriber("offline", &[("o", 1)]);
        shard.release(&offline, KEEP);
        shard.flood("o", 100, WhenFull::DropNewest);
        assert_eq!(shard.state().queued_of(BROKER).bytes, CEILING);
        shard
    }
}

#[test]
fn connected_sessions_share_one_reserve() {
    let mut shard = Shard::at_ceiling();
    for number in 0..10 {
        shard.subscriber(&number.to_string(), &[("t", 1)]);
    }
    shard.flood("t", 100, WhenFull::DropNewest);
    assert!((CEILING + RESERVE / 2..=CEILING + RESERVE).contains(&shard.state().queued_of(BROKER).bytes));
    let reader = shard.subscriber("reader", &[("r", 1)]);
    for position in 0..100 {
        shard.flood("r", 1, WhenFull::DropNewest);
        assert_eq!(shard.messages(&reader).len(), 1);
        shard.report(&reader, positions(Some(position..position + 1)), MESSAGE, None);
    }
}

#[test]
fn offline_sessions_give_the_reserve_back_unless_the_broker_had_room_since() {
    let full_for_anonymous = BrokerTerms { is_full_for_anonymous: true, ..BrokerTerms::default() };
    for terms in [None, Some(BrokerTerms::default()), Some(full_for_anonymous)] {
        let had_room = terms.is_some();
        let mut shard = Shard::at_ceiling();
        for number in 0..4 {
            let client = shard.subscriber(&number.to_string(), &[("t", 1)]);
            shard.flood("t", 20, WhenFull::DropNewest);
            shard.release(&client, KEEP);
            assert_eq!(shard.messages(&client).len() as u64, RESERVE / 2 / MESSAGE);
            if let Some(terms) = terms {
                shard.apply(&Command::Terms(BROKER, BrokerTerms { is_full: true, ..<_>::default() }).encode());
                shard.apply(&Command::Terms(BROKER, terms).encode());
            }
        }
        assert_eq!(shard.state().queued_of(BROKER).bytes, CEILING + if had_room { 2 * RESERVE } else { RESERVE / 2 });
    }
}

#[test]
fn a_refusing_queue_drops_nothing_and_refuses_until_its_excess_is_gone() {
    let mut shard = Shard::at_ceiling();
    let client = shard.subscriber("c", &[("t", 1)]);
    for (count, refusing) in [(16, 0), (4, 1)] {
        shard.flood("t", count, WhenFull::Refuse);
        assert_eq!(shard.state().refusing_brokers().count(), refusing);
    }
    assert_eq!(shard.messages(&client).len(), 20);
    shard.report(&client, positions(Some(0..20)), 20 * MESSAGE, None);
    assert_eq!(shard.state().refusing_brokers().count(), 0);
}

#[test]
fn a_refused_subscription_is_refused_again_if_the_answer_was_lost() {
    let mut shard = Shard::at(Level::LATEST, 1);
    let Client { key, nonce, epoch, .. } = shard.subscriber("c", &[]);
    let what = Proposal::Subscribe { key, nonce, epoch, changes: vec![("t".into(), Some(1))] };
    let numbered = Numbered { incarnation: A, number: shard.state().streams[&A].next(), what };
    let command = Command::Bounded(Bounded { numbered, limits: ShardLimits { sessions: 1, filter_bytes: 0 } }).encode();
    for _ in 0..2 {
        assert_eq!(shard.apply(&command), Outcome::Refused(Refusal::QuotaExceeded));
    }
}

#[test]
fn sessions_are_counted_only_near_their_limit() {
    let no_ceiling = SessionUse { sessions: u64::MAX, filter_bytes: u64::MAX };
    let uncounted = |sessions| 16 * SessionLimits::new(sessions, 0, no_ceiling, 16).uncounted().sessions;
    assert_eq!([5, 256, 1000, 100_000].map(uncounted), [0, 0, 496, 94_944]);
}
