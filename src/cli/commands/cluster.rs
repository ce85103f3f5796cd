//! `rookery cluster`.

pub(super) mod backup;
mod ca;
pub(super) mod drain;
mod recover;
mod remove;
mod resources;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use rookery_admin::api::rfc3339;
use rookery_admin::resources::brokers::actions::moves::broker_of;
use rookery_base::plain::plain;
use rookery_config::Flags;
use rookery_edge::auth::Lifetime;
use rookery_node::lifecycle::bootstrap::{Founded, Joined};
use rookery_node::lifecycle::recover::Recovered;
use rookery_node::lifecycle::restore::{Choices, Contents};
use rookery_proto::admin::cluster_client::ClusterClient;
use rookery_proto::admin::keys_client::KeysClient;
use rookery_proto::admin::{
    ChangeSealingKeyRequest, CreateJoinTokenRequest, MembersRequest, RoundTrip, StatusReply, StatusRequest,
    UpdateClusterRequest,
};
use rookery_telemetry::tell;
use serde_json::{Value, json};

use self::backup::BackupOptions;
use self::drain::{DrainOptions, NodeChoice};
use crate::cli::Failure;
use crate::cli::args::{seconds, with_port};
use crate::cli::commands::brokers::show::move_line;
use crate::cli::commands::{serve, service};
use crate::cli::connect::{Api, ApiOptions, call, request_id};
use crate::cli::output::{self, Output};
use crate::cli::terminal::{Confirmation, during};

/// The default port of `cluster.listen`.
const PEER_PORT: u16 = 7946;

/// The settings of the new node.
#[derive(Debug, Args)]
pub struct NodeSettings {
    /// The node's configuration file (TOML).
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    settings: Flags,
}

/// How a cluster differs from the old one that it is made from.
#[derive(Clone, Copy, Debug, Args)]
pub struct RestoreFlags {
    /// Generate a new CA, for example because a node or a backup was stolen. Clients that trust the old `pki/ca.crt` need
    /// the new file.
    #[arg(long)]
    new_authority: bool,
    /// Let all nodes serve the brokers that had a home region, for example because that region is lost.
    #[arg(long)]
    without_homes: bool,
}

impl RestoreFlags {
    fn choices(self) -> Choices {
        Choices { new_authority: self.new_authority, without_homes: self.without_homes }
    }

