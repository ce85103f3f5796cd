//! `rookery hub`.

use clap::{Args, Subcommand};
use rookery_base::plain::plain;
use rookery_base::units::whole_seconds;
use rookery_proto::admin::hubs_client::HubsClient;
use rookery_proto::admin::{Hub, HubHandler, HubHandlerRequest, HubRequest, HubTokenRequest};

use crate::cli::Failure;
use crate::cli::connect::{Api, call, request_id};
use crate::cli::output::{self, Output};
use crate::cli::pages::{Paging, read_pages};

/// What people see of a hub, in this order.
const FIELDS: &[&str] =
    &["name", "namespace", "broker", "endpoint", "anonymous", "client_certificates", "session_expiry", "created_on"];
const COLUMNS: &[&str] = &["name", "namespace", "broker", "endpoint"];
const KEYS: &[&str] = &["connection_string", "secondary_connection_string"];
const HANDLER: &[&str] = &["name", "user_events", "system_events", "url"];
const REFUSAL: &[&str] = &["refused_on", "node", "address", "connection_id", "user_id", "reason"];

/// A hub.
#[derive(Clone, Debug, Args)]
pub struct Which {
    /// The name of the hub.
    hub: String,
    /// Name or ID of its namespace. Needed only if several are possible.
    #[arg(long, visible_alias = "ns")]
    namespace: Option<String>,
}

#[derive(Debug, Subcommand)]
pub enum HubCommand {
    /// Create a broker with two access keys, and print its connection string.
    Create {
        #[command(flatten)]
        which: Which,
        /// Accept clients without a token. They have no role unless a connect handler gives them one.
        #[arg(long)]
        anonymous: bool,
        /// Use the keys of HUB, a hub in the same namespace. One connection string then serves both hubs.
        #[arg(long, value_name = "HUB")]
        keys_from: Option<String>,
        /// The longest time for which an MQTT session outlives its connection, and counts as connected. Azure has 30s.
        /// It is the broker's limit session_expiry_max_s. [default: 7d]
        #[arg(long, value_name = "DURATION", value_parser = whole_seconds::<u32>)]
        session_expiry: Option<u32>,
    },
    /// List hubs.
    List {
        /// Only those of this namespace.
        #[arg(long, visible_alias = "ns")]
        namespace: Option<String>,
        #[command(flatten)]
        paging: Paging,
    },
    /// Describe a hub and its event handlers.
    Describe(Which),
    /// Change a hub. Its limits and its on-publish hook are changed with `rookery broker update`.
    Update {
        #[command(flatten)]
        which: Which,
        /// Whether clients may connect without a token.
        #[arg(long, required_unless_present = "client_certificates")]
        anonymous: Option<bool>,
        /// Whether TLS requests a client certificate. The connect handler gets it, and must verify it.
        #[arg(long)]
        client_certificates: Option<bool>,
    },
    /// Delete a hub and its broker, and close its connections.
    Delete(Which),
    /// Print a Client Access URL.
    Token {
        #[command(flatten)]
        which: Which,
        /// How the client connects: `default` is for JSON clients and simple ones.
        #[arg(long, default_value = "default", value_parser = ["default", "mqtt"], ignore_case = true)]
        client_protocol: String,
        /// The client's user.
        #[arg(long, visible_alias = "user")]
        user_id: Option<String>,
        /// A role, such as webpubsub.sendToGroup.group1. May be repeated. Without any, the client may join and send to
        /// every group; `--role ""` gives it no role.
        #[arg(long, default_values = ["webpubsub.joinLeaveGroup", "webpubsub.sendToGroup"], hide_default_value = true)]
        role: Vec<String>,
        /// A group that the client is in from the start. May be repeated.
        #[arg(long)]
        group: Vec<String>,
        /// How long the client can connect with it.
        #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..))]
        minutes_to_expire: u32,
    },
    /// Show and replace access keys.
    #[command(subcommand)]
    Key(KeyCommand),
    /// Manage event handlers.
    #[command(subcommand)]
    Handler(HandlerCommand),
    /// Show the last refused connections, and why they were refused.
    Refusals(Which),
}

#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Print the connection strings with both keys.
    Show(Which),
    /// Replace one key, in all hubs that share it. Its tokens are refused from now on, and their connections are closed.
    Regenerate {
        #[command(flatten)]
        which: Which,
        /// Which one.
        #[arg(long, value_parser = ["primary", "secondary"], ignore_case = true)]
        key: String,
    },
}

