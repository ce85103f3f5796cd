//! Sessions whose filters exceed their rights.

use rookery_base::topics::{FilterWithExceptions, TopicRules, Variables};

use super::*;

/// A session that subscribes to everything, and may read `news/#` except `news/draft`.
fn reader(shard: &mut Shard) -> Client {
    let client = shard.subscriber("c", &[("#", 1)]);
    let rules = TopicRules { publish: Vec::new(), subscribe: vec!["news/#".into()], deny: vec!["news/draft".into()] };
    let rights = rules.acl(&Variables::of("c")).read_rights();
    let Client { key, on, nonce, epoch, .. } = client.clone();
    assert_eq!(shard.propose(on, Proposal::Restrict { key, nonce, epoch, rights }), Outcome::Done);
    client
}

#[test]
fn forbidden_messages_are_not_queued_until_a_connection_with_more_rights_is_served() {
    let mut shard = Shard::at(Level::IDENTITY_SHARES, 1);
    let client = reader(&mut shard);
    shard.release(&client, KEEP);
    shard.publish(&[publish("news/1", "a"), publish("news/draft", "b"), publish("other", "c")]);
    let unserved = shard.connect_at(A, "c", false);
    shard.release(&unserved, Leave::NEVER_SERVED);
    shard.publish(&[publish("other", "d")]);
    let served = shard.connect_at(A, "c", false);
    shard.publish(&[publish("other", "e")]);
    shard.release(&served, KEEP);
    shard.publish(&[publish("other", "f")]);
    assert_eq!(shard.contents(&client), ["a", "e", "f"]);
    assert!(shard.state().restrictions.is_empty());
}

#[test]
fn a_full_queue_refuses_only_within_the_filters_that_it_may_read() {
    let mut shard = Shard::at(Level::IDENTITY_SHARES, 1);
    let client = reader(&mut shard);
    shard.release(&client, KEEP);
    let mut filling = append(0, &[publish("news/1", "a")]);
    filling.runs[0].limits =
        QueueLimits { most: QueueSize { messages: 1, bytes: 100 }, age: 0, when_full: WhenFull::Refuse };
    shard.append(&filling);
    let refused = shard.state().filter_counts.keys().filter(|(.., demand)| *demand == Demand::Refuse);
    let refused = Vec::from_iter(refused.map(|(_, text, _)| FilterWithExceptions::parse(text).unwrap()));
    let [refused] = refused[..] else { panic!("{refused:?}") };
    assert_eq!((refused.filter, refused.excepts("news/draft"), refused.excepts("news/1")), ("news/#", true, false));
    assert_eq!(ShardState::restore(&shard.state().snapshot()).as_ref(), Ok(shard.state()));
    shard.connect_at(A, "c", true);
    assert!(shard.state().filter_counts.is_empty() && shard.state().restrictions.is_empty());
    assert_eq!(shard.state().tally(BROKER).filter_bytes, 0);
}