    /// Says what clients need.
    fn tell(self, contents: &Contents) {
        tell(match (self.new_authority, contents.has_authority) {
            (false, true) => "The cluster keeps its CA: clients need no new ca.crt",
            (true, _) => "The cluster has a new CA: clients that trust the old ca.crt need the new pki/ca.crt",
            (false, false) => {
                "warning: this backup has no CA, so the cluster has a new one: clients that trust the old ca.crt need \
                 the new pki/ca.crt. `rookery cluster recover` on a node of the old cluster keeps the old one"
            }
        });
        for region in contents.homes.iter().filter(|_| !self.without_homes) {
            tell(&format!(
                "The brokers with the home {region} are served once that region has nodes. With --without-homes, all nodes \
                 would serve them"
            ));
        }
    }
}

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Initialize a cluster with this node as its first member. Prints an API token, which is stored nowhere else, and a
    /// join token.
    Init(NodeSettings),
    /// Join an existing cluster with this node.
    Join {
        /// The `cluster.listen` address of a node of that cluster. Default port: 7946.
        #[arg(value_name = "HOST:PORT")]
        at: String,
        /// The join token from `init` or `join-token`.
        #[arg(long, env = "ROOKERY_JOIN_TOKEN", hide_env_values = true)]
        token: String,
        #[command(flatten)]
        node: NodeSettings,
    },
    /// Create a join token, with which further nodes can join.
    JoinToken {
        /// How long it is valid; at most 7d.
        #[arg(long, value_name = "DURATION", default_value = "1h")]
        expiration: Lifetime,
        /// How many nodes can join with it.
        #[arg(long, default_value_t = 1)]
        uses: u32,
    },
    /// Remove a node. The node hands over its replicas and delivers its ingest backlog. After that, it cannot
    /// connect to the cluster.
    Remove {
        /// The node's name or number.
        node: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Send a node's clients to other nodes, hand over the Raft groups that it leads, and deliver the backlog of its
    /// ingests. It keeps its replicas. Waits until that is done.
    Drain(DrainOptions),
    /// Let a drained node take clients and lead groups again.
    Undrain(NodeChoice),
    /// Change the cluster's settings: the replicas of shards, and how unavailable nodes refuse clients.
    #[command(group = clap::ArgGroup::new("settings").required(true).multiple(true))]
    Update {
        /// Replicas of each session shard: 3 or 5. With at least five nodes, 5 replicas tolerate any two failures.
        #[arg(long, value_name = "NUMBER", group = "settings", value_parser = clap::value_parser!(u32).range(1..))]
        replicas: Option<u32>,
        /// How long a node may be offline before its replicas move, such as 10m; -1 for never.
        #[arg(long, value_name = "DURATION", group = "settings", allow_negative_numbers = true)]
        replace_after: Option<Lifetime>,
        /// How a node that is drained, busy or unavailable refuses an MQTT client. Libraries reconnect after `close`;
        /// some give up after a reason `code`.
        #[arg(long, value_name = "HOW", group = "settings", value_parser = ["close", "code"])]
        transient_refusals: Option<String>,
    },
    /// Back up the whole cluster while it runs. Keep the file secret: it contains the keys that sign credentials
    /// and certificates.
    Backup(BackupOptions),
    /// Create a new cluster from a backup, on an empty node. Prints the same as `init`.
    Restore {
        /// The backup: a file or s3://BUCKET/KEY. A directory or a prefix means its newest backup. An encrypted backup
        /// needs --backup-key.
        file: PathBuf,
        #[command(flatten)]
        authority: RestoreFlags,
        #[command(flatten)]
        node: NodeSettings,
    },
    /// Create a new cluster from this node's data, after most nodes of the old cluster are permanently lost. Stop the node
    /// first. Says what may be missing, and asks for confirmation.
    Recover {
        /// Confirm that you abandon the old cluster.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        authority: RestoreFlags,
        #[command(flatten)]
        node: NodeSettings,
    },
    /// Remove nodes that are permanently lost, and recover each shard that has no majority without them from its newest
    /// replica. Without --force, only say what would be done.
    RecoverShards {
        /// The names or numbers of the lost nodes.
        #[arg(value_name = "NODE", required = true)]
        lost: Vec<String>,
        /// Confirm that these nodes never return, and that the last commits of the shards may be lost.
        #[arg(long)]
        force: bool,
    },
    /// Re-encrypt the stored private keys with the newest master key in `cluster.sealing_key`, which every node must have.
    ChangeKey,
    /// Show, export or rotate the cluster's CA.
    #[command(subcommand)]
    Ca(ca::CaCommand),
    /// List the nodes.
    Members,
    /// Show the CPU, memory, disk and connections of each node.
    Resources,
    /// Show whether the cluster is healthy and what is wrong, with the leases of all nodes and the leaders of all Raft
    /// groups.
    Status,
}

