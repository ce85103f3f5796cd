//! Tests of the simulator itself. Each breaks something that the nodes rely on, and a check must notice.

use rookery_base::disk::{Disk, read_all};

use super::r02_renewal::take_over_with_drift;
use super::*;

impl Scene {
    #[track_caller]
    fn has_found(&self, what: &str) {
        let found = self.judge_except(&[]);
        assert!(found.iter().any(|failure| failure.contains(what)), "{found:?}");
    }
}

#[test]
fn finds_clocks_that_drift_more_than_leases_bear() {
    scene(|s| {
        take_over_with_drift(&s, -150, 150);
        s.has_found("P3: ");
    });
}

/// The end of the shards' log is gone, as if the last syncs had been skipped. The log takes that for a torn write.
#[test]
#[ignore = "cluster: a further scenario"]
fn finds_a_log_that_has_lost_what_was_durable() {
    scene(|s| {
        let (disk, folder) = (s.machine(A).disk.clone(), s.machine(A).config.node.data_dir.join("shards"));
        let name = disk.list(&folder).unwrap().into_iter().rfind(|name| name.ends_with(".seg")).expect("a segment");
        let length = read_all(&*disk.open(&folder.join(&name)).unwrap()).unwrap().iter().rposition(|byte| *byte != 0);
        s.kept("kay", B);
        s.run(100);
        s.cut_power(A);
        disk.open(&folder.join(&name)).unwrap().set_len(length.unwrap() as u64 + 1).unwrap();
        s.start(A);
        s.run_until(ms(100), |_| false);
        s.has_found("which was durable");
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn finds_a_queue_that_is_lost() {
    scene(|s| {
        s.hang_up(s.subscribes(s.kept("kay", A), "t", AtLeastOnce));
        let messages = s.many(s.up("bob", B), 1);
        s.must("queued", 100, || s.accepted(&messages));
        // The checker expects that clients never end their sessions.
        let forgetful = s.connect("kay", A, Terms { clean: true, ..Terms::KEEP });
        s.must("connected", 1000, || s.is_up(forgetful));
        s.has_found("P5 lost");
    });
}
