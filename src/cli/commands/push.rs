//! `rookery push`.

use std::sync::Arc;

use clap::{ArgGroup, Args, Subcommand};
use rookery_admin::api::view::View as _;
use rookery_base::plain::plain;
use rookery_base::units;
use rookery_proto::admin::push_subscriptions_client::PushSubscriptionsClient as Pushes;
use rookery_proto::admin::{
    CreatePushSubscriptionRequest, ListPushSubscriptionsRequest, PushSubscription, PushSubscriptionRequest,
    UpdatePushSubscriptionRequest,
};
use rookery_sinks::postgres::Table;
use serde_json::json;

use super::ingest::views;
use crate::cli::args::{HeaderFlags, Of};
use crate::cli::connect::{Api, ApiOptions, call, read_file, request_id};
use crate::cli::output::Output;
use crate::cli::pages::{Paging, read_pages};
use crate::cli::{Failure, output};

/// What they see of it in a list.
const COLUMNS: &[&str] = &["name", "filter", "state", "node", "backlog", "url"];
/// The arguments in [`Settings`].
const SETTINGS: &[&str] = &[
    "url",
    "ingest",
    "table",
    "view",
    "topic",
    "sasl_mechanism",
    "user",
    "password_file",
    "ca",
    "cert",
    "key",
    "check",
    "lanes",
    "queue_bytes",
    "when_full",
    "dead_letter_topic",
    "attempts",
    "on_outage",
    "header",
];

/// A push subscription and its broker.
#[derive(Clone, Debug, Args)]
pub struct Which {
    /// The name of the push subscription.
    name: String,
    #[command(flatten)]
    of: Of,
}

/// Where the messages go, and how.
#[derive(Clone, Debug, Args)]
pub struct Settings {
    /// The destination: https://..., postgres://USER@HOST/DATABASE, or kafka://HOST:PORT,... (kafkas:// for TLS).
    #[arg(long)]
    url: Option<String>,
    /// An ingest of the broker as the destination. The same as --url ingest:NAME.
    #[arg(long, value_name = "NAME", conflicts_with = "url")]
    ingest: Option<String>,
    /// PostgreSQL: TABLE or SCHEMA.TABLE. The check creates it if it is missing.
    #[arg(long)]
    table: Option<String>,
    /// PostgreSQL: a YAML file with a view, whose columns the table gets.
    #[arg(long, value_name = "FILE")]
    view: Option<String>,
    /// Kafka: the topic.
    #[arg(long)]
    topic: Option<String>,
    /// Kafka: PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512.
    #[arg(long, value_name = "NAME")]
    sasl_mechanism: Option<String>,
    /// Kafka: the SASL user.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// A file with the password for PostgreSQL or Kafka. It is stored encrypted.
    #[arg(long, value_name = "FILE")]
    password_file: Option<String>,
    /// A PEM file with the CA of PostgreSQL or Kafka. [default: the CAs that the nodes trust]
    #[arg(long, value_name = "FILE")]
    ca: Option<String>,
    /// A PEM file with a client certificate for PostgreSQL or Kafka.
    #[arg(long, value_name = "FILE")]
    cert: Option<String>,
    /// A PEM file with its private key. It is stored encrypted.
    #[arg(long, value_name = "FILE")]
    key: Option<String>,
    /// Try the destination first, and change nothing if that fails. It is on by default, except for HTTP. --check=false
    /// switches it off.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    check: Option<bool>,
    /// Batches in flight at one time, from 1 to 16. Each topic keeps its order. [default: 4 for PostgreSQL and Kafka,
    /// otherwise 1]
    #[arg(long, value_name = "NUMBER")]
    lanes: Option<u32>,
    /// The size of its queue, such as 2GB. [default, or 0: the broker's limits for a queue if it is HTTP, otherwise half
    /// of queued_bytes]
    #[arg(long, value_name = "SIZE", value_parser = units::size)]
    queue_bytes: Option<u64>,
    /// What its full queue does. `broker`, the default, follows the broker's limit queue_full.
    #[arg(long, value_name = "POLICY", value_parser = ["broker", "drop_newest", "refuse"])]
    when_full: Option<String>,
    /// The dead-letter topic, for messages that the destination rejects. Without one (""), a webhook gets them
    /// again, and other destinations keep them for `rookery backlog`.
    #[arg(long, value_name = "TOPIC")]
    dead_letter_topic: Option<String>,
    /// HTTP: attempts before a request's messages go to that topic, from 2 to 1000. A new subscription has 10.
    #[arg(long, value_name = "NUMBER")]
    attempts: Option<u32>,
    /// HTTP: whether an unavailable server uses up those attempts. Other destinations wait. [default: dead_letter]
    #[arg(long, value_name = "POLICY", value_parser = ["wait", "dead_letter"])]
    on_outage: Option<String>,
    #[command(flatten)]
    headers: HeaderFlags,
}

