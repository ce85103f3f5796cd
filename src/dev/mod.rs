//! `rookery dev`: a real cluster on this machine with one process per node, and a demo broker.

mod cluster;
mod control;
mod demo;
mod distance;
mod greeting;
mod layout;
mod lock;
mod ports;
mod print;
mod regions;
mod reserved;
mod settle;
mod setup;

use std::collections::BTreeMap;
use std::path::PathBuf;

pub use cluster::run;
pub use control::{Done, Order, order};
pub use distance::distant_net;
pub use greeting::examples;
pub use layout::Layout;
pub use ports::{PortClaims, Ports};
use serde::{Deserialize, Serialize};

/// Most nodes that `dev` starts.
pub const MAX_NODES: u64 = 9;
/// The namespace that `dev` creates.
pub const NAMESPACE: &str = "demo";
/// The broker that `dev` creates.
pub const BROKER: &str = "hello";
/// The number of nodes in a new folder, or in each of its regions.
pub const DEFAULT_NODES: u64 = 3;
/// Credentials that `dev` issues: one to subscribe with, one to publish with.
pub const CREDENTIALS: u32 = 2;
/// Further credentials, for a second subscriber at the same time.
pub const MORE_CREDENTIALS: u32 = 1;

/// The `outbound.allow` of the nodes: whoever tries out hooks and logins has their servers on this machine.
const LOOPBACK: &str = "127.0.0.0/8,::1";

/// The options of `rookery dev`.
#[derive(Clone, Debug)]
pub struct DevOptions {
    /// The number of nodes, 1 to [`MAX_NODES`]. `None`: as many as the folder has, or [`DEFAULT_NODES`].
    pub nodes: Option<u64>,
    /// The regions, which get the nodes in turn. Empty: those that the folder has.
    pub regions: Vec<String>,
    /// The folder for the data of all nodes.
    pub data_dir: PathBuf,
    /// How to choose ports.
    pub ports: PortChoice,
    /// Print one line of JSON.
    pub json: bool,
    /// Whether the demo broker admits clients without a credential.
    pub anonymous: bool,
    /// The name of a hub to create and to describe.
    pub hub: Option<String>,
}

/// How ports are chosen for new nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum PortChoice {
    /// Node 1 gets the usual ports, and node N up to 5 these plus 10000 N. Further nodes get free ports, which also
    /// replace those that are in use.
    Standard,
    /// Any free ports.
    Auto,
}

/// The description of a running cluster, for scripts and for other commands: one line on standard output, and
/// `dev.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DevInfo {
    /// The nodes.
    pub nodes: Vec<DevNode>,
    /// The cluster's certificate authority, PEM.
    pub ca: PathBuf,
    /// [`NAMESPACE`].
    pub namespace: String,
    /// [`BROKER`].
    pub broker: String,
    /// The ID of the account that has the namespace.
    #[serde(default)]
    pub account: String,
    /// A file with an API token that can administer the whole cluster.
    pub api_token_file: PathBuf,
    /// A link that signs in to the console, for a day. Empty if the first node has no console.
    #[serde(default)]
    pub console: String,
    /// Tokens by client ID, [`CREDENTIALS`] of them.
    pub credentials: BTreeMap<String, String>,
    /// Tokens of further clients, [`MORE_CREDENTIALS`] of them.
    #[serde(default)]
    pub more_credentials: BTreeMap<String, String>,
    /// Whether every node had its lease, and every Raft group its replicas and a leader, when this was written.
    pub settled: bool,
    /// The hub of [`DevOptions::hub`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hub: Option<DevHub>,
}

/// A hub in [`NAMESPACE`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DevHub {
    /// Its name.
    pub name: String,
    /// With HTTPS, because Azure's SDK for JavaScript refuses plain HTTP.
    pub connection_string: String,
}

/// A node of the cluster. Addresses are `host:port`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DevNode {
    pub id: u64,
    pub pid: u32,
    #[serde(default)]
    pub region: String,
    pub mqtt: String,
    pub mqtts: String,
    pub ws: String,
    pub wss: String,
    pub grpc: String,
    #[serde(default)]
    pub rest: String,
    /// The address for `POST /ingest`: that of the REST API.
    #[serde(default)]
    pub ingest: String,
    pub http: String,
}

/// Why `rookery dev` cannot run.
#[derive(Debug, thiserror::Error)]
pub enum DevError {
    /// A file cannot be read or written.
    #[error("{}: {error}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The system's error.
        error: std::io::Error,
    },
    /// The folder has a cluster with another number of nodes.
    #[error(
        "{} holds a cluster of {found} nodes: start it with --nodes {found}, or choose another directory with --data-dir",
        path.display()
    )]
    OtherSize {
        /// The folder.
        path: PathBuf,
        /// How many nodes it has.
        found: u64,
    },
    /// Another `rookery dev` uses the folder.
    #[error(
        "`rookery dev` already runs in {}{}: use it, or choose another directory with --data-dir",
        path.display(),
        pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default()
    )]
    Running {
        /// The folder.
        path: PathBuf,
        /// The process ID of that `rookery dev`, if it is known.
        pid: Option<u32>,
    },
    /// The first node's data is missing, and the other nodes cannot work without it.
    #[error(
        "{} is missing, and the data of the other nodes is of no use without it: put it back, or begin anew in another \
         directory with --data-dir",
        .0.display()
    )]
    FirstIsMissing(PathBuf),
    /// Another program uses a port of a node.
    #[error("node {node} cannot start: {what}. Free the port, or change it in {}", config.display())]
    Ports {
        /// The node.
        node: u64,
        /// The ports and the programs.
        what: String,
        /// The file with its settings.
        config: PathBuf,
    },
    /// No `rookery dev` uses the folder.
    #[error("no `rookery dev` runs in {}: start it, or name its directory with --data-dir", .0.display())]
    NotRunning(PathBuf),
    /// The regions or an [`Order`] are not possible, for this reason.
    #[error("{0}")]
    Refused(String),
    /// The number of nodes is not possible.
    #[error("--nodes must be 1 to {MAX_NODES}, not {0}")]
    Count(u64),
    /// The settings of a node are invalid.
    #[error("the configuration of node {node} is invalid: {why}")]
    Settings {
        /// The node.
        node: u64,
        /// What is wrong.
        why: String,
    },
    /// A node could not be created or could not join.
    #[error("node {node}: {error}")]
    Node {
        /// The node.
        node: u64,
        /// The error.
        error: rookery_node::lifecycle::NodeError,
    },
    /// A node's process ended, or does not become ready.
    #[error("node {node} {what}; its log is {}", log.display())]
    Process {
        /// The node.
        node: u64,
        /// What happened.
        what: String,
        /// Its log.
        log: PathBuf,
    },
    /// The administration API refused something.
    #[error("the demo broker could not be created: {0}")]
    Demo(String),
}

impl DevError {
    fn io(path: &std::path::Path) -> impl FnOnce(std::io::Error) -> Self + '_ {
        move |error| Self::Io { path: path.to_owned(), error }
    }
}
