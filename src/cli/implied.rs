//! The namespace and the broker of a command that names none, if only one is possible.

use clap::{ArgMatches, Args, FromArgMatches as _};
use rookery_proto::admin::brokers_client::BrokersClient;
use rookery_proto::admin::namespaces_client::NamespacesClient;
use rookery_proto::admin::{ListBrokersRequest, ListNamespacesRequest};

use super::Failure;
use super::args::Of;
use super::connect::{Api, ApiOptions, call, variable};
use super::context::{default_namespace, defaulting};

/// Most candidates that an error names.
const NAMED: u32 = 5;
/// Stands for the namespace in a trial parse. No argument can have this character.
const MISSING: &str = "\0";

/// A broker that need not be named.
#[derive(Clone, Debug, Args)]
pub(crate) struct AnyBroker {
    /// Name or ID of the broker. Default: the only one in the namespace.
    #[arg(long)]
    pub broker: Option<String>,
    /// Name or ID of its namespace. Default: that of the context, or the only one.
    #[arg(long, visible_alias = "ns")]
    pub namespace: Option<String>,
}

impl AnyBroker {
    pub(crate) fn find(&self, api: &Api) -> Result<Of, Failure> {
        let namespace = self.namespace.clone().or_else(|| default_namespace(&words(), variable));
        let namespace = namespace.map_or_else(|| only_namespace(api), Ok)?;
        if let Some(broker) = self.broker.clone() {
            return Ok(Of { broker, namespace });
        }
        let asked = ListBrokersRequest { namespace: namespace.clone(), most: NAMED, ..<_>::default() };
        let brokers = call!(api, BrokersClient.list(asked))?.brokers;
        Ok(Of { broker: only("broker", brokers.into_iter().map(|it| it.name).collect())?, namespace })
    }
}

/// The arguments of this process.
pub(super) fn words() -> Vec<String> {
    std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect()
}

/// Parses the arguments of this process. If they lack nothing but a namespace, asks the cluster for it.
pub(super) fn matches(command: clap::Command) -> Result<ArgMatches, Failure> {
    let given = command.clone().try_get_matches();
    let may_lack = given.as_ref().map_or(true, |it| text(it, "broker").is_some() && text(it, "namespace").is_none());
    let trial = may_lack.then(|| defaulting(command.clone(), MISSING).try_get_matches().ok()).flatten();
    let trial = trial
        .filter(|it| text(it, "namespace") == Some(MISSING) && leaf(it).try_contains_id("output").unwrap_or(false));
    match trial.and_then(|it| ApiOptions::from_arg_matches(leaf(&it)).ok()) {
        // clap keeps defaults until the process ends.
        Some(options) => Ok(defaulting(command, only_namespace(&Api::find(&options)?)?.leak()).get_matches()),
        None => Ok(given.unwrap_or_else(|error| error.exit())),
    }
}

fn leaf(matches: &ArgMatches) -> &ArgMatches {
    matches.subcommand().map_or(matches, |(_, inner)| leaf(inner))
}

fn text<'a>(matches: &'a ArgMatches, id: &str) -> Option<&'a str> {
    leaf(matches).try_get_one::<String>(id).ok().flatten().map(String::as_str)
}

fn only_namespace(api: &Api) -> Result<String, Failure> {
    let listed = call!(api, NamespacesClient.list(ListNamespacesRequest { most: NAMED, ..<_>::default() }))?;
    only("namespace", listed.namespaces.into_iter().map(|it| it.name).collect())
}

fn only(kind: &str, mut names: Vec<String>) -> Result<String, Failure> {
    names.truncate(NAMED as usize);
    match &names[..] {
        [one] => Ok(one.clone()),
        [] => {
            Err(Failure::usage(format!("there is no {kind} yet")).hint(format!("`rookery {kind} create` creates one")))
        }
        _ => Err(Failure::usage(format!("there are several {kind}s, such as {}", names.join(", ")))
            .hint(format!("choose one with --{kind}"))),
    }
}
