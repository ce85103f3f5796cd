//! Figures of a large store on the machine's disk.

use rookery_base::clock::{Clock, SystemClock};
use rookery_base::disk::SystemDisk;

use super::watched::{Watch, Watched, page, pull};
use super::*;

#[test]
#[ignore = "manual: a measurement; ROOKERY_RETAINED sets the number of messages"]
fn ten_million_messages() {
    let count = std::env::var("ROOKERY_RETAINED").map_or(10_000_000, |it| it.parse::<u64>().unwrap());
    let (dir, watch) = (std::env::temp_dir().join(format!("retained-{}", std::process::id())), Arc::<Watch>::default());
    let config = StoreConfig { by_hand: true, ..StoreConfig::new(Arc::new(Set::default()), Arc::new(SystemRng)) };
    let disk = Arc::new(Watched(Arc::new(SystemDisk), watch.clone()));
    let open = |name| Store::open(&dir.join(name), disk.clone(), config.clone()).unwrap();
    let mut last = SystemClock.now();
    let mut report = |what: &str| {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let memory = status.lines().find(|line| line.starts_with("VmRSS")).unwrap_or_default();
        println!("{what}: {:.2?}, bytes read and written {:?}, {memory}", SystemClock.now().since(last), watch.bytes());
        last = SystemClock.now();
    };
    let text = "x".repeat(200);
    let publish = |store: &Store, times: std::ops::Range<u64>| {
        for time in times {
            let topic = format!("devices/{:08}/status", time * 2_654_435_761 % count);
            store.take(&[write(&topic, time, Some(&text))], Source::Published, None, || {});
            if time % 2000 == 0 {
                store.turn();
            }
        }
        work(store);
    };
    let one = open("one");
    work(&one);
    publish(&one, 0..count);
    report("fill in scattered order");
    one.close();
    drop(one);
    report("stop");
    let one = open("one");
    report("start");
    one.tick(None);
    report("tick");
    let next = |last: &crate::retained::Page| Some(page(&one, "#", Some(last.next.clone()?), 256));
    let pages = std::iter::successors(Some(page(&one, "#", None, 256)), next);
    assert_eq!(pages.map(|page| page.found.len() as u64).sum::<u64>(), count);
    report("read #");
    let (other, most) = (open("other"), Pages { messages: 4096, bytes: 1 << 20, steps: 16_384 });
    for changes in [0..0, count..count + 1, count + 1..count + 1001] {
        publish(&one, changes);
        let (_, cost) = pull(&other, &one, most);
        work(&other);
        report(&format!("copy to a second store, {cost:?}"));
    }
    assert_eq!(one.digests_of(B), other.digests_of(B));
    std::fs::remove_dir_all(&dir).unwrap();
}
