//! Helpers for all tests of this folder: clusters, other programs, and waiting with a time limit.

use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use rookery::dev::{Layout, PortChoice, PortClaims, Ports};
use rookery_broker::mqtt::codec::ReasonCode;
use rookery_edge::client::{Client, ClientError, Event};
use rustix::process::Signal;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::dev::{Cluster, DEADLINE, signal, until};

/// The program under test.
pub const PROGRAM: &str = env!("CARGO_BIN_EXE_rookery");

/// Most nodes that run at the same time, however many threads the tests have. Overloaded nodes lose their leases.
const MOST_NODES: u64 = 10;
/// Each of three nodes still leads a shard. Each further one costs elections and heartbeats.
const FEW_SHARDS: u32 = 4;

static NODES: Semaphore = Semaphore::const_new(MOST_NODES as usize);
static CLAIMS: LazyLock<std::sync::Mutex<PortClaims>> = LazyLock::new(Default::default);
static FOLDERS: AtomicU32 = AtomicU32::new(0);

/// A running cluster.
pub struct Running {
    cluster: Cluster,
    _turn: SemaphorePermit<'static>,
}

impl Deref for Running {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for Running {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}

/// The code blocks in `language` on a page of the manual.
pub fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    page.split("```").skip(1).step_by(2).filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

/// A new folder for each call.
pub fn folder() -> PathBuf {
    let number = FOLDERS.fetch_add(1, Ordering::Relaxed);
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("real-{}-{number}", std::process::id()));
    // A failed test leaves its folder, and process IDs repeat.
    if folder.exists() {
        std::fs::remove_dir_all(&folder).expect("is removed");
    }
    folder
}

/// An address on loopback for a node that starts later. Neither another test nor an outgoing connection takes its port.
pub fn free_address() -> SocketAddr {
    ([127, 0, 0, 1], CLAIMS.lock().expect("no holder panics").any().expect("a free port")).into()
}

/// Waits until so many more nodes may run. A test asks only once, because two that hold a part could wait for each other.
pub async fn turn(nodes: u64) -> SemaphorePermit<'static> {
    NODES.acquire_many(nodes as u32).await.expect("is never closed")
}

/// A new folder in which `rookery dev` creates a cluster with [`FEW_SHARDS`].
pub fn folder_with_few_shards() -> PathBuf {
    few_shards_in("")
}

fn few_shards_in(region: &str) -> PathBuf {
    let folder = folder();
    let layout = Layout::open(&folder).expect("is made");
    let ports = Ports::choose(1, PortChoice::Auto, &mut CLAIMS.lock().expect("no holder panics")).expect("free ports");
    layout.write_config(1, &ports, region).expect("is written");
    let settings = std::fs::read_to_string(layout.config_file(1)).expect("reads");
    let settings = settings.replace("[cluster]\n", &format!("[cluster]\nshards = {FEW_SHARDS}\n"));
    std::fs::write(layout.config_file(1), settings).expect("is written");
    folder
}

/// Three nodes.
pub async fn three() -> Running {
    start(3).await
}

/// Three nodes in one region.
pub async fn three_in(region: &str) -> Running {
    with_few_shards_in(3, &[region]).await
}

/// As [`in_regions`], with [`FEW_SHARDS`].
pub async fn with_few_shards_in(nodes: u64, regions: &[&str]) -> Running {
    let folder = few_shards_in(regions[0]);
    std::fs::write(folder.join("regions"), regions.join("\n")).expect("is written");
    start_in(Path::new(PROGRAM), &folder, nodes).await
}

/// A cluster with this many nodes.
pub async fn start(nodes: u64) -> Running {
    start_in(Path::new(PROGRAM), &folder_with_few_shards(), nodes).await
}

/// A cluster with this many nodes, and the default of 16 shards.
pub async fn with_all_shards(nodes: u64) -> Running {
    start_in(Path::new(PROGRAM), &folder(), nodes).await
}

/// That many nodes in `folder`, which may hold the data of an earlier cluster.
pub async fn start_in(program: &Path, folder: &Path, nodes: u64) -> Running {
    let turn = turn(nodes).await;
    let cluster = Cluster::start(program, folder, nodes).await.expect("the cluster comes up");
    Running { cluster, _turn: turn }
}

