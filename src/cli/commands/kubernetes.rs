//! `rookery kubernetes`: keeps the cluster's members equal to the pods of a StatefulSet.
//! docs/internals/kubernetes.md has the rules.

mod access;
mod client;
mod controller;
mod prepare;
mod shrink;
mod stop;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use rookery_config::{Config, Flags};
use rookery_node::lifecycle::{NodeError, discard};
use rookery_proto::admin::Member;

use self::client::Kubernetes;
use self::prepare::PrepareOptions;
use super::serve::{self, ServeCommand};
use crate::cli::Failure;
use crate::cli::connect::{Api, ApiOptions};

#[derive(Debug, Args)]
pub struct KubernetesCommand {
    #[command(flatten)]
    kubernetes: Kubernetes,
    #[command(subcommand)]
    step: Step,
}

#[derive(Debug, Subcommand)]
enum Step {
    /// Initialize, restore or join the cluster, unless this pod is a member; for the init container.
    Prepare(PrepareOptions),
    /// Run the node, and remove the members whose pods the StatefulSet no longer has.
    Serve {
        /// The node's configuration file (TOML).
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
    },
    /// Wait until the cluster can do without this node; for the preStop hook.
    Stop(stop::StopOptions),
}

/// This pod.
#[derive(Clone)]
struct Pod {
    kubernetes: Kubernetes,
    config: Config,
    /// The name of its StatefulSet.
    set: String,
    ordinal: u32,
}

pub fn run(KubernetesCommand { kubernetes, step }: KubernetesCommand) -> Result<(), Failure> {
    rookery_net::pki::install_crypto();
    let config = Config::load(None, std::env::vars_os(), &Flags::default()).map_err(Failure::usage)?;
    rookery_telemetry::start_log(&config.log).map_err(Failure::refused)?;
    let (set, ordinal) =
        split_name(&config.node.name).ok_or_else(|| Failure::usage("node.name must be the pod's name"))?;
    let pod = Pod { kubernetes, set: set.to_owned(), ordinal, config };
    match step {
        Step::Prepare(options) => prepare::run(pod, Some(options)),
        Step::Serve { config } => serve(&pod, config),
        Step::Stop(options) => stop::run(&pod, &options),
    }
}

fn serve(pod: &Pod, config: Option<PathBuf>) -> Result<(), Failure> {
    // Kubernetes restarts the container of a removed node without the init container.
    prepare::run(pod.clone(), None)?;
    let controlled = pod.clone();
    let thread = std::thread::Builder::new().name("kubernetes".into());
    thread.spawn(move || controller::run(&controlled)).map_err(Failure::refused)?;
    serve::serve_with(&ServeCommand::with_config(config), &|error| {
        let NodeError::Removed { data, has_frames, .. } = error else { return serve::failure(error) };
        match discard::mark(&data, has_frames) {
            Ok(()) => {
                Failure::gone("this node was removed from its cluster; if the pod starts again, it joins as a new one")
            }
            Err(error) => serve::failure(NodeError::Files(error)),
        }
    })
}

fn split_name(pod: &str) -> Option<(&str, u32)> {
    let (set, ordinal) = pod.rsplit_once('-')?;
    Some((set, ordinal.parse().ok()?))
}

fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

impl Pod {
    fn peer_address(&self) -> String {
        self.config.cluster.advertised(self.config.cluster.listen)
    }

    /// The host name of a pod of this StatefulSet.
    fn host(&self, ordinal: u32) -> String {
        host_of(&self.peer_address()).replacen(&self.config.node.name, &format!("{}-{ordinal}", self.set), 1)
    }

    /// `None` for a member that runs outside this StatefulSet. A member that has never started has no address.
    fn ordinal_of(&self, member: &Member) -> Option<u32> {
        let (set, ordinal) = split_name(&member.name)?;
        let has_address = member.address.is_empty() || host_of(&member.address) == self.host(ordinal);
        (set == self.set && has_address).then_some(ordinal)
    }

    /// Requests `/healthz` or `/readyz` of a pod.
    fn probe(&self, ordinal: u32, path: &str) -> Result<String, Failure> {
        let port = self.config.api.http.ok_or_else(|| Failure::usage("api.http must not be off"))?.port();
        super::health::check(&format!("{}:{port}", self.host(ordinal)), path)
    }

    fn is_member(&self) -> bool {
        self.config.node.data_dir.join("node.json").exists()
    }

    fn api(&self) -> Result<Api, Failure> {
        Api::find(&ApiOptions::of_node(&self.config.node.data_dir))
    }
}
