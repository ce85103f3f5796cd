use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::ids::{BrokerId, NodeId};
use rookery_base::limits::{TOMBSTONE_LEAST, TOMBSTONE_MOST};

use super::table::Space;
use super::*;

const B: BrokerId = BrokerId(7);
const WALL: UnixMillis = UnixMillis(1_700_000_000_000);

fn at(millis: u64) -> Moment {
    Moment(Duration::from_millis(millis))
}

pub(super) fn stamp(time: u64, node: u64) -> Stamp {
    Stamp { time: Time(Time::at(WALL).0 + time), node: NodeId(node) }
}

pub(super) fn put(stamp: Stamp, text: &str) -> Record {
    Record { stamp, expires: None, message: Some(text.to_owned().into()) }
}

fn tombstone(stamp: Stamp) -> Record {
    Record { stamp, expires: None, message: None }
}

const ALL: Pages = Pages { messages: usize::MAX, bytes: usize::MAX, steps: usize::MAX };

fn texts(table: &Table, filter: &str) -> Vec<String> {
    let page = table.page(B, filter, None, WALL, ALL);
    assert_eq!(page.next, None);
    page.found.iter().map(|f| String::from_utf8(f.message.to_vec()).unwrap()).collect()
}

fn everything(table: &Table) -> Vec<(BrokerId, String, Record)> {
    let all = table.brokers(BrokerId(0)).flat_map(|broker| table.records(broker, u64::MAX, &Range::default(), ALL).0);
    all.map(|it| (it.broker, it.topic.clone(), it.record().unwrap())).collect()
}

fn messages(table: &Table) -> Vec<(BrokerId, String, Record)> {
    everything(table).into_iter().filter(|(_, _, r)| r.message.is_some()).collect()
}

/// Gives numbers below its argument.
pub(super) fn dice(mut seed: u64) -> impl FnMut(u64) -> u64 {
    move |below| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) % below
    }
}

fn write() -> impl Strategy<Value = (BrokerId, String, Record)> {
    let topic = proptest::sample::select(vec!["a", "a/b", "a/b/c", "b", "/", "é"]);
    let expires = prop_oneof![Just(None), (0..3u64).prop_map(|n| Some(UnixMillis(WALL.0 + n)))];
    (0..3u128, topic, 0..20u64, 1..4u64, prop_oneof![3 => Just(true), 1 => Just(false)], expires, 0..3u8).prop_map(
        |(broker, topic, time, node, message, expires, text)| {
            let message = message.then(|| vec![text; 3].into());
            (BrokerId(broker), topic.to_owned(), Record { stamp: stamp(time, node), expires, message })
        },
    )
}

proptest! {
    #[test]
    fn any_order_of_the_same_records_makes_the_same_table(
        (writes, shuffled) in vec(write(), 0..60).prop_flat_map(|w| {
            let twice: Vec<_> = w.iter().chain(&w).cloned().collect();
            (Just(w), Just(twice).prop_shuffle())
        })
    ) {
        // A node gives each stamp once.
        let mut one = Table::default();
        let mut other = Table::default();
        for (broker, topic, record) in writes {
            one.merge(at(0), broker, &topic, record, Source::Published);
        }
        for (broker, topic, record) in shuffled {
            other.merge(at(5), broker, &topic, record, Source::Copied);
        }
        prop_assert_eq!(one.digests(None, 100), other.digests(None, 100));
        prop_assert_eq!(one.totals(), other.totals());
        let strip = |table| everything(table).into_iter().map(|(b, t, r)| (b, t, r.stamp, r.message)).collect::<Vec<_>>();
        prop_assert_eq!(strip(&one), strip(&other));
        let counted = messages(&one);
        prop_assert_eq!(one.totals().messages, counted.len());
        prop_assert_eq!(one.totals().bytes, counted.iter().map(|(_, t, r)| t.len() + r.bytes()).sum::<usize>());
    }

    #[test]
    fn pages_hold_what_one_page_would(topics in vec("[ab/]{1,4}", 0..40), messages in 1..4usize, steps in 1..4usize) {
        let mut table = Table::default();
        for (n, topic) in topics.iter().enumerate() {
            table.merge(at(0), B, topic, put(stamp(n as u64, 1), topic), Source::Published);
        }
        for filter in ["#", "a/#", "+/+", "+/a/#", "a/b", "/+"] {
            let (mut got, mut after) = (Vec::new(), None);
            loop {
                let page = table.page(B, filter, after, WALL, Pages { messages, bytes: 5, steps });
                prop_assert!(page.found.len() <= messages);
                got.extend(page.found.iter().map(|f| String::from_utf8(f.message.to_vec()).unwrap()));
                after = page.next;
                if after.is_none() {
                    break;
                }
            }
            prop_assert_eq!(got, texts(&table, filter));
        }
    }
}