/// That many nodes in these regions, with delays between them.
pub async fn in_regions(nodes: u64, regions: &str) -> Running {
    let turn = turn(nodes).await;
    let cluster = Cluster::start_with(Path::new(PROGRAM), &folder(), nodes, &["--regions", regions]).await;
    Running { cluster: cluster.expect("the cluster comes up"), _turn: turn }
}

/// Several clusters at the same time.
pub struct Several {
    /// In the order in which their sizes were given.
    pub clusters: Vec<Cluster>,
    _turn: SemaphorePermit<'static>,
}

/// Clusters with these numbers of nodes.
pub async fn start_several(sizes: &[u64]) -> Several {
    let turn = turn(sizes.iter().sum()).await;
    let mut clusters = Vec::new();
    for nodes in sizes {
        clusters.push(
            Cluster::start(Path::new(PROGRAM), &folder_with_few_shards(), *nodes).await.expect("the cluster comes up"),
        );
    }
    Several { clusters, _turn: turn }
}

/// The credentials that `rookery dev` issued: client IDs with their tokens.
pub fn credentials(cluster: &Cluster) -> Vec<(String, String)> {
    cluster.info().credentials.clone().into_iter().collect()
}

/// The answer to a GET request, head and body; `None` if there is none.
pub async fn get(at: &str, path: &str) -> Option<String> {
    let mut stream = TcpStream::connect(at).await.ok()?;
    let mut said = String::new();
    let question = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    stream.write_all(question.as_bytes()).await.ok()?;
    stream.read_to_string(&mut said).await.ok()?;
    Some(said)
}

/// The path of a tool that `scripts/test` installs.
pub fn tool(path: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(".tools").join(path);
    assert!(path.exists(), "{} is missing: `scripts/test interop` installs it", path.display());
    path
}

/// A program of tests/clients.
pub fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients").join(name)
}

/// Writes an executable script. A shell writes it: if this process had the file open while another test starts a child, the
/// child would inherit it, and the script could not be run.
pub async fn write_script(path: &Path, text: &str) {
    let write = r#"printf '#!/bin/sh\n%s\n' "$1" > "$2" && chmod +x "$2""#;
    output(Command::new("sh").args(["-c", write, "sh", text]).arg(path)).await;
}

/// Host and port of `host:port`.
pub fn split(address: &str) -> (&str, &str) {
    address.rsplit_once(':').expect("host:port")
}

/// Runs `command` to its end and returns its output. Fails if the command fails.
pub async fn output(command: &mut Command) -> String {
    let output = run(command).await;
    let out = String::from_utf8_lossy(&output.stdout).into_owned();
    let err = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {}\n{out}{err}", output.status);
    out
}

/// Runs `command` to its end.
pub async fn run(command: &mut Command) -> Output {
    let ended = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let missing =
        |error| panic!("{:?}: {error}; scripts/test installs what the tests need", command.as_std().get_program());
    timeout(DEADLINE, ended).await.expect("ends by the deadline").unwrap_or_else(missing)
}

/// A program that runs during the test and whose output is read line by line.
pub struct Talker {
    child: Child,
    lines: tokio::io::Lines<BufReader<Box<dyn tokio::io::AsyncRead + Unpin>>>,
}

impl Talker {
    /// Starts the program and reads its standard output.
    pub fn start(command: &mut Command) -> Self {
        Self::reading(command, false)
    }

    /// Starts the program and reads its standard error.
    pub fn start_reading_errors(command: &mut Command) -> Self {
        Self::reading(command, true)
    }

    fn reading(command: &mut Command, errors: bool) -> Self {
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().expect("starts; scripts/test installs what the tests need");
        let stream: Box<dyn tokio::io::AsyncRead + Unpin> = if errors {
            Box::new(child.stderr.take().expect("piped"))
        } else {
            Box::new(child.stdout.take().expect("piped"))
        };
        Self { child, lines: BufReader::new(stream).lines() }
    }

