//! Removes the members whose pods the StatefulSet no longer has, one at a time.

use std::cmp::Reverse;

use rookery_proto::admin::cluster_client::ClusterClient;
use rookery_proto::admin::{DrainNodeRequest, Member, RemoveNodeRequest, StatusRequest};

use super::Pod;
use super::client::StatefulSet;
use crate::cli::Failure;
use crate::cli::connect::{Api, call, request_id};

/// The members that must leave, in order. Those that are down come first, because they weaken the quorums.
pub fn surplus<'a>(pod: &Pod, set: &StatefulSet, members: &'a [Member]) -> Vec<&'a Member> {
    let is_surplus = |member: &&Member| pod.ordinal_of(member).is_some_and(|ordinal| set.is_surplus(ordinal));
    let mut surplus: Vec<&Member> = members.iter().filter(is_surplus).collect();
    surplus.sort_by_key(|member| (member.leased, !member.leaving, Reverse(pod.ordinal_of(member))));
    surplus
}

/// Takes the next step, if there is one. It keeps no state, so any node can continue.
pub fn step(pod: &Pod, api: &Api, set: &StatefulSet, members: &[Member]) -> Result<(), Failure> {
    let surplus = surplus(pod, set, members);
    // A pod that Kubernetes has not begun to terminate might stay drained, if the number rises again.
    if surplus.is_empty() || !set.is_observed {
        return Ok(());
    }
    let status = call!(api, ClusterClient.status(StatusRequest::default()))?;
    for member in surplus {
        let drain = status.drains.iter().find(|drain| drain.node == member.id);
        return match drain {
            _ if !member.leased => remove(api, member),
            // An ingest that cannot deliver must not use up the grace period of the other pods.
            Some(drain) if member.leaving && !drain.backlog.is_empty() => continue,
            _ if member.leaving => Ok(()),
            Some(drain) if drain.clients != Some(0) && drain.obstacle.is_empty() => Ok(()),
            Some(_) => remove(api, member),
            None => begin_drain(api, member),
        };
    }
    Ok(())
}

fn begin_drain(api: &Api, member: &Member) -> Result<(), Failure> {
    tracing::info!("the StatefulSet has shrunk; draining and removing node {}", member.name);
    let message =
        DrainNodeRequest { node: member.id.to_string(), rate: 0, until_restart: true, request_id: request_id() };
    match call!(api, ClusterClient.drain_node(message)) {
        // The only replica of a group cannot be drained, but it can be moved.
        Err(refused) if !refused.may_pass() => remove(api, member),
        begun => begun.map(drop),
    }
}

fn remove(api: &Api, member: &Member) -> Result<(), Failure> {
    let message = RemoveNodeRequest { node: member.id.to_string(), request_id: request_id() };
    let warning = call!(api, ClusterClient.remove_node(message))?.warning;
    if !warning.is_empty() {
        tracing::warn!("{warning}");
    }
    Ok(())
}