#[derive(Debug, Subcommand)]
pub enum PushCommand {
    #[command(flatten)]
    Api(Box<ApiCommand>),
    /// Print the CREATE TABLE statement for a PostgreSQL destination. Needs no cluster.
    CreateTable {
        /// TABLE or SCHEMA.TABLE.
        table: String,
        /// A YAML file with a view, whose columns the table gets.
        #[arg(long, value_name = "FILE")]
        view: Option<String>,
    },
}

#[derive(Debug, Subcommand)]
pub enum ApiCommand {
    /// Send the messages that match a filter to a webhook, an ingest, PostgreSQL or Kafka, from now on.
    #[command(mut_arg("url", |url| url.required_unless_present("ingest")))]
    Create {
        #[command(flatten)]
        which: Which,
        /// The topic filter.
        #[arg(long)]
        filter: String,
        /// Queue messages, but deliver none until `rookery push resume`.
        #[arg(long)]
        paused: bool,
        #[command(flatten)]
        settings: Settings,
    },
    /// List the push subscriptions of a broker.
    List {
        #[command(flatten)]
        of: Of,
        #[command(flatten)]
        paging: Paging,
    },
    /// Describe a push subscription: its state, its backlog and its last error.
    Describe(Which),
    /// Change the settings that you name, also for queued messages. An empty value ("") removes one.
    #[command(group(ArgGroup::new("changes").args(SETTINGS).multiple(true).required(true)))]
    Update {
        #[command(flatten)]
        which: Which,
        #[command(flatten)]
        settings: Settings,
    },
    /// Pause delivery. Messages wait, within the limit of its queue.
    Pause(Which),
    /// Resume delivery, and retry at once.
    Resume(Which),
    /// Delete a push subscription. Queued messages are dropped.
    Delete(Which),
}

pub fn run(options: &ApiOptions, command: PushCommand) -> Result<(), Failure> {
    match command {
        PushCommand::Api(command) => call_api(&Api::find(options)?, *command),
        PushCommand::CreateTable { table, view } => {
            let view = view.map(|file| views::read(file.as_ref())).transpose()?.map(|(_, view)| Arc::new(view));
            let statement = Table::new(&table, view).map_err(Failure::usage)?.create_statement();
            match options.output {
                Output::Table => output::print(&statement),
                Output::Json => output::json(&json!({"statement": statement})),
            }
            Ok(())
        }
    }
}

fn call_api(api: &Api, command: ApiCommand) -> Result<(), Failure> {
    let request_id = request_id();
    let named = |Which { name, of: Of { broker, namespace } }| PushSubscriptionRequest {
        namespace,
        broker,
        name,
        request_id: request_id.clone(),
    };
    let shown = match command {
        ApiCommand::Create { which, filter, paused, settings } => {
            let needs_new_node = settings.needs_new_node();
            let message = creation(named(which), filter, paused, settings.read()?);
            let push = call!(api, Pushes.create(message))?;
            if paused && push.state != "paused" {
                return Err(Failure::refused(
                    "the subscription was created, but not paused: this node runs an earlier release",
                )
                .hint("pause it with `rookery push pause`"));
            }
            understood(push, needs_new_node)?
        }
        ApiCommand::Update { which, settings } => {
            let needs_new_node = settings.needs_new_node();
            let changes = settings.read()?;
            let PushSubscriptionRequest { namespace, broker, name, request_id } = named(which);
            let message = UpdatePushSubscriptionRequest { namespace, broker, name, request_id, ..changes };
            understood(call!(api, Pushes.update(message))?, needs_new_node)?
        }
        ApiCommand::Describe(which) => call!(api, Pushes.describe(named(which)))?,
        ApiCommand::Pause(which) => call!(api, Pushes.pause(named(which)))?,
        ApiCommand::Resume(which) => call!(api, Pushes.resume(named(which)))?,
        ApiCommand::List { of: Of { broker, namespace }, paging } => {
            let message = ListPushSubscriptionsRequest { namespace, broker, ..<_>::default() };
            let all = read_pages!(api, paging, Pushes.list(message).subscriptions)?;
            output::list(api.output, COLUMNS, &all);
            return Ok(());
        }
        ApiCommand::Delete(which) => {
            let done = format!("push subscription {} was deleted", plain(&which.name));
            call!(api, Pushes.delete(named(which)))?;
            output::done(api.output, &done);
            return Ok(());
        }
    };
    describe(api.output, shown);
    Ok(())
}

