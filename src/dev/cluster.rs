//! Prepares the nodes of `rookery dev`, starts their processes, and waits until it is stopped.

mod orders;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::File;
use std::net::SocketAddr;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rookery_base::clock::SystemClock;
use rookery_base::rng::SystemRng;
use rookery_config::Config;
use rookery_net::TokioNet;
use rookery_node::lifecycle::{GONE, bootstrap};
use rookery_telemetry::tell;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use super::control::Orders;
use super::demo::{self, Demo};
use super::lock::Lock;
use super::ports::PortClaims;
use super::reserved::Reserved;
use super::{
    CREDENTIALS, DevError, DevInfo, DevNode, DevOptions, LOOPBACK, Layout, MAX_NODES, MORE_CREDENTIALS, print, settle,
    setup,
};

/// Time limit for a node to open its ports for clients.
const READY: Duration = Duration::from_secs(60);
/// Pause between two checks whether it has.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Time limit for a node to stop.
const STOPPED: Duration = Duration::from_secs(15);
/// The setting `outbound.allow` as an environment variable, which overrides the settings file.
const ALLOW: &str = "ROOKERY_OUTBOUND_ALLOW";
/// The variable for `listeners.default_broker`.
const DEFAULT_BROKER: &str = "ROOKERY_LISTENERS_DEFAULT_BROKER";
/// With these variables, a node would use the data, the address or the peers of a real node on this machine.
const NOT_INHERITED: [&str; 4] =
    ["ROOKERY_NODE_DATA_DIR", "ROOKERY_INGEST_FOLDER", "ROOKERY_CLUSTER_ADVERTISE", "ROOKERY_CLUSTER_SEEDS"];

/// Runs the cluster until `stop` resolves, then stops it. `prepare` runs when the nodes are ready, before that is printed.
///
/// # Errors
/// Why the cluster does not run. Files that were created stay for the next start.
pub async fn run(
    options: DevOptions,
    prepare: impl Future<Output = Result<(), DevError>>,
    stop: impl Future<Output = ()>,
) -> Result<(), DevError> {
    rookery_net::pki::install_crypto();
    if let Some(nodes) = options.nodes.filter(|nodes| !(1..=MAX_NODES).contains(nodes)) {
        return Err(DevError::Count(nodes));
    }
    let layout = Layout::open(&options.data_dir)?;
    let _lock = Lock::take(&layout)?;
    let mut nodes = Nodes {
        layout,
        claims: PortClaims::default(),
        reserved: Reserved::default(),
        children: Vec::new(),
        killed: BTreeSet::new(),
    };
    tokio::pin!(stop);
    let ended = tokio::select! {
        () = &mut stop => Ok(()),
        ended = nodes.up(&options, prepare) => ended,
    };
    nodes.down().await;
    ended
}

struct Nodes {
    layout: Layout,
    claims: PortClaims,
    reserved: Reserved,
    children: Vec<(u64, Child)>,
    /// The nodes that wait for `rookery dev start`.
    killed: BTreeSet<u64>,
}

impl Nodes {
    /// Starts all nodes, prints how to use them, and waits until they end.
    async fn up(
        &mut self,
        options: &DevOptions,
        prepare: impl Future<Output = Result<(), DevError>>,
    ) -> Result<(), DevError> {
        let orders = Orders::open(self.layout.root())?;
        let nodes = setup::prepare(&self.layout, options, &mut self.claims).await?;
        for id in 1..=nodes {
            self.reserved.keep(id, self.layout.config(id)?.addresses().into_iter().map(|(_, at)| at));
        }
        for id in 1..=nodes {
            if id > 1 && !setup::is_member(&self.layout, id)? {
                // A node joins through the first one, so that must be ready. Nodes that are members already start
                // without waiting, because a node is not ready without a majority.
                self.ready(1).await?;
            }
            self.enter(id, 1).await?;
            self.start(id)?;
        }
        for id in 1..=nodes {
            self.ready(id).await?;
        }
        let settled = self.settled().await?;
        let info = self.describe(settled, options).await?;
        self.layout.write_info(&info)?;
        prepare.await?;
        print::ready(&info, &self.layout, options.json);
        self.watch(&orders, options).await
    }

    /// Makes the node a member if it is not one yet: the first node creates the cluster, the others join `through` a member.
    async fn enter(&self, id: u64, through: u64) -> Result<(), DevError> {
        if setup::is_member(&self.layout, id)? {
            return Ok(());
        }
        let config = self.layout.config(id)?;
        let failed = |error| DevError::Node { node: id, error };
        let clock: rookery_base::clock::SharedClock = Arc::new(SystemClock);
        if id == 1 {
            let founded = bootstrap::init(&config, &clock, &SystemRng).map_err(failed)?;
            return self.layout.write_secret(&self.layout.token_file(), &founded.api_token);
        }
        let member = self.layout.config(through)?;
        // The join token from the creation of the cluster may have expired.
        let token = demo::join_token(&member.api.grpc.to_string(), &self.token()?).await;
        let token = token.map_err(|why| DevError::Refused(format!("node {id} cannot join: {why}")))?;
        bootstrap::join(&config, &TokioNet, clock, &member.cluster.listen.to_string(), &token).await.map_err(failed)?;
        Ok(())
    }

