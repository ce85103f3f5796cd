//! Makes a pod with an empty volume a member of the cluster.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use rookery_admin::api::rfc3339;
use rookery_config::Flags;
use rookery_node::lifecycle::restore::Choices;
use rookery_node::lifecycle::{NodeError, discard};
use rookery_proto::admin::cluster_client::ClusterClient;
use rookery_proto::admin::{CreateJoinTokenRequest, MembersRequest, RemoveNodeRequest};

use super::Pod;
use super::access::{self, Access};
use crate::cli::Failure;
use crate::cli::commands::serve;
use crate::cli::connect::{Api, block_on, call, request_id};

const RETRY: Duration = Duration::from_secs(2);
const JOIN_TOKEN_S: i64 = 120;

#[derive(Debug, Args)]
pub struct PrepareOptions {
    /// Create a new cluster from this backup, instead of an empty one.
    #[arg(long, value_name = "BACKUP")]
    restore: Option<PathBuf>,
    /// Create no cluster if this file exists: the join token of a cluster from the chart 0.2.0.
    #[arg(long, value_name = "FILE")]
    old_join_token: Option<PathBuf>,
    /// The Kubernetes node whose labels have the region and the zone.
    #[arg(long, value_name = "NAME", requires = "topology_file")]
    topology_of: Option<String>,
    /// The configuration file to write them to.
    #[arg(long, value_name = "FILE", requires = "topology_of")]
    topology_file: Option<PathBuf>,
}

/// Returns when the pod is a member. Without `options`, it never creates a cluster.
pub fn run(pod: Pod, options: Option<PrepareOptions>) -> Result<(), Failure> {
    let (tell, told) = tokio::sync::oneshot::channel();
    let work = move || _ = tell.send(prepare(&pod, options.as_ref()));
    std::thread::Builder::new().name("prepare".into()).spawn(work).map_err(Failure::refused)?;
    // The first process of a container ignores the signals that it does not handle.
    block_on(async {
        tokio::select! {
            () = serve::stop_signal()? => Err(Failure::refused("this pod was stopped before it became a member")),
            result = told => result.map_err(Failure::refused)?,
        }
    })
}

fn prepare(pod: &Pod, options: Option<&PrepareOptions>) -> Result<(), Failure> {
    if let Some(PrepareOptions { topology_of: Some(machine), topology_file: Some(file), .. }) = options {
        write_topology(pod, machine, file)?;
    }
    discard::if_marked(&pod.config.node.data_dir).map_err(unwritable)?;
    while !pod.is_member() {
        let tried = match (find_cluster(pod, options), options) {
            (Ok(Some(access)), _) => join(pod, &access),
            (Ok(None), Some(options)) => return create(pod, options.restore.as_deref()),
            (Ok(None), None) => Err(Failure::refused("the cluster has not written its secret yet")),
            (Err(failure), _) => Err(failure),
        };
        if let Err(why) = tried {
            tracing::warn!("this pod cannot join the cluster yet: {why}");
            std::thread::sleep(RETRY);
        }
    }
    Ok(())
}

fn unwritable(error: std::io::Error) -> Failure {
    serve::failure(NodeError::Files(error))
}

/// `None`: there is no cluster, and this is the pod to create it.
fn find_cluster(pod: &Pod, options: Option<&PrepareOptions>) -> Result<Option<Access>, Failure> {
    let replicas = pod.kubernetes.stateful_set(&pod.set)?.replicas;
    if pod.ordinal >= replicas {
        return Err(Failure::refused(format!("the StatefulSet has only {replicas} replicas")));
    }
    if let Some(access) = access::read(pod)? {
        return Ok(Some(access));
    }
    if pod.ordinal > 0 || (1..replicas).any(|other| pod.probe(other, "/healthz").is_ok()) {
        return Err(Failure::refused(format!("no node has written the secret {} yet", access::secret_name(pod))));
    }
    if options.and_then(|it| it.old_join_token.as_ref()).is_some_and(|file| file.exists()) {
        return Err(Failure::refused("the secret with a join token shows that a cluster exists")
            .hint("if that cluster is gone, delete the secret"));
    }
    Ok(None)
}

fn create(pod: &Pod, backup: Option<&Path>) -> Result<(), Failure> {
    let Some(backup) = backup else {
        serve::init(None, &Flags::default())?;
        tracing::info!("initialized a cluster");
        return Ok(());
    };
    let data = &pod.config.node.data_dir;
    // An interrupted restore must begin again with an empty folder.
    discard::mark_empty(data).map_err(serve::failure)?;
    let (_, _, contents) = serve::restore(None, &Flags::default(), backup, Choices::default())?;
    tracing::info!("restored the backup of {}", rfc3339(contents.at));
    discard::unmark(data).map_err(unwritable)
}

fn join(pod: &Pod, access: &Access) -> Result<(), Failure> {
    let api = Api::of_node(&access.api, &access.token, &access.ca_pem)?;
    let members = call!(api, ClusterClient.members(MembersRequest::default())).map_err(|failure| {
        let secret = access::secret_name(pod);
        failure.hint(format!("if all volumes were deleted, uninstall the chart and delete the secret {secret}"))
    })?;
    if let Some(old) = members.members.iter().find(|member| pod.ordinal_of(member) == Some(pod.ordinal)) {
        if old.leased {
            return Err(Failure::refused(format!("the earlier node {} still has a lease", old.name)));
        }
        tracing::warn!("this pod has no data; it removes the earlier node {}, and joins as a new one", old.name);
        let message = RemoveNodeRequest { node: old.id.to_string(), request_id: request_id() };
        call!(api, ClusterClient.remove_node(message))?;
    }
    let message = CreateJoinTokenRequest { expiration: Some(JOIN_TOKEN_S), uses: 1, request_id: request_id() };
    let token = call!(api, ClusterClient.create_join_token(message))?.token;
    let joined = serve::join(None, &Flags::default(), &access.peer, &token)?;
    tracing::info!("joined the cluster as node {}", joined.node);
    Ok(())
}

fn write_topology(pod: &Pod, machine: &str, file: &Path) -> Result<(), Failure> {
    let machine = pod.kubernetes.get(&format!("api/v1/nodes/{machine}"))?;
    let [region, zone] = ["region", "zone"].map(|name| {
        let label = &machine["metadata"]["labels"][format!("topology.kubernetes.io/{name}")];
        toml::Value::from(label.as_str().unwrap_or_default())
    });
    let written = std::fs::write(file, format!("[node]\nregion = {region}\nzone = {zone}\n"));
    written.map_err(|error| Failure::refused(format!("{}: {error}", file.display())))
}