#[test]
fn time_runs_with_the_clock_and_never_back() {
    let first = Time::default().next(WALL);
    assert_eq!(first, Time::at(WALL));
    assert_eq!(first.next(WALL), Time(first.0 + 1));
    assert_eq!(first.next(UnixMillis(WALL.0 - 9)), Time(first.0 + 1));
    assert_eq!(first.next(UnixMillis(WALL.0 + 1)).wall(), UnixMillis(WALL.0 + 1));
}

#[test]
fn the_last_writer_wins_and_a_deletion_is_a_write() {
    let mut table = Table::default();
    assert!(table.merge(at(0), B, "a", put(stamp(1, 1), "one"), Source::Published));
    assert!(!table.merge(at(0), B, "a", put(stamp(0, 9), "older"), Source::Published));
    assert!(!table.merge(at(0), B, "a", put(stamp(1, 1), "one"), Source::Published));
    assert!(table.merge(at(0), B, "a", put(stamp(1, 2), "two"), Source::Published));
    assert_eq!(texts(&table, "#"), ["two"]);
    assert!(table.merge(at(0), B, "a", tombstone(stamp(2, 1)), Source::Published));
    assert!(!table.merge(at(0), B, "a", put(stamp(1, 3), "late"), Source::Published));
    assert_eq!(texts(&table, "#"), [""; 0]);
    assert_eq!(table.totals(), Totals { messages: 0, records: 1, bytes: 0, memory: 65, disk: 65 });
    assert_eq!(table.digests_of(B), [0; BUCKETS]);
}

#[test]
fn a_message_expires_and_stays_a_tombstone() {
    let mut table = Table::default();
    let mut record = put(stamp(1, 1), "x");
    record.expires = Some(UnixMillis(WALL.0 + 10));
    table.merge(at(0), B, "a", record.clone(), Source::Published);
    assert_eq!(texts(&table, "a"), ["x"]);
    let later = UnixMillis(WALL.0 + 10);
    assert_eq!(table.page(B, "a", None, later, ALL).found, []);
    assert_eq!(table.expire(at(1), WALL), 0);
    assert_eq!(table.expire(at(1), later), 1);
    assert!(!table.merge(at(2), B, "a", record, Source::Copied), "a copy of the message does not restore it");
    assert!(!table.merge(at(2), B, "a", put(stamp(0, 1), "older"), Source::Copied));
    assert!(table.merge(at(2), B, "a", put(stamp(2, 1), "y"), Source::Published));
}

#[test]
fn tombstones_stay_until_every_member_has_them() {
    let mut table = Table::default();
    table.merge(at(5), B, "a", tombstone(stamp(0, 1)), Source::Published);
    let least = TOMBSTONE_LEAST.as_millis() as u64;
    assert_eq!(table.forget_tombstones(None, at(5 + least), WALL), 0, "one member was never compared with");
    assert_eq!(table.forget_tombstones(Some(at(5)), at(5 + least), WALL), 0, "the comparison was before the deletion");
    assert_eq!(
        table.forget_tombstones(Some(at(6)), at(4 + least), WALL),
        0,
        "an older message may still be on its way"
    );
    assert_eq!(table.forget_tombstones(Some(at(6)), at(5 + least), WALL), 1);
    assert_eq!(table.totals(), Totals::default());
    table.merge(at(5), B, "a", tombstone(stamp(0, 1)), Source::Published);
    table.merge(at(6), B, "a", put(stamp(1, 1), "again"), Source::Published);
    assert_eq!(table.forget_tombstones(Some(at(9)), at(6 + least), WALL), 0);
    assert_eq!(texts(&table, "a"), ["again"], "a later message stays");
    table.merge(at(7), B, "a", tombstone(stamp(2, 1)), Source::Published);
    let most = TOMBSTONE_MOST.as_millis() as u64;
    assert_eq!(table.forget_tombstones(None, at(6 + most), WALL), 0);
    assert_eq!(table.forget_tombstones(None, at(7 + most), WALL), 1);
    table.merge(at(7), B, "a", tombstone(stamp(3, 1)), Source::Copied);
    assert_eq!(
        table.forget_tombstones(None, at(8), UnixMillis(WALL.0 + most)),
        1,
        "it was written before this node started"
    );
}

