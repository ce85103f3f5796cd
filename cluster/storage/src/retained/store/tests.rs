mod measure;
mod model;
mod moves;
mod on_disk;
mod watched;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;

use proptest::collection::vec;
use proptest::prelude::*;
use rookery_base::disk::MemDisk;
use rookery_base::ids::NodeId;
use rookery_base::limits;
use rookery_base::rng::SystemRng;

use super::*;
use crate::retained::{Estimate, Pages, Publisher, Stamp, Time};

const B: BrokerId = BrokerId(7);
const WALL: u64 = 1_700_000_000_000;
const WEEK: u64 = limits::TOMBSTONE_MOST.as_millis() as u64;

/// Clocks that are set by hand: the monotonic clock, and by how much the wall clock is ahead of it.
#[derive(Default)]
struct Set(AtomicU64, AtomicU64);

impl rookery_base::clock::Clock for Set {
    fn now(&self) -> Moment {
        Moment(Duration::from_millis(self.0.load(Ordering::Acquire)))
    }

    fn wall(&self) -> UnixMillis {
        UnixMillis(WALL + self.0.load(Ordering::Acquire) + self.1.load(Ordering::Acquire))
    }
}

fn dir() -> PathBuf {
    PathBuf::from("/retained")
}

/// Without a cache, so that every message must be found in the file.
fn config(clock: &Arc<Set>) -> StoreConfig {
    StoreConfig {
        by_hand: true,
        compact_least: 2000,
        linger: Duration::ZERO,
        cache: 0,
        ..StoreConfig::new(clock.clone(), Arc::new(SystemRng))
    }
}

fn open_at(disk: &MemDisk, clock: &Arc<Set>) -> Store {
    Store::open(&dir(), Arc::new(disk.clone()), config(clock)).unwrap()
}

fn open(disk: &MemDisk) -> Store {
    open_at(disk, &Arc::default())
}

fn write(topic: &str, time: u64, text: Option<&str>) -> Write {
    let stamp = Stamp { time: Time(Time::at(UnixMillis(WALL)).0 + time), node: NodeId(1) };
    let message = text.map(|t| t.to_owned().into());
    Write { broker: B, topic: topic.into(), record: Record { stamp, expires: None, message } }
}

fn take(store: &Store, write: Write) -> Arc<AtomicBool> {
    let told = Arc::new(AtomicBool::new(false));
    let tell = Arc::clone(&told);
    store.take(&[write], Source::Published, Some(Box::new(move || tell.store(true, Ordering::Release))), || {});
    told
}

fn work(store: &Store) {
    while store.turn() {}
}

const ALL: Pages = Pages { messages: usize::MAX, bytes: usize::MAX, steps: usize::MAX };

fn messages(store: &Store) -> BTreeMap<String, String> {
    let text = |r: &Record| r.message.as_ref().map(|m| String::from_utf8(m.to_vec()).unwrap());
    let mut all = BTreeMap::new();
    for broker in store.brokers() {
        let (records, _) = store.records(broker, u64::MAX, None, ALL).unwrap();
        all.extend(records.into_iter().filter_map(|(topic, r)| Some((topic, text(&r)?))));
    }
    all
}

fn current(disk: &MemDisk) -> PathBuf {
    use rookery_base::disk::Disk;
    let names = disk.list(&dir()).unwrap();
    dir().join(names.iter().rfind(|name| name.ends_with(".retained")).unwrap())
}

#[test]
fn what_was_taken_is_there_after_a_start() {
    let disk = MemDisk::new(1);
    let store = open(&disk);
    work(&store);
    let told = take(&store, write("a/b", 1, Some("one")));
    assert!(!told.load(Ordering::Acquire), "the message is not on disk yet");
    work(&store);
    assert!(told.load(Ordering::Acquire));
    let (second, third) = (take(&store, write("a", 2, Some("x"))), take(&store, write("a", 3, None)));
    let before = store.stats().batches;
    work(&store);
    assert!(second.load(Ordering::Acquire) && third.load(Ordering::Acquire));
    assert_eq!(store.stats().batches, before + 1, "one sync for both");
    store.close();
    disk.crash();
    let store = open(&disk);
    assert_eq!(messages(&store), BTreeMap::from([("a/b".into(), "one".into())]));
    assert_eq!(store.totals().records, 2, "the tombstone counts, too");
    assert!(store.next_time() > Time(Time::at(UnixMillis(WALL)).0 + 3), "new times are later than those on disk");
}

