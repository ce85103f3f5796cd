//! Founds the cluster, adds, removes and upgrades nodes, makes backups and restores them.

use std::path::Path;
use std::rc::Rc;

use anyhow::{Context, Result};
use rookery_check::history::{Event, Node};
use rookery_proto::admin::{CreateJoinTokenRequest, RemoveNodeRequest};
use rustix::process::Signal;
use serde::Deserialize;
use tonic::Code;

use super::{Cluster, MQTT_PORT, SPARE, until};
use crate::admin::problem;
use crate::hosts::{Addresses, Host};

/// What `cluster init` and `cluster restore` print.
#[derive(Deserialize)]
struct Founded {
    api_token: String,
}

impl Cluster {
    /// Starts a cluster of so many nodes. One that is `grown` has settled with three, and after each further one.
    pub async fn form(&self, nodes: Node, grown: bool) -> Result<()> {
        let token = self.found(1, "found the cluster", &["init"]).await?;
        self.hosts.add(self.ready_host(1, &token).await?);
        self.api_token.replace(token);
        for node in 2..=nodes {
            if grown && (node > 3 || nodes <= 3) {
                self.settle().await?;
            }
            self.add(node).await?;
        }
        self.settle().await?;
        self.announce();
        Ok(())
    }

    /// Starts the first node of a new cluster, and returns its API token.
    async fn found(&self, node: Node, step: &str, how: &[&str]) -> Result<String> {
        let machine = self.install(node).await?;
        let mut command = self.command(node, &[&["cluster"], how, &["--output", "json", "--config"]].concat());
        command.arg(&machine.config);
        let founded: Founded = serde_json::from_slice(&self.finish(step, command).await?).context("no API token")?;
        self.start(node)?;
        Ok(founded.api_token)
    }

    async fn ready_host(&self, node: Node, token: &str) -> Result<Rc<Host>> {
        let ip = self.network.address(node);
        let [mqtt, api, monitor, rest] = [("mqtt", MQTT_PORT), ("http", 7947), ("http", 7948), ("http", 7949)]
            .map(|(scheme, port)| format!("{scheme}://{ip}:{port}"));
        let addresses = Addresses { mqtt: &mqtt, api: &api, rest: Some(&rest), monitor: Some(&monitor) };
        let host = Host::new(node, &addresses, token, None)?;
        until(&format!("node {node} becomes ready"), async || is_ready(&host).await).await?;
        Ok(host)
    }

    /// Records who the members are.
    pub fn announce(&self) {
        self.history.record(Event::Members { nodes: self.hosts.nodes() });
    }

    /// Waits until every node says that the cluster is healthy.
    pub async fn settle(&self) -> Result<()> {
        let is_healthy = async || {
            for host in self.hosts.all() {
                let problem = host.admin.status().await.map_or_else(Some, |status| problem(&status));
                problem.map_or(Ok(()), |problem| Err(format!("node {} says: {problem}", host.node)))?;
            }
            Ok(())
        };
        until("the cluster becomes healthy", is_healthy).await
    }

    /// Adds a new node on this machine, and waits until it is ready.
    pub async fn add(&self, node: Node) -> Result<()> {
        let (machine, via, step) = (self.install(node).await?, self.hosts.at(0), format!("add node {node}"));
        let create = async || {
            let reply = via.admin.cluster().create_join_token(CreateJoinTokenRequest::default()).await;
            reply.map(|reply| reply.into_inner().token).map_err(|status| status.message().to_owned())
        };
        let join_token = until(&step, create).await?;
        let seed = format!("{}:7946", self.network.address(via.node));
        let mut command = self.command(node, &["cluster", "join", &seed, "--config"]);
        command.arg(&machine.config).env("ROOKERY_JOIN_TOKEN", join_token);
        self.finish(&step, command).await?;
        self.start(node)?;
        let token = self.api_token.borrow().clone();
        self.hosts.add(self.ready_host(node, &token).await?);
        Ok(())
    }

    /// Removes a node, which may run or be dead, and waits until its process has ended.
    pub async fn remove(&self, node: Node) -> Result<()> {
        let via = self.hosts.all().into_iter().find(|host| host.node != node).context("no other node")?;
        self.expect_exit(node);
        // The manual says to repeat the command until it succeeds.
        let remove = async || {
            let request = RemoveNodeRequest { node: format!("n{node}"), ..Default::default() };
            match via.admin.cluster().remove_node(request).await {
                Err(status) if status.code() != Code::NotFound => Err(status.message().to_owned()),
                _ => Ok(()),
            }
        };
        until(&format!("remove node {node}"), remove).await?;
        self.hosts.remove(node);
        self.end(&[node], None).await
    }

    /// Stops a node, and starts it again. `upgrade`: with the program under test.
    pub async fn restart(&self, node: Node, upgrade: bool) -> Result<()> {
        self.end(&[node], Some(Signal::TERM)).await?;
        if upgrade {
            self.machine(node).program.replace(self.equipment.program.clone());
            self.release.replace(self.equipment.program.clone());
        }
        self.start(node)
    }

    /// Whether the nodes still run the last release.
    pub fn awaits_upgrade(&self) -> bool {
        *self.release.borrow() != self.equipment.program
    }

    /// Makes a backup through a node.
    pub async fn back_up(&self, node: Node, file: &Path) -> Result<()> {
        self.administer(node, "make a backup", &["cluster", "backup", &file.to_string_lossy()]).await
    }

    /// Runs a command of the program against a node's API.
    pub async fn administer(&self, node: Node, step: &str, arguments: &[&str]) -> Result<()> {
        let mut command = self.command(node, arguments);
        command.env("ROOKERY_API_TOKEN", &*self.api_token.borrow());
        command.env("ROOKERY_ENDPOINT", format!("http://{}:7947", self.network.address(node)));
        self.finish(step, command).await.map(drop)
    }

    /// Founds a second cluster from a backup, on the spare machine. It replaces the one that was there.
    pub async fn restore(&self, file: &Path) -> Result<Rc<Host>> {
        if self.machines.borrow().contains_key(&SPARE) {
            self.end(&[SPARE], Some(Signal::KILL)).await?;
        }
        let file = file.to_string_lossy();
        let has_home = !self.equipment.home.is_empty() || self.equipment.moves_brokers;
        let arguments = ["restore", &file].into_iter().chain(has_home.then_some("--without-homes"));
        let token = self.found(SPARE, "restore a backup", &Vec::from_iter(arguments)).await?;
        self.ready_host(SPARE, &token).await
    }
}

pub(super) async fn is_ready(host: &Host) -> Result<(), String> {
    let status = host.admin.status().await?;
    if status.ready { Ok(()) } else { Err(status.not_ready_because) }
}
