//! The operator: founds the cluster, adds and removes nodes, and calls the administration API.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rookery_base::clock::SharedClock;
use rookery_base::consensus::{Consensus, GroupStatus};
use rookery_base::disk::MemDisk;
use rookery_base::ids::{GroupId, NodeId};
use rookery_base::rng::SystemRng;
use rookery_check::history::{Event, Node};
use rookery_cluster::join::NodeFiles;
use rookery_cluster::placement;
use rookery_config::{Config, Flags};
use rookery_metadata::MIN_GRACE_S;
use rookery_node::lifecycle::bootstrap;
use rookery_node::node::{Host, serve_on};
use rookery_proto::admin::brokers_client::BrokersClient;
use rookery_proto::admin::cluster_client::ClusterClient;
use rookery_proto::admin::namespaces_client::NamespacesClient;
use rookery_proto::admin::{
    CreateBrokerRequest, CreateNamespaceRequest, Credential, DrainNodeRequest, IssueRequest, RemoveNodeRequest,
    RevokeRequest, UndrainNodeRequest, UpdateClusterRequest,
};
use tokio::sync::oneshot::error::TryRecvError;
use tonic::service::Routes;
use tonic::{Code, Request, Response, Status};

use crate::machine::Machine;
use crate::machine::clock::MachineClock;
use crate::machine::host::SimulatedHost;
use crate::net::address;
use crate::time::ms;
use crate::world::World;

pub const NAMESPACE: &str = "sim";
pub const BROKER: &str = "broker";
/// How long a call of the API may take.
const CALL: Duration = ms(12_000);
/// How long a cluster without faults may take to form, or to settle.
pub const SETTLES: Duration = ms(90_000);

#[derive(Default)]
pub struct Secrets {
    api_token: String,
    join_token: String,
    /// By client ID.
    pub credentials: BTreeMap<String, Credential>,
}

impl World {
    /// Founds a cluster, lets the other nodes join, and creates the broker with these limits and clients.
    pub async fn form(&self, limits: &[(&str, &str)], clients: Vec<String>) -> Result<(), String> {
        let first = self.machine(self.add_machine());
        rookery_net::pki::install_crypto();
        let founded = bootstrap::init(&first.config, &(first.clock.clone() as SharedClock), &SystemRng);
        let bootstrap::Founded { api_token, join_token, .. } = founded.map_err(|error| error.to_string())?;
        self.secrets.replace(Secrets { api_token, join_token, ..Secrets::default() });
        for node in 1..=self.shape.nodes {
            if node > 1 {
                self.add_machine();
            }
            self.start(node);
            self.wait(SETTLES, || self.is_ready(node))
                .await
                .then_some(())
                .ok_or(format!("node {node} is not ready"))?;
            self.set_member(node, true);
        }
        let request = CreateNamespaceRequest { name: NAMESPACE.into(), ..Default::default() };
        let created = self.call(1, request, async |api, request| NamespacesClient::new(api).create(request).await);
        created.await.map_err(|status| status.to_string())?;
        self.create_broker(limits, clients).await.map_err(|status| status.to_string())?;
        self.wait(SETTLES, || self.unsettled().is_none()).await;
        self.unsettled().map_or(Ok(()), Err)
    }

    pub async fn create_broker(&self, limits: &[(&str, &str)], client_ids: Vec<String>) -> Result<(), Status> {
        let limits = limits.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let mut request =
            CreateBrokerRequest { namespace: NAMESPACE.into(), name: BROKER.into(), limits, ..Default::default() };
        if let Some(home) = self.shape.home {
            request.home = self.shape.region(1);
            request.survive = home.survive().into();
            request.cut_off = home.cut_off().into();
        }
        self.call(1, request, async |api, request| BrokersClient::new(api).create(request).await).await?;
        self.issue(1, client_ids).await
    }

    /// Gets a credential for each client.
    pub async fn issue(&self, node: Node, client_ids: Vec<String>) -> Result<(), Status> {
        let (publish, subscribe) = (vec!["#".to_owned()], ["#", "$events/#", "$queue/#"].map(str::to_owned).into());
        let (namespace, broker) = (NAMESPACE.into(), BROKER.into());
        let request = IssueRequest { namespace, broker, client_ids, publish, subscribe, ..Default::default() };
        let issued =
            self.call(node, request, async |api, request| BrokersClient::new(api).issue(request).await).await?;
        let by_client = issued.credentials.into_iter().map(|credential| (credential.client_id.clone(), credential));
        self.secrets.borrow_mut().credentials.extend(by_client);
        Ok(())
    }

