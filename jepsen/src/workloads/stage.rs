//! What all workloads share: the phases of a run, their tasks, and their brokers.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use futures_util::future::LocalBoxFuture;
use rookery_check::history::{Event, Reply, Request};
use rookery_proto::admin::{
    CreateBrokerRequest, CreateNamespaceRequest, DeleteBrokerRequest, DeleteNamespaceRequest, IssueRequest,
};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tonic::{Response, Status};

use crate::admin::is_passing;
use crate::cluster::{Cluster, until};
use crate::dice::Dice;
use crate::hosts::{Host, Hosts};
use crate::machine::links::HOME;
use crate::mqtt::{Client, Options};
use crate::options::Home;
use crate::recorder::Recorder;
use crate::servers::Servers;

/// The most credentials that one call issues.
const CREDENTIALS_PER_CALL: usize = 100;
/// The most subscribers that connect at the same time.
const CONNECTING: usize = 256;
/// The broker that the workloads share with `--one-broker`.
const COMMON_BROKER: &str = "common";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Subscribers connect and subscribe.
    Setup,
    /// The actors work, and faults come and go.
    Load,
    /// The actors finish what they have begun.
    Finish,
    /// All subscribers connect, and wait for their messages.
    Drain,
}

/// The surroundings of every client.
pub struct Env {
    pub history: Recorder,
    pub hosts: Hosts,
    pub dice: Dice,
    pub namespace: String,
    /// `None` if the cluster is somebody else's.
    pub cluster: Option<Rc<Cluster>>,
    pub servers: Option<Servers>,
    /// The messages a second of each workload.
    pub rate: u64,
    pub sessions: usize,
    pub time: Duration,
    pub home: Option<Home>,
    pub has_one_broker: bool,
    /// Whether the nodes begin with the last release.
    pub has_old_nodes: bool,
    pub phase: watch::Sender<Phase>,
    /// How many subscribers should be connected now, and are not.
    pub missing: Cell<usize>,
    pub connecting: Semaphore,
}

impl Env {
    pub fn new(history: &Recorder, hosts: &Hosts, seed: u64) -> Self {
        Self {
            history: history.clone(),
            hosts: hosts.clone(),
            dice: Dice::new(seed, "clients"),
            namespace: format!("chaos-{:08x}", rand::random::<u32>()),
            cluster: None,
            servers: None,
            rate: 1,
            sessions: 0,
            home: None,
            has_one_broker: false,
            has_old_nodes: false,
            time: Duration::ZERO,
            phase: watch::Sender::new(Phase::Setup),
            missing: Cell::new(0),
            connecting: Semaphore::new(CONNECTING),
        }
    }

    pub fn has_reached(&self, phase: Phase) -> bool {
        *self.phase.borrow() >= phase
    }

    pub async fn reach(&self, phase: Phase) {
        let _ = self.phase.subscribe().wait_for(|now| *now >= phase).await;
    }

    /// Whether actors should go on.
    pub fn is_loading(&self) -> bool {
        !self.has_reached(Phase::Finish)
    }

    /// Waits for a random time, in milliseconds, or until the load ends.
    pub async fn pause(&self, millis: Range<u64>) {
        let _ = tokio::time::timeout(self.dice.millis(millis), self.reach(Phase::Finish)).await;
    }

    /// The time between two messages of one of so many publishers.
    pub fn pace(&self, publishers: u64) -> Duration {
        Duration::from_secs(publishers) / self.rate as u32
    }

    pub fn any_host(&self) -> Rc<Host> {
        self.dice.choose(&self.hosts.all())
    }

    /// Records a request and its answer.
    pub async fn call(&self, host: &Host, request: Request, answer: impl Future<Output = Reply>) -> (u64, Reply) {
        let call = self.history.number();
        self.history.record(Event::Call { call, node: host.node, request });
        let reply = answer.await;
        self.history.record(Event::Answer { call, reply: reply.clone() });
        (call, reply)
    }