#[test]
fn what_was_copied_is_forgotten_and_what_was_published_stays() {
    let mut table = Table::default();
    table.merge(at(0), B, "old", put(stamp(1, 1), "x"), Source::Copied);
    table.merge(at(0), B, "t/new", put(stamp(1, 1), "y"), Source::Published);
    table.merge(at(0), B, "gone", tombstone(stamp(9, 1)), Source::Published);
    table.forget_copied();
    assert_eq!(texts(&table, "#"), ["y"]);
    assert_eq!(table.totals(), Totals { messages: 1, records: 2, bytes: 6, memory: 137, disk: 138 });
    assert_eq!(table.latest(), stamp(9, 1).time);
}

#[test]
fn a_refusal_names_the_part_of_the_node_that_is_used_up() {
    let room = |memory, disk| Table::within(Space { memory, disk, cache: 0 }).room(B, "a", 5000, Bounds::default());
    assert_eq!([room(1, 1 << 20), room(1 << 20, 1000)], [Err(RetainedFull::Memory), Err(RetainedFull::Disk)]);
}

#[test]
fn a_broker_has_so_much_room() {
    let mut table = Table::default();
    let bounds = Bounds { messages: 2, bytes: 20, records: 4, ..Bounds::default() };
    assert_eq!(table.room(B, "a", 20, bounds), Err(RetainedFull::Limit), "the limit holds for the first message, too");
    assert_eq!(table.room(B, "a", 19, bounds), Ok(()));
    table.merge(at(0), B, "a", put(stamp(0, 1), "0123456789"), Source::Published);
    assert_eq!(table.room(B, "b", 9, bounds), Err(RetainedFull::Limit));
    assert_eq!(table.room(B, "b", 8, bounds), Ok(()));
    assert_eq!(table.room(B, "a", 19, bounds), Ok(()), "it replaces the old message");
    table.merge(at(0), B, "b", put(stamp(0, 1), ""), Source::Published);
    assert_eq!(table.room(B, "c", 0, bounds), Err(RetainedFull::Limit));
    assert_eq!(table.room(B, "b", 1, bounds), Ok(()));
    for (n, topic) in ["a", "b", "c", "d"].iter().enumerate() {
        assert!(table.remembers(B, topic, bounds));
        table.merge(at(0), B, topic, tombstone(stamp(1 + n as u64, 1)), Source::Published);
    }
    assert!(!table.remembers(B, "e", bounds));
    assert_eq!(table.room(B, "e", 0, bounds), Err(RetainedFull::Limit), "tombstones count against the limit, too");
    assert_eq!(table.room(B, "a", 0, bounds), Ok(()));
    assert!(table.remove(B).is_some());
    assert_eq!(table.totals(), Totals::default());
}

#[test]
fn what_was_replaced_meanwhile_is_not_delivered_late() {
    let mut table = Table::default();
    for topic in ["gone", "live", "copied", "same"] {
        table.merge(at(0), B, topic, put(stamp(0, 1), topic), Source::Published);
    }
    let mut page = table.page(B, "#", None, WALL, ALL);
    table.merge(at(0), B, "gone", tombstone(stamp(1, 1)), Source::Published);
    table.merge(at(0), B, "live", put(stamp(1, 1), "newer"), Source::Published);
    table.merge(at(0), B, "copied", put(stamp(1, 1), "repaired"), Source::Copied);
    table.renew(B, &mut page);
    let texts: Vec<&[u8]> = page.found.iter().map(|f| &f.message[..]).collect();
    assert_eq!(texts, [b"repaired".as_slice(), b"same"]);
}

#[test]
fn a_topic_is_queued_for_the_disk_once() {
    let mut table = Table::default();
    table.merge(at(0), B, "a", put(stamp(0, 1), "x"), Source::Published);
    let backlog = table.backlog();
    table.merge(at(0), B, "a", put(stamp(1, 1), "y"), Source::Published);
    table.begin_round();
    table.merge(at(0), B, "a", put(stamp(2, 1), "z"), Source::Published);
    let (batch, _) = table.batch(usize::MAX);
    assert!(batch.iter().map(|it| it.record()).eq([Some(put(stamp(1, 1), "y"))]));
    table.written(&batch[0], table::Offsets { current: Some(99), next: None });
    assert_eq!((table.backlog(), texts(&table, "a")), (backlog, vec!["z".to_owned()]));
}
