//! Turns the nodes' reports into status messages about broken links, unavailable session shards and disks that hang.

use std::collections::BTreeMap;

use rookery_base::ids::NodeId;
use rookery_cluster::join::reach::{BrokenLink, Fault, Report};
use rookery_proto::admin;

use crate::api::health::{Seen, shards_named};

impl Seen<'_> {
    /// Why nodes cannot connect to those nodes for which `is_target` holds.
    pub(super) fn failed_connections(&self, is_target: impl Fn(NodeId) -> bool) -> Vec<String> {
        let links = self.reported(|report| report.links.clone()).into_iter().filter(|(link, _)| is_target(link.to));
        Vec::from_iter(links.filter_map(|(link, from)| {
            let Fault::Tcp(why) = &link.fault else { return None };
            Some(format!("{} by TCP: {why}", self.cannot_reach(&from, &link)))
        }))
    }

    /// The shards whose leaders do not answer.
    pub(super) fn unserved_shards(&self) -> impl Iterator<Item = String> {
        let some = |report: &Report| Some(report.unserved.clone()).filter(|shards| !shards.is_empty());
        self.reported(some).into_iter().map(|(shards, from)| {
            let (nodes, shards) = (self.nodes(&from), shards_named(&shards));
            format!("{nodes} cannot serve the client IDs of {shards}: no leader responds")
        })
    }

    pub(super) fn hanging_disks(&self) -> impl Iterator<Item = String> {
        let disks = self.reports.iter().filter(|(_, report)| report.as_ref().is_some_and(|it| it.disk_hangs));
        disks.map(|(node, _)| {
            format!(
                "the disk of {} hangs, so its replicas store nothing: repair it, or remove the node",
                self.nodes(&[*node])
            )
        })
    }

    /// The links that work only in part.
    pub(super) fn weak_links(&self) -> Vec<String> {
        let worded = |(link, from): (BrokenLink, Vec<NodeId>)| {
            let cannot_reach = self.cannot_reach(&from, &link);
            match link.fault {
                Fault::Tcp(_) => None,
                // A silent node is a problem already.
                _ if self.reports.get(&link.to) == Some(&None) => None,
                Fault::Relayed(relay) => {
                    Some(format!("{cannot_reach} by TCP; connections go through {}", self.nodes(&[relay])))
                }
                Fault::Udp => Some(format!(
                    "{cannot_reach} by UDP, or the responses are lost: open the port of cluster.listen for UDP on both sides"
                )),
            }
        };
        self.reported(|report| report.links.clone()).into_iter().filter_map(worded).collect()
    }

    pub(super) fn broken_links(&self) -> Vec<admin::BrokenLink> {
        let rows = |(link, from): (BrokenLink, Vec<NodeId>)| {
            let fault = match link.fault {
                Fault::Tcp(_) => "tcp",
                Fault::Relayed(_) => "relayed",
                Fault::Udp => "udp",
            };
            from.into_iter().map(move |from| admin::BrokenLink { from: from.0, to: link.to.0, fault: fault.to_owned() })
        };
        self.reported(|report| report.links.clone()).into_iter().flat_map(rows).collect()
    }

    /// Each finding once, with the nodes that report it.
    pub(super) fn reported<T: Ord, I: IntoIterator<Item = T>>(
        &self,
        findings: impl Fn(&Report) -> I,
    ) -> BTreeMap<T, Vec<NodeId>> {
        let mut all = BTreeMap::<T, Vec<NodeId>>::new();
        for (node, report) in self.reports {
            report.iter().flat_map(&findings).for_each(|finding| all.entry(finding).or_default().push(*node));
        }
        all
    }

    fn cannot_reach(&self, from: &[NodeId], link: &BrokenLink) -> String {
        format!("{} cannot reach {} at {}", self.nodes(from), self.nodes(&[link.to]), link.address)
    }

    pub(super) fn nodes(&self, nodes: &[NodeId]) -> String {
        format!("{} {}", if nodes.len() == 1 { "node" } else { "nodes" }, self.names(nodes))
    }
}