    /// Makes a call that prepares or clears up the run. `call` gets a request ID, so that it may be repeated.
    pub async fn administer<T>(
        &self,
        step: &str,
        call: impl AsyncFn(&Host, String) -> Result<Response<T>, Status>,
    ) -> Result<T> {
        let request_id = format!("{:032x}", rand::random::<u128>());
        let attempt = async || match call(&self.any_host(), request_id.clone()).await {
            Err(status) if is_passing(&status) => Err(status.message().to_owned()),
            answer => Ok(answer),
        };
        let answer = until(step, attempt).await?;
        answer.map(Response::into_inner).map_err(|status| anyhow!("cannot {step}: {}", status.message()))
    }
}

/// The clients of a run.
pub struct Stage {
    pub env: Rc<Env>,
    /// Tasks that work during [`Phase::Load`], and end by themselves after it.
    pub actors: JoinSet<()>,
    /// Tasks that run until the end.
    pub listeners: JoinSet<()>,
    /// The last reads, for when everything has arrived.
    pub closers: Vec<LocalBoxFuture<'static, Result<()>>>,
    brokers: Vec<String>,
    has_namespace: bool,
}

impl Stage {
    pub fn new(env: Env) -> Self {
        let (actors, listeners, closers, brokers) = Default::default();
        Self { env: Rc::new(env), actors, listeners, closers, brokers, has_namespace: false }
    }

    pub fn act(&mut self, actor: impl AsyncFnOnce(&Env) + 'static) {
        let env = self.env.clone();
        self.actors.spawn_local(async move {
            env.reach(Phase::Load).await;
            actor(&env).await;
        });
    }

    pub fn listen(&mut self, listener: impl AsyncFnOnce(&Env) + 'static) {
        let env = self.env.clone();
        self.listeners.spawn_local(async move { listener(&env).await });
    }

    pub fn close_with(&mut self, closer: impl AsyncFnOnce(&Env) -> Result<()> + 'static) {
        let env = self.env.clone();
        self.closers.push(Box::pin(async move { closer(&env).await }));
    }

    /// Creates the run's namespace, unless it exists.
    pub async fn create_namespace(&mut self) -> Result<()> {
        let env = &self.env;
        if !self.has_namespace {
            let create = async |host: &Host, request_id| {
                let request = CreateNamespaceRequest { name: env.namespace.clone(), request_id, ..Default::default() };
                host.admin.namespaces().create(request).await
            };
            env.administer("create a namespace", create).await?;
            self.has_namespace = true;
        }
        Ok(())
    }

    /// The broker for a workload that can share one.
    pub async fn broker(&mut self, name: &str) -> Result<Broker> {
        if !self.env.has_one_broker {
            return self.own_broker(name).await;
        }
        if !self.brokers.iter().any(|it| it == COMMON_BROKER) {
            self.own_broker(COMMON_BROKER).await?;
        }
        Ok(Broker { env: self.env.clone(), name: name.to_owned(), api_name: COMMON_BROKER.to_owned() })
    }

    /// Creates a broker whose queues hold all that a run publishes.
    pub async fn own_broker(&mut self, name: &str) -> Result<Broker> {
        self.broker_with(name, |_| {}).await
    }

    /// Creates a broker with the default limits.
    pub async fn default_broker(&mut self, name: &str) -> Result<Broker> {
        self.broker_with(name, |request| request.limits.clear()).await
    }

