//! A cluster of real processes, started by `rookery dev`. A test can kill and restart each node.

mod logs;
mod signals;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::thread;
use std::time::Duration;

use rookery::dev::{Layout, PortClaims};
use rookery_broker::mqtt::codec::Connack;
use rookery_edge::client::{Client, ClientError, Options, Scheme, ServerUrl, Trust};
use rustix::io::retry_on_intr;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, waitid};
use serde::Deserialize;

pub use self::signals::signal;

/// Time limit for every condition. Only a broken cluster reaches it.
pub const DEADLINE: Duration = Duration::from_secs(90);
/// Time limit for the first line of `rookery dev`, whose own time limit is shorter.
const START: Duration = Duration::from_mins(4);
/// Pause between two checks of a condition.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// The pause grows up to this. Many checks start a process, and would otherwise keep a core busy.
const LONGEST_PAUSE: Duration = Duration::from_millis(400);
/// Time limit for a CONNECT. A claim may have to wait until the lease of a dead node expires.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// Why the test harness failed. Says nothing about the cluster's promises.
#[derive(Debug, thiserror::Error)]
pub enum HarnessError {
    /// A file or a process could not be used.
    #[error("{what}: {error}")]
    Io {
        /// What was tried.
        what: String,
        /// The system's error.
        error: io::Error,
    },
    /// `rookery dev` did not print what it should.
    #[error("rookery dev: {0}")]
    Dev(String),
    /// A command failed.
    #[error("rookery {command}: {said}")]
    Command {
        /// Its arguments.
        command: String,
        /// Its error output.
        said: String,
    },
    /// A condition was not met in time.
    #[error("not within {DEADLINE:?}: {0}")]
    Late(String),
}

fn io_error(what: impl Into<String>) -> impl FnOnce(io::Error) -> HarnessError {
    let what = what.into();
    move |error| HarnessError::Io { what, error }
}

/// A node as `rookery dev` describes it. Addresses are `host:port`.
#[derive(Clone, Debug, Deserialize)]
pub struct Node {
    pub id: u64,
    pub pid: i32,
    #[serde(default)]
    pub region: String,
    pub mqtt: String,
    pub mqtts: String,
    pub ws: String,
    pub wss: String,
    pub grpc: String,
    #[serde(default)]
    pub rest: String,
    pub http: String,
}

/// The line that `rookery dev --output json` prints.
#[derive(Clone, Debug, Deserialize)]
pub struct Info {
    /// The nodes.
    pub nodes: Vec<Node>,
    /// The cluster's certificate authority, a PEM file.
    pub ca: PathBuf,
    /// The namespace that `rookery dev` created.
    pub namespace: String,
    /// The broker that `rookery dev` created.
    pub broker: String,
    /// The ID of the account that has the namespace.
    #[serde(default)]
    pub account: String,
    /// A file with an API token.
    pub api_token_file: PathBuf,
    /// Tokens by client ID.
    pub credentials: BTreeMap<String, String>,
    /// Whether every node had its lease, and every Raft group its replicas and a leader, when this was printed.
    pub settled: bool,
}

impl Info {
    /// The node with this number.
    ///
    /// # Panics
    /// There is no such node; the test is wrong.
    pub fn node(&self, id: u64) -> &Node {
        self.nodes.iter().find(|node| node.id == id).expect("the cluster has a node of that number")
    }

    /// Options to connect to node `id` as `client`, over `scheme`.
    ///
    /// # Panics
    /// `rookery dev` printed an invalid address.
    pub fn options(&self, id: u64, scheme: Scheme, client: &str, token: &str) -> Options {
        let node = self.node(id);
        let (name, address) = match scheme {
            Scheme::Mqtt => ("mqtt", &node.mqtt),
            Scheme::Mqtts => ("mqtts", &node.mqtts),
            Scheme::Ws => ("ws", &node.ws),
            Scheme::Wss => ("wss", &node.wss),
        };
        let url: ServerUrl = format!("{name}://{address}").parse().expect("dev prints addresses");
        let mut options = Options::new(url);
        options.trust = Trust::CaFile(self.ca.clone());
        options.client_id = client.to_owned();
        options.user_name = Some("anything".to_owned());
        options.password = Some(token.to_owned());
        options.timeout = CONNECT_TIMEOUT;
        options
    }
}

