//! The secret `NAME-cluster`. It records that a cluster exists, and tells new pods how to reach it.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rookery_base::clock::{Clock as _, SystemClock};
use rookery_base::rng::SystemRng;
use rookery_cluster::join::NodeFiles;
use rookery_node::lifecycle::owner;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::Pod;
use crate::cli::Failure;

#[derive(Serialize, Deserialize)]
pub struct Access {
    cluster: String,
    /// The administration API and the peer port of the node that wrote this.
    pub api: String,
    pub peer: String,
    /// Administers the cluster for a few minutes.
    pub token: String,
    pub ca_pem: String,
}

pub fn secret_name(pod: &Pod) -> String {
    format!("{}-cluster", pod.set)
}

/// `None` if no node of this release has served yet.
pub fn read(pod: &Pod) -> Result<Option<Access>, Failure> {
    let name = secret_name(pod);
    let secret = pod.kubernetes.get(&pod.kubernetes.path("secrets", &name)?)?;
    let Some(encoded) = secret["data"]["access"].as_str() else { return Ok(None) };
    let access = BASE64_STANDARD.decode(encoded).ok().and_then(|json| serde_json::from_slice(&json).ok());
    access.map(Some).ok_or_else(|| Failure::refused(format!("the key `access` of the secret {name} is damaged")))
}

pub fn publish(pod: &Pod) -> Result<(), Failure> {
    let name = secret_name(pod);
    let data = &pod.config.node.data_dir;
    let Some(files) = NodeFiles::load(data).map_err(Failure::refused)? else { return Ok(()) };
    let cluster = files.cluster.to_string();
    if let Some(other) = read(pod)?.filter(|known| known.cluster != cluster) {
        let what = format!("the secret {name} belongs to the cluster {}, but this node to {cluster}", other.cluster);
        return Err(Failure::refused(what).hint("if that cluster is gone, delete the key `access` of the secret"));
    }
    let owner = owner(data, SystemClock.wall(), &SystemRng).map_err(Failure::refused)?;
    let grpc = pod.config.api.grpc;
    let scheme = if pod.config.api.uses_tls(grpc) { "https" } else { "http" };
    let api = format!("{scheme}://{}:{}", pod.host(pod.ordinal), grpc.port());
    let access = Access { cluster, api, peer: pod.peer_address(), token: owner.token, ca_pem: owner.ca_pem };
    let changes = json!({"data": {"access": BASE64_STANDARD.encode(json!(access).to_string())}});
    pod.kubernetes.patch(&pod.kubernetes.path("secrets", &name)?, &changes)
}