#[test]
fn a_deleted_broker_is_gone_from_disk() {
    let disk = MemDisk::new(1);
    let store = open(&disk);
    take(&store, write("a", 1, Some("one")));
    work(&store);
    take(&store, write("b", 1, Some("queued")));
    store.remove(B);
    work(&store);
    store.close();
    assert_eq!(messages(&open(&disk)), BTreeMap::new());
}

#[test]
fn a_full_disk_holds_publishes_back_until_there_is_room() {
    let disk = MemDisk::new(1);
    let store = open(&disk);
    work(&store);
    disk.set_capacity(Some(300));
    let told = take(&store, write("a", 1, Some(&"x".repeat(400))));
    work(&store);
    work(&store);
    assert!(!told.load(Ordering::Acquire));
    assert!(store.stats().disk_errors > 0);
    let again = take(&store, write("a", 2, Some(&"y".repeat(400))));
    work(&store);
    disk.set_capacity(None);
    work(&store);
    work(&store);
    assert!(told.load(Ordering::Acquire) && again.load(Ordering::Acquire));
    let after = take(&store, write("a", 3, Some("z")));
    work(&store);
    assert!(after.load(Ordering::Acquire));
    let files = rookery_base::disk::Disk::list(&disk, &dir()).unwrap();
    assert_eq!(
        files.iter().filter(|name| name.contains("retained")).count(),
        1,
        "old files must be removed: {files:?}"
    );
    store.close();
    disk.crash();
    assert_eq!(messages(&open(&disk)), BTreeMap::from([("a".into(), "z".into())]));
}

#[test]
fn after_a_failed_sync_all_is_written_anew() {
    let disk = MemDisk::new(3);
    let store = open(&disk);
    take(&store, write("a", 1, Some("one")));
    work(&store);
    disk.fail_sync_in(0);
    let told = take(&store, write("b", 2, Some("two")));
    work(&store);
    assert!(!told.load(Ordering::Acquire));
    work(&store);
    assert!(told.load(Ordering::Acquire));
    store.close();
    disk.crash();
    assert_eq!(messages(&open(&disk)).len(), 2);
}

#[test]
fn a_worn_file_is_written_anew() {
    let disk = MemDisk::new(1);
    let store = open(&disk);
    work(&store);
    store.caught_up();
    work(&store);
    for n in 0..200 {
        take(&store, write("a", n, Some(&format!("{n:050}"))));
        take(&store, write(&format!("t/{}", n % 10), n, Some("x")));
        work(&store);
    }
    assert!(store.stats().rewritten > 2);
    let len = disk.content(&current(&disk)).unwrap().len();
    assert!(len < 5000, "{len}");
    let expected = messages(&store);
    assert_eq!(expected.len(), 11);
    store.close();
    assert_eq!(messages(&open(&disk)), expected);
}

/// A message is deleted after the new file already has a copy of it.
#[test]
fn a_deletion_during_a_rewrite_outlasts_it() {
    let (disk, clock) = (MemDisk::new(1), Arc::<Set>::default());
    let store = open_at(&disk, &clock);
    for n in 0..500 {
        take(&store, write(&format!("t/{n:04}"), n, Some("x")));
    }
    work(&store);
    store.caught_up();
    work(&store);
    let rewritten = store.stats().rewritten;
    for n in 6000..6100 {
        if !rookery_base::disk::Disk::list(&disk, &dir()).unwrap().iter().any(|name| name.ends_with(".retained.new")) {
            take(&store, write("worn", n, Some(&"x".repeat(100_000))));
            store.turn();
        }
    }
    store.turn();
    take(&store, write("t/0000", 7000, None));
    store.turn();
    assert_eq!(store.stats().rewritten, rewritten, "the rewrite must not be complete yet");
    clock.0.store(limits::TOMBSTONE_LEAST.as_millis() as u64 + 60_000, Ordering::Release);
    store.tick(Some(Moment(Duration::from_hours(1))));
    work(&store);
    assert!(store.stats().rewritten > rewritten);
    store.close();
    assert!(!messages(&open_at(&disk, &clock)).contains_key("t/0000"));
}