    pub async fn broker_with(&mut self, name: &str, change: impl FnOnce(&mut CreateBrokerRequest)) -> Result<Broker> {
        self.create_namespace().await?;
        let env = &self.env;
        let limits =
            [("queue_messages", "1000000"), ("queue_bytes", "268435456")].map(|(name, it)| (name.into(), it.into()));
        let (namespace, limits) = (env.namespace.clone(), limits.into());
        let mut request = CreateBrokerRequest { namespace, name: name.to_owned(), limits, ..Default::default() };
        if let Some(home) = env.home {
            request.home = HOME.to_owned();
            request.survive = home.survive().to_owned();
            request.cut_off = home.cut_off().to_owned();
        }
        change(&mut request);
        let create = async |host: &Host, request_id| {
            host.admin.brokers().create(CreateBrokerRequest { request_id, ..request.clone() }).await
        };
        env.administer("create a broker", create).await?;
        self.brokers.push(name.to_owned());
        Ok(Broker { env: env.clone(), name: name.to_owned(), api_name: name.to_owned() })
    }

    /// The brokers that exist during the whole run.
    pub fn movable_brokers(&self) -> impl Iterator<Item = &str> {
        self.brokers.iter().map(String::as_str).filter(|name| *name != super::restore::BROKER)
    }

    /// Deletes the brokers and the namespace.
    pub async fn clear_up(&mut self) -> Result<()> {
        self.actors.shutdown().await;
        self.listeners.shutdown().await;
        let namespace = || self.env.namespace.clone();
        for broker in &self.brokers {
            let delete = async |host: &Host, request_id| {
                let request = DeleteBrokerRequest {
                    namespace: namespace(),
                    broker: broker.clone(),
                    request_id,
                    ..Default::default()
                };
                host.admin.brokers().delete(request).await
            };
            self.env.administer("delete a broker", delete).await?;
        }
        let delete = async |host: &Host, request_id| {
            host.admin
                .namespaces()
                .delete(DeleteNamespaceRequest { namespace: namespace(), request_id, ..Default::default() })
                .await
        };
        if self.has_namespace { self.env.administer("delete the namespace", delete).await.map(drop) } else { Ok(()) }
    }
}

/// The broker of a workload.
pub struct Broker {
    env: Rc<Env>,
    /// The workload's topics and client IDs begin with this.
    pub name: String,
    /// The broker's name in the cluster. Other workloads may use that broker too.
    pub api_name: String,
}

impl Broker {
    /// Issues a password that admits every client ID.
    pub async fn shared_password(&self) -> Result<String> {
        let issue = async |host: &Host, request_id| {
            let request = IssueRequest {
                namespace: self.env.namespace.clone(),
                broker: self.api_name.clone(),
                client_ids: vec!["fleet".to_owned()],
                r#type: "PASSWORD".to_owned(),
                any_client_id: true,
                request_id,
                ..Default::default()
            };
            host.admin.brokers().issue(request).await
        };
        let mut issued = self.env.administer("issue a password", issue).await?;
        Ok(issued.credentials.pop().context("no password was issued")?.token)
    }

    /// Issues credentials for so many clients, which are called `BROKER-ROLE-NUMBER`.
    pub async fn clients(&self, role: &str, count: usize, options: impl Fn(usize) -> Options) -> Result<Vec<Client>> {
        let ids: Vec<String> = (0..count).map(|number| format!("{}-{role}-{number}", self.name)).collect();
        let issue = |ids| {
            self.env.administer("issue credentials", async move |host: &Host, request_id| {
                let request = IssueRequest {
                    namespace: self.env.namespace.clone(),
                    broker: self.api_name.clone(),
                    client_ids: <[String]>::to_vec(ids),
                    publish: vec!["#".to_owned()],
                    subscribe: vec!["#".to_owned(), "$events/#".to_owned()],
                    request_id,
                    ..Default::default()
                };
                host.admin.brokers().issue(request).await
            })
        };
        let mut clients = Vec::new();
        for ids in ids.chunks(CREDENTIALS_PER_CALL * 10) {
            let issued = futures_util::future::try_join_all(ids.chunks(CREDENTIALS_PER_CALL).map(issue)).await?;
            for credential in issued.into_iter().flat_map(|reply| reply.credentials) {
                clients.push(Client::new(
                    &self.env.history,
                    &credential.client_id,
                    &credential.token,
                    options(clients.len()),
                ));
            }
        }
        Ok(clients)
    }
}
