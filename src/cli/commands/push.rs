//! `rookery push`.

use clap::{Args, Subcommand};
use rookery_base::plain::plain;
use rookery_proto::admin::push_subscriptions_client::PushSubscriptionsClient as Pushes;
use rookery_proto::admin::{
    CreatePushSubscriptionRequest, ListPushSubscriptionsRequest, PushSubscriptionRequest, UpdatePushSubscriptionRequest,
};

use crate::cli::args::{HeaderFlags, Of};
use crate::cli::connect::{Api, call, request_id};
use crate::cli::pages::{Paging, read_pages};
use crate::cli::{Failure, output};

/// What they see of it in a list.
const COLUMNS: &[&str] = &["name", "filter", "state", "node", "backlog", "url"];

/// A push subscription and its broker.
#[derive(Clone, Debug, Args)]
pub struct Which {
    /// The name of the push subscription.
    name: String,
    #[command(flatten)]
    of: Of,
}

/// What happens to messages that the URL does not take.
#[derive(Clone, Debug, Args)]
pub struct DeadLetters {
    /// The dead-letter topic, for messages that the URL does not accept. Without one (""), they are retried until it does.
    #[arg(long, value_name = "TOPIC")]
    dead_letter_topic: Option<String>,
    /// Attempts before a request's messages go to that topic, from 2 to 1000. A new subscription has 10.
    #[arg(long, value_name = "NUMBER")]
    attempts: Option<u32>,
}

#[derive(Debug, Subcommand)]
pub enum PushCommand {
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
        #[command(flatten)]
        headers: HeaderFlags,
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
    /// Change the destination, also for queued messages.
    Update {
        #[command(flatten)]
        which: Which,
        /// Where the messages are sent.
        #[arg(long, required_unless_present_any = ["dead_letter_topic", "attempts", "header"])]
        url: Option<String>,
        #[command(flatten)]
        dead: DeadLetters,
        #[command(flatten)]
        headers: HeaderFlags,
    },
    /// Pause delivery. Messages are queued, within the broker's limits.
    Pause(Which),
    /// Resume delivery, and retry at once.
    Resume(Which),
    /// Delete a push subscription. Queued messages are dropped.
    Delete(Which),
}

pub fn run(api: &Api, command: PushCommand) -> Result<(), Failure> {
    let request_id = request_id();
    let named = |Which { name, of: Of { broker, namespace } }| PushSubscriptionRequest {
        namespace,
        broker,
        name,
        request_id: request_id.clone(),
    };
    let shown = match command {
        PushCommand::Create { which, filter, url, dead: DeadLetters { dead_letter_topic, attempts }, headers } => {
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
                headers: headers.lines()?,
                request_id,
            };
            call!(api, Pushes.create(message))?
        }
        PushCommand::Update { which, url, dead: DeadLetters { dead_letter_topic, attempts }, headers } => {
            let PushSubscriptionRequest { namespace, broker, name, request_id } = named(which);
            let message = UpdatePushSubscriptionRequest {
                namespace,
                broker,
                name,
                url,
                dead_letter_topic,
                attempts,
                headers: headers.lines()?,
                request_id,
            };
            call!(api, Pushes.update(message))?
        }
        PushCommand::Describe(which) => call!(api, Pushes.describe(named(which)))?,
        PushCommand::Pause(which) => call!(api, Pushes.pause(named(which)))?,
        PushCommand::Resume(which) => call!(api, Pushes.resume(named(which)))?,
        PushCommand::List { of: Of { broker, namespace }, paging } => {
            let message = ListPushSubscriptionsRequest { namespace, broker, ..<_>::default() };
            let all = read_pages!(api, paging, Pushes.list(message).subscriptions)?;
            output::list(api.output, COLUMNS, &all);
            return Ok(());
        }
        PushCommand::Delete(which) => {
            let done = format!("push subscription {} was deleted", plain(&which.name));
            call!(api, Pushes.delete(named(which)))?;
            output::done(api.output, &done);
            return Ok(());
        }
    };
    output::describe(api.output, &shown);
    Ok(())
}
