//! `rookery cluster drain` and `undrain`.

use std::time::Duration;

use clap::Args;
use rookery_base::clock::{Clock as _, SystemClock};
use rookery_base::plain::plain;
use rookery_base::units;
use rookery_proto::admin::cluster_client::ClusterClient;
use rookery_proto::admin::{Drain, DrainNodeRequest, StatusReply, StatusRequest, UndrainNodeRequest};
use rookery_telemetry::tell;

use crate::cli::connect::{Api, ApiOptions, call, request_id};
use crate::cli::{Failure, output};

/// How often the command asks for the progress.
const ASK_EVERY: Duration = Duration::from_millis(250);
/// The shortest time between two lines of progress.
pub(super) const TELL_EVERY: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub struct NodeChoice {
    /// The node's name or number. With --data-dir, the default is that directory's node.
    node: Option<String>,
}

#[derive(Debug, Args)]
pub struct DrainOptions {
    #[command(flatten)]
    node: NodeChoice,
    /// How many clients the node disconnects in a second. [default: 500]
    #[arg(long, value_name = "CLIENTS", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// End the drain when the node restarts. Otherwise it lasts until `rookery cluster undrain`.
    #[arg(long)]
    until_restart: bool,
    /// Maximum time to wait, after which the command exits with code 4. The drain continues.
    #[arg(long, value_name = "DURATION", value_parser = units::duration)]
    timeout: Option<Duration>,
}

impl DrainOptions {
    /// The drain of this machine's node before it stops.
    pub fn before_stop(timeout: Duration) -> Self {
        Self { node: NodeChoice { node: None }, rate: None, until_restart: true, timeout: Some(timeout) }
    }
}

impl NodeChoice {
    fn find(self, options: &ApiOptions) -> Result<String, Failure> {
        if let Some(node) = self.node {
            return Ok(node);
        }
        if !options.calls_own_node() {
            return Err(Failure::usage("no node is named").hint("`rookery cluster members` lists the nodes"));
        }
        let status = call!(Api::find(options)?, ClusterClient.status(StatusRequest::default()))?;
        let own = status.leases.into_iter().find(|lease| lease.node == status.node);
        Ok(own.map_or_else(|| status.node.to_string(), |lease| lease.name))
    }
}

pub fn drain(
    options: &ApiOptions,
    DrainOptions { node, rate, until_restart, timeout }: DrainOptions,
) -> Result<(), Failure> {
    let (began, node) = (SystemClock.now(), node.find(options)?);
    let message =
        DrainNodeRequest { node: node.clone(), rate: rate.unwrap_or(0), until_restart, request_id: request_id() };
    call!(Api::find(options)?, ClusterClient.drain_node(message))?;
    let (mut told, mut next_line) = (String::new(), began);
    let mut had_backlog = false;
    loop {
        let drain = progress(options, &node)?;
        if drain.done {
            if drain.backlog_bytes.is_none() {
                let down =
                    format!("node {node} is down, so any backlog of its ingests stays on its disk until it starts");
                if had_backlog {
                    return Err(goes_on(down));
                }
                tell(&format!("warning: {down}"));
            }
            output::done(options.output, &format!("node {node} is drained"));
            return Ok(());
        }
        had_backlog |= !drain.backlog.is_empty();
        let line = backlog_line(&drain).unwrap_or_else(|| match drain.clients.zip(drain.leads) {
            Some((clients, leads)) => format!("node {node} still has {clients} client(s), and leads {leads} group(s)"),
            None => format!("node {node} has not reported its progress yet"),
        });
        // If all nodes are stopped together, none must wait for the others.
        if !drain.obstacle.is_empty() {
            return Err(goes_on(format!("{line}: {}", drain.obstacle)));
        }
        if timeout.is_some_and(|timeout| SystemClock.now().since(began) >= timeout) {
            return Err(goes_on(line));
        }
        if line != told && SystemClock.now() >= next_line {
            tell(&line);
            (told, next_line) = (line, SystemClock.now() + TELL_EVERY);
        }
        std::thread::sleep(ASK_EVERY);
    }
}

fn progress(options: &ApiOptions, node: &str) -> Result<Drain, Failure> {
    // The token of --data-dir is short-lived, so each call makes a new one.
    let status = call!(Api::find(options)?, ClusterClient.status(StatusRequest::default())).map_err(goes_on)?;
    drain_in(status, node)
        .ok_or_else(|| Failure::refused(format!("node {node} was undrained, restarted or removed meanwhile")))
}

pub(super) fn backlog_line(Drain { name, backlog, .. }: &Drain) -> Option<String> {
    (!backlog.is_empty()).then(|| plain(&format!("on node {name}, {}", backlog.join("; "))).into_owned())
}

/// The drain of the node with this name or number.
pub(super) fn drain_in(status: StatusReply, node: &str) -> Option<Drain> {
    let by_name = status.leases.iter().find(|lease| lease.name == node).map(|lease| lease.node);
    let id = by_name.or_else(|| node.parse().ok());
    status.drains.into_iter().find(|drain| Some(drain.node) == id)
}

fn goes_on(what: impl std::fmt::Display) -> Failure {
    Failure::unknown(what).hint("the drain continues; run the command again to wait for it")
}

pub fn undrain(options: &ApiOptions, node: NodeChoice) -> Result<(), Failure> {
    let node = node.find(options)?;
    let message = UndrainNodeRequest { node: node.clone(), request_id: request_id() };
    call!(Api::find(options)?, ClusterClient.undrain_node(message))?;
    output::done(options.output, &format!("node {node} is not drained any more"));
    Ok(())
}