pub fn run(options: &ApiOptions, command: ClusterCommand) -> Result<(), Failure> {
    match command {
        ClusterCommand::Init(node) => init(options.output, &node),
        ClusterCommand::Join { at, token, node } => {
            let at = with_port(&at, PEER_PORT);
            let Joined { node: id, broken_links } =
                during("joining", || serve::join(node.config.as_deref(), &node.settings, &at, token.trim()))?;
            broken_links.iter().for_each(|link| tell(&format!("warning: {}", plain(link))));
            if !broken_links.is_empty() {
                tell(
                    "Open the port of cluster.listen on every node for TCP and UDP, and check cluster.advertise. This node \
                     gets no vote and serves no clients until the others reach it by TCP.",
                );
            }
            output::done(
                options.output,
                &format!("joined as node {id}; start it with `{}`", service::start_command(node.config.as_deref())),
            );
            Ok(())
        }
        ClusterCommand::JoinToken { expiration, uses } => {
            let expiration = seconds(Some(expiration));
            let message = CreateJoinTokenRequest { expiration, uses, request_id: request_id() };
            let reply = call!(Api::find(options)?, ClusterClient.create_join_token(message))?;
            match options.output {
                Output::Table => output::print(&reply.token),
                Output::Json => output::json(&reply),
            }
            Ok(())
        }
        ClusterCommand::Remove { node, confirmation } => remove::run(options, &node, confirmation),
        ClusterCommand::Drain(drain) => drain::drain(options, drain),
        ClusterCommand::Undrain(node) => drain::undrain(options, node),
        ClusterCommand::Update { replicas, replace_after, transient_refusals } => {
            let (replicas, replace_after) = (replicas.unwrap_or(0), seconds(replace_after));
            let transient_refusals = transient_refusals.unwrap_or_default();
            let message =
                UpdateClusterRequest { replicas, replace_after, transient_refusals, request_id: request_id() };
            output::describe(options.output, &call!(Api::find(options)?, ClusterClient.update(message))?);
            Ok(())
        }
        ClusterCommand::Backup(backup) => backup::run(options, None, &backup),
        ClusterCommand::Restore { file, authority, node } => restore(options.output, &file, authority, &node),
        ClusterCommand::Recover { force, authority, node } => recover(options.output, force, authority, &node),
        ClusterCommand::RecoverShards { lost, force } => recover::shards(options, lost, force),
        ClusterCommand::ChangeKey => {
            let reply = call!(Api::find(options)?, KeysClient.change_sealing_key(ChangeSealingKeyRequest::default()))?;
            let (key_id, changed) = (&reply.key_id, reply.changed);
            match options.output {
                Output::Json => output::json(&reply),
                Output::Table => output::print(&format!(
                    "the key {key_id} encrypts all stored private keys now; {changed} of them were encrypted with another one"
                )),
            }
            Ok(())
        }
        ClusterCommand::Ca(command) => ca::run(&Api::find(options)?, command),
        ClusterCommand::Members => {
            let reply = call!(Api::find(options)?, ClusterClient.members(MembersRequest::default()))?;
            let columns = ["id", "name", "state", "role", "leased", "leaving", "address", "region", "zone", "version"];
            output::list(options.output, &columns, &reply.members);
            Ok(())
        }
        ClusterCommand::Resources => resources::show(&Api::find(options)?),
        ClusterCommand::Status => status(options),
    }
}

fn init(output: Output, node: &NodeSettings) -> Result<(), Failure> {
    let (founded, at) = serve::init(node.config.as_deref(), &node.settings)?;
    print_founded(output, node, &founded, &at);
    Ok(())
}

fn restore(output: Output, file: &Path, authority: RestoreFlags, node: &NodeSettings) -> Result<(), Failure> {
    let (founded, at, contents) =
        during("restoring", || serve::restore(node.config.as_deref(), &node.settings, file, authority.choices()))?;
    tell(&format!("restored the backup of {}: {}", rfc3339(contents.at), summed_up(&contents)));
    authority.tell(&contents);
    print_founded(output, node, &founded, &at);
    Ok(())
}

fn recover(output: Output, force: bool, authority: RestoreFlags, node: &NodeSettings) -> Result<(), Failure> {
    recover::check_force(force)?;
    let recovered = serve::recover(node.config.as_deref(), &node.settings, authority.choices(), recover::confirmed)?;
    let (founded, at, Recovered { contents, aside }) =
        recovered.ok_or_else(|| Failure::refused("not confirmed: nothing was changed"))?;
    tell(&format!("recovered: {}. The old data is in {}", summed_up(&contents), aside.display()));
    authority.tell(&contents);
    print_founded(output, node, &founded, &at);
    Ok(())
}

fn summed_up(contents: &Contents) -> String {
    let Contents { cluster, namespaces, brokers, retained, sessions, .. } = contents;
    format!(
        "{namespaces} namespace(s), {brokers} broker(s), {retained} retained message(s), {sessions} session(s). \
         This is a new cluster: nodes of the old one ({cluster}) join it with an empty data directory"
    )
}

fn print_founded(output: Output, node: &NodeSettings, founded: &Founded, at: &str) {
    let expires = rfc3339(founded.join_token_expires);
    match output {
        Output::Json => output::json(&json!({
            "api_token": founded.api_token, "join_token": founded.join_token, "join_token_expires_on": expires,
        })),
        Output::Table => {
            output::print(&format!("API token (keep it, it is stored nowhere):\n  {}", founded.api_token));
            output::print(&format!("Join token, until {expires}:\n  {}", founded.join_token));
            let start = service::start_command(node.config.as_deref());
            let is_service = start == service::START;
            output::print(&format!("Now start this node, with the same configuration:\n  {start}"));
            output::print("Then let each other machine join, with its own configuration in FILE:");
            // A variable, because other users of the machine can see the arguments of processes.
            output::print(&format!(
                "  ROOKERY_JOIN_TOKEN={} rookery cluster join {at} --config FILE",
                founded.join_token
            ));
            output::print(&format!("  {}", if is_service { service::START } else { "rookery serve --config FILE" }));
        }
    }
}

