//! What a connection is told of the session that it resumes.

use std::assert_matches;

use super::*;

#[test]
fn the_answer_to_a_claim_has_the_session_unless_that_is_large() {
    let mut shard = Shard::new();
    let mut claim_again = |client: &str, filter: &str| {
        let client = shard.subscriber(client, &[(filter, 1)]);
        shard.release(&client, KEEP);
        shard.append(&append(0, &[publish("t", "one"), publish("t", "two")]));
        let (key, nonce, heard) = (client.key, Nonce(shard.index), Epoch(u64::MAX));
        let claim = Proposal::Claim { key, nonce, clean_start: false, session_expiry: 60, heard, will: None };
        shard.propose(A, claim)
    };
    let Outcome::GrantedResumed { resumption, .. } = claim_again("small", "t") else { panic!("it has the session") };
    assert_eq!(resumption.subscriptions, [("t".into(), 1)]);
    assert_eq!((resumption.queue.waiting, resumption.queue.next), (positions(Some(0..2)), 2));
    let answer = claim_again("large", &"t".repeat(9000));
    assert_matches!(answer, Outcome::GrantedSession { session, .. } if session.present);
}

#[test]
fn a_resumption_names_the_version_of_the_filters_once_all_nodes_can_decode_that() {
    for level in [Level::QUEUES_IN_USE, Level::RESUMED_FILTERS_VERSION] {
        let mut shard = Shard::at(level, 1);
        let Client { key, on, nonce, .. } = shard.subscriber("c", &[("t", 1)]);
        let outcome = shard.propose(on, Proposal::Recall { key, nonce, after: None });
        let Outcome::Resumed(resumption) = outcome else { panic!("{outcome:?}") };
        let version = shard.state().queued_filters().map(|filters| filters.version);
        assert_eq!(resumption.filters_version, version.filter(|_| level == Level::RESUMED_FILTERS_VERSION));
    }
}

#[test]
fn only_the_current_connection_can_report_that_retained_messages_are_queued() {
    let mut shard = Shard::new();
    let earlier = shard.subscriber("c", &[("a", 1 | UNREAD), ("b", 1 | UNREAD)]);
    shard.release(&earlier, KEEP);
    let current = shard.connect_at(B, "c", false);
    for (Client { key, on, nonce, epoch, .. }, filter) in [(earlier, "a"), (current.clone(), "b")] {
        let progress = Progress { retained_queued: Some(filter.into()), ..Progress::default() }.into();
        shard.propose(on, Proposal::Progress { key, nonce, epoch, progress });
    }
    let subscriptions = &shard.state().sessions[&current.key].subscriptions;
    assert_eq!(["a", "b"].map(|filter| subscriptions.get(filter).copied()), [Some(1 | UNREAD), Some(1)]);
}