    /// Returns the process ID.
    fn start(&mut self, id: u64) -> Result<u32, DevError> {
        let program = std::env::current_exe().map_err(DevError::io(&self.layout.config_file(id)))?;
        let path = self.layout.log_file(id);
        // A full disk must not prevent the node from serving just because its log cannot be written.
        let log = File::options().create(true).append(true).open(&path).map(Stdio::from).unwrap_or_else(|error| {
            tell(&format!(
                "rookery: node {id} runs without a log, because {} cannot be opened: {error}",
                path.display()
            ));
            Stdio::null()
        });
        let config = self.layout.config_file(id);
        let settings = std::fs::read_to_string(&config).map_err(DevError::io(&config))?;
        self.reserved.release(id);
        let regions = self.layout.regions_file().exists().then_some(["--dev-regions".as_ref(), self.layout.root()]);
        // Users and anonymous clients do not name their broker.
        let has_default = settings.contains("default_broker") || std::env::var_os(DEFAULT_BROKER).is_some();
        let mut command = Command::new(&program);
        for name in NOT_INHERITED {
            command.env_remove(name);
        }
        let child = command
            .envs((!has_default).then(|| (DEFAULT_BROKER, format!("{}.{}", super::BROKER, super::NAMESPACE))))
            .envs(default_allow(&settings, std::env::var_os(ALLOW)).map(|allow| (ALLOW, allow)))
            .arg("serve")
            .arg("--config")
            .arg(config)
            .arg("--with-parent")
            .args(regions.into_iter().flatten())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            // Only this process gets the Ctrl-C of the terminal, and it stops the nodes.
            .process_group(0)
            .spawn()
            .map_err(DevError::io(&program))?;
        let pid = child.id().unwrap_or(0);
        self.children.push((id, child));
        Ok(pid)
    }

    /// Waits until a node serves clients. Returns early if the node was removed from the cluster: the others continue
    /// without it.
    async fn ready(&mut self, id: u64) -> Result<(), DevError> {
        if !self.opens(id, true).await? {
            print::removed(id, &self.layout);
            self.children.retain(|(of, _)| *of != id);
        }
        Ok(())
    }

    /// Waits for the port of the API and, with `for_clients`, for that of MQTT. False if the node was removed.
    async fn opens(&mut self, id: u64, for_clients: bool) -> Result<bool, DevError> {
        let config = self.layout.config(id)?;
        let log = self.layout.log_file(id);
        let fails = |what: String| DevError::Process { node: id, what, log: log.clone() };
        let opened = async {
            loop {
                if let Some((_, child)) = self.children.iter_mut().find(|(of, _)| *of == id)
                    && let Ok(Some(status)) = child.try_wait()
                {
                    if status.code() == Some(i32::from(GONE)) {
                        return Ok(false);
                    }
                    return Err(fails(print::end(id, &status, &self.layout)));
                }
                let mqtt = config.listeners.mqtt.first().copied().filter(|_| for_clients);
                if is_open(mqtt).await && is_open(Some(config.api.grpc)).await {
                    return Ok(true);
                }
                sleep(LOOK_EVERY).await;
            }
        };
        timeout(READY, opened).await.unwrap_or_else(|_| Err(fails("does not become ready".to_owned())))
    }

    /// Waits until the cluster is complete. If it does not become so in time, says what is missing; that is no error,
    /// because the nodes serve anyway. It is an error if a node ends meanwhile.
    async fn settled(&mut self) -> Result<bool, DevError> {
        let token = self.token()?;
        loop {
            let mut nodes = Vec::new();
            for (id, _) in &self.children {
                nodes.push((*id, self.layout.config(*id)?.api.grpc.to_string()));
            }
            let (id, status) = tokio::select! {
                settled = settle::settled(&nodes, &token) => {
                    if let Err(why) = &settled {
                        print::unsettled(why);
                    }
                    return Ok(settled.is_ok());
                }
                ended = self.one_ends() => ended,
            };
            if status.code() != Some(i32::from(GONE)) {
                let (what, log) = (print::end(id, &status, &self.layout), self.layout.log_file(id));
                return Err(DevError::Process { node: id, what, log });
            }
            print::removed(id, &self.layout);
        }
    }

    fn token(&self) -> Result<String, DevError> {
        let path = self.layout.token_file();
        let token = std::fs::read_to_string(&path).map_err(DevError::io(&path))?;
        Ok(token.trim().to_owned())
    }

