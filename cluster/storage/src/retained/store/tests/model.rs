//! Stores under random writes and faults, compared with a map.

use super::watched::pull;
use super::*;
use crate::retained::tests::dice;

fn random_write(time: u64, roll: &mut impl FnMut(u64) -> u64) -> Write {
    let (n, text) = (roll(60), format!("{time},").repeat(1 + roll(40) as usize));
    let topic = format!("{}{}", n / 3, ["", "/", "/é"][n as usize % 3]);
    Write { broker: BrokerId(u128::from(n % 4 / 3)), ..write(&topic, time, (roll(5) > 0).then_some(&text)) }
}

fn records(store: &Store) -> BTreeMap<String, Record> {
    store.brokers().into_iter().flat_map(|broker| store.records(broker, u64::MAX, None, ALL).unwrap().0).collect()
}

#[test]
fn faults_during_rewrites_and_indexing_lose_nothing_that_was_acknowledged() {
    let (mut rewrites, mut indexes) = (0, 0);
    for seed in 0..std::env::var("SIM_SEEDS").ok().and_then(|it| it.parse().ok()).unwrap_or(0).max(25) {
        let (disk, clock, mut roll) = (MemDisk::new(seed), Arc::<Set>::default(), dice(seed));
        let (mut store, mut model) = (open_at(&disk, &clock), BTreeMap::new());
        let (mut durable, mut writes) = (BTreeMap::new(), Vec::<(Write, Arc<AtomicBool>)>::new());
        store.caught_up();
        work(&store);
        for time in 0..800 {
            clock.0.fetch_add(5000, Ordering::AcqRel);
            match roll(100) {
                0 => disk.fail_sync_in(roll(4)),
                1 => disk.set_capacity(Some(roll(30_000))),
                2..8 => disk.set_capacity(None),
                8..10 => assert_eq!(records(&store), model, "seed {seed}"),
                10..12 => {
                    disk.power_fails_in(roll(12));
                    work(&store);
                    rewrites += store.stats().rewritten;
                    drop(store);
                    if roll(3) == 0 {
                        disk.end_process()
                    } else {
                        disk.crash()
                    }
                    disk.heal();
                    indexes += u64::from(disk.content(&current(&disk).with_extension("index")).is_some());
                    store = open_at(&disk, &clock);
                    model = records(&store);
                    assert!(store.sound() && model.len() == store.totals().records, "seed {seed}");
                    let told = writes.iter().filter(|(_, told)| told.load(Ordering::Acquire));
                    durable.extend(told.map(|(write, _)| (write.topic.to_string(), write.record.clone())));
                    assert!(durable.iter().all(|(topic, it)| model[topic].stamp >= it.stamp), "seed {seed}");
                    let is_new = |record: &Record| writes.iter().any(|(write, _)| write.record == *record);
                    assert!(
                        model.iter().all(|(topic, it)| durable.get(topic) == Some(it) || is_new(it)),
                        "seed {seed}"
                    );
                    (durable, writes) = (model.clone(), Vec::new());
                }
                12..50 => drop(store.turn()),
                _ => {
                    let write = random_write(time, &mut roll);
                    model.insert(write.topic.to_string(), write.record.clone());
                    writes.push((write.clone(), take(&store, write)));
                }
            }
        }
    }
    assert!(rewrites > 100 && indexes > 100, "{rewrites} {indexes}");
}

#[test]
fn comparisons_end_with_the_latest_messages() {
    for seed in 0..30 {
        let (mut roll, [all, stores @ ..]) = (dice(seed), [(); 4].map(|()| open(&MemDisk::new(seed))));
        for time in 0..roll(150) {
            let (write, first) = ([random_write(time, &mut roll)], &stores[roll(3) as usize]);
            stores.iter().filter(|_| roll(30) < seed).chain([first, &all]).for_each(|store| _ = store.copy(&write));
        }
        work(&stores[0]);
        let most =
            Pages { messages: 1 + roll(9) as usize, bytes: 1 + roll(999) as usize, steps: 1 + roll(40) as usize };
        for (into, from) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)].repeat(2) {
            pull(&stores[into], &stores[from], most);
        }
        assert!(stores.iter().all(|store| messages(store) == messages(&all)), "seed {seed}");
    }
}