/// The output of `rookery cluster status`.
#[derive(Clone, Debug, Deserialize)]
pub struct Status {
    /// The Raft groups; number 0 is the metadata group.
    pub groups: Vec<Group>,
}

/// One Raft group.
#[derive(Clone, Debug, Deserialize)]
pub struct Group {
    pub group: u32,
    pub leader: Option<u64>,
    /// The last log index that the answering node has applied.
    pub applied: u64,
    pub voters: Vec<u64>,
}

/// A running cluster. When this is dropped, all processes are stopped and the folder is deleted. After a panic the
/// folder stays, and the ends of the logs are printed. The drop itself panics if a node's log has a panic.
pub struct Cluster {
    program: PathBuf,
    folder: PathBuf,
    info: Info,
    dev: Child,
    /// The nodes that this harness has restarted.
    own: BTreeMap<u64, Child>,
    /// See [`claim_ports_after`].
    _claims: thread::JoinHandle<PortClaims>,
}

impl Cluster {
    /// Starts `nodes` nodes in `folder` and waits until they serve clients.
    ///
    /// # Errors
    /// They do not start.
    pub async fn start(program: &Path, folder: &Path, nodes: u64) -> Result<Self, HarnessError> {
        Self::start_with(program, folder, nodes, &[]).await
    }

    /// The same with `more` arguments for `rookery dev`.
    pub async fn start_with(program: &Path, folder: &Path, nodes: u64, more: &[&str]) -> Result<Self, HarnessError> {
        fs::create_dir_all(folder).map_err(io_error(folder.display().to_string()))?;
        let whole = |path: &Path| path.canonicalize().map_err(io_error(path.display().to_string()));
        let (program, folder) = (whole(program)?, whole(folder)?);
        let (dev, info) = start_dev(&program, &folder, nodes, more).await?;
        let _claims = claim_ports_after(&dev, &folder);
        let cluster = Self { program, folder, info, dev, own: BTreeMap::new(), _claims };
        cluster.settled()?;
        Ok(cluster)
    }

    /// Fails if `rookery dev` reported that something was missing; its log says what.
    fn settled(&self) -> Result<(), HarnessError> {
        if self.info.settled {
            return Ok(());
        }
        let said = fs::read_to_string(self.folder.join("dev.log")).unwrap_or_default();
        Err(HarnessError::Dev(format!("does not settle; {said}")))
    }

    /// The Raft groups as node `id` sees them.
    ///
    /// # Errors
    /// It does not answer.
    pub async fn status(&self, id: u64) -> Result<Status, HarnessError> {
        let said = self.cli(id, &["cluster", "status", "--output", "json"]).await?;
        serde_json::from_str(&said).map_err(|error| HarnessError::Dev(format!("status said {said:?}: {error}")))
    }

    /// The description of the cluster.
    pub fn info(&self) -> &Info {
        &self.info
    }

    /// The folder with the cluster's data, settings and logs.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The numbers of the nodes.
    pub fn nodes(&self) -> Vec<u64> {
        self.info.nodes.iter().map(|node| node.id).collect()
    }

    /// Connects to node `id` over plain MQTT, with one attempt.
    ///
    /// # Errors
    /// The attempt failed.
    pub async fn connect(&self, id: u64, client: &str, token: &str) -> Result<(Client, Connack), ClientError> {
        Client::connect(&self.info.options(id, Scheme::Mqtt, client, token)).await
    }

    /// A `rookery` command that calls node `id`.
    pub fn command(&self, id: u64, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        clear_environment(&mut command);
        command
            .args(arguments)
            .env("ROOKERY_ENDPOINT", format!("http://{}", self.info.node(id).grpc))
            .env("ROOKERY_API_TOKEN_FILE", &self.info.api_token_file)
            .current_dir(&self.folder)
            .stdin(Stdio::null());
        command
    }