    /// Revokes a credential by its ID, or all credentials of a client.
    pub async fn revoke(&self, node: Node, named: String) -> Result<(), Status> {
        let (namespace, broker) = (NAMESPACE.into(), BROKER.into());
        let request = RevokeRequest { namespace, broker, jtis: vec![named], ..Default::default() };
        self.call(node, request, async |api, request| BrokersClient::new(api).revoke(request).await).await.map(drop)
    }

    /// Calls the API of a node. Without an answer, the code is `DeadlineExceeded`.
    pub async fn call<R: 'static, T: 'static>(
        &self,
        node: Node,
        request: R,
        method: impl AsyncFnOnce(Routes, Request<R>) -> Result<Response<T>, Status> + 'static,
    ) -> Result<T, Status> {
        let (machine, mut request) = (self.machine(node), Request::new(request));
        let routes = machine.routes().ok_or_else(|| Status::unavailable("the node does not run"))?;
        let bearer = format!("Bearer {}", self.secrets.borrow().api_token);
        request.metadata_mut().insert("authorization", bearer.parse().expect("a token is ASCII"));
        let answer = machine.spawn(self.now(), async move { method(routes, request).await });
        match self.tasks.within(CALL, answer).await {
            Some(Ok(answer)) => answer.map(Response::into_inner),
            _ => Err(Status::deadline_exceeded("no answer")),
        }
    }

    /// Sets up another machine, with an empty disk.
    pub fn add_machine(&self) -> Node {
        let node = self.machines.borrow().len() as Node + 1;
        let region = |node| self.shape.region(node);
        let settings = [
            ("NODE_NAME", format!("node-{node}")),
            ("NODE_DATA_DIR", format!("node-{node}")),
            ("NODE_WORKERS", self.shape.workers.to_string()),
            ("NODE_REGION", region(node)),
            ("CLUSTER_LISTEN", address(node).to_string()),
            ("CLUSTER_SHARDS", self.shape.shards.to_string()),
            ("LISTENERS_MQTTS", "off".to_owned()),
            ("LISTENERS_WS", "off".to_owned()),
            ("LISTENERS_WSS", "off".to_owned()),
        ];
        let environment = settings.map(|(name, value)| (format!("ROOKERY_{name}").into(), value.into()));
        let config = Config::load(None, environment, &Flags::default()).expect("valid settings");
        for other in (1..node).filter(|other| region(*other) != region(node)) {
            let mut net = self.net.lock();
            net.link(node, other).distance = self.shape.distance;
            net.link(other, node).distance = self.shape.distance;
        }
        let mut rng = self.rng();
        self.machines.borrow_mut().push(Rc::new(Machine {
            node,
            config,
            clock: Arc::new(MachineClock::new(self.time.clone(), rng.millis(100_000, 900_000))),
            disk: MemDisk::new(rng.next()),
            sync_time: Cell::new([self.shape.sync_time; 3]),
            hangs: Cell::default(),
            process: RefCell::default(),
        }));
        node
    }

    /// Starts a machine's node, unless it runs. A new one first joins through any member, and tries until it can.
    pub fn start(&self, node: Node) {
        let machine = self.machine(node);
        if machine.runs() {
            return;
        }
        let host = Arc::new(SimulatedHost {
            node,
            clock: machine.clock.clone(),
            net: self.net.for_process(node),
            disk: Arc::new(machine.disk.clone()),
            sizes: self.shape.sizes,
            replicas: self.replicas.clone(),
            lost_calls: self.lost_calls.clone(),
            parts: Arc::default(),
        });
        let (config, token, members) =
            (machine.config.clone(), self.secrets.borrow().join_token.clone(), self.members());
        machine.start(self.now(), host.parts.clone(), |mut stop| async move {
            let mut members = members.iter().cycle();
            while NodeFiles::load(&config.node.data_dir).map_err(|error| error.to_string())?.is_none() {
                if stop.try_recv() == Err(TryRecvError::Closed) {
                    return Ok(());
                }
                let at = address(*members.next().ok_or("there is no cluster")?).to_string();
                if let Err(error) = bootstrap::join(&config, &*host.net(), host.clock(), &at, &token).await {
                    tracing::warn!(target: "rookery", %error, "`cluster join` has failed");
                    tokio::time::sleep(ms(500)).await;
                }
            }
            serve_on(host, config, Box::pin(async { drop(stop.await) })).await.map_err(|error| error.to_string())
        });
    }