    /// Waits for the first line that contains `text`.
    pub async fn line(&mut self, text: &str) -> String {
        let mut before = Vec::new();
        let found = async {
            while let Ok(Some(line)) = self.lines.next_line().await {
                if line.contains(text) {
                    return Some(line);
                }
                before.push(line);
            }
            None
        };
        let found = timeout(DEADLINE, found).await.ok().flatten();
        found.unwrap_or_else(|| panic!("no line with {text:?} after {before:?}"))
    }

    /// Sends SIGINT.
    pub fn press_ctrl_c(&self) {
        signal(self.child.id().expect("it runs") as i32, Signal::INT);
    }

    /// The same, and waits until the program ends. Returns whether it succeeded.
    pub async fn interrupt(mut self) -> bool {
        self.press_ctrl_c();
        timeout(DEADLINE, self.child.wait()).await.expect("ends by the deadline").is_ok_and(|status| status.success())
    }

    /// The rest of the standard output, until the program ends.
    pub async fn rest(mut self) -> String {
        let mut text = String::new();
        if let Some(mut out) = self.child.stdout.take() {
            let _ = timeout(DEADLINE, out.read_to_string(&mut text)).await.expect("ends by the deadline");
        }
        text
    }
}

/// Connects to node `id` as soon as it is available: it may be starting, or wait for an election. Any refusal but
/// "unavailable" fails the test at once.
pub async fn connect(cluster: &Cluster, id: u64, (client, token): &(String, String)) -> Client {
    let mut connected = None;
    let admitted = async || {
        match cluster.connect(id, client, token).await {
            Ok((it, _)) => connected = Some(it),
            Err(ClientError::Refused { reason, text }) if reason != ReasonCode::SERVER_UNAVAILABLE => {
                panic!("node {id} refuses {client}: {reason} {text:?}")
            }
            Err(_) => {}
        }
        connected.is_some()
    };
    until(&format!("node {id} admits {client}"), admitted).await.unwrap_or_else(|error| panic!("{error}"));
    connected.expect("it is connected")
}

/// The next message of `client`: topic and payload.
pub async fn next_message(client: &mut Client) -> (String, String) {
    let message = async {
        loop {
            if let Event::Message(message) = client.next().await.expect("the connection holds") {
                return message;
            }
        }
    };
    let message = timeout(DEADLINE, message).await.expect("a message comes");
    (message.topic.clone(), String::from_utf8_lossy(&message.payload).into_owned())
}

/// Waits until the server ends `client`'s connection; returns the reason code.
pub async fn ended(client: &mut Client) -> ReasonCode {
    let end = async {
        loop {
            match client.next().await {
                Ok(_) => {}
                Err(ClientError::Disconnected { reason, .. }) => return reason,
                Err(error) => panic!("ended without a DISCONNECT: {error}"),
            }
        }
    };
    timeout(DEADLINE, end).await.expect("the connection ends")
}

/// The reason code of a refused CONNECT.
pub fn refusal<T>(connected: Result<T, ClientError>) -> ReasonCode {
    match connected {
        Ok(_) => panic!("was admitted"),
        Err(ClientError::Refused { reason, .. }) => reason,
        Err(error) => panic!("was not answered with a CONNACK: {error}"),
    }
}

/// Stops the only node, changes the text of its settings, and restarts it.
pub async fn reconfigure(cluster: &mut Cluster, change: impl FnOnce(&str) -> String) {
    cluster.kill(1).await.expect("dies");
    let file = cluster.folder().join("node-1.toml");
    let text = std::fs::read_to_string(&file).expect("dev wrote it");
    std::fs::write(&file, change(&text)).expect("is written");
    cluster.restart(1).await.expect("comes up again");
}

/// Runs a command at node 1, and returns its JSON.
pub async fn json_of(cluster: &Cluster, words: &str) -> serde_json::Value {
    let said = cluster.cli(1, &Vec::from_iter(words.split_whitespace().chain(["--output", "json"]))).await;
    serde_json::from_str(&said.expect("succeeds")).expect("JSON")
}

/// Waits until something listens at `at`.
pub async fn listening(at: SocketAddr) {
    crate::dev::until("a server listens", async || tokio::net::TcpStream::connect(at).await.is_ok())
        .await
        .expect("in time");
}
