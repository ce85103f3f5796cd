//! Generated mosquitto setups. The same clients and the same outage meet the real mosquitto and its import, and must see
//! the same, except for the differences in the manual.
//!
//! `IMPORT_SEEDS=500` plays more seeds, and `IMPORT_SEED=17` only that one.

mod compare;
mod differences;
mod files;
mod generate;
mod member;
mod play;
mod probes;
mod servers;
mod setup;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::Range;

use futures_util::future::join_all;

use self::compare::Comparison;
use self::differences::Difference;
use self::play::{Site, play};
use self::servers::Ports;
use self::setup::Setup;
use crate::dev::Cluster;
use crate::harness::{reconfigure, start};

/// How many seeds are played unless `IMPORT_SEEDS` says otherwise.
const SEEDS: u64 = 8;
/// So many seeds meet each allowed difference.
const SEEDS_FOR_ALL_DIFFERENCES: u64 = 500;
/// Most seeds at a time. Each may have two bridges, and a namespace can have 32.
const LANES: usize = 14;
/// The test stops after so many failed seeds.
const MAX_FAILURES: usize = 20;

/// Why a seed could not be played, or how its results differ.
type Outcome<T> = Result<T, String>;

/// Plays one seed after the other. It keeps its ports, because a deleted bridge connects to its server once more.
struct Lane {
    /// The name of its broker, which is the default broker of `imported.site`.
    broker: String,
    original: Ports,
    imported: Ports,
}

#[derive(Default)]
struct Results {
    failures: Vec<String>,
    /// The number of seeds that have met each difference.
    differences: BTreeMap<Difference, u64>,
}

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().expect("the variable is a number"))
}

fn with_listeners(settings: &str, usual: &str, lanes: &[Lane]) -> String {
    let addresses = Vec::from_iter(lanes.iter().map(|lane| lane.imported.site.to_string()).chain([usual.to_owned()]));
    let brokers = Vec::from_iter(lanes.iter().map(|lane| format!("{}={}.demo", lane.imported.site, lane.broker)));
    settings.replace(&format!("mqtt = {usual:?}"), &format!("mqtt = {addresses:?}\ndefault_broker = {brokers:?}"))
}

impl Lane {
    fn new(number: usize) -> Self {
        Self { broker: format!("lane-{number}"), original: Ports::claim(), imported: Ports::claim() }
    }

    async fn run(&self, cluster: &Cluster, seeds: &RefCell<Range<u64>>, results: &RefCell<Results>) {
        while results.borrow().failures.len() < MAX_FAILURES {
            let Some(seed) = seeds.borrow_mut().next() else { return };
            let setup = generate::setup(seed);
            let outcome = self.compare(cluster, &setup).await;
            let mut results = results.borrow_mut();
            match outcome {
                Ok(met) => met.into_iter().for_each(|it| *results.differences.entry(it).or_default() += 1),
                Err(why) => results.failures.push(self.report(&setup, &why)),
            }
        }
    }

    async fn compare(&self, cluster: &Cluster, setup: &Setup) -> Outcome<Vec<Difference>> {
        let folder = cluster.folder().join(format!("seed-{}", setup.seed));
        let broker = async |verb| {
            let words = ["broker", verb, &self.broker, "--namespace", "demo"];
            cluster.cli(1, &words).await.map_err(|why| why.to_string())
        };
        broker("create").await?;
        let (original, imported) = tokio::join!(
            play(setup, Site::Mosquitto, &self.original, folder.join("mosquitto")),
            play(setup, Site::Rookery { cluster, broker: &self.broker }, &self.imported, folder.join("rookery")),
        );
        broker("delete").await?;
        let original = original.map_err(|why| format!("with mosquitto: {why}"))?;
        let imported = imported.map_err(|why| format!("with Rookery: {why}"))?;
        Comparison::new(setup).run(&original, &imported)
    }

    fn report(&self, setup: &Setup, why: &str) -> String {
        let seed = setup.seed;
        let mut text = format!("==== seed {seed}\n{why}\n");
        for (name, content) in
            files::of_site(setup, &self.original).into_iter().filter(|(name, _)| *name != "passwords")
        {
            let _ = write!(text, "-- {name}\n{content}");
        }
        let _ = writeln!(text, "-- the outage of server 0: {:?}", setup.outage);
        let _ = writeln!(text, "-- again: IMPORT_SEED={seed} scripts/test fleets::seeded");
        text
    }
}

#[tokio::test]
#[ignore = "interop: needs mosquitto"]
async fn an_import_changes_no_behaviour() {
    let seeds = number("IMPORT_SEED").map_or(0..number("IMPORT_SEEDS").unwrap_or(SEEDS), |seed| seed..seed + 1);
    let count = seeds.end - seeds.start;
    let lanes = Vec::from_iter((0..LANES.min(count as usize)).map(Lane::new));
    let mut cluster = start(1).await;
    let usual = cluster.info().node(1).mqtt.clone();
    reconfigure(&mut cluster, |settings| with_listeners(settings, &usual, &lanes)).await;

    let seeds = RefCell::new(seeds);
    let results = RefCell::default();
    join_all(lanes.iter().map(|lane| lane.run(&cluster, &seeds, &results))).await;
    let Results { failures, differences } = results.into_inner();
    println!("{count} seeds; so many of them met each allowed difference: {differences:?}");
    assert!(failures.is_empty(), "{} seeds failed\n{}", failures.len(), failures.concat());
    if count >= SEEDS_FOR_ALL_DIFFERENCES {
        let gone = Difference::ALL.into_iter().find(|it| !differences.contains_key(it));
        assert_eq!(gone, None, "no seed meets this difference any more: remove it from the manual");
    }
}