/// A node that stopped before it had caught up keeps the time at which an earlier incarnation had all messages, even if
/// it wrote a new file.
#[test]
fn when_a_node_had_everything_is_not_forgotten() {
    let (disk, clock) = (MemDisk::new(1), Arc::<Set>::default());
    let store = open_at(&disk, &clock);
    store.caught_up();
    work(&store);
    store.close();
    let store = open_at(&disk, &clock);
    for n in 0..200 {
        take(&store, write("a", n, Some(&format!("{n:050}"))));
        work(&store);
    }
    assert!(store.stats().rewritten > 0);
    store.close();
    clock.0.store(WEEK, Ordering::Release);
    let store = open_at(&disk, &clock);
    assert!(store.sound());
    assert_eq!(store.complete_at(), Some(UnixMillis(WALL)));
    store.close();
    disk.flip(&current(&disk), 60, 4);
    assert_eq!(open_at(&disk, &clock).complete_at(), Some(UnixMillis(WALL)), "damage does not change it");
}

#[test]
fn damage_is_passed_over_and_the_store_is_not_sound() {
    let disk = MemDisk::new(1);
    let store = open(&disk);
    assert!(!store.sound(), "the node has never caught up");
    store.caught_up();
    work(&store);
    for topic in ["a", "b", "c"] {
        take(&store, write(topic, 1, Some(topic)));
        work(&store);
    }
    store.close();
    let whole = open(&disk);
    assert!(whole.sound());
    whole.close();
    let content = disk.content(&current(&disk)).unwrap();
    let middle = content.windows(5).position(|w| w == b"\x01\x00\x00\x00b").unwrap();
    disk.flip(&current(&disk), middle as u64 + 4, 1);
    let store = open(&disk);
    assert!(!store.sound());
    assert_eq!(messages(&store).into_keys().collect::<Vec<_>>(), ["a", "c"]);
    work(&store);
    store.close();
    let store = open(&disk);
    assert!(!store.sound(), "the new file does not claim to be complete");
    store.caught_up();
    work(&store);
    store.close();
    assert!(open(&disk).sound());
}

#[test]
fn a_broker_has_its_own_bounds_but_no_more_than_any() {
    let store = open(&MemDisk::new(1));
    take(&store, write("a", 1, Some("one")));
    assert_eq!(store.room(B, "b", &[0; 1], &Default::default()), Ok(()));
    store.bound(B, Bounds::of(1, 0));
    assert_eq!(store.room(B, "b", &[0; 1], &Default::default()), Err(RetainedFull::Limit));
    assert_eq!(store.room(BrokerId(8), "b", &[0; 1], &Default::default()), Ok(()), "another broker has its own limit");
    assert_eq!(store.room(B, "a", &[0; 100], &Default::default()), Ok(()), "it replaces the old message");
    store.bound(B, Bounds::of(0, 5));
    assert_eq!(store.room(B, "b", &[0; 1], &Default::default()), Err(RetainedFull::Limit));
    for (messages, bytes) in [(0, 0), (u32::MAX, u64::MAX)] {
        assert_eq!(Bounds::of(messages, bytes), Bounds::default());
    }
    store.remove(B);
    assert_eq!(store.room(B, "b", &[0; 100], &Default::default()), Ok(()));
}

#[test]
fn nothing_is_taken_of_a_broker_that_was_deleted() {
    let store = open(&MemDisk::new(1));
    take(&store, write("a", 1, Some("one")));
    store.remove(B);
    let told = take(&store, write("b", 2, Some("late")));
    assert_eq!(store.totals(), Totals::default());
    work(&store);
    assert!(told.load(Ordering::Acquire), "the sender still gets an answer");
    take(&store, Write { broker: BrokerId(8), ..write("a", 3, Some("another's")) });
    assert_eq!(store.totals().messages, 1);
}

