//! The pure parts. The simulator has the drivers.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, Epoch, GroupId, Incarnation, IncarnationNumber, NodeId, Nonce, QueueId, WorkerId};
use rookery_base::level::Level;
use rookery_shard::worker_api::{FeedOrder, InterestChange, Reader, Run, Stretch};
use rookery_shard::{
    Append, BrokerFill, Demand, Item, Matching, Outcome, Publish, QueueLimits, QueueSize, QueuedFilters, Receivers,
    WhenFull,
};

use super::appends::{Answered, AppendStream, Ended, Proposed};
use super::disks::{AnonymousLimits, DiskFill, Disks};
use super::following::{Following, OutOfOrder};
use super::pressure::BrokerRoom;
use super::readers::{Readers, message_replies};
use super::wire::{Reply, Request};

const A: Incarnation = Incarnation { node: NodeId(1), number: IncarnationNumber(1) };
const B: Incarnation = Incarnation { node: NodeId(2), number: IncarnationNumber(7) };
const LIMITS: QueueLimits =
    QueueLimits { most: QueueSize { messages: 300, bytes: 1 << 40 }, age: 5, when_full: WhenFull::Refuse };
const READER: Reader = Reader { queue: QueueId(4), epoch: Epoch(9) };

fn run(topics: &[&str]) -> Vec<Run> {
    let mut body = BytesMut::new();
    for topic in topics {
        let to = Receivers::Subscribers(Matching::default());
        Item::encode_head(&Publish { topic, qos: 1, expiry: None, to, content: &[] }, 200, &mut body);
        body.extend_from_slice(&[7; 200]);
    }
    vec![Run { broker: BrokerId(u128::MAX), count: topics.len() as u32, body: body.freeze(), retained: Vec::new() }]
}

/// The number of a command's first publish, and the topics of all.
fn publishes(command: &[u8]) -> (u64, String) {
    let append = Append::decode(command).unwrap().unwrap();
    assert_eq!(
        (append.encode(), append.head.incarnation, append.runs[0].limits),
        (Bytes::copy_from_slice(command), B, LIMITS)
    );
    let topic =
        |item: &Item<'_>| if let Item::Publish(publish) = item { publish.topic.to_owned() } else { panic!("{item:?}") };
    (append.head.first, append.runs.iter().flat_map(|run| &run.items).map(topic).collect())
}

fn next(stream: &mut AppendStream) -> (Proposed, Bytes) {
    let room = BrokerRoom { each: LIMITS, fill: BrokerFill::Room, total: <_>::default() };
    stream.next((UnixMillis(1), &Ended::default()), |_| room).unwrap()
}

fn appended(next: u64) -> Outcome {
    Outcome::Appended { next }
}

#[test]
fn after_a_failure_everything_uncommitted_is_proposed_again() {
    let mut stream = AppendStream::new(B, WorkerId(300));
    let mut commands = Vec::new();
    for (seq, topics) in (1..).zip([&["a", "b"][..], &["c"], &["d"]]) {
        stream.push(seq, run(topics));
        commands.push(next(&mut stream));
    }
    assert_eq!(publishes(&commands[1].1), (2, "c".to_owned()));
    assert_eq!(stream.answered(commands[0].0, Some(&appended(2))), Answered { through: Some(1), pause: None });
    assert!(stream.answered(commands[1].0, None).pause.is_some() && !stream.is_due());
    assert_eq!(stream.answered(commands[2].0, Some(&appended(2))), Answered::default(), "it is of the last round");
    stream.resume();
    let (again, command) = next(&mut stream);
    assert_eq!(publishes(&command), (2, "cd".to_owned()));
    assert_eq!(stream.answered(again, Some(&appended(4))).through, Some(3));
    assert!(!stream.is_due());
}