/// People see only the settings of its kind of destination, and only the size of long ones.
fn describe(output: Output, mut push: PushSubscription) {
    if output == Output::Table {
        for text in [&mut push.view, &mut push.ca, &mut push.certificate].into_iter().filter(|it| !it.is_empty()) {
            *text = format!("{} bytes; --output json shows them", text.len());
        }
    }
    let kind = push.destination.as_str();
    let applies = |field: &&str| match *field {
        "attempts" | "headers" | "on_outage" => matches!(kind, "http" | ""),
        "dead_letters" | "dead_letter_session" => !push.dead_letter_session.is_empty(),
        "table" | "view" => kind == "postgresql",
        "topic" | "sasl_mechanism" | "user_name" => kind == "kafka",
        "has_password" | "ca" | "certificate" => matches!(kind, "postgresql" | "kafka"),
        _ => true,
    };
    let mut shown = push.value();
    if output == Output::Table && push.dead_letters.is_none() {
        shown["dead_letters"] = "unknown".into();
    }
    let members = push.json().into_members();
    output::object(output, &Vec::from_iter(members.iter().map(|(name, _)| name.as_str()).filter(applies)), &shown);
}

/// A node of 0.2.0 skips the fields that it does not know.
fn understood(reply: PushSubscription, needs_new_node: bool) -> Result<PushSubscription, Failure> {
    if needs_new_node && reply.destination.is_empty() {
        return Err(Failure::refused(
            "the subscription lacks some of these settings: this node runs an earlier release",
        )
        .hint("set them with `rookery push update` once all nodes are upgraded"));
    }
    Ok(reply)
}

impl Settings {
    fn needs_new_node(&self) -> bool {
        self.lanes.is_some()
            || self.queue_bytes.is_some()
            || self.when_full.is_some()
            || self.on_outage.is_some()
            || self.check == Some(true)
    }

    /// Reads the files. The request names no subscription yet.
    fn read(self) -> Result<UpdatePushSubscriptionRequest, Failure> {
        let text = |file: Option<String>| match file {
            Some(file) if !file.is_empty() => match read_file(file.as_ref())? {
                text if text.is_empty() => Err(Failure::usage(format!("{file}: it is empty"))),
                text => Ok(Some(text)),
            },
            other => Ok(other),
        };
        Ok(UpdatePushSubscriptionRequest {
            url: self.ingest.map(|name| format!("ingest:{name}")).or(self.url),
            view: match self.view {
                Some(file) if !file.is_empty() => Some(views::read(file.as_ref())?.0),
                other => other,
            },
            user_name: self.user,
            password: text(self.password_file)?,
            ca: text(self.ca)?,
            certificate: text(self.cert)?,
            key: text(self.key)?,
            headers: self.headers.lines()?,
            table: self.table,
            topic: self.topic,
            sasl_mechanism: self.sasl_mechanism,
            check: self.check,
            lanes: self.lanes,
            queue_bytes: self.queue_bytes,
            when_full: self.when_full,
            dead_letter_topic: self.dead_letter_topic,
            attempts: self.attempts,
            on_outage: self.on_outage,
            ..<_>::default()
        })
    }
}

fn creation(
    which: PushSubscriptionRequest,
    filter: String,
    paused: bool,
    r: UpdatePushSubscriptionRequest,
) -> CreatePushSubscriptionRequest {
    let PushSubscriptionRequest { namespace, broker, name, request_id } = which;
    CreatePushSubscriptionRequest {
        namespace,
        broker,
        name,
        request_id,
        filter,
        attempts: r.attempts,
        headers: r.headers,
        check: r.check,
        url: r.url.unwrap_or_default(),
        table: r.table.unwrap_or_default(),
        view: r.view.unwrap_or_default(),
        topic: r.topic.unwrap_or_default(),
        sasl_mechanism: r.sasl_mechanism.unwrap_or_default(),
        user_name: r.user_name.unwrap_or_default(),
        password: r.password.unwrap_or_default(),
        ca: r.ca.unwrap_or_default(),
        certificate: r.certificate.unwrap_or_default(),
        key: r.key.unwrap_or_default(),
        lanes: r.lanes.unwrap_or_default(),
        queue_bytes: r.queue_bytes.unwrap_or_default(),
        when_full: r.when_full.unwrap_or_default(),
        dead_letter_topic: r.dead_letter_topic.unwrap_or_default(),
        on_outage: r.on_outage.unwrap_or_default(),
        paused,
    }
}
