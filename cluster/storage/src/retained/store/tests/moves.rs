//! Copies of brokers that move between cells.

use rookery_base::disk::Disk as _;
use rookery_base::ids::LogIndex;

use super::*;
use crate::retained::{Range, Search};

const COPYING: LogIndex = LogIndex(10);
const PAUSING: LogIndex = LogIndex(11);

fn with(writes: &[Write]) -> Store {
    let store = open(&MemDisk::new(1));
    store.copy(writes);
    store
}

fn records(store: &Store) -> Vec<(String, Record)> {
    store.records(B, u64::MAX, None, ALL).unwrap().0
}

fn restart(store: Store, disk: &MemDisk) -> Store {
    work(&store);
    drop(store);
    disk.crash();
    open(disk)
}

/// Returns the number of requests.
fn mirror_range(from: &Store, to: &Store, step: LogIndex, mut ranges: Vec<(Range, u64)>, most: Pages) -> usize {
    let mut search = Search::within(&ranges);
    let mut requests = 0;
    while !ranges.is_empty() {
        requests += 1;
        let differences = from.differences(B, &ranges, most).unwrap();
        let parts = Vec::from_iter(differences.iter().map(|it| it.clone().unwrap_or_default().parts));
        let next = search.next(&parts, |range| to.sum(B, range)).unwrap();
        for ((asked, _), difference) in std::mem::replace(&mut ranges, next).into_iter().zip(differences) {
            let Some(difference) = difference else { continue };
            let covered = difference.covered(asked);
            while to.erase_staged(B, step, &covered, &difference.records).unwrap() {}
            to.put_staged(B, step, &difference.records).unwrap();
        }
    }
    requests
}

fn mirror(from: &Store, to: &Store, step: LogIndex) {
    to.stage(B, step);
    mirror_range(from, to, step, to.split(B, &Range::default(), 4), Pages { messages: 3, ..ALL });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// The sources are unrelated: they lack messages without a tombstone, and have earlier ones.
    #[test]
    fn p9_a_staged_copy_equals_its_last_source_also_on_disk(
        passes in vec((vec(("[ab/!]{1,3}", 0..4u64, any::<bool>()), 0..60), 0..6usize, 0..4u8), 1..6),
    ) {
        let disk = MemDisk::new(1);
        let mut target = open(&disk);
        let mut source = with(&[]);
        for (writes, turns, fault) in passes {
            match fault {
                0 => target.remove(B),
                1 => {
                    drop(target);
                    disk.crash();
                    target = open(&disk);
                }
                _ => {}
            }
            source = with(&Vec::from_iter(writes.iter().map(|(topic, time, is_set)| write(topic, *time, is_set.then_some("m")))));
            mirror(&source, &target, PAUSING);
            prop_assert_eq!(target.digests_of(B), source.digests_of(B));
            (0..turns).for_each(|_| _ = target.turn());
        }
        target.seal(B, PAUSING).unwrap();
        let target = restart(target, &disk);
        target.keep(B, PAUSING);
        prop_assert_eq!(messages(&target), messages(&source));
        prop_assert_eq!(target.digests_of(B), source.digests_of(B));
    }
}

/// One of the 16 searches for a broker with 100,000 messages, of which 5,000 have changed.
#[test]
fn the_last_pass_takes_three_round_trips() {
    let writes =
        |every, time| Vec::from_iter((0..6250).step_by(every).map(|n| write(&format!("d/{n}"), time, Some("m"))));
    let source = with(&writes(1, 1));
    let target = with(&writes(1, 1));
    source.copy(&writes(20, 2));
    target.stage(B, PAUSING);
    assert_eq!(mirror_range(&source, &target, PAUSING, target.split(B, &Range::default(), 256), Pages::ANSWER), 3);
    assert_eq!(target.digests_of(B), source.digests_of(B));
}

#[test]
fn p9_a_copy_that_missed_the_last_pass_is_dropped_but_later_writes_stay() {
    for was_sealed_earlier in [false, true] {
        let disk = MemDisk::new(1);
        let target = open(&disk);
        mirror(&with(&[write("deleted", 1, Some("old"))]), &target, COPYING);
        if was_sealed_earlier {
            target.seal(B, COPYING).unwrap();
        }
        let target = restart(target, &disk);
        target.keep(B, PAUSING);
        take(&target, write("a", 2, Some("new")));
        let target = restart(target, &disk);
        target.keep(B, PAUSING);
        assert_eq!(messages(&target), BTreeMap::from([("a".into(), "new".into())]));
    }
}

#[test]
fn p9_a_publish_after_the_switch_wins_over_the_source_and_over_a_late_pass() {
    let source = with(&[write("a", Time::at(UnixMillis(WEEK)).0, Some("from the future"))]);
    let target = with(&[]);
    mirror(&source, &target, PAUSING);
    target.seal(B, PAUSING).unwrap();
    for topic in ["a", "b"] {
        let mut publish = write(topic, 0, Some("new"));
        publish.record.stamp.time = target.next_time();
        take(&target, publish);
    }
    mirror(&source, &target, PAUSING);
    assert_eq!(target.put_staged(B, COPYING, &records(&source)), Err(ImportError::Outdated));
    assert_eq!(Vec::from_iter(messages(&target).into_values()), ["new", "new"]);
}

#[test]
fn peers_exchange_only_copies_of_one_version() {
    let store = with(&[write("a", 1, Some("staged"))]);
    let stale = records(&store);
    store.stage(B, PAUSING);
    store.caught_up();
    assert!(!store.meet_version(B, PAUSING), "a running node gets its own last pass");
    store.begin_again();
    assert!(!store.meet_version(B, COPYING), "that pause has failed");
    assert!(store.meet_version(B, PAUSING));
    assert_eq!(store.copy_version(B, LogIndex(0), stale), Err(ImportError::Outdated));
    assert_eq!(records(&store), []);
    store.remove(B);
    assert!(!store.meet_version(B, PAUSING) && !store.meet_version(B, LogIndex(0)));
}

#[test]
fn a_damaged_file_of_versions_costs_no_messages() {
    let disk = MemDisk::new(1);
    let store = open(&disk);
    store.keep(B, PAUSING);
    take(&store, write("a", 1, Some("one")));
    store.close();
    disk.open(&dir().join("versions")).unwrap().write_at(3, b"x").unwrap();
    let store = open(&disk);
    store.keep(B, PAUSING);
    assert_eq!(messages(&store).len(), 1);
    assert_eq!(restart(store, &disk).version(B), Some(PAUSING));
}

#[test]
fn an_import_needs_room_in_memory_and_on_disk() {
    let disk = MemDisk::new(1);
    let config = StoreConfig { memory: 1000, ..config(&Arc::default()) };
    let store = Store::open(&dir(), Arc::new(disk.clone()), config).unwrap();
    work(&store);
    let all = records(&with(&Vec::from_iter((0..20).map(|n| write(&n.to_string(), 1, Some("m"))))));
    assert_eq!(store.room_to_import(B, &all[..2]), Ok(()));
    assert_eq!(store.room_to_import(B, &all), Err(ImportError::Share));
    disk.set_capacity(Some(24));
    assert_eq!(store.room_to_import(B, &all[..2]), Err(ImportError::Disk));
}
