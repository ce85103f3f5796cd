//! `rookery push`.

use clap::{Args, Subcommand};
use rookery_proto::admin::push_subscriptions_client::PushSubscriptionsClient as Pushes;
use rookery_proto::admin::{
    CreatePushSubscriptionRequest, ListPushSubscriptionsRequest, PushSubscription, PushSubscriptionRequest,
    UpdatePushSubscriptionRequest,
};
use serde_json::{Value, json};

use super::Failure;
use super::connect::{Api, request_id};
use super::output;
use super::pages::{Paging, read_pages};
use crate::plain::plain;

/// What people see of a subscription, in this order.
const FIELDS: &[&str] = &[
    "name",
    "filter",
    "url",
    "dead_letter_topic",
    "attempts",
    "state",
    "node",
    "backlog",
    "lag_ms",
    "failures",
    "last_delivery_on",
    "last_error",
    "last_error_on",
    "client_id",
    "created_on",
    "modified_on",
];

/// What they see of it in a list.
const COLUMNS: &[&str] = &["name", "filter", "state", "node", "backlog", "url"];

/// A broker.
#[derive(Clone, Debug, Args)]
pub(super) struct Of {
    /// Name or ID of the broker.
    #[arg(long)]
    broker: String,
    /// Name or ID of the broker's namespace.
    #[arg(long, visible_alias = "ns")]
    namespace: String,
}

/// A push subscription and its broker.
#[derive(Clone, Debug, Args)]
pub(super) struct Which {
    /// The name of the push subscription.
    name: String,
    #[command(flatten)]
    of: Of,
}

/// What happens to messages that the URL does not take.
#[derive(Clone, Debug, Args)]
pub(super) struct DeadLetters {
    /// Publish messages that the URL does not take to this topic. Without one (""), they are sent until it does.
    #[arg(long, value_name = "TOPIC")]
    dead_letter_topic: Option<String>,
    /// How often a request may fail before its messages go to that topic, from 2 to 1000. A new subscription has 10.
    #[arg(long, value_name = "NUMBER")]
    attempts: Option<u32>,
}

#[derive(Debug, Subcommand)]
pub(super) enum PushCommand {
    /// Send the messages that match a filter to a URL, from now on.
    Create {
        #[command(flatten)]
        which: Which,
        /// The topic filter.
        #[arg(long)]
        filter: String,
        /// Where the messages are sent.
        #[arg(long)]
        url: String,
        #[command(flatten)]
        dead: DeadLetters,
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
    /// Change where the messages go. Those that wait go there too.
    Update {
        #[command(flatten)]
        which: Which,
        /// Where the messages are sent.
        #[arg(long, required_unless_present_any = ["dead_letter_topic", "attempts"])]
        url: Option<String>,
        #[command(flatten)]
        dead: DeadLetters,
    },
    /// Send nothing for now. Messages wait, within the broker's limits for a queue.
    Pause(Which),
    /// Send the messages that wait. Also ends the wait for the next attempt.
    Resume(Which),
    /// Delete a push subscription. Messages that wait are dropped.
    Delete(Which),
}

/// Calls a method of the service. A retry sends the same message.
macro_rules! call {
    ($api:expr, $method:ident, $message:expr) => {{
        let message = $message;
        $api.call(|via| {
            let message = message.clone();
            async move { Pushes::new(via).$method(message).await }
        })?
    }};
}

pub(super) fn run(api: &Api, command: PushCommand) -> Result<(), Failure> {
    let request_id = request_id();
    let named = |Which { name, of: Of { broker, namespace } }| PushSubscriptionRequest {
        namespace,
        broker,
        name,
        request_id: request_id.clone(),
    };
    let shown = match command {
        PushCommand::Create { which, filter, url, dead: DeadLetters { dead_letter_topic, attempts } } => {
            let PushSubscriptionRequest { namespace, broker, name, request_id } = named(which);
            let dead_letter_topic = dead_letter_topic.unwrap_or_default();
            let message = CreatePushSubscriptionRequest {
                namespace,
                broker,
                name,
                filter,
                url,
                dead_letter_topic,
                attempts,
                request_id,
            };
            call!(api, create, message)
        }
        PushCommand::Update { which, url, dead: DeadLetters { dead_letter_topic, attempts } } => {
            let PushSubscriptionRequest { namespace, broker, name, request_id } = named(which);
            let message =
                UpdatePushSubscriptionRequest { namespace, broker, name, url, dead_letter_topic, attempts, request_id };
            call!(api, update, message)
        }
        PushCommand::Describe(which) => call!(api, describe, named(which)),
        PushCommand::Pause(which) => call!(api, pause, named(which)),
        PushCommand::Resume(which) => call!(api, resume, named(which)),
        PushCommand::List { of: Of { broker, namespace }, paging } => {
            let message = ListPushSubscriptionsRequest { namespace, broker, ..<_>::default() };
            let all = read_pages!(api, paging, Pushes.list(message).subscriptions)?;
            output::list(api.output, COLUMNS, &all.iter().map(object).collect::<Vec<_>>());
            return Ok(());
        }
        PushCommand::Delete(which) => {
            let done = format!("push subscription {} was deleted", plain(&which.name));
            call!(api, delete, named(which));
            output::done(api.output, &done);
            return Ok(());
        }
    };
    output::object(api.output, FIELDS, &object(&shown));
    Ok(())
}

fn object(push: &PushSubscription) -> Value {
    let optional = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    json!({
        "name": push.name,
        "filter": push.filter,
        "url": push.url,
        "dead_letter_topic": optional(&push.dead_letter_topic),
        "attempts": push.attempts,
        "state": push.state,
        "node": push.node,
        "backlog": push.backlog,
        "lag_ms": push.lag_ms,
        "failures": push.failures,
        "last_delivery_on": optional(&push.last_delivery_on),
        "last_error": optional(&push.last_error),
        "last_error_on": optional(&push.last_error_on),
        "client_id": push.client_id,
        "created_on": push.created_on,
        "modified_on": push.modified_on,
    })
}