#[test]
fn a_batch_that_the_shard_took_in_part_is_not_accepted_and_goes_on_at_once() {
    let mut stream = AppendStream::new(B, WorkerId(0));
    stream.push(1, run(&["a", "b"]));
    let (first, _) = next(&mut stream);
    assert_eq!(stream.answered(first, Some(&appended(1))), Answered::default());
    let (second, command) = next(&mut stream);
    assert_eq!(publishes(&command), (0, "ab".to_owned()));
    assert_eq!(stream.answered(second, Some(&appended(2))).through, Some(1));
}

fn open(from: u64, credit: i64) -> FeedOrder {
    FeedOrder::Open { wants: Some(from..u64::MAX).into_iter().collect(), credit }
}

/// Messages that cost 40 each.
fn stretch(first: u64, count: usize) -> Stretch {
    Stretch { first, messages: vec![(1, Bytes::from_static(&[0; 8])); count] }
}

#[test]
fn a_rewound_reader_ignores_what_was_on_its_way() {
    let mut following = Following::default();
    let to = (WorkerId(1), Nonce(2));
    following.order(to, READER, open(5, 200));
    assert_eq!(following.on_messages(vec![(READER, stretch(5, 2))], &mut BTreeMap::new()), Ok(()));
    following.order(to, READER, open(5, 0));
    following.order(to, READER, open(5, 100));
    let mut by_worker = BTreeMap::new();
    assert_eq!(following.on_messages(vec![(READER, stretch(7, 2)), (READER, stretch(5, 1))], &mut by_worker), Ok(()));
    assert_eq!(by_worker[&to.0], [(to.1, stretch(5, 1))]);
    assert_eq!(following.on_messages(vec![(READER, stretch(7, 1))], &mut by_worker), Err(OutOfOrder));
}

#[test]
fn the_next_link_goes_on_where_the_last_one_was() {
    let (mut following, mut by_worker) = (Following::default(), BTreeMap::new());
    following.order((WorkerId(1), Nonce(2)), READER, open(5, 100));
    following.begin_link();
    assert_eq!(following.on_messages(vec![(READER, stretch(5, 2))], &mut by_worker), Ok(()));
    for first in [6, 8] {
        assert_eq!(following.on_messages(vec![(READER, stretch(first, 2))], &mut by_worker), Err(OutOfOrder));
    }
    assert_eq!(by_worker, BTreeMap::from([(WorkerId(1), vec![(Nonce(2), stretch(5, 2))])]));
    following.end_link();
    following.order((WorkerId(1), Nonce(2)), READER, FeedOrder::Credit(50));
    following.on_applied(3);
    following.begin_link();
    assert_eq!(
        following.take_requests(),
        [Request::Seen(3), Request::Filters(None), Request::Feed(READER, open(7, 70))]
    );
}

#[test]
fn a_barrier_waits_for_each_live_incarnation() {
    let mut following = Following::default();
    following.await_version(5);
    let later = Incarnation { number: IncarnationNumber(8), ..B };
    following.on_seen(vec![(A, 5), (B, 6)]);
    assert_eq!((following.everywhere(&[A, later]), following.awaits()), (None, true));
    following.on_seen(vec![(A, 5), (later, 4)]);
    assert_eq!((following.everywhere(&[A, later]), following.awaits()), (Some(4), true));
    assert_eq!((following.everywhere(&[A]), following.awaits()), (Some(5), false));
}

#[test]
fn a_reader_has_turns_while_it_has_credit_and_until_a_later_one_comes() {
    let mut readers = Readers::default();
    [(1, A), (2, B)].into_iter().for_each(|(link, node)| readers.begin_link(link, node));
    readers.on_request(1, Request::Feed(READER, open(5, 70)));
    assert_eq!(readers.next_turn(1).map(|turn| (turn.from.position, turn.most.bytes)), Some((5, 70)));
    assert!(readers.sent(1, READER, &stretch(5, 2)));
    readers.touch(READER.queue);
    assert!(readers.next_turn(1).is_none());
    readers.on_request(1, Request::Feed(READER, FeedOrder::Credit(20)));
    assert_eq!(readers.next_turn(1).map(|turn| (turn.from.position, turn.most.bytes)), Some((7, 10)));

    let later = Reader { epoch: Epoch(10), ..READER };
    readers.on_request(2, Request::Feed(later, open(6, 70)));
    assert!(!readers.sent(1, READER, &stretch(7, 1)));
    for late in [open(5, 70), FeedOrder::Close] {
        readers.on_request(1, Request::Feed(READER, late));
    }
    assert!(readers.next_turn(1).is_none());
    assert_eq!(readers.next_turn(2).map(|turn| (turn.reader, turn.from.position)), Some((later, 6)));
}

