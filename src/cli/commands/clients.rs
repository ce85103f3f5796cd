//! `rookery client`.

pub mod trace;

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use rookery_admin::api::view::View as _;
use rookery_admin::resources::clients::api::Described;
use rookery_base::plain::plain;
use rookery_proto::admin::clients_client::ClientsClient;
use rookery_proto::admin::{
    Client, DescribeClientRequest, KickClientRequest, ListClientsRequest, ListRefusalsReply, ListRefusalsRequest,
    Permissions,
};
use rookery_telemetry::tell;
use serde_json::{Value, json};

use crate::cli::Failure;
use crate::cli::connect::{Api, call};
use crate::cli::output::{self, Output};

/// Most clients in one answer of the API.
const PART: u32 = 1000;

/// What is known of a client that is gone.
const KNOWN_WHEN_GONE: &[&str] = &["client_id", "broker", "namespace", "state"];

/// A client and its broker.
#[derive(Clone, Debug, Args)]
pub struct Which {
    /// The client ID.
    client_id: String,
    /// Name or ID of its broker.
    #[arg(long)]
    broker: String,
    /// Name or ID of the broker's namespace.
    #[arg(long, visible_alias = "ns")]
    namespace: String,
}

/// The filters and orders that need a search.
#[derive(Debug, Default, PartialEq, Args)]
pub struct Selection {
    /// Only those whose client ID or user name contains this, in any letter case.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Only those of this user.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Only connected clients, or only offline sessions.
    #[arg(long, value_parser = ["connected", "away"])]
    state: Option<String>,
    /// Only connections from this IP address.
    #[arg(long, value_name = "IP")]
    address: Option<String>,
    /// What to sort by. Client IDs ascend, which is the default, and the other values descend.
    #[arg(long, value_parser = ["client_id", "since", "queued", "queued_bytes", "subscriptions"])]
    sort: Option<String>,
    /// Reverse the order.
    #[arg(long)]
    reverse: bool,
}

#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// List connected clients and persistent sessions.
    List {
        /// Only those of this broker.
        #[arg(long)]
        broker: Option<String>,
        /// Only those of this namespace.
        #[arg(long, visible_alias = "ns")]
        namespace: Option<String>,
        /// Only those at this node: its name or number.
        #[arg(long)]
        node: Option<String>,
        /// Only those whose client IDs begin with this.
        #[arg(long, value_name = "TEXT")]
        prefix: Option<String>,
        #[command(flatten)]
        selection: Selection,
        /// Maximum number of clients.
        #[arg(long, value_name = "NUMBER", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
    },
    /// Show recent refusals of clients, with their reasons and what you can do.
    Refusals {
        /// Only those of this client ID.
        client_id: Option<String>,
        /// Only those of this broker.
        #[arg(long)]
        broker: Option<String>,
        /// Only those of this namespace. That leaves out clients whose broker is not known.
        #[arg(long, visible_alias = "ns")]
        namespace: Option<String>,
        /// Maximum number of refusals, newest first.
        #[arg(long, value_name = "NUMBER", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
        limit: u32,
    },
    /// Describe a client: its user, permissions, subscriptions and queue, and how its last ten connections ended.
    Describe {
        #[command(flatten)]
        which: Which,
    },
    /// Disconnect a client. It may connect again at once: `rookery broker revoke` keeps it out.
    Kick {
        #[command(flatten)]
        which: Which,
        /// Also delete its session, with its subscriptions and queued messages. Works for offline clients too.
        #[arg(long)]
        session: bool,
    },
}

pub fn run(api: &Api, command: ClientCommand) -> Result<(), Failure> {
    match command {
        ClientCommand::List { broker: Some(_), namespace: None, .. }
        | ClientCommand::Refusals { broker: Some(_), namespace: None, .. } => {
            return Err(Failure::usage("the namespace of the broker is missing").hint("set --namespace"));
        }
        ClientCommand::List { broker, namespace, node, prefix, selection, limit } => {
            let is_search = selection != Selection::default();
            let mut message = ListClientsRequest {
                namespace: namespace.unwrap_or_default(),
                broker: broker.unwrap_or_default(),
                node: node.unwrap_or_default(),
                prefix: prefix.unwrap_or_default(),
                limit: 0,
                after: String::new(),
                search: selection.search.unwrap_or_default(),
                user: selection.user.unwrap_or_default(),
                state: selection.state.unwrap_or_default(),
                address: selection.address.unwrap_or_default(),
                sort: selection.sort.unwrap_or_default(),
                reverse: selection.reverse,
            };
            let (mut clients, mut absent) = (Vec::new(), Vec::new());
            loop {
                let missing = limit.saturating_sub(u32::try_from(clients.len()).unwrap_or(u32::MAX));
                message.limit = missing.min(PART);
                let part = if is_search {
                    call!(api, ClientsClient.search(message))?
                } else {
                    call!(api, ClientsClient.list(message))?
                };
                clients.extend(part.clients);
                absent.extend(part.absent);
                message.after = part.next;
                if message.after.is_empty() || clients.len() >= limit as usize {
                    break;
                }
            }
            absent.sort();
            absent.dedup();
            list(api.output, &clients, &message.after, &absent);
        }
        ClientCommand::Refusals { client_id, broker, namespace, limit } => {
            let [client_id, broker, namespace] = [client_id, broker, namespace].map(Option::unwrap_or_default);
            let message = ListRefusalsRequest { namespace, broker, client_id, limit };
            refusals(api.output, &call!(api, ClientsClient.refusals(message))?);
        }
        ClientCommand::Describe { which: Which { client_id, broker, namespace } } => {
            let message = DescribeClientRequest { namespace, broker, client_id };
            let client = call!(api, ClientsClient.describe(message))?;
            describe(api.output, &client);
        }
        ClientCommand::Kick { which: Which { client_id, broker, namespace }, session } => {
            let message = KickClientRequest { namespace, broker, client_id: client_id.clone(), session };
            // A second kick would disconnect the client's next connection.
            let reply = api.call_once(|via| {
                let message = message.clone();
                async move { ClientsClient::new(via).kick(message).await }
            })?;
            match api.output {
                Output::Json => output::json(&reply),
                Output::Table => output::print(&kicked(&client_id, reply.disconnected, reply.session_ended)),
            }
        }
    }
    Ok(())
}