    async fn describe(&self, settled: bool, options: &DevOptions) -> Result<DevInfo, DevError> {
        let mut nodes = Vec::new();
        for (id, child) in &self.children {
            nodes.push(describe_node(*id, child.id().unwrap_or(0), &self.layout.config(*id)?));
        }
        let token = self.token()?;
        let known = self.layout.read_info();
        let (known, more) = known.map(|info| (info.credentials, info.more_credentials)).unwrap_or_default();
        let grpc = nodes.first().map(|node| node.grpc.clone()).unwrap_or_default();
        let demo = Demo::ensure(&grpc, &token).await.map_err(DevError::Demo)?;
        if options.anonymous {
            demo.admit_anonymous().await.map_err(DevError::Demo)?;
        }
        let credentials = demo.credentials(known, CREDENTIALS).await.map_err(DevError::Demo)?;
        let more_credentials = demo.credentials(more, MORE_CREDENTIALS).await.map_err(DevError::Demo)?;
        for (client, token) in credentials.iter().chain(&more_credentials) {
            self.layout.write_secret(&self.layout.credential_file(client), token)?;
        }
        let hub = match &options.hub {
            Some(name) => Some(demo.hub(name).await.map_err(DevError::Demo)?),
            None => None,
        };
        Ok(DevInfo {
            hub,
            console: demo.console().await.map_err(DevError::Demo)?,
            account: demo.account().await.map_err(DevError::Demo)?,
            nodes,
            ca: self.layout.ca_file(),
            namespace: super::NAMESPACE.to_owned(),
            broker: super::BROKER.to_owned(),
            api_token_file: self.layout.token_file(),
            credentials,
            more_credentials,
            settled,
        })
    }

    /// Carries out orders until all nodes have ended by themselves. If one node ends alone, the others continue, and the
    /// user is told how to start it again.
    async fn watch(&mut self, orders: &Orders, options: &DevOptions) -> Result<(), DevError> {
        while !self.children.is_empty() || !self.killed.is_empty() {
            tokio::select! {
                biased;
                (id, status) = self.one_ends() => print::ended(id, &status, &self.layout, self.children.len()),
                caller = orders.next() => {
                    let caller = caller.map_err(DevError::io(self.layout.root()))?;
                    caller.serve(async |order| self.carry_out(order, options.ports).await).await;
                }
            }
        }
        Ok(())
    }

    /// Waits until a node's process ends, and removes it from the list.
    async fn one_ends(&mut self) -> (u64, ExitStatus) {
        loop {
            for at in 0..self.children.len() {
                if let Ok(Some(status)) = self.children[at].1.try_wait() {
                    return (self.children.remove(at).0, status);
                }
            }
            sleep(LOOK_EVERY).await;
        }
    }

    async fn down(&mut self) {
        for (_, child) in &self.children {
            if let Some(pid) = child.id().and_then(|pid| rustix::process::Pid::from_raw(pid as i32)) {
                let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
            }
        }
        for (id, child) in &mut self.children {
            if timeout(STOPPED, child.wait()).await.is_err() {
                tell(&format!("rookery: node {id} does not stop and is killed"));
                let _ = child.kill().await;
            }
        }
    }
}

/// What a node gets in [`ALLOW`]. `None`: its settings file or the user's `variable` has the setting, maybe without any
/// network. Files that an earlier release wrote do not have it.
fn default_allow(settings: &str, variable: Option<OsString>) -> Option<&'static str> {
    let settings: toml::Table = settings.parse().unwrap_or_default();
    let in_file = settings.get("outbound").is_some_and(|outbound| outbound.get("allow").is_some());
    (!in_file && variable.is_none()).then_some(LOOPBACK)
}

async fn is_open(at: Option<SocketAddr>) -> bool {
    match at {
        Some(at) => TcpStream::connect(at).await.is_ok(),
        None => true,
    }
}

fn describe_node(id: u64, pid: u32, config: &Config) -> DevNode {
    let text = |at: Option<SocketAddr>| at.map(|at| at.to_string()).unwrap_or_default();
    DevNode {
        id,
        pid,
        region: config.node.region.clone(),
        mqtt: text(config.listeners.mqtt.first().copied()),
        mqtts: text(config.listeners.mqtts.first().copied()),
        ws: text(config.listeners.ws.first().copied()),
        wss: text(config.listeners.wss.first().copied()),
        grpc: config.api.grpc.to_string(),
        rest: text(config.api.rest),
        ingest: text(config.api.rest),
        http: text(config.api.http),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_user_allows_is_not_overridden() {
        for settings in ["[node]\nname = \"a\"", "[outbound]\nca = \"a\""] {
            assert_eq!(default_allow(settings, None), Some(LOOPBACK));
            assert_eq!(default_allow(settings, Some("10.0.0.0/8".into())), None);
            assert_eq!(default_allow(settings, Some(OsString::new())), None);
        }
        for settings in ["[outbound]\nallow = []", "outbound.allow = \"10.0.0.0/8\""] {
            assert_eq!(default_allow(settings, None), None, "{settings}");
        }
    }
}