#[test]
fn a_node_hears_of_a_reader_that_wants_removed_messages() {
    let mut readers = Readers::default();
    readers.begin_link(1, A);
    let is_told = |readers: &mut Readers, removed| {
        readers.find_removed(|_, wants| wants.contains(removed));
        readers.next_news(1).contains(&Reply::Removed(READER))
    };
    readers.on_request(1, Request::Feed(READER, open(5, 70)));
    assert!(!is_told(&mut readers, 4));
    readers.shortened(vec![READER.queue]);
    assert!(is_told(&mut readers, 6));
    assert!(!is_told(&mut readers, 6), "only once");

    // The next leader has applied the removal before the reader opens.
    let mut readers = Readers::default();
    readers.shortened(vec![READER.queue]);
    readers.begin_link(1, A);
    readers.on_request(1, Request::Feed(READER, open(5, 70)));
    assert!(is_told(&mut readers, 6));
}

#[test]
fn a_link_hears_what_the_nodes_have_seen_only_when_a_suback_can_leave() {
    let mut readers = Readers::default();
    [(1, A), (2, B)].into_iter().for_each(|(link, node)| readers.begin_link(link, node));
    [4, 6].into_iter().for_each(|version| readers.on_request(1, Request::Await(version, vec![A, B])));
    for (link, version, is_told) in [(1, 7, false), (2, 3, false), (2, 4, true), (2, 6, true), (2, 7, false)] {
        readers.on_request(link, Request::Seen(version));
        let reply = is_told.then(|| Reply::Seen(vec![(A, 7), (B, version)]));
        assert_eq!([1, 1, 2].map(|link| readers.next_seen(link)), [reply, None, None], "{link} has {version}");
    }
}

#[test]
fn a_node_without_a_replica_reports_its_disk_once_all_nodes_understand_that() {
    let mut readers = Readers::default();
    [(1, A), (2, B)].into_iter().for_each(|(link, node)| readers.begin_link(link, node));
    let mut following = Following::default();
    following.begin_link();
    let full_elsewhere = Reply::Disks(Disks { others: DiskFill::Full, ..Disks::default() });
    for (has_replica, level, expected) in [
        (true, Level::QUEUES_IN_USE, Reply::Disk(DiskFill::Full)),
        (false, Level::QUEUES_IN_USE, Reply::Disk(DiskFill::Room)),
        (false, Level::ALL_DISKS, full_elsewhere),
    ] {
        following.set_disk_fill(Disks::of_node(DiskFill::Full, AnonymousLimits::default(), has_replica, level));
        for request in following.take_requests() {
            assert!(level >= Level::ALL_DISKS || !matches!(request, Request::Disks(_)));
            readers.on_request(1, request);
        }
        assert_eq!(readers.next_news(2), [expected]);
    }
    readers.end_link(1);
    assert_eq!(readers.next_news(2), [Reply::Disk(DiskFill::Room)]);
}

#[test]
fn the_limits_of_anonymous_clients_reach_the_other_nodes_once_all_understand_them() {
    let mut readers = Readers::default();
    [(1, A), (2, B)].into_iter().for_each(|(link, node)| readers.begin_link(link, node));
    let anonymous =
        AnonymousLimits { queued: [(BrokerId(1), rookery_shard::BrokerFill::Full)].into(), ..<_>::default() };
    let report = |level| Disks::of_node(DiskFill::Room, anonymous.clone(), true, level);
    assert_eq!(report(Level::QUEUES_IN_USE).request(), Request::Disk(DiskFill::Room));
    readers.on_request(1, report(Level::ALL_DISKS).request());
    assert_eq!(readers.next_news(1), [Reply::Disk(DiskFill::Room)]);
    assert_eq!(readers.next_news(2), [Reply::Disks(report(Level::ALL_DISKS))]);
    readers.end_link(1);
    assert_eq!(readers.next_news(2), [Reply::Disk(DiskFill::Room)]);
}

