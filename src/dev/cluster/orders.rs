//! Breaks and changes the running cluster.

use rookery_admin::api::health::DRAINED;

use super::{Nodes, describe_node};
use crate::dev::regions::Regions;
use crate::dev::{DevError, Done, MAX_NODES, Order, PortChoice, Ports, settle, setup};

fn refused<T>(why: String) -> Result<T, DevError> {
    Err(DevError::Refused(why))
}

impl Nodes {
    pub(super) async fn carry_out(&mut self, order: Order, ports: PortChoice) -> Result<Done, DevError> {
        let (regions, said) = (Regions::read(&self.layout)?, |text| Done { text, node: None });
        match order {
            Order::Cut { region } => {
                regions.cut_off(&region).map(|()| said(format!("the region {region} is partitioned from the others")))
            }
            Order::Heal => regions.heal().map(|()| said("all network partitions are healed".to_owned())),
            Order::Kill { node } => self.kill(self.find(&node)?).await.map(said),
            Order::Start { node } => self.start_later(self.find(&node)?, &regions).await,
            Order::Add { region } => self.add(region, &regions, ports).await,
        }
    }

    fn find(&self, node: &str) -> Result<u64, DevError> {
        let nodes = self.layout.nodes();
        match node.strip_prefix("node-").unwrap_or(node).parse() {
            Ok(id) if (1..=nodes).contains(&id) => Ok(id),
            _ => refused(format!("there is no node {node:?}; the nodes are 1 to {nodes}")),
        }
    }

    async fn kill(&mut self, id: u64) -> Result<String, DevError> {
        let Some(at) = self.children.iter().position(|(of, _)| *of == id) else {
            return refused(format!("node {id} does not run, or was not started by `rookery dev`"));
        };
        self.children[at].1.kill().await.map_err(DevError::io(&self.layout.config_file(id)))?;
        self.children.remove(at);
        self.killed.insert(id);
        Ok(format!("node {id} was killed"))
    }

    /// Waits until the node is ready, unless it cannot have a majority.
    async fn start_later(&mut self, id: u64, regions: &Regions) -> Result<Done, DevError> {
        if self.children.iter().any(|(of, _)| *of == id) {
            return refused(format!("node {id} runs already"));
        }
        setup::check_ports(&self.layout, id)?;
        let node = describe_node(id, self.start(id)?, &self.layout.config(id)?);
        self.killed.remove(&id);
        if let Some(mut info) = self.layout.read_info() {
            info.nodes.retain(|other| other.id != id);
            info.nodes.insert(info.nodes.partition_point(|other| other.id < id), node.clone());
            self.layout.write_info(&info)?;
        }
        let connected = self.connected(regions)?;
        let has_majority = connected.contains(&id) && 2 * connected.len() as u64 > self.layout.nodes();
        if !self.opens(id, false).await? {
            return refused(format!("node {id} was removed from the cluster; add a new one with `rookery dev add`"));
        }
        let text = match settle::ready(&node.grpc, &self.token()?, has_majority).await {
            Ok(()) => format!("node {id} is ready: mqtt {}, mqtts {}", node.mqtt, node.mqtts),
            Err(why) if has_majority && why != DRAINED => {
                return refused(format!("node {id} runs, but does not become ready: {why}"));
            }
            Err(why) => format!("node {id} was started, but is not ready: {why}"),
        };
        Ok(Done { text, node: Some(node) })
    }

    async fn add(&mut self, region: Option<String>, regions: &Regions, ports: PortChoice) -> Result<Done, DevError> {
        let id = self.layout.nodes() + 1;
        if id > MAX_NODES {
            return refused(format!("`rookery dev` has {MAX_NODES} nodes at most"));
        }
        region.iter().try_for_each(|region| regions.check(region))?;
        let region = region.as_deref().unwrap_or(regions.of_node(id));
        let Some(&through) = self.connected(regions)?.first().filter(|_| !regions.is_cut_off(region)) else {
            return refused(
                "the new node would reach no majority: start the nodes, or heal the network partition".to_owned(),
            );
        };
        let file = self.layout.config_file(id);
        let ports = Ports::choose(id, ports, &mut self.claims).map_err(DevError::io(&file))?;
        self.layout.write_config(id, &ports, region)?;
        if let Err(error) = self.enter(id, through).await {
            // Once it has a data folder, the cluster may know it. The next `rookery dev` then lets it join again.
            if !self.layout.node(id).exists() {
                std::fs::remove_file(&file).map_err(DevError::io(&file))?;
            }
            return Err(error);
        }
        self.start_later(id, regions).await
    }

    /// The nodes that run, and are not cut off.
    fn connected(&self, regions: &Regions) -> Result<Vec<u64>, DevError> {
        let mut nodes = Vec::new();
        for (id, _) in &self.children {
            nodes.extend((!regions.is_cut_off(&self.layout.config(*id)?.node.region)).then_some(id));
        }
        Ok(nodes)
    }
}
