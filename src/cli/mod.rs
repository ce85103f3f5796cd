//! The command line. A command prints its result on standard output. A failed command prints one line on standard
//! error: what went wrong, and what to do. [`Failure`] has the exit codes.

pub(crate) mod args;
mod commands;
pub(crate) mod connect;
mod context;
pub(crate) mod explain;
mod failure;
pub(crate) mod follow;
pub(crate) mod implied;
pub(crate) mod output;
pub(crate) mod pages;
pub(crate) mod table;
pub(crate) mod terminal;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, CommandFactory, FromArgMatches as _, Parser, Subcommand};
use connect::{Api, ApiOptions};
pub use failure::Failure;

use crate::cli::commands::clients::trace;
use crate::cli::commands::ingest::datagen;
use crate::cli::commands::messages::{publish, retained, subscribe};
use crate::cli::commands::{
    accounts as account, audit, backlogs as backlog, bench, brokers as broker, ceilings, changes, clients as client,
    cluster, config, console, dev, health, hubs as hub, imports as import, ingest, links as link, login,
    namespaces as namespace, push, queues as queue, serve, sso, tokens as token, traffic, usage, users as user,
    watchdog,
};

/// A clustered MQTT pub/sub service that you run yourself.
#[derive(Debug, Parser)]
#[command(name = "rookery", version, propagate_version = true, max_term_width = 110)]
#[command(
    after_help = "Exit codes: 0 done, 1 refused or failed, 2 invalid usage or configuration, 3 not reached, nothing \
                        done, 4 outcome unknown."
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a small cluster on this machine, to try Rookery out.
    Dev(dev::DevCommand),
    /// Prepare a single node for production: its configuration, a cluster, a broker, a user and the console.
    Setup(commands::setup::SetupCommand),
    /// Run a node.
    Serve(serve::ServeCommand),
    /// Tell the other nodes at once when a node's process ends; for a sidecar container.
    ///
    /// `serve` starts a watchdog by itself. In a container, that one ends together with the node, so run another beside
    /// the container, with the node's data directory and network.
    Watchdog(watchdog::WatchdogCommand),
    /// Run a node in a pod of the Helm chart.
    #[command(hide = true)]
    Kubernetes(commands::kubernetes::KubernetesCommand),
    /// Manage accounts, which own namespaces.
    Account(WithApi<account::AccountCommand>),
    /// Show what each broker uses, now and for each day.
    Usage(WithApi<usage::UsageCommand>),
    /// Manage ceilings on the limits of brokers, which tenants cannot raise.
    Ceiling(WithApi<ceilings::CeilingCommand>),
    /// Manage namespaces.
    Namespace(WithApi<namespace::NamespaceCommand>),
    /// Manage brokers and their clients' credentials.
    Broker(WithApi<broker::BrokerCommand>),
    /// Manage users: a name and a password, for any client ID.
    User(WithApi<user::UserCommand>),
    /// Print the settings of namespaces, brokers and all that they have, as YAML for `apply`.
    Export(commands::definitions::ExportCommand),
    /// Check a YAML file against the cluster, and show what `apply` would change.
    Diff(commands::definitions::DiffCommand),
    /// Create and update resources so that they match a YAML file.
    Apply(commands::definitions::ApplyCommand),
    /// Import the users, ACLs and bridges of another broker.
    Import(WithApi<import::ImportCommand>),
    /// Manage hubs: brokers for the SDKs of Azure Web PubSub.
    Hub(WithApi<hub::HubCommand>),
    /// Show who is connected, and disconnect clients.
    Client(WithApi<client::ClientCommand>),
    /// Manage push subscriptions, which deliver messages to a webhook, an ingest, PostgreSQL or Kafka.
    Push(WithApi<push::PushCommand>),
    /// Manage queues, which store messages for consumers and for replay.
    Queue(WithApi<queue::QueueCommand>),
    /// List, show and remove the messages that wait in a queue, or for a client, a push subscription or a bridge.
    Backlog(WithApi<backlog::BacklogCommand>),
    /// Manage bridges, which forward messages to and from other brokers.
    Link(WithApi<link::LinkCommand>),
    /// Manage ingests, which deliver what devices send to S3 or a directory, as segments and Parquet.
    Ingest(WithApi<ingest::IngestCommand>),
    /// Send synthetic readings to an ingest.
    Datagen(datagen::DatagenCommand),
    /// Show where messages go, live, on all nodes.
    Trace(trace::TraceCommand),
    /// Show live rates by node, broker and client.
    Top(traffic::top::TopCommand),
    /// List the topics that get messages, with their rates and last values.
    Topics(traffic::TopicsCommand),
    /// Print the changes of brokers, nodes and all other resources as they happen.
    Watch(changes::WatchCommand),
    /// Print a link that opens the web console, signed in with your API token.
    Console(console::ConsoleCommand),
    /// Sign in with your organization's OpenID Connect (OIDC) provider.
    Login(login::LoginCommand),
    /// End the session of `rookery login`.
    Logout(login::LogoutCommand),
    /// Set up single sign-on for administrators, and give groups their roles.
    Sso(WithApi<sso::SsoCommand>),
    /// Manage API tokens.
    Token(WithApi<token::TokenCommand>),
    /// Print or export the audit log of all administrative changes.
    Audit(audit::AuditCommand),
    /// Create and join clusters, back them up, and show their state.
    Cluster(WithApi<cluster::ClusterCommand>),
    /// Give clusters names, and choose the one that commands administer.
    Context(context::ContextOptions),
    /// Publish a message.
    Pub(publish::PubCommand),
    /// Subscribe, and print the messages that arrive.
    Sub(subscribe::SubCommand),
    /// Publish a request, and print the response.
    Request(publish::RequestCommand),
    /// List, show and delete retained messages.
    Retained(WithApi<retained::RetainedCommand>),
    /// Measure a broker: throughput, cost, loss, order, latency.
    Bench(rookery_bench::BenchOptions),
    /// Check whether a node is ready to serve clients; for scripts and probes.
    ///
    /// Exit codes: 0: ready; 1: not ready; 2: invalid configuration; 3: no response.
    Health(health::HealthCommand),
    /// Check a configuration, or print the configuration reference.
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Print completions for a shell.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Write manual pages, one for each command, to a directory.
    #[command(hide = true)]
    ManPages {
        /// The directory, which must exist.
        folder: PathBuf,
    },
}

