//! The migration of the data of 0.1.0 when a node is missing, or still runs that release.

use std::fs::File;
use std::sync::Arc;

use rookery_base::clock::SystemClock;
use rookery_base::consensus::BoxFuture;
use rookery_base::ids::NodeId;
use rookery_cluster::join::NodeFiles;
use rookery_config::{Config, Flags};
use rookery_net::{Gate, Net as _, PeerServer, PeerThreads, TokioNet, serve_peers};
use tokio::net::TcpStream;
use tokio::process::Child;
use tokio::runtime::Handle;

use super::*;
use crate::harness::run;

/// The three nodes of 0.1.0, which a test starts one by one. Nodes 2 and 3 have saved queues.
struct Nodes {
    base: PathBuf,
    data: PathBuf,
}

impl Nodes {
    fn unpack() -> Self {
        let base = folder();
        Self { data: unpack("0.1.0", &base), base }
    }

    fn config(&self, node: u64) -> Config {
        Config::load(Some(&self.data.join(format!("node-{node}.toml"))), [], &Flags::default()).expect("is valid")
    }

    fn command(&self, words: &str) -> Command {
        let mut command = Command::new(PROGRAM);
        command.args(words.split(' ')).current_dir(&self.data).kill_on_drop(true);
        command
    }

    fn start(&self, node: u64) -> Child {
        let log = File::create(self.data.join(format!("node-{node}.log"))).expect("is created");
        self.command(&format!("serve --config node-{node}.toml")).stderr(log).spawn().expect("starts")
    }

    async fn logs(&self, node: u64, text: &str) {
        let log = || fs::read_to_string(self.data.join(format!("node-{node}.log"))).expect("reads");
        until(text, async || log().contains(text)).await.unwrap_or_else(|error| panic!("{error}\n{}", log()));
        assert!(!log().contains("panicked"), "{}", log());
    }

    async fn start_without_node_3(&self) -> [Child; 2] {
        let running = [self.start(1), self.start(2)];
        self.logs(1, "waits for node-3:").await;
        running
    }

    fn remove(self) {
        fs::remove_dir_all(self.base).expect("goes");
    }
}

async fn kill(running: impl IntoIterator<Item = Child>) {
    for mut node in running {
        node.kill().await.expect("dies");
    }
}

#[tokio::test]
#[ignore = "cluster: starts three nodes twice"]
async fn no_client_is_served_until_the_last_node_has_brought_its_queues() {
    let nodes = Nodes::unpack();
    let running = nodes.start_without_node_3().await;
    assert!(TcpStream::connect(nodes.config(1).listeners.mqtt[0]).await.is_err());
    let status = async || run(&mut nodes.command("cluster status --data-dir node-1")).await.stdout;
    let names_it = async || String::from_utf8_lossy(&status().await).contains("waits for node-3:");
    until("the status names the node", names_it).await.unwrap_or_else(|error| panic!("{error}"));
    kill(running).await;

    let cluster = start_in(Path::new(PROGRAM), &nodes.data, 3).await;
    has_the_content_of_0_1_0(&cluster, &read_json("0.1.0/expect.json")).await;
    drop(cluster);
    nodes.remove();
}

#[tokio::test]
#[ignore = "cluster: removes a real node"]
async fn the_removal_of_a_dead_node_lets_the_migration_finish() {
    let nodes = Nodes::unpack();
    let running = nodes.start_without_node_3().await;
    output(&mut nodes.command("cluster remove node-3 --data-dir node-1")).await;
    nodes.logs(2, "saved sessions were loaded from disk").await;
    for node in [1, 2] {
        crate::harness::listening(nodes.config(node).listeners.mqtt[0]).await;
    }
    assert!(output(&mut nodes.command("namespace list --data-dir node-1")).await.contains("acme"));
    kill(running).await;
    nodes.remove();
}

/// A cluster of 0.2.0 could finish the migration while a node was down.
#[tokio::test]
#[ignore = "cluster: starts three nodes twice"]
async fn a_file_that_is_left_after_the_migration_is_imported() {
    let nodes = Nodes::unpack();
    let file = nodes.data.join("node-3/saved-sessions");
    let aside = nodes.base.join("aside");
    fs::rename(&file, &aside).expect("moves");
    let mut cluster = start_in(Path::new(PROGRAM), &nodes.data, 3).await;
    cluster.stop().await.expect("stops");
    fs::rename(&aside, &file).expect("moves");
    cluster.start_again().await.expect("starts");
    until("the file is deleted", async || !file.exists()).await.unwrap_or_else(|error| panic!("{error}"));
    let mut expected = read_json("0.1.0/expect.json");
    // While the nodes start, the push subscription's session may be taken over. No other error is allowed.
    let list = "push list --broker prod --namespace acme";
    let push = &mut expected["commands"][list][0];
    push.as_object_mut().expect("a subscription").retain(|field, _| !field.starts_with("last_error"));
    has_the_content_of_0_1_0(&cluster, &expected).await;
    let error = &crate::harness::json_of(&cluster, list).await[0]["last_error"];
    assert!(error.is_null() || error == "it cannot subscribe: session taken over", "{error}");
    drop(cluster);
    nodes.remove();
}

struct Everybody;

impl Gate for Everybody {
    fn admits(&self, _: NodeId) -> bool {
        true
    }

    fn removed(&self, _: NodeId) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }
}

/// A peer port without the services of 0.2.0 stands for the old node.
#[tokio::test]
async fn a_node_exits_beside_a_peer_of_0_1_0_whichever_starts_first() {
    rookery_net::pki::install_crypto();
    let nodes = Nodes::unpack();
    let mut first = nodes.start(2);
    crate::harness::listening(nodes.config(2).cluster.listen).await;

    let files = NodeFiles::load(&nodes.data.join("node-1")).expect("reads").expect("is a node");
    let old = PeerServer {
        listener: TokioNet.listen(nodes.config(1).cluster.listen).await.expect("listens"),
        tls: files.tls(Arc::new(SystemClock)).expect("has a certificate"),
        gate: Arc::new(Everybody),
        peers: Default::default(),
        threads: PeerThreads { data: Handle::current(), shards: Handle::current() },
        joins: None,
        relay: None,
    };
    let refusals = async {
        let mut second = nodes.start(3);
        for (node, process) in [(2, &mut first), (3, &mut second)] {
            nodes.logs(node, "runs Rookery 0.1.0 or earlier, which cannot work beside this release: stop all").await;
            assert!(!process.wait().await.expect("exits").success());
            assert!(nodes.data.join(format!("node-{node}/saved-sessions")).exists());
        }
    };
    tokio::select! {
        () = refusals => {}
        ended = serve_peers(old, Box::pin(std::future::pending())) => panic!("{ended:?}"),
    }
    nodes.remove();
}