#[test]
fn a_barrier_asks_again_on_a_new_link_and_when_the_live_nodes_change() {
    let mut following = Following::default();
    following.await_version(5);
    let cases = [(true, &[A, B][..], true), (false, &[A, B], false), (false, &[A], true), (true, &[A], true)];
    for (is_new_link, live, asks) in cases {
        if is_new_link {
            following.begin_link();
        }
        assert_eq!(following.everywhere(live), None);
        assert_eq!(following.take_requests().contains(&Request::Await(5, live.to_vec())), asks);
    }
}

#[test]
fn the_end_of_a_feed_waits_for_another_request_or_for_a_message_that_came_in_vain() {
    let hurries: [fn(&mut Following); 2] = [
        |following| following.on_applied(1),
        |following| following.on_messages(vec![(READER, stretch(5, 1))], &mut BTreeMap::new()).unwrap(),
    ];
    for hurry in hurries {
        let mut following = Following::default();
        following.order((WorkerId(1), Nonce(2)), READER, open(5, 100));
        following.begin_link();
        following.take_requests();
        following.order((WorkerId(1), Nonce(2)), READER, FeedOrder::Close);
        assert!(!following.has_urgent_requests());
        hurry(&mut following);
        assert!(following.has_urgent_requests());
        assert_eq!(following.take_requests()[0], Request::Feed(READER, FeedOrder::Close));
    }
}

#[test]
fn a_link_ends_when_another_one_takes_its_reader() {
    let mut readers = Readers::default();
    for link in [1, 2] {
        readers.begin_link(link, A);
        readers.on_request(link, Request::Feed(READER, open(5, 70)));
    }
    assert_eq!([1, 2].map(|link| readers.has_link(link)), [false, true]);
}

#[test]
fn large_messages_do_not_share_a_reply() {
    let large = Stretch { first: 0, messages: vec![(1, vec![0; 1 << 20].into())] };
    let all = [stretch(0, 1), large.clone(), large, stretch(0, 1), stretch(0, 1)].map(|it| (READER, it));
    let turns = |reply| if let Reply::Messages(turns) = reply { turns.len() } else { 0 };
    assert_eq!(Vec::from_iter(message_replies(all.into()).into_iter().map(turns)), [2, 1, 2]);
}

#[test]
fn a_new_link_brings_only_the_filters_that_the_node_has_missed() {
    let (mut following, mut readers) = (Following::default(), Readers::default());
    // The shard adds a filter with each of these versions, and then the node links again.
    let mut link_after = |versions: &[u64], filter_bytes| {
        for version in versions {
            let mut filters = QueuedFilters::default();
            filters.version = *version;
            readers.set_filters(Some(&filters));
            let filter = format!("{version:0filter_bytes$}").into();
            readers.journal.push(*version, ((BrokerId(1), filter, Demand::Queue), true));
        }
        readers.begin_link(1, A);
        assert!(readers.next_filters(1).is_none(), "the node has not said what it has");
        following.begin_link();
        following.take_requests().into_iter().for_each(|request| readers.on_request(1, request));
        let reply = readers.next_filters(1).unwrap().into_replies().remove(0);
        let Reply::Filters { changes, version, is_whole } = reply else { panic!("{reply:?}") };
        let shown =
            |change| if let InterestChange::Add { filter, .. } = change { filter.to_string() } else { "all".into() };
        Vec::from_iter(following.on_filters(GroupId(1), changes, version, is_whole).unwrap().into_iter().map(shown))
    };
    link_after(&[1, 2], 1);
    assert_eq!(link_after(&[3, 4], 1), ["3", "4"]);
    assert!(link_after(&[], 1).is_empty());
    assert_eq!(link_after(&[5, 7], 1), ["all"], "a snapshot has skipped a version");
    assert_eq!(link_after(&[8], 1), ["8"]);
    assert_eq!(link_after(&Vec::from_iter(9..20), 60_000), ["all"], "the journal is bounded");
}

