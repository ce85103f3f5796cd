//! `rookery queue`.

use clap::{Args, Subcommand};
use rookery_base::plain::plain;
use rookery_base::units;
use rookery_base::units::Lifetime;
use rookery_proto::admin::queues_client::QueuesClient as Queues;
use rookery_proto::admin::{CreateQueueRequest, ListQueuesRequest, QueueRequest, UpdateQueueRequest};

use crate::cli::args::Of;
use crate::cli::connect::{Api, call, request_id};
use crate::cli::pages::{Paging, read_pages};
use crate::cli::{Failure, output};

/// What people see of a queue in a list.
const COLUMNS: &[&str] =
    &["name", "filter", "state", "messages", "oldest_age_ms", "workers", "dead_letters", "kept_messages"];

/// A queue and its broker.
#[derive(Clone, Debug, Args)]
pub struct Which {
    /// The name of the queue.
    name: String,
    #[command(flatten)]
    of: Of,
}

/// What a queue does with deliveries that fail, and when it is full.
#[derive(Clone, Debug, Args)]
pub struct Options {
    /// A delivery fails if the consumer does not acknowledge it within this time, such as 30s; at most 24h. 0: no timeout.
    #[arg(long, value_name = "TIME", value_parser = units::whole_seconds::<u32>)]
    ack_timeout: Option<u32>,
    /// A message becomes a dead letter after so many failed deliveries; at most 1000. 0: no limit.
    #[arg(long, value_name = "NUMBER")]
    max_deliveries: Option<u32>,
    /// A delivery fails if its PUBACK has an error code. --retry-on-error=false switches this off.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    retry_on_error: Option<bool>,
    /// What a full partition does. `broker`, the default, follows the broker's limit queue_full.
    #[arg(long, value_name = "POLICY", value_parser = ["broker", "drop_newest", "drop_oldest", "refuse"])]
    when_full: Option<String>,
    /// The queue has no consumers, and stores messages only for replay. Needs --keep. --replay-only=false switches this off.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    replay_only: Option<bool>,
}

#[derive(Debug, Subcommand)]
pub enum QueueCommand {
    /// Queue the messages that match a filter, from now on. Consumers subscribe to $queue/NAME.
    Create {
        #[command(flatten)]
        which: Which,
        /// The topic filter.
        #[arg(long)]
        filter: String,
        /// Retention period for $replay/NAME/FROM, such as 7d, or -1 for as long as there is room. Without it, a message is
        /// deleted once a consumer has acknowledged it.
        #[arg(long, value_name = "TIME", allow_negative_numbers = true)]
        keep: Option<Lifetime>,
        /// Number of partitions, from 1 to 16. One topic stays in one partition. [default: 1]
        #[arg(long, value_name = "NUMBER")]
        partitions: Option<u32>,
        /// Maximum backlog of each partition, such as 512MB. As much again may be stored for replay. [default: 1GB]
        #[arg(long, value_name = "SIZE", value_parser = units::size)]
        partition_bytes: Option<u64>,
        #[command(flatten)]
        options: Options,
    },
    /// Change the settings that you name. The filter and the number of partitions cannot change.
    Update {
        #[command(flatten)]
        which: Which,
        /// Retention period for replay, such as 7d, or -1 for as long as there is room. Only for a queue that has one.
        #[arg(long, value_name = "TIME", allow_negative_numbers = true)]
        keep: Option<Lifetime>,
        /// Maximum backlog of each partition, such as 512MB. As much again may be stored for replay.
        #[arg(long, value_name = "SIZE", value_parser = units::size)]
        partition_bytes: Option<u64>,
        #[command(flatten)]
        options: Options,
    },
    /// List the queues of a broker.
    List {
        #[command(flatten)]
        of: Of,
        #[command(flatten)]
        paging: Paging,
    },
    /// Describe a queue: its depth, its lag and its positions.
    Describe(Which),
    /// Remove all messages of a queue, also those that are kept for replays.
    Purge(Which),
    /// Delete a queue with its messages. Clients that read it are disconnected.
    Delete(Which),
}

pub fn run(api: &Api, command: QueueCommand) -> Result<(), Failure> {
    let request_id = request_id();
    let named = |Which { name, of: Of { broker, namespace } }| QueueRequest { namespace, broker, name, request_id };
    match command {
        QueueCommand::Create { which, filter, keep, partitions, partition_bytes, options } => {
            let QueueRequest { namespace, broker, name, request_id } = named(which);
            let message = CreateQueueRequest {
                namespace,
                broker,
                name,
                filter,
                keep_s: keep.map_or(0, keep_seconds),
                partitions,
                partition_bytes,
                ack_timeout_s: options.ack_timeout.unwrap_or(0),
                max_deliveries: options.max_deliveries.unwrap_or(0),
                retry_on_error: options.retry_on_error.unwrap_or(false),
                when_full: options.when_full.unwrap_or_default(),
                replay_only: options.replay_only.unwrap_or(false),
                request_id,
            };
            let created = call!(api, Queues.create(message))?;
            // Nodes of 0.2.0 skip the fields that they do not know, and return no policy.
            let has_options = message.ack_timeout_s > 0
                || message.max_deliveries > 0
                || message.retry_on_error
                || message.replay_only
                || !message.when_full.is_empty();
            if has_options && created.when_full.is_empty() {
                return Err(Failure::refused(
                    "the queue was created without its options: this node runs an earlier release",
                )
                .hint("set them with `rookery queue update` once all nodes are upgraded"));
            }
            output::describe(api.output, &created);
        }
        QueueCommand::Update { which, keep, partition_bytes, options } => {
            let QueueRequest { namespace, broker, name, request_id } = named(which);
            let message = UpdateQueueRequest {
                namespace,
                broker,
                name,
                keep_s: keep.map(keep_seconds),
                partition_bytes,
                ack_timeout_s: options.ack_timeout,
                max_deliveries: options.max_deliveries,
                retry_on_error: options.retry_on_error,
                when_full: options.when_full.unwrap_or_default(),
                replay_only: options.replay_only,
                request_id,
            };
            output::describe(api.output, &call!(api, Queues.update(message))?);
        }
        QueueCommand::List { of: Of { broker, namespace }, paging } => {
            let message = ListQueuesRequest { namespace, broker, ..<_>::default() };
            output::list(api.output, COLUMNS, &read_pages!(api, paging, Queues.list(message).queues)?);
        }
        QueueCommand::Describe(which) => {
            let message = named(which);
            output::describe(api.output, &call!(api, Queues.describe(message))?);
        }
        QueueCommand::Purge(which) => {
            let message = named(which);
            output::describe(api.output, &call!(api, Queues.purge(message))?);
        }
        QueueCommand::Delete(which) => {
            let (done, message) = (format!("queue {} was deleted", plain(&which.name)), named(which));
            call!(api, Queues.delete(message))?;
            output::done(api.output, &done);
        }
    }
    Ok(())
}

fn keep_seconds(keep: Lifetime) -> u32 {
    match keep {
        Lifetime::Seconds(seconds) => u32::try_from(seconds).unwrap_or(u32::MAX),
        Lifetime::Never => u32::MAX,
    }
}
