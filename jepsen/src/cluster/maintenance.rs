//! Drains nodes, and lets the cluster replace dead ones.

use std::time::Duration;

use anyhow::Result;
use rookery_check::history::Node;
use rookery_proto::admin::{DrainNodeRequest, Group, Member, MembersRequest, UndrainNodeRequest, UpdateClusterRequest};
use tonic::Status;

use super::{Cluster, until};

fn text(status: Status) -> String {
    status.message().to_owned()
}

impl Cluster {
    /// Drains a node, and waits until that is done.
    pub async fn drain(&self, node: Node, until_restart: bool) -> Result<()> {
        let (via, step) = (self.hosts.at(0), format!("drain node {node}"));
        let request = DrainNodeRequest { node: format!("n{node}"), until_restart, ..Default::default() };
        until(&step, async || via.admin.cluster().drain_node(request.clone()).await.map_err(text)).await?;
        let is_done = async || match &via.admin.status().await?.drains[..] {
            [drain] if drain.done => Ok(()),
            drains => Err(format!("the status has {drains:?}")),
        };
        until(&step, is_done).await
    }

    pub async fn undrain(&self, node: Node) -> Result<()> {
        let (via, request) = (self.hosts.at(0), UndrainNodeRequest { node: format!("n{node}"), ..Default::default() });
        let undrain = async || via.admin.cluster().undrain_node(request.clone()).await.map(drop).map_err(text);
        until(&format!("undrain node {node}"), undrain).await
    }

    /// Asks for five replicas, and sets the grace time of nodes.
    pub async fn update(&self, grace: Duration) -> Result<()> {
        let replace_after = Some(grace.as_secs() as i64);
        let (via, request) =
            (self.hosts.at(0), UpdateClusterRequest { replicas: 5, replace_after, ..Default::default() });
        let update = async || via.admin.cluster().update(request.clone()).await.map(drop).map_err(text);
        until("change the cluster's settings", update).await
    }

    /// Waits until the cluster takes a node for dead, and has moved each replica that another node can take.
    pub async fn await_replacement(&self, node: Node) -> Result<()> {
        let (via, name) = (self.hosts.at(0), format!("n{node}"));
        let is_replaced = async || {
            let members = via.admin.cluster().members(MembersRequest {}).await.map_err(text)?.into_inner().members;
            let dead = members.iter().find(|it| it.name == name && it.dead).ok_or("it does not count as dead")?;
            let may_hold = |group: &Group, node: &Member| group.home.is_empty() || group.home == node.region;
            let has_spare = |group: &Group| {
                members.iter().any(|it| it.leased && may_hold(group, it) && !group.voters.contains(&it.id))
            };
            let groups = via.admin.status().await?.groups;
            let open = groups
                .iter()
                .filter(|it| it.home.is_empty() || !it.voters.is_empty())
                .find(|it| it.voters != it.planned || it.voters.contains(&dead.id) && has_spare(it));
            open.map_or(Ok(()), |group| Err(format!("group {} has the voters {:?}", group.id, group.voters)))
        };
        until(&format!("the replicas of node {node} move"), is_replaced).await
    }
}