    /// Runs `cluster remove` until it has succeeded, at most for `limit`.
    pub async fn remove(&self, node: Node, limit: Duration) -> Result<(), Status> {
        let end = self.now() + limit;
        loop {
            let others: Vec<Node> = self.members().into_iter().filter(|other| *other != node).collect();
            let (at, request) =
                (self.rng().pick(&others), RemoveNodeRequest { node: format!("node-{node}"), ..Default::default() });
            match self.call(at, request, async |api, request| ClusterClient::new(api).remove_node(request).await).await
            {
                Err(status) if status.code() == Code::NotFound => return Ok(()),
                Err(status) if self.now() > end => return Err(status),
                Err(_) => self.tasks.sleep(ms(500)).await,
                Ok(_) => return Ok(()),
            }
        }
    }

    /// Begins to drain a node, through the API of the node `at`.
    pub async fn drain(&self, at: Node, node: Node, rate: u32, until_restart: bool) -> Result<(), Status> {
        let request = DrainNodeRequest { node: format!("node-{node}"), rate, until_restart, ..Default::default() };
        self.call(at, request, async |api, request| ClusterClient::new(api).drain_node(request).await).await.map(drop)
    }

    pub async fn undrain(&self, at: Node, node: Node) -> Result<(), Status> {
        let request = UndrainNodeRequest { node: format!("node-{node}"), ..Default::default() };
        self.call(at, request, async |api, request| ClusterClient::new(api).undrain_node(request).await).await.map(drop)
    }

    /// Sets the shortest grace time, and the number of replicas unless that is 0.
    pub async fn set_replication(&self, at: Node, replicas: u32) -> Result<(), Status> {
        let request = UpdateClusterRequest { replicas, replace_after: Some(MIN_GRACE_S as i64), ..Default::default() };
        self.call(at, request, async |api, request| ClusterClient::new(api).update(request).await).await.map(drop)
    }

    pub fn set_member(&self, node: Node, is_member: bool) {
        self.members.borrow_mut().retain(|member| *member != node);
        self.members.borrow_mut().extend(is_member.then_some(node));
        self.record(Event::Members { nodes: self.members() });
    }

    /// What `/readyz` says. An error if the node is not ready for all client IDs.
    pub fn readiness(&self, node: Node) -> Result<(), String> {
        let health = self.machine(node).administration().ok_or("it does not run")?.health;
        health.ready().and_then(|()| health.exception().map_or(Ok(()), Err))
    }

    pub fn is_ready(&self, node: Node) -> bool {
        self.readiness(node).is_ok()
    }

    /// A group as a node sees it.
    pub fn status(&self, node: Node, group: GroupId) -> GroupStatus {
        self.machine(node).administration().map(|it| it.groups.status(group)).unwrap_or_default()
    }

    pub fn groups(&self) -> impl Iterator<Item = GroupId> + use<> {
        let view =
            self.members().into_iter().find_map(|node| Some(self.machine(node).administration()?.metadata.view()));
        Vec::from_iter(view.iter().flat_map(|view| view.groups())).into_iter()
    }

    /// Of the nodes that think that they lead a group, the one with the newest term.
    pub fn leader(&self, group: GroupId) -> Option<Node> {
        let all = self.members().into_iter().map(|node| (node, self.status(node, group)));
        all.filter(|(_, status)| status.leads).max_by_key(|(_, status)| status.term).map(|(node, _)| node)
    }

    /// After the faults: requires that the cluster settles, and that every replica catches up.
    pub fn settle(&self) -> Result<(), String> {
        self.run_while(SETTLES, |world| world.unsettled().is_some());
        self.unsettled().map_or(Ok(()), |why| Err(format!("the cluster does not settle: {why}")))?;
        for group in self.groups() {
            let applied = |node: Node| self.status(node, group).applied;
            let leader = self.leader(group).ok_or(format!("group {group} has no leader"))?;
            let (status, goal) = (self.status(leader, group), applied(leader));
            let behind = || status.voters.iter().chain(&status.learners).find(|node| applied(node.0 as Node) < goal);
            self.run_while(SETTLES, |_| behind().is_some());
            behind().map_or(Ok(()), |node| Err(format!("node {node} does not catch up in group {group}")))?;
        }
        Ok(())
    }

    /// Why the cluster is not as it should be in the end: all members are ready, and each group has its planned replicas.
    pub fn unsettled(&self) -> Option<String> {
        let of_node = |node| {
            self.readiness(node)?;
            let view = self.machine(node).administration().ok_or("it does not run")?.metadata.view();
            if let Some(why) = self.groups().find_map(|group| self.status(node, group).stopped) {
                return Err(format!("a replica has stopped: {why}"));
            }
            if view.live_set().len() != self.members.borrow().len() {
                return Err(format!("it takes {:?} for live", view.live_set().keys()));
            }
            placement::unsettled(NodeId(node.into()), &view, |group| self.status(node, group)).map_or(Ok(()), Err)
        };
        self.members().into_iter().find_map(|node| of_node(node).err().map(|why| format!("node {node}: {why}")))
    }
}