fn status(options: &ApiOptions) -> Result<(), Failure> {
    let reply = call!(Api::find(options)?, ClusterClient.status(StatusRequest::default()))?;
    match options.output {
        Output::Json => output::json(&reply),
        Output::Table => {
            output::print(&summary(&reply));
            output::list(Output::Table, &["node", "name", "incarnation", "lease", "since"], &reply.leases);
            output::list(
                Output::Table,
                &["group", "leader", "term", "applied", "voters", "learners", "stopped"],
                &reply.groups,
            );
            print_round_trips(&reply.round_trips);
        }
    }
    Ok(())
}

/// The first lines: whether the cluster is healthy, and if not, what is wrong.
fn summary(reply: &StatusReply) -> String {
    let mut problems = reply.problems.clone();
    // Earlier releases do not report problems.
    if problems.is_empty() && !reply.ready {
        problems.push(format!("this node serves no clients: {}", reply.not_ready_because));
    }
    if problems.is_empty() && !reply.settled {
        problems.push(format!("not everything is in place yet: {}", reply.not_settled_because));
    }
    let (nodes, groups) = (reply.leases.len(), reply.groups.len());
    let seen = format!("seen from node {}, rookery {}", reply.node, reply.version);
    let first = match problems.len() {
        0 => format!("healthy: {nodes} node(s), {groups} groups ({seen})"),
        1 => format!("1 problem ({seen}):"),
        many => format!("{many} problems ({seen}):"),
    };
    let problems = problems.iter().map(|problem| format!("  {}", plain(problem)));
    let warnings = reply.warnings.iter().map(|warning| format!("warning: {}", plain(warning)));
    let bears = (!reply.bears.is_empty()).then(|| format!("tolerates the loss of: {}", plain(&reply.bears)));
    let backup = reply.backups.as_ref().map(backup::status_line);
    let moves = reply.moves.iter().map(|it| format!("move of broker {} {}", broker_of(it), plain(&move_line(it))));
    std::iter::once(first)
        .chain(problems)
        .chain(bears)
        .chain(backup)
        .chain(moves)
        .chain(warnings)
        .collect::<Vec<_>>()
        .join("\n")
}

/// Prints a row for each node that measured, with a column for each node that it measured.
fn print_round_trips(trips: &[RoundTrip]) {
    let ends = |end: fn(&RoundTrip) -> u64| trips.iter().map(end).collect::<BTreeSet<_>>();
    let to: Vec<String> = ends(|trip| trip.to).iter().map(u64::to_string).collect();
    let row = |from: u64| {
        let cells = trips.iter().filter(|trip| trip.from == from);
        let cells = cells.map(|trip| (trip.to.to_string(), json!(trip.milliseconds)));
        Value::Object(cells.chain([("round_trip_ms".to_owned(), json!(from))]).collect())
    };
    let rows: Vec<Value> = ends(|trip| trip.from).into_iter().map(row).collect();
    let columns: Vec<&str> = std::iter::once("round_trip_ms").chain(to.iter().map(String::as_str)).collect();
    if !rows.is_empty() {
        output::list(Output::Table, &columns, &rows);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_says_whether_all_is_well() {
        let well = StatusReply { node: 1, version: "1".into(), ready: true, settled: true, ..StatusReply::default() };
        assert!(summary(&well).starts_with("healthy: "), "{}", summary(&well));
        let warned = StatusReply { warnings: vec!["w\u{1b}".into()], ..well.clone() };
        assert!(summary(&warned).ends_with("\nwarning: w\\u{1b}"));
        let bears = StatusReply { bears: "one node".into(), ..well.clone() };
        assert!(summary(&bears).ends_with("\ntolerates the loss of: one node"));
        let ill = StatusReply { problems: vec!["a".into(), "b".into()], ..well.clone() };
        assert_eq!(summary(&ill), "2 problems (seen from node 1, rookery 1):\n  a\n  b");
        let older = StatusReply { ready: false, not_ready_because: "why".into(), ..well };
        assert!(summary(&older).ends_with("this node serves no clients: why"));
    }
}
