//! Asks each node whether it is ready and the cluster is healthy, and records when its answers change.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use rookery_check::history::{Event, Node};
use rookery_proto::admin::{Group, StatusReply};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::admin::problem;
use crate::hosts::{Host, Hosts};
use crate::recorder::Recorder;

const ASK_EVERY: Duration = Duration::from_secs(1);
const READY_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Monitor {
    leader: Rc<Cell<Option<Node>>>,
    _tasks: JoinSet<()>,
}

impl Monitor {
    /// Watches the nodes from 1 to `nodes` whenever they are members.
    pub fn start(hosts: &Hosts, nodes: Node, history: &Recorder) -> Self {
        let (leader, mut tasks) = (Rc::new(Cell::new(None)), JoinSet::new());
        for node in 1..=nodes {
            tasks.spawn_local(watch(hosts.clone(), node, history.clone(), readiness));
            let leader = leader.clone();
            tasks.spawn_local(watch(hosts.clone(), node, history.clone(), async move |node, host| {
                let status = status(node, host).await;
                if let Event::Status { leader: Some(seen), .. } = status {
                    leader.set(Some(seen));
                }
                Some(status)
            }));
        }
        Self { leader, _tasks: tasks }
    }

    /// The metadata leader that a node has named last.
    pub fn leader(&self) -> Option<Node> {
        self.leader.get()
    }
}

async fn watch(
    hosts: Hosts,
    node: Node,
    history: Recorder,
    ask: impl AsyncFn(Node, Option<Rc<Host>>) -> Option<Event>,
) {
    let mut last = None;
    loop {
        let host = hosts.get(node);
        if (host.is_some() || last.is_some())
            && let Some(answer) = ask(node, host).await.filter(|answer| last.as_ref() != Some(answer))
        {
            history.record(answer.clone());
            last = Some(answer);
        }
        sleep(ASK_EVERY).await;
    }
}

/// `None` if the node's monitoring port is not known.
async fn readiness(node: Node, host: Option<Rc<Host>>) -> Option<Event> {
    let Some(host) = host else { return Some(Event::Ready { node, ready: false, said: NO_MEMBER.to_owned() }) };
    let request = host.http.get(host.monitor.as_ref()?.join("/readyz").ok()?).timeout(READY_TIMEOUT);
    let said = async { request.send().await?.text().await }.await;
    let said = said.map_or_else(|_| NO_ANSWER.to_owned(), |said| said.trim().to_owned());
    Some(Event::Ready { node, ready: said == "ready", said })
}

/// What the history has in place of a node's own words.
pub const NO_ANSWER: &str = "no answer";
pub const NO_MEMBER: &str = "not a member";

async fn status(node: Node, host: Option<Rc<Host>>) -> Event {
    let silent =
        |said: &str| Event::Status { node, healthy: false, said: said.to_owned(), leader: None, shards: Vec::new() };
    let Some(host) = host else { return silent(NO_MEMBER) };
    let Ok(status) = host.admin.status().await else { return silent(NO_ANSWER) };
    let mut leaders = status.groups.iter().map(|group| machine_of(&status, group.leader));
    let (leader, problem) = (leaders.next().flatten(), problem(&status));
    let (healthy, said) = (problem.is_none(), problem.unwrap_or_else(|| "healthy".to_owned()));
    Event::Status { node, healthy, said, leader, shards: leaders.collect() }
}

/// The voters of each shard; nothing if the node does not answer.
pub async fn shard_voters(host: &Host) -> Vec<Vec<Node>> {
    let status = host.admin.status().await.unwrap_or_default();
    let voters = |group: &Group| group.voters.iter().filter_map(|id| machine_of(&status, *id)).collect();
    status.groups.iter().skip(1).map(voters).collect()
}

/// The suite names its nodes after their machines. In other clusters, a node's place in the status stands for that.
fn machine_of(status: &StatusReply, id: u64) -> Option<Node> {
    let (place, lease) = (1..).zip(&status.leases).find(|(_, lease)| lease.node == id)?;
    Some(lease.name.strip_prefix('n').and_then(|number| number.parse().ok()).unwrap_or(place))
}