/// The leader's and the nodes' sides of early filters, for the links 1 and 2 of the nodes [`A`] and [`B`].
mod early {
    use rookery_shard::worker_api::Holder;

    use super::super::expected::Expectations;
    use super::super::wire::{Announced, Filter};
    use super::*;

    fn filter() -> Filter {
        (BrokerId(1), "t".into())
    }

    fn versions() -> [QueuedFilters; 2] {
        [QueuedFilters::default(), QueuedFilters::of_queues(1, [filter()])]
    }

    /// Link 1 expects the filter with ticket 7, and both links have confirmed it.
    fn confirmed(sent: &QueuedFilters) -> Expectations {
        let mut expected = Expectations::default();
        [(1, A), (2, B)].into_iter().for_each(|(link, node)| expected.begin_link(link, node));
        expected.expect(1, 7, vec![filter()]);
        for link in [1, 2] {
            assert_eq!(expected.next_announced(1, &versions()[1]), [], "link {link} has not confirmed it");
            let changes = Vec::from_iter((!sent.queues(&filter())).then(|| (filter(), true)));
            assert_eq!(expected.next_early(link, sent, sent), Some(Reply::Early(1, changes)));
            expected.seen(link, 1);
        }
        expected
    }

    #[test]
    fn a_filter_is_announced_when_it_is_committed_and_stays_until_its_version_is_sent() {
        let [without, with] = versions();
        let mut expected = confirmed(&without);
        assert_eq!(expected.next_announced(1, &without), []);
        let announced = Announced { version: 1, nodes: vec![A, B] };
        assert_eq!(expected.next_announced(1, &with), [Reply::Announced(7, announced)]);
        assert_eq!(expected.next_early(2, &without, &with), None);
        expected.on_version(2, &without, &with);
        assert_eq!(expected.next_early(2, &with, &without), None, "only a version may remove it now");
    }

    #[test]
    fn a_filter_that_is_not_committed_is_withdrawn() {
        let [without, _] = versions();
        let mut expected = confirmed(&without);
        expected.forget(1, 7);
        assert_eq!(expected.next_early(2, &without, &without), Some(Reply::Early(1, vec![(filter(), false)])));
    }

    #[test]
    fn a_confirmation_ends_when_its_node_may_have_dropped_the_filter() {
        let [without, with] = versions();
        let mut linked_again = confirmed(&without);
        linked_again.begin_link(3, B);
        linked_again.end_link(3);
        assert_eq!(linked_again.next_announced(1, &with), []);
        let mut removed = confirmed(&with);
        removed.on_version(2, &with, &without);
        assert_eq!(removed.next_announced(1, &with), []);
    }

    #[test]
    fn the_first_version_of_the_next_link_settles_early_filters() {
        for is_committed in [false, true] {
            let (mut following, shard, (broker, text)) = (Following::default(), GroupId(1), filter());
            following.begin_link();
            following.on_filters(shard, Vec::new(), Some(0), true);
            following.on_early(shard, vec![(filter(), true)]);
            assert_eq!(following.on_filters(shard, Vec::new(), Some(1), false), Some([].into()));
            following.begin_link();
            let added = Vec::from_iter(is_committed.then(|| ((broker, text.clone(), Demand::Queue), true)));
            let changes = following.on_filters(shard, added, Some(2), false).unwrap();
            let removal = InterestChange::Remove { holder: Holder::Shard(shard), broker, filter: text };
            assert_eq!(changes.contains(&removal), !is_committed);
        }
    }
}
