//! `rookery queue`.

use clap::{Args, Subcommand};
use rookery_base::plain::plain;
use rookery_base::units;
use rookery_base::units::Lifetime;
use rookery_proto::admin::queues_client::QueuesClient as Queues;
use rookery_proto::admin::{CreateQueueRequest, ListQueuesRequest, QueueRequest};

use crate::cli::args::Of;
use crate::cli::connect::{Api, call, request_id};
use crate::cli::pages::{Paging, read_pages};
use crate::cli::{Failure, output};

/// What people see of a queue in a list.
const COLUMNS: &[&str] = &["name", "filter", "state", "messages", "oldest_age_ms", "workers", "kept_messages"];

/// A queue and its broker.
#[derive(Clone, Debug, Args)]
pub struct Which {
    /// The name of the queue.
    name: String,
    #[command(flatten)]
    of: Of,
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
        QueueCommand::Create { which, filter, keep, partitions, partition_bytes } => {
            let QueueRequest { namespace, broker, name, request_id } = named(which);
            let keep_s = keep.map_or(0, |keep| match keep {
                Lifetime::Seconds(seconds) => u32::try_from(seconds).unwrap_or(u32::MAX),
                Lifetime::Never => u32::MAX,
            });
            let message =
                CreateQueueRequest { namespace, broker, name, filter, keep_s, partitions, partition_bytes, request_id };
            output::describe(api.output, &call!(api, Queues.create(message))?);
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
