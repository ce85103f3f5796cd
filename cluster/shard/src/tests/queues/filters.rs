//! The filters that a shard announces.

use super::*;

#[test]
fn the_filters_are_those_that_a_session_has_at_qos_1_or_2() {
    let mut shard = Shard::at(Level::BEFORE_QUEUES, 1);
    let one = shard.subscriber("one", &[("a", 1), ("b", 0), ("$share/g/c", 1)]);
    assert_eq!(shard.state().view().filters, None);
    shard.apply(&Command::Level { to: Level::REPLICATED_QUEUES }.encode());
    let mut seen = QueuedFilters::default();
    let mut changes = |shard: &Shard| {
        let now = shard.state().view().filters.unwrap();
        assert_eq!(ShardState::restore(&shard.state().snapshot()).unwrap().view().filters.as_ref(), Some(&now));
        let changes =
            now.changes_since(&seen).into_iter().map(|((_, filter, _), is_added)| (filter.to_string(), is_added));
        (Vec::from_iter(changes), std::mem::replace(&mut seen, now).version < seen.version)
    };
    assert_eq!(changes(&shard).0, [("a".to_owned(), true)]);
    let two = shard.subscriber("two", &[("a", 2), ("b", 1)]);
    assert_eq!(changes(&shard), (vec![("b".to_owned(), true)], true));
    shard.subscribe(&one, "a", Some(0));
    assert_eq!(changes(&shard), (vec![], false));
    shard.release(&two, Leave::default());
    assert_eq!(changes(&shard), (vec![("a".to_owned(), false), ("b".to_owned(), false)], true));
}

#[test]
fn a_filter_of_many_sessions_says_about_how_many_they_are() {
    let mut shard = Shard::new();
    let (mut seen, mut announced) = (QueuedFilters::default(), Vec::new());
    let mut look = |shard: &Shard, sessions: usize| {
        let now = shard.state().view().filters.unwrap();
        assert_eq!(ShardState::restore(&shard.state().snapshot()).unwrap().view().filters.as_ref(), Some(&now));
        if now.version != seen.version {
            announced.extend(now.changes_since(&seen).into_iter().map(|((.., demand), has)| (sessions, demand, has)));
            seen = now;
        }
    };
    let mut clients = Vec::new();
    for sessions in 1..=65 {
        clients.push(shard.subscriber(&sessions.to_string(), &[("all", 1)]));
        look(&shard, sessions);
    }
    while let Some(client) = clients.pop() {
        shard.release(&client, Leave::default());
        look(&shard, clients.len());
    }
    let (some, many) = (Demand::Fanout(64), Demand::Fanout(256));
    let growing = [(1, Demand::Queue, true), (17, some, true), (65, some, false), (65, many, true)];
    let shrinking = [(64, some, true), (64, many, false), (16, some, false), (0, Demand::Queue, false)];
    assert_eq!(announced, [growing, shrinking].concat());
}
