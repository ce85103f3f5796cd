//! Runs random programs against a worker and a shard, so that features meet ([how](../../../../docs/internals/model-test.md)).
//! A small model checks that each acknowledged message is delivered, still waits, or is dropped and counted for a reason
//! that the program chose, and that whatever can move does move.

mod cluster;
mod ledger;
mod program;
mod store;

use proptest::prelude::*;

use self::cluster::Cluster;
use self::program::{Program, programs};

fn run(program: &Program) {
    let mut cluster = Cluster::new(program.setup);
    for step in &program.steps {
        cluster.perform(*step);
    }
    cluster.finish();
}

/// A few programs in each run. `PROPTEST_CASES` asks for more.
fn config() -> ProptestConfig {
    let usual = ProptestConfig::default();
    let cases = if std::env::var_os("PROPTEST_CASES").is_some() { usual.cases } else { 100 };
    ProptestConfig { cases, failure_persistence: None, max_shrink_iters: 4000, ..usual }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn every_acknowledged_message_is_accounted_for(program in programs()) {
        run(&program);
    }
}
