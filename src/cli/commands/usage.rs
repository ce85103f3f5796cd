//! `rookery usage`.

use clap::{Args, Subcommand};
use rookery_proto::admin::usage_client::UsageClient;
use rookery_proto::admin::{CurrentUsageRequest, UsageDaysRequest};
use rookery_telemetry::tell;

use crate::cli::Failure;
use crate::cli::connect::{Api, call};
use crate::cli::output;
use crate::cli::pages::{Paging, read_pages};

const COLUMNS: [&str; 8] = [
    "namespace",
    "broker",
    "connections",
    "sessions",
    "queued_bytes",
    "retained_bytes",
    "received_messages",
    "sent_messages",
];

#[derive(Debug, Subcommand)]
pub enum UsageCommand {
    /// Show what each broker uses now. `--output json` has further figures.
    Now(Brokers),
    /// List the totals and peaks of each broker for each day in UTC.
    Days {
        #[command(flatten)]
        brokers: Brokers,
        /// The first day, such as 2027-01-01.
        #[arg(long, value_name = "DATE")]
        from: Option<String>,
        /// The last day.
        #[arg(long, value_name = "DATE")]
        to: Option<String>,
        #[command(flatten)]
        paging: Paging,
    },
}

#[derive(Debug, Args)]
pub struct Brokers {
    /// Only the brokers of this namespace.
    #[arg(long, visible_alias = "ns")]
    namespace: Option<String>,
    /// Only this broker.
    #[arg(long)]
    broker: Option<String>,
}

pub fn run(api: &Api, command: UsageCommand) -> Result<(), Failure> {
    match command {
        UsageCommand::Now(Brokers { namespace, broker }) => {
            let message =
                CurrentUsageRequest { namespace: namespace.unwrap_or_default(), broker: broker.unwrap_or_default() };
            let reply = call!(api, UsageClient.current(message))?;
            output::list(api.output, &COLUMNS, &reply.brokers);
            if !reply.complete {
                tell("rookery: a node or a shard did not respond, so these figures may be too low");
            }
        }
        UsageCommand::Days { brokers, from, to, paging } => {
            let message = UsageDaysRequest {
                namespace: brokers.namespace.unwrap_or_default(),
                broker: brokers.broker.unwrap_or_default(),
                from: from.unwrap_or_default(),
                to: to.unwrap_or_default(),
                ..UsageDaysRequest::default()
            };
            let days = read_pages!(api, paging, UsageClient.days(message).days)?;
            output::list(api.output, &[&["day"], &COLUMNS[..]].concat(), &days);
        }
    }
    Ok(())
}
