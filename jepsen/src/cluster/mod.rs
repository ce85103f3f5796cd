//! A cluster of real processes: each node on a machine of its own, administered as the manual says.

mod damage;
mod maintenance;
mod members;
mod process;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use rookery_check::history::Node;
use tokio::time::sleep;

use self::process::Machine;
use crate::hosts::Hosts;
use crate::machine::network::Network;
use crate::recorder::{Recorder, now};

/// The largest cluster.
pub const MAX_NODES: Node = 9;
/// The machine on which backups are restored.
pub const SPARE: Node = MAX_NODES + 1;
pub const MQTT_PORT: u16 = 1883;
pub const TLS_PORT: u16 = 8883;
/// Where each node serves hubs.
pub const WEBSOCKET_PORT: u16 = 8083;
/// The time limit for each step of the manual. Only a broken cluster reaches it.
const STEP_TIMEOUT: Duration = Duration::from_secs(90);

/// A step of the manual did not work. That is the cluster's failure, and not the suite's.
#[derive(Debug, thiserror::Error)]
#[error("{step}: {error}")]
pub struct StepFailed {
    pub step: String,
    pub error: String,
}

/// How the machines are equipped.
pub struct Equipment {
    /// The program under test.
    pub program: PathBuf,
    /// The program that the nodes run until they are upgraded.
    pub old_program: Option<PathBuf>,
    pub mutant: Option<String>,
    /// The folder for disks and settings, and the one for logs.
    pub scratch: PathBuf,
    pub logs: PathBuf,
    pub regions: u32,
    /// The machines in the brokers' home.
    pub home: Vec<Node>,
    /// Whether brokers get other homes during the run.
    pub moves_brokers: bool,
    pub shards: u32,
    /// Whether each machine gets a disk, and a wall clock, of its own.
    pub disks: bool,
    pub clocks: bool,
    /// With a memory limit, each node runs in a cgroup, and has its default budgets.
    pub memory_mib: Option<u64>,
    /// Whether the nodes also listen at [`TLS_PORT`].
    pub tls: bool,
}

pub struct Cluster {
    pub network: Network,
    pub hosts: Hosts,
    pub equipment: Equipment,
    history: Recorder,
    machines: RefCell<BTreeMap<Node, Rc<Machine>>>,
    /// The program for a machine that joins.
    release: RefCell<PathBuf>,
    api_token: RefCell<String>,
}

impl Cluster {
    /// A cluster without nodes.
    pub fn new(network: Network, equipment: Equipment, history: &Recorder) -> Self {
        let release = RefCell::new(equipment.old_program.clone().unwrap_or_else(|| equipment.program.clone()));
        let (hosts, machines, api_token) = Default::default();
        Self { network, hosts, equipment, history: history.clone(), machines, release, api_token }
    }
}

/// Repeats `attempt` until it succeeds. After the time limit, its last error is a [`StepFailed`].
pub async fn until<T>(step: &str, mut attempt: impl AsyncFnMut() -> Result<T, String>) -> Result<T> {
    let began = now();
    loop {
        match attempt().await {
            Ok(done) => return Ok(done),
            Err(error) if began.elapsed() > STEP_TIMEOUT => {
                return Err(StepFailed { step: step.to_owned(), error }.into());
            }
            Err(_) => sleep(Duration::from_millis(200)).await,
        }
    }
}