/// A command that calls the administration API.
#[derive(Debug, Args)]
struct WithApi<C: Subcommand> {
    #[command(flatten)]
    api: ApiOptions,
    #[command(subcommand)]
    command: C,
}

/// Runs the command in the process's arguments.
pub fn main() -> ExitCode {
    let ended = parse().and_then(run);
    rookery_telemetry::flush_log();
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            rookery_telemetry::tell(&format!("rookery: {}", rookery_base::plain::plain(&failure.to_string())));
            failure.exit_code()
        }
    }
}

/// As `Cli::parse`, with a default for the namespace: that of the context, or the only one.
fn parse() -> Result<Cli, Failure> {
    let command = context::with_default_namespace(Cli::command(), &implied::words(), connect::variable);
    Ok(Cli::from_arg_matches(&implied::matches(command)?).unwrap_or_else(|error| error.exit()))
}

fn run(cli: Cli) -> Result<(), Failure> {
    match cli.command {
        Command::Dev(command) => dev::run(command),
        Command::Serve(command) => serve::serve(&command),
        Command::Watchdog(command) => watchdog::run(command),
        Command::Setup(command) => commands::setup::run(&command),
        Command::Kubernetes(command) => commands::kubernetes::run(command),
        Command::Account(with) => account::run(&Api::find(&with.api)?, with.command),
        Command::Usage(with) => usage::run(&Api::find(&with.api)?, with.command),
        Command::Ceiling(with) => ceilings::run(&Api::find(&with.api)?, with.command),
        Command::Namespace(with) => namespace::run(&Api::find(&with.api)?, with.command),
        Command::Broker(with) => broker::run(&with.api, with.command),
        Command::User(with) => user::run(&Api::find(&with.api)?, with.command),
        Command::Export(command) => commands::definitions::export(command),
        Command::Diff(command) => commands::definitions::diff(&command),
        Command::Apply(command) => commands::definitions::apply(&command),
        Command::Import(with) => import::run(&with.api, with.command),
        Command::Hub(with) => hub::run(&Api::find(&with.api)?, with.command),
        Command::Client(with) => client::run(&Api::find(&with.api)?, with.command),
        Command::Push(with) => push::run(&with.api, with.command),
        Command::Link(with) => link::run(&Api::find(&with.api)?, with.command),
        Command::Queue(with) => queue::run(&Api::find(&with.api)?, with.command),
        Command::Backlog(with) => backlog::run(&Api::find(&with.api)?, with.command),
        Command::Ingest(with) => ingest::run(&with.api, with.command),
        Command::Datagen(command) => datagen::run(&command),
        Command::Trace(command) => trace::run(command),
        Command::Login(command) => login::login(command),
        Command::Logout(command) => login::logout(command),
        Command::Sso(with) => sso::run(&Api::find(&with.api)?, with.command),
        Command::Token(with) => token::run(&Api::find(&with.api)?, with.command),
        Command::Audit(command) => audit::run(&command),
        Command::Cluster(with) => cluster::run(&with.api, with.command),
        Command::Context(options) => context::run(options),
        Command::Top(command) => traffic::top::run(&command),
        Command::Topics(command) => traffic::topics(command),
        Command::Console(command) => console::run(&command),
        Command::Watch(command) => changes::run(command),
        Command::Retained(with) => retained::run(&Api::find(&with.api)?, with.command),
        Command::Request(command) => publish::request(&command),
        Command::Pub(command) => publish::publish(&command),
        Command::Sub(command) => subscribe::subscribe(&command),
        Command::Bench(options) => bench::run(&options),
        Command::Config(command) => config::run(command),
        Command::Health(command) => health::run(&command),
        Command::ManPages { folder } => clap_mangen::generate_to(Cli::command(), folder).map_err(Failure::refused),
        Command::Completions { shell } => {
            clap_complete::generate(shell, &mut Cli::command(), "rookery", &mut std::io::stdout());
            Ok(())
        }
    }
}