fn kicked(client: &str, disconnected: bool, session_ended: bool) -> String {
    let client = plain(client);
    match (disconnected, session_ended) {
        (true, false) => format!(
            "client {client} was disconnected. It may connect again at once: `rookery broker revoke` keeps it out"
        ),
        (true, true) => format!(
            "client {client} was disconnected, and its session has ended. It may connect again at once: `rookery broker \
             revoke` keeps it out"
        ),
        (false, _) => format!("the session of client {client} has ended"),
    }
}

fn list(output: Output, clients: &[Client], next: &str, absent: &[String]) {
    let objects: Vec<Value> = clients.iter().map(|client| as_released(client.value(), client)).collect();
    match output {
        Output::Json => output::json(&json!({"clients": objects, "next": next, "absent": absent})),
        Output::Table => {
            let columns = [
                "client_id",
                "broker",
                "namespace",
                "state",
                "node",
                "since",
                "address",
                "credential",
                "user",
                "queued",
                "queued_bytes",
            ];
            output::list(output, &columns, &objects);
            if !next.is_empty() {
                tell("there may be more: --limit shows them");
            }
            warn(absent);
        }
    }
}

fn refusals(output: Output, reply: &ListRefusalsReply) {
    if output == Output::Json {
        return output::json(reply);
    }
    if reply.refusals.is_empty() {
        tell("no refusals are known");
    }
    // One paragraph for each reason, since a whole fleet is often refused for the same one.
    let mut shown = BTreeSet::new();
    for first in reply.refusals.iter().filter(|it| shown.insert((&it.what, &it.reason))) {
        let same = reply.refusals.iter().filter(|it| (&it.what, &it.reason) == (&first.what, &first.reason));
        output::print(&format!("{} refused: {}\n{}", first.what, plain(&first.reason), first.advice));
        let columns = ["last_on", "times", "client_id", "broker", "namespace", "address", "node", "detail"];
        output::list(output, &columns, &Vec::from_iter(same.cloned()));
        output::print("");
    }
    warn(&reply.absent);
}

pub(super) fn warn(absent: &[String]) {
    if !absent.is_empty() {
        tell(&format!("warning: no response from {}; what they know is missing", plain(&absent.join(", "))));
    }
}

fn describe(output: Output, client: &Client) {
    match output {
        Output::Json => return output::json(&as_released(Described(client.clone()).value(), client)),
        Output::Table if client.state == "gone" => output::object(output, KNOWN_WHEN_GONE, client),
        Output::Table => {
            let members = client.json().into_members();
            let fields = members.iter().map(|(name, _)| name.as_str()).filter(|name| *name != "permissions");
            output::object(output, &Vec::from_iter(fields), client);
        }
    }
    if let Some(permissions) = &client.permissions {
        output::print("");
        print_permissions(permissions);
    }
    if client.dropped > 0 {
        output::print("");
        output::object(output, &["dropped", "first_dropped_on", "last_dropped_on"], &Described(client.clone()));
    }
    if !client.subscriptions.is_empty() {
        output::print("");
        output::list(output, &["filter", "qos"], &client.subscriptions);
    }
    if !client.connects.is_empty() {
        output::print("");
        let columns = ["connected_on", "ended_on", "node", "address", "credential", "user", "reason"];
        output::list(output, &columns, &client.connects);
    }
    warn(&client.absent);
}

fn print_permissions(Permissions { acls, bounds, truncated }: &Permissions) {
    let acls = acls.iter().enumerate().map(|(index, acl)| (if index == 0 { "ACL" } else { "otherwise" }, acl));
    let rows = acls.chain(bounds.iter().map(|bound| ("only within", bound))).map(|(label, topics)| {
        let mut row = topics.value();
        row["permissions"] = label.into();
        row
    });
    output::list(Output::Table, &["permissions", "publish", "subscribe", "deny"], &Vec::from_iter(rows));
    if *truncated {
        tell("further filters are not shown");
    }
}

/// Where the REST API has null, the command line has always printed an empty text.
fn as_released(mut shown: Value, client: &Client) -> Value {
    shown["since"] = client.since.value();
    shown
}