#[test]
fn a_torn_end_is_cut_off() {
    let disk = MemDisk::new(1);
    let store = open(&disk);
    store.caught_up();
    work(&store);
    for topic in ["a", "b"] {
        take(&store, write(topic, 1, Some(topic)));
        work(&store);
    }
    store.close();
    let len = disk.content(&current(&disk)).unwrap().len() as u64;
    disk.flip(&current(&disk), len - 1, 1);
    let store = open(&disk);
    assert!(store.sound());
    assert_eq!(messages(&store).into_keys().collect::<Vec<_>>(), ["a"]);
    take(&store, write("c", 1, Some("c")));
    work(&store);
    store.close();
    assert_eq!(messages(&open(&disk)).into_keys().collect::<Vec<_>>(), ["a", "c"]);
}

/// A peer that serves, at the time `since`.
fn serving(since: u64) -> PeerTime {
    let now = UnixMillis(WALL + since);
    PeerTime { latest: Time::default(), now, agreed: true, complete_at: Some(now), complete: true }
}

#[test]
fn who_was_away_too_long_copies_afresh() {
    let (disk, clock) = (MemDisk::new(1), Arc::<Set>::default());
    let store = open_at(&disk, &clock);
    take(&store, write("a", 1, Some("one")));
    store.caught_up();
    work(&store);
    assert_eq!(store.meet(&serving(WEEK)), Meeting::Copy, "this node serves, too");
    store.close();
    let store = open_at(&disk, &clock);
    take(&store, write("b", 2, Some("two")));
    let starts = PeerTime { agreed: false, complete: false, ..serving(WEEK) };
    assert_eq!(store.meet(&PeerTime { complete_at: None, ..starts }), Meeting::Copy);
    assert_eq!(store.meet(&starts), Meeting::Afresh, "the peer had all messages a week later");
    assert_eq!(messages(&store).into_keys().collect::<Vec<_>>(), ["b"], "message b was published meanwhile");
    assert_eq!(store.meet(&starts), Meeting::Later, "this node no longer knows which of them was away");
    assert_eq!(store.meet(&serving(WEEK)), Meeting::Copy);
    store.caught_up();
    work(&store);
    store.close();
    let store = open_at(&disk, &clock);
    assert!(store.sound());
    assert_eq!(messages(&store).into_keys().collect::<Vec<_>>(), ["b"]);
    assert_eq!(
        store.meet(&PeerTime { agreed: false, complete: false, ..serving(0) }),
        Meeting::Later,
        "the peer was away"
    );
}

/// The wall clock jumps ahead by a week while all nodes are off. No node missed anything.
#[test]
fn nodes_that_were_off_together_keep_what_they_have() {
    let (disk, clock) = (MemDisk::new(1), Arc::<Set>::default());
    let store = open_at(&disk, &clock);
    take(&store, write("a", 1, Some("one")));
    store.caught_up();
    work(&store);
    store.close();
    clock.1.store(WEEK, Ordering::Release);
    let store = open_at(&disk, &clock);
    let other = PeerTime { agreed: false, complete: false, complete_at: Some(UnixMillis(WALL + 9)), ..serving(WEEK) };
    assert_eq!(store.meet(&other), Meeting::Copy);
    assert_eq!(messages(&store).len(), 1);
}

#[test]
fn nobody_reads_between_a_record_and_its_publish() {
    let disk = MemDisk::new(1);
    let store = open(&disk);
    let post = || assert!(store.shared.table.is_locked_exclusive());
    store.take(&[write("a", 1, Some("one"))], Source::Published, None, post);
    assert_eq!(watched::page(&store, "#", None, 9).found.len(), 1);
}