#[derive(Debug, Subcommand)]
pub enum HandlerCommand {
    /// Append an event handler, or replace the one with its name.
    Set {
        #[command(flatten)]
        which: Which,
        /// The name of the handler.
        #[arg(long, default_value = "default")]
        name: String,
        /// Where events are sent. {hub} and {event} in its path and query are replaced.
        #[arg(long)]
        url: String,
        /// The user events that it gets, with commas between them; '*' stands for all. In a pattern such as 'chat.*', ?
        /// is one character and * any number, both without dots; ** also matches dots.
        #[arg(long, value_delimiter = ',', required_unless_present = "system_events")]
        user_events: Vec<String>,
        /// The system events that it gets, of connect,connected,disconnected,joined,left.
        #[arg(long, value_delimiter = ',')]
        system_events: Vec<String>,
    },
    /// Remove an event handler.
    Remove {
        #[command(flatten)]
        which: Which,
        /// The name of the handler.
        #[arg(long, default_value = "default")]
        name: String,
    },
}

impl Which {
    fn request(self) -> HubRequest {
        let (namespace, request_id) = (self.namespace.unwrap_or_default(), request_id());
        HubRequest { namespace, hub: self.hub, request_id, ..HubRequest::default() }
    }

    fn with(self, handler: HubHandler) -> HubHandlerRequest {
        let HubRequest { namespace, hub, request_id, .. } = self.request();
        HubHandlerRequest { namespace, hub, handler: Some(handler), request_id }
    }
}

pub fn run(api: &Api, command: HubCommand) -> Result<(), Failure> {
    match command {
        HubCommand::Create { which, anonymous, keys_from, session_expiry } => {
            let (anonymous, keys_from) = (Some(anonymous), keys_from.unwrap_or_default());
            let message = HubRequest { anonymous, keys_from, session_expiry, ..which.request() };
            show(api.output, &call!(api, HubsClient.create(message))?);
        }
        HubCommand::List { namespace, paging } => {
            let message = Which { hub: String::new(), namespace }.request();
            let all = read_pages!(api, paging, HubsClient.list(message).hubs)?;
            output::list(api.output, COLUMNS, &all);
        }
        HubCommand::Describe(which) => show(api.output, &call!(api, HubsClient.describe(which.request()))?),
        HubCommand::Update { which, anonymous, client_certificates } => {
            show(
                api.output,
                &call!(api, HubsClient.update(HubRequest { anonymous, client_certificates, ..which.request() }))?,
            );
        }
        HubCommand::Delete(which) => {
            let done = format!("hub {} was deleted", plain(&which.hub));
            call!(api, HubsClient.delete(which.request()))?;
            output::done(api.output, &done);
        }
        HubCommand::Token { which, client_protocol, user_id, role: mut roles, group: groups, minutes_to_expire } => {
            let (HubRequest { namespace, hub, .. }, user_id) = (which.request(), user_id.unwrap_or_default());
            roles.retain(|role| !role.is_empty());
            let asked = HubTokenRequest { namespace, hub, client_protocol, user_id, roles, groups, minutes_to_expire };
            let made = call!(api, HubsClient.token(asked))?;
            match api.output {
                Output::Table => output::print(&plain(&made.url)),
                Output::Json => output::json(&made),
            }
        }
        HubCommand::Key(KeyCommand::Show(which)) => show(api.output, &call!(api, HubsClient.keys(which.request()))?),
        HubCommand::Key(KeyCommand::Regenerate { which, key }) => {
            show(api.output, &call!(api, HubsClient.regenerate_key(HubRequest { key, ..which.request() }))?);
        }
        HubCommand::Handler(HandlerCommand::Set { which, name, url, user_events, system_events }) => {
            show(
                api.output,
                &call!(api, HubsClient.set_handler(which.with(HubHandler { name, url, user_events, system_events })))?,
            );
        }
        HubCommand::Handler(HandlerCommand::Remove { which, name }) => {
            show(
                api.output,
                &call!(api, HubsClient.remove_handler(which.with(HubHandler { name, ..HubHandler::default() })))?,
            );
        }
        HubCommand::Refusals(which) => {
            let found = call!(api, HubsClient.refusals(which.request()))?;
            output::list(api.output, REFUSAL, &found.refusals);
            if !found.absent.is_empty() {
                eprintln!("the refusals of {} are missing: no response", plain(&found.absent.join(" and ")));
            }
        }
    }
    Ok(())
}

fn show(output: Output, hub: &Hub) {
    let keys = if hub.connection_string.is_empty() { &[] } else { KEYS };
    let mut fields = [FIELDS, keys].concat();
    fields.extend((!hub.tls_connection_string.is_empty()).then_some("tls_connection_string"));
    fields.extend((!hub.changed_hubs.is_empty()).then_some("changed_hubs"));
    output::object(output, &fields, hub);
    if output == Output::Table && !hub.handlers.is_empty() {
        output::print("\nevent handlers:");
        output::list(output, HANDLER, &hub.handlers);
    }
}