    /// Runs a `rookery` command against node `id` and returns its standard output.
    ///
    /// # Errors
    /// The command failed.
    pub async fn cli(&self, id: u64, arguments: &[&str]) -> Result<String, HarnessError> {
        let command = tokio::process::Command::from(self.command(id, arguments)).output();
        let said = |output: &Output| String::from_utf8_lossy(&output.stderr).trim().to_owned();
        let output = command.await.map_err(io_error(arguments.join(" ")))?;
        if !output.status.success() {
            return Err(HarnessError::Command { command: arguments.join(" "), said: said(&output) });
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Issues `number` credentials. Returns the tokens by client ID.
    ///
    /// # Errors
    /// The command failed.
    pub async fn issue(&self, number: u32) -> Result<BTreeMap<String, String>, HarnessError> {
        let (broker, namespace) = (self.info.broker.clone(), self.info.namespace.clone());
        let number = number.to_string();
        let arguments =
            ["broker", "issue", &broker, "--namespace", &namespace, "--number", &number, "--output", "json"];
        let said = self.cli(1, &arguments).await?;
        serde_json::from_str(&said).map_err(|error| HarnessError::Dev(format!("issue said {said:?}: {error}")))
    }

    /// Restarts the killed node `id` and waits until it serves clients.
    ///
    /// # Errors
    /// It does not start.
    pub async fn restart(&mut self, id: u64) -> Result<(), HarnessError> {
        let log = self.folder.join(format!("node-{id}.log"));
        let log = File::options().append(true).create(true).open(&log).map_err(io_error(log.display().to_string()))?;
        let log_too = log.try_clone().map_err(io_error("node log"))?;
        let mut command = Command::new(&self.program);
        clear_environment(&mut command);
        command.args(["serve", "--config"]).arg(self.folder.join(format!("node-{id}.toml")));
        let child = command.stdin(Stdio::null()).stdout(log).stderr(log_too).spawn().map_err(io_error("serve"))?;
        let pid = i32::try_from(child.id()).unwrap_or(0);
        self.own.insert(id, child);
        for node in self.info.nodes.iter_mut().filter(|node| node.id == id) {
            node.pid = pid;
        }
        self.serves(id).await
    }

    /// Waits until node `id` admits a client.
    ///
    /// # Errors
    /// It does not in time.
    pub async fn serves(&self, id: u64) -> Result<(), HarnessError> {
        let Some((client, token)) = self.info.credentials.first_key_value() else { return Ok(()) };
        until(&format!("node {id} serves"), async || match self.connect(id, client, token).await {
            Ok((client, _)) => client.disconnect().await.is_ok(),
            Err(_) => false,
        })
        .await
    }

    /// Stops `rookery dev` in the same way as Ctrl-C, and returns its exit status.
    ///
    /// # Errors
    /// It does not stop.
    pub async fn stop(&mut self) -> Result<ExitStatus, HarnessError> {
        for (_, mut child) in std::mem::take(&mut self.own) {
            signal(i32::try_from(child.id()).unwrap_or(0), Signal::TERM);
            let _ = child.wait();
        }
        signal(i32::try_from(self.dev.id()).unwrap_or(0), Signal::INT);
        let mut status = None;
        let dev = &mut self.dev;
        until("rookery dev has stopped", async || {
            status = dev.try_wait().ok().flatten();
            status.is_some()
        })
        .await?;
        status.ok_or_else(|| HarnessError::Dev("has no status".to_owned()))
    }

    /// Starts `rookery dev` again in the same folder, after [`Cluster::stop`].
    ///
    /// # Errors
    /// The nodes do not start.
    pub async fn start_again(&mut self) -> Result<(), HarnessError> {
        let nodes = self.info.nodes.len() as u64;
        (self.dev, self.info) = start_dev(&self.program, &self.folder, nodes, &[]).await?;
        self.settled()
    }

    fn end(&mut self) {
        signal(i32::try_from(self.dev.id()).unwrap_or(0), Signal::INT);
        let looks = 20_000 / LOOK_EVERY.as_millis();
        let gone = (0..looks).any(|_| {
            let ended = !matches!(self.dev.try_wait(), Ok(None));
            if !ended {
                thread::sleep(LOOK_EVERY);
            }
            ended
        });
        for child in self.own.values_mut() {
            let _ = child.kill();
            let _ = child.wait();
        }
        if !gone {
            for node in &self.info.nodes {
                signal(node.pid, Signal::KILL);
            }
            let _ = self.dev.kill();
            let _ = self.dev.wait();
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.end();
        if thread::panicking() {
            self.show_logs();
        } else if let Some(line) = self.panic_in_logs() {
            panic!("{line}");
        } else {
            let _ = fs::remove_dir_all(&self.folder);
        }
    }
}

/// Keeps other tests from taking the ports of a cluster that is down. `rookery dev` exits when its last node stops, and
/// that releases the ports. A thread waits for that exit and claims the ports until its handle is dropped.
fn claim_ports_after(dev: &Child, folder: &Path) -> thread::JoinHandle<PortClaims> {
    let layout = Layout::open(folder).expect("the folder exists");
    let configs = (1..=layout.nodes()).filter_map(|id| layout.config(id).ok());
    let ports: Vec<u16> = configs.flat_map(|config| config.addresses()).map(|(_, at)| at.port()).collect();
    let dev = Pid::from_child(dev);
    thread::spawn(move || {
        // This leaves the exit status to the cluster, and fails if that has taken it already.
        let _ = retry_on_intr(|| waitid(WaitId::Pid(dev), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT));
        let mut claims = PortClaims::default();
        for port in ports {
            claims.claim(port);
        }
        claims
    })
}

/// Waits until `condition` is true.
///
/// # Errors
/// It is not true within [`DEADLINE`].
pub async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) -> Result<(), HarnessError> {
    let holds = async {
        let mut pause = LOOK_EVERY;
        while !condition().await {
            tokio::time::sleep(pause).await;
            pause = (pause * 3 / 2).min(LONGEST_PAUSE);
        }
    };
    tokio::time::timeout(DEADLINE, holds).await.map_err(|_| HarnessError::Late(what.to_owned()))
}

async fn start_dev(program: &Path, folder: &Path, nodes: u64, more: &[&str]) -> Result<(Child, Info), HarnessError> {
    let said = folder.join("dev.log");
    let log = File::options().append(true).create(true).open(&said).map_err(io_error(said.display().to_string()))?;
    let mut command = Command::new(program);
    clear_environment(&mut command);
    command
        .args(["dev", "--output", "json", "--ports", "auto", "--nodes", &nodes.to_string(), "--data-dir"])
        .arg(folder)
        .args(more);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log);
    let mut dev = command.spawn().map_err(io_error(program.display().to_string()))?;
    let line = first_line(&mut dev);
    let Ok(Ok(line)) = tokio::time::timeout(START, line).await else {
        signal(i32::try_from(dev.id()).unwrap_or(0), Signal::INT);
        let _ = dev.wait();
        let said = fs::read_to_string(&said).unwrap_or_default();
        return Err(HarnessError::Dev(format!("printed no line; {said}")));
    };
    match serde_json::from_str(&line) {
        Ok(info) => Ok((dev, info)),
        Err(error) => Err(HarnessError::Dev(format!("printed {line:?}: {error}"))),
    }
}

/// The first line that `rookery dev` prints. The receiver fails if `dev` ends without one.
fn first_line(dev: &mut Child) -> tokio::sync::oneshot::Receiver<String> {
    let (said, line) = tokio::sync::oneshot::channel();
    if let Some(stdout) = dev.stdout.take() {
        thread::spawn(move || {
            let mut lines = BufReader::new(stdout).lines();
            if let Some(Ok(line)) = lines.next() {
                let _ = said.send(line);
            }
            // Keeps the pipe open, so that `rookery dev` can print more.
            for _ in lines {}
        });
    }
    line
}

/// Removes the machine's settings from the nodes' environment, except the log level.
fn clear_environment(command: &mut Command) {
    let is_ours = |name: &str| name.starts_with("ROOKERY_") && name != "ROOKERY_LOG_LEVEL";
    for (name, _) in std::env::vars_os().filter(|(name, _)| is_ours(&name.to_string_lossy())) {
        command.env_remove(name);
    }
    // The default is a worker for each core.
    command.env("ROOKERY_NODE_WORKERS", "2");
}