#[derive(Clone, Debug)]
enum Step {
    Write(u8, bool, usize),
    Turn,
    Crash(u64),
    FailedSync(u64),
    Remove,
    Reopen,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        10 => (0..6u8, any::<bool>(), 0..900usize).prop_map(|(t, put, n)| Step::Write(t, put, n)),
        8 => Just(Step::Turn),
        2 => (0..10u64).prop_map(Step::Crash),
        1 => (0..3u64).prop_map(Step::FailedSync),
        1 => Just(Step::Remove),
        1 => Just(Step::Reopen),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    /// After any crash, each acknowledged message is there, or a later one. No other message is there.
    #[test]
    fn what_was_told_survives(seed: u64, steps in vec(step(), 1..60)) {
        let disk = MemDisk::new(seed);
        let mut store = open(&disk);
        let mut time = 0;
        // For each topic, the writes since the last removal: (time, acknowledged).
        let mut written: BTreeMap<String, Vec<(u64, Arc<AtomicBool>)>> = BTreeMap::new();
        let mut removed = false;
        for step in steps {
            match step {
                Step::Write(topic, put, bytes) => {
                    time += 1;
                    let topic = format!("t{topic}");
                    let told = take(&store, write(&topic, time, put.then_some(&"x".repeat(bytes))));
                    written.entry(topic).or_default().push((time, told));
                }
                Step::Turn => drop(store.turn()),
                Step::Remove => {
                    store.remove(B);
                    removed = true;
                }
                Step::FailedSync(n) => disk.fail_sync_in(n),
                Step::Reopen => {
                    disk.heal();
                    work(&store);
                    work(&store);
                    store.close();
                    store = open(&disk);
                }
                Step::Crash(n) => {
                    disk.power_fails_in(n);
                    for _ in 0..4 {
                        store.turn();
                    }
                    disk.power_fails_in(0);
                    drop(store);
                    disk.crash();
                    store = open(&disk);
                    let (records, _) = store.records(B, u64::MAX, None, ALL).unwrap();
                    let there: BTreeMap<String, Record> = records.into_iter().collect();
                    for (topic, writes) in &written {
                        let least = writes.iter().filter(|(_, told)| told.load(Ordering::Acquire)).map(|(t, _)| *t).max();
                        let found = there.get(topic).map(|r| r.stamp.time.0 - Time::at(UnixMillis(WALL)).0);
                        if !removed {
                            prop_assert!(found >= least, "{topic}: {found:?}, told of {least:?}");
                        }
                        prop_assert!(found.is_none_or(|f| writes.iter().any(|(t, _)| *t == f)));
                    }
                    prop_assert!(there.keys().all(|topic| written.contains_key(topic)));
                }
            }
        }
    }
}

/// Other nodes must not wait for a node whose disk hangs or fails.
#[test]
fn the_store_says_how_long_its_disk_keeps_publishes_waiting() {
    let (disk, clock) = (MemDisk::new(1), Arc::<Set>::default());
    let store = open_at(&disk, &clock);
    work(&store);
    assert_eq!(store.disk_wait(), None);
    let told = take(&store, write("a", 1, Some("one")));
    clock.0.store(2000, Ordering::Release);
    take(&store, write("b", 2, Some("two")));
    assert_eq!(store.disk_wait(), Some(Duration::from_secs(2)), "counted from the first publish");
    disk.set_capacity(Some(0));
    work(&store);
    clock.0.store(3000, Ordering::Release);
    assert_eq!(store.disk_wait(), Some(Duration::from_secs(3)));
    disk.set_capacity(None);
    work(&store);
    assert!(told.load(Ordering::Acquire));
    assert_eq!(store.disk_wait(), None);
}

#[test]
fn time_passes_whatever_the_wall_clock_shows() {
    let (disk, clock) = (MemDisk::new(1), Arc::<Set>::default());
    clock.1.store(WEEK, Ordering::Release);
    let store = open_at(&disk, &clock);
    let first = store.next_time();
    clock.1.store(0, Ordering::Release);
    clock.0.store(5, Ordering::Release);
    assert_eq!(store.next_time(), Time::at(UnixMillis(first.wall().0 + 5)));
    clock.1.store(2 * WEEK, Ordering::Release);
    assert_eq!(store.cluster_time(), UnixMillis(WALL + WEEK + 5));
    store.caught_up();
    work(&store);
    store.close();
    clock.1.store(0, Ordering::Release);
    assert_eq!(open_at(&disk, &clock).cluster_time(), UnixMillis(WALL + WEEK + 5), "a restart does not set it back");
}

