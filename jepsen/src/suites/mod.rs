//! Commands that make many runs.

mod batch;
mod cases;
mod tally;

use std::time::Duration;

use anyhow::Result;
use clap::{Args, value_parser};
use rookery_check::Outcome;

pub use self::batch::Batch;
use crate::cluster::MAX_NODES;
use crate::commands::{Judging, known_violations};
use crate::overload::{HOLD, Load, Scale};

const NIGHTLY_SWEEP: Duration = Duration::from_hours(2);

#[derive(Args)]
pub struct SweepOptions {
    /// Minutes after which no further run begins
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u64).range(1..=10_080))]
    minutes: u64,
    /// Chooses the order of the faults, the shapes and the mixes [default: a random one]
    #[arg(long)]
    seed: Option<u64>,
    #[command(flatten)]
    judging: Judging,
    #[command(flatten)]
    batch: Batch,
}

#[derive(Args)]
pub struct OverloadOptions {
    /// The loads, with commas. Each takes a minute or two
    #[arg(
        value_delimiter = ',',
        default_value = "connects,storm,subscribes,queued,retained,bulk,broadcasts,http,batches,readers"
    )]
    loads: Vec<Load>,
    /// The number of nodes
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=i64::from(MAX_NODES)))]
    nodes: u32,
    /// The number of regions, with round trips of 80 to 150 ms between them
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..=3))]
    regions: u32,
    /// Seconds that the highest load lasts
    #[arg(long, default_value_t = HOLD.as_secs(), value_parser = value_parser!(u64).range(1..=3600))]
    hold: u64,
    #[command(flatten)]
    batch: Batch,
    #[command(flatten)]
    scale: Scale,
}

pub fn overload(options: &OverloadOptions) -> Result<Outcome> {
    let OverloadOptions { loads, nodes, regions, hold, batch, scale } = options;
    let mut words = vec![format!("--nodes {nodes} --regions {regions} --hold {hold}")];
    words.extend(scale.arguments());
    batch.run("overload", cases::overload(loads, &words.join(" ")), Duration::MAX, &Judging::default())
}

fn any_seed() -> u64 {
    rand::random::<u32>().into()
}

pub fn sweep(options: &SweepOptions) -> Result<Outcome> {
    let seed = options.seed.unwrap_or_else(any_seed);
    println!("sweep with --seed {seed}");
    let budget = Duration::from_secs(options.minutes * 60);
    options.batch.run("sweep", cases::sweep(seed), budget, &options.judging)
}

pub fn mutants(batch: &Batch) -> Result<Outcome> {
    batch.run("mutants", cases::mutants(), Duration::MAX, &Judging::default())
}

pub fn known(batch: &Batch) -> Result<Outcome> {
    if cases::known(known_violations()).next().is_none() {
        println!("no known violation has a run that shows it");
        return Ok(Outcome::Ok);
    }
    batch.run("known", cases::known(known_violations()), Duration::MAX, &Judging::default())
}

pub fn quick(batch: &Batch) -> Result<Outcome> {
    batch.run("quick", cases::quick(), Duration::MAX, &Judging::default())
}

pub fn nightly(batch: &Batch) -> Result<Outcome> {
    let seed = any_seed();
    println!("its sweep has --seed {seed}");
    let cases = cases::known(known_violations())
        .chain(cases::mutants())
        .chain(cases::hubs(seed))
        .chain(cases::moves(seed))
        .chain(cases::usage(seed))
        .chain(cases::failover(seed))
        .chain(cases::mixed_overload())
        .chain(cases::sweep(seed));
    batch.run("nightly", cases, NIGHTLY_SWEEP, &Judging::default())
}
