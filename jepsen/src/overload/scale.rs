//! The options that size the nodes and the loads.

use clap::{Args, value_parser};

use super::Load;
use crate::machine::cgroup::Throttle;

const CORES: f64 = 0.1;
const DISK_MB: u64 = 5;
const MEMORY_MIB: u64 = 1024;
const DEVICES: u32 = 8000;

#[derive(Args, Clone, Copy, Debug, Default, PartialEq)]
#[command(next_help_heading = "Overload")]
pub struct Scale {
    /// The CPU quota of each node. A debug build needs about 0.5 [default: 0.1; none for bulk, readers and disk]
    #[arg(long, value_parser = cores)]
    cores: Option<f64>,
    /// Megabytes a second that each node may write [default: 5 for bulk and disk, otherwise unlimited]
    #[arg(long, value_name = "MB", value_parser = value_parser!(u64).range(1..=10_000))]
    disk_mb: Option<u64>,
    /// The memory limit of each node [default: 1024]
    #[arg(long, value_name = "MIB", value_parser = value_parser!(u64).range(64..=16_384))]
    memory_mib: Option<u64>,
    /// The size of the fleet for connects and storm. Subscribes, broadcasts, http and batches have half as many [default: 8000]
    #[arg(long, value_parser = value_parser!(u32).range(1..=25_000))]
    devices: Option<u32>,
    /// The clients of the load use TLS, and come from 128 addresses
    #[arg(long)]
    pub tls: bool,
}

fn cores(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|cores| (0.01..=64.0).contains(cores)).ok_or("it must be a number from 0.01 to 64")
}

impl Scale {
    pub fn throttle(&self, load: Load) -> Throttle {
        let Self { cores, disk_mb, .. } = *self;
        match load {
            Load::Readers => Throttle { cores, disk_mb },
            Load::Bulk | Load::Disk => Throttle { cores, disk_mb: disk_mb.or(Some(DISK_MB)) },
            _ => Throttle { cores: cores.or(Some(CORES)), disk_mb },
        }
    }

    pub fn memory_mib(&self) -> u64 {
        self.memory_mib.unwrap_or(MEMORY_MIB)
    }

    pub fn devices(&self) -> usize {
        self.devices.unwrap_or(DEVICES) as usize
    }

    /// So many slow readers that a node cannot hold a megabyte for each.
    pub fn readers(&self) -> usize {
        self.memory_mib() as usize * 3 / 2
    }

    /// The most connections of any load.
    pub fn connections(&self) -> u64 {
        self.devices().max(self.readers()) as u64
    }

    /// The options that were given, as arguments.
    pub fn arguments(&self) -> impl Iterator<Item = String> + use<> {
        let options = [
            self.cores.map(|cores| format!("--cores={cores}")),
            self.disk_mb.map(|megabytes| format!("--disk-mb={megabytes}")),
            self.memory_mib.map(|mib| format!("--memory-mib={mib}")),
            self.devices.map(|devices| format!("--devices={devices}")),
            self.tls.then(|| "--tls".to_owned()),
        ];
        options.into_iter().flatten()
    }
}