#[test]
fn a_node_has_stored_everything_only_when_its_copies_are_on_disk() {
    let store = open(&MemDisk::new(1));
    for time in 1..3 {
        store.copy(&[write("a", time, Some("one"))]);
        assert!(!store.has_all_on_disk());
        store.caught_up();
        assert!(!store.has_all_on_disk());
        work(&store);
        assert!(store.has_all_on_disk());
        store.begin_again();
    }
}

#[test]
fn a_clock_that_is_corrected_after_the_start_ages_no_message() {
    let (disk, clock) = (MemDisk::new(1), Arc::<Set>::default());
    let store = open_at(&disk, &clock);
    store.caught_up();
    clock.1.store(WEEK, Ordering::Release);
    store.follow_clocks(&[]);
    store.record_lag();
    assert_eq!(store.cluster_time(), UnixMillis(WALL));
    assert_eq!(store.lag().date_of(store.cluster_time()), UnixMillis(WALL + WEEK));
    work(&store);
    disk.crash();
    clock.0.store(5000, Ordering::Release);
    let store = open_at(&disk, &clock);
    store.agree_on_time(&[], 1);
    assert_eq!(store.shared_time(), Some(UnixMillis(WALL + 5000)), "only the downtime counts");
}

#[test]
fn a_clock_that_is_ahead_at_a_restart_of_all_nodes_is_outvoted() {
    let clock = Arc::<Set>::default();
    clock.1.store(52 * WEEK, Ordering::Release);
    let store = open_at(&MemDisk::new(1), &clock);
    assert_eq!(store.shared_time(), None);
    store.agree_on_time(&[Estimate { now: UnixMillis(WALL), earliest: None }], 3);
    assert_eq!(store.shared_time(), Some(UnixMillis(WALL)));
    store.begin_again();
    clock.0.store(5000, Ordering::Release);
    store.agree_on_time(&[Estimate { now: UnixMillis(WALL - WEEK), earliest: None }], 3);
    assert_eq!(store.shared_time(), Some(UnixMillis(WALL + 5000)), "this node has run all the time");
}

#[test]
fn who_starts_takes_over_the_time_of_those_who_serve() {
    let store = open(&MemDisk::new(1));
    let starts = PeerTime { agreed: false, complete: false, ..serving(WEEK) };
    store.meet(&starts);
    assert_eq!(store.cluster_time(), UnixMillis(WALL + WEEK), "until the nodes agree, the latest estimate counts");
    let ahead = Time::at(UnixMillis(WALL + 2 * WEEK));
    store.meet(&PeerTime { latest: ahead, ..serving(9000) });
    assert_eq!(store.cluster_time(), UnixMillis(WALL + 9000));
    assert!(store.next_time() > ahead, "new times are later than all that a peer has seen");
    for (peer, now) in [(starts, 9000), (serving(200), 9000), (serving(9400), 9400)] {
        store.meet(&peer);
        assert_eq!(store.cluster_time(), UnixMillis(WALL + now));
    }
}

#[test]
fn deleting_a_third_frees_space_only_on_a_disk_that_runs_low() {
    use rookery_base::disk::Disk;

    let disk = MemDisk::new(1);
    disk.set_capacity(Some(1_000_000));
    let store = open(&disk);
    work(&store);
    let free = || disk.space(&dir()).unwrap().0;
    for topic in ["a", "b", "c"] {
        take(&store, write(topic, 1, Some(&"x".repeat(20_000))));
    }
    work(&store);
    take(&store, write("a", 2, None));
    work(&store);
    assert!(free() < 940_000);
    disk.create(Path::new("/retained/other")).unwrap().write_at(0, &vec![1; 750_000]).unwrap();
    let before = free();
    work(&store);
    assert!(free() > before + 19_000);
    assert_eq!(messages(&store).len(), 2);
}

/// A message of 100 kB from an anonymous client.
fn anonymous(time: u64) -> Write {
    let mut message = bytes::BytesMut::new();
    Publisher::of("guest").owned_by(2.try_into().ok()).encode(&mut message);
    message.resize(100_000, 0);
    let mut write = write("guest", time, None);
    write.record.message = Some(message.freeze());
    write
}

