//! `rookery retained`.

use std::time::Duration;

use clap::Subcommand;
use rookery_admin::api::view::View as _;
use rookery_proto::admin::messages_client::MessagesClient;
use rookery_proto::admin::{DeleteRetainedRequest, ListRetainedRequest};
use serde_json::json;

use super::Printing;
use crate::cli::Failure;
use crate::cli::args::Of;
use crate::cli::connect::{Api, call};
use crate::cli::implied::AnyBroker;
use crate::cli::output::{self, Output, PREVIEW_BYTES, preview};
use crate::cli::pages::{Paging, read_pages};
use crate::cli::terminal::{Confirmation, progress};

/// The pause before messages are deleted that were refused.
const PASS_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Subcommand)]
pub(crate) enum RetainedCommand {
    /// List retained messages, with their sizes and times.
    List {
        /// A topic filter.
        #[arg(default_value = "#")]
        filter: String,
        #[command(flatten)]
        of: AnyBroker,
        #[command(flatten)]
        paging: Paging,
    },
    /// Print the payload of a topic. For a filter with wildcards, print each topic and its payload.
    Get {
        /// A topic, or a topic filter.
        filter: String,
        #[command(flatten)]
        of: AnyBroker,
        #[command(flatten)]
        printing: Printing,
    },
    /// Delete retained messages. Their subscribers get an empty message.
    Delete {
        /// A topic, or a topic filter.
        filter: String,
        #[command(flatten)]
        of: AnyBroker,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

pub(crate) fn run(api: &Api, command: RetainedCommand) -> Result<(), Failure> {
    match command {
        RetainedCommand::List { filter, of, paging } => list(api, of.find(api)?, filter, &paging),
        RetainedCommand::Get { filter, of, printing } => get(api, of.find(api)?, filter, printing),
        RetainedCommand::Delete { filter, of, confirmation } => delete(api, of.find(api)?, filter, confirmation),
    }
}

fn list(api: &Api, Of { broker, namespace }: Of, filter: String, paging: &Paging) -> Result<(), Failure> {
    let is_table = api.output == Output::Table;
    let payload_bytes = if is_table { PREVIEW_BYTES as u32 + 1 } else { 0 };
    let request = ListRetainedRequest { namespace, broker, filter, payload_bytes, ..<_>::default() };
    let rows = read_pages!(api, paging, MessagesClient.list_retained(request).messages)?.into_iter().map(|it| {
        let mut row = it.value();
        if is_table {
            row["payload"] = preview(&it.message.unwrap_or_default().payload).into();
        }
        row
    });
    output::list(api.output, &["topic", "qos", "bytes", "published_on", "payload"], &Vec::from_iter(rows));
    Ok(())
}

fn get(api: &Api, Of { broker, namespace }: Of, filter: String, printing: Printing) -> Result<(), Failure> {
    let (with_topic, mut outcome) =
        (filter.contains(['+', '#']), Err(Failure::refused(format!("no retained message matches {filter}"))));
    let mut request = ListRetainedRequest { namespace, broker, filter, ..<_>::default() };
    loop {
        let page = call!(api, MessagesClient.list_retained(request))?;
        for message in page.messages.iter().flat_map(|it| &it.message) {
            // No retained message is empty.
            if message.payload.is_empty() {
                return Err(Failure::refused("this API token has the role viewer, which sees no payloads"));
            }
            printing.print(api.output, message, with_topic).map_err(Failure::refused)?;
            outcome = Ok(());
        }
        if page.next.is_empty() {
            return outcome;
        }
        request.after = page.next;
    }
}

fn delete(api: &Api, Of { broker, namespace }: Of, filter: String, confirmation: Confirmation) -> Result<(), Failure> {
    confirmation
        .ask(api.output, &format!("Delete all retained messages of {namespace}/{broker} that match {filter}?"))?;
    let (shown, mut deleted) = (progress("deleting", None), 0);
    let mut request = DeleteRetainedRequest { namespace, broker, filter, after: String::new() };
    // A rate limit refuses some messages, so passes are repeated for as long as they delete any.
    loop {
        let (before, mut remaining, mut reason) = (deleted, 0, String::new());
        loop {
            let so_far = |it: Failure| if deleted > 0 { it.hint(format!("{deleted} were deleted")) } else { it };
            let reply = call!(api, MessagesClient.delete_retained(request)).map_err(so_far)?;
            (deleted, remaining, request.after) = (deleted + reply.deleted, remaining + reply.remaining, reply.next);
            reason = if reply.remaining > 0 { reply.reason } else { reason };
            shown.set_message(deleted.to_string());
            if request.after.is_empty() {
                break;
            }
        }
        match remaining {
            0 => break,
            _ if deleted > before => std::thread::sleep(PASS_PAUSE),
            _ => return Err(Failure::refused(format!("deleted {deleted}, but not {remaining} others: {reason}"))),
        }
    }
    drop(shown);
    match api.output {
        Output::Json => output::json(&json!({"deleted": deleted})),
        Output::Table => output::print(&format!("deleted {deleted} retained message(s)")),
    }
    Ok(())
}