#[test]
fn a_quick_search_denies_a_match_only_if_there_is_none() {
    let store = Store::open(&dir(), Arc::new(MemDisk::new(1)), config(&Arc::default())).unwrap();
    (0..100).for_each(|n| _ = take(&store, write(&format!("state/{n}/door"), 1, Some("open"))));
    take(&store, write("state/99/lamp", 1, Some("on")));
    take(&store, write("state/7/door", 2, None));
    work(&store);
    let filters = ["state/1/door", "state/+/lamp", "state/7/#", "commands/#"];
    assert_eq!(filters.map(|filter| store.may_match(B, filter)), [true, true, false, false]);
}

#[test]
fn anonymous_clients_that_are_refused_for_their_obsolete_records_get_a_rewrite() {
    let disk = MemDisk::new(1);
    let config = StoreConfig { compact_least: 1 << 30, ..config(&Arc::default()) };
    let store = Store::open(&dir(), Arc::new(disk), config).unwrap();
    let has_room = || store.room(B, "guest", &anonymous(0).record.message.unwrap(), &Default::default()).is_ok();
    for time in 1..30 {
        take(&store, anonymous(time));
        work(&store);
    }
    store.set_spare_disk(0);
    assert!(has_room(), "a small broker is not refused for a disk that others have filled");
    store.set_spare_disk(1_000_000);
    assert!(!has_room());
    work(&store);
    assert!(has_room());
}

#[test]
fn an_identity_at_the_limit_leaves_half_as_much_to_the_others_also_after_a_restart() {
    // Each message has its own client ID, and counts 200 bytes.
    let fill = |store: &Store, owner: u64| {
        let fits = |n: &u64| {
            let mut write = write(&format!("{owner}/{n}"), 1, None);
            let mut message = bytes::BytesMut::new();
            Publisher::of(&write.topic).owned_by(owner.try_into().ok()).encode(&mut message);
            message.resize(196, 0);
            let fits = store.room(B, &write.topic, &message, &Default::default()).is_ok();
            if fits {
                write.record.message = Some(message.freeze());
                take(store, write);
                work(store);
            }
            fits
        };
        (10..99).take_while(fits).count()
    };
    for bounds in [Bounds::of(20, 0), Bounds::of(0, 4000)] {
        let disk = MemDisk::new(1);
        let store = open(&disk);
        store.bound(B, bounds);
        assert_eq!(fill(&store, 2), 20);
        store.close();
        let store = open(&disk);
        store.bound(B, bounds);
        assert_eq!(fill(&store, 7), 10);
        assert_eq!(fill(&store, 2), 20, "it can still replace its messages");
    }
}

#[test]
fn records_for_which_nobody_waits_share_a_sync() {
    let (disk, clock) = (MemDisk::new(1), Arc::<Set>::default());
    let config = StoreConfig { linger: Duration::from_secs(2), compact_least: 1 << 20, ..config(&clock) };
    let store = Store::open(&dir(), Arc::new(disk.clone()), config).unwrap();
    work(&store);
    let unawaited = |number: u64| {
        clock.0.store(number * 100, Ordering::Release);
        store.take(&[write(&format!("t/{number}"), number, Some("x"))], Source::Published, None, || {});
        work(&store);
    };
    let before = store.stats().batches;
    (100..200).for_each(unawaited);
    assert_eq!(store.stats().batches - before, 5);
    let is_durable = take(&store, write("awaited", 200, Some("x")));
    work(&store);
    assert!(is_durable.load(Ordering::Acquire));
    unawaited(201);
    store.close();
    assert_eq!(messages(&open(&disk)).len(), 102);
}

#[test]
fn messages_on_their_way_to_the_store_count_against_a_ceiling() {
    for bounds in
        [Bounds { messages_ceiling: 2, ..Bounds::default() }, Bounds { bytes_ceiling: 20, ..Bounds::default() }]
    {
        let mut unstored = Unstored::default();
        let fits = ["a", "a", "b", "c", "b"].map(|topic| unstored.add(&Table::default(), B, topic, 9, bounds).is_ok());
        assert_eq!(fits, [true, true, true, false, true]);
    }
}
