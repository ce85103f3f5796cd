//! `rookery backlog`.

use clap::{Args, Subcommand, ValueEnum};
use rookery_admin::api::view::View as _;
use rookery_proto::admin::backlogs_client::BacklogsClient as Backlogs;
use rookery_proto::admin::{
    GetBacklogMessageRequest, ListBacklogRequest, ListSharedQueuesRequest, PurgeBacklogRequest, RemoveFromBacklogReply,
    RemoveFromBacklogRequest, RetryDeadLettersRequest,
};
use serde_json::json;

use super::clients::warn;
use super::messages::Printing;
use crate::cli::Failure;
use crate::cli::args::Of;
use crate::cli::connect::{Api, call, request_id};
use crate::cli::implied::AnyBroker;
use crate::cli::output::{self, Output, PREVIEW_BYTES, preview};
use crate::cli::pages::{Paging, read_pages};
use crate::cli::terminal::Confirmation;

/// Messages in a list without --limit. A backlog can have millions.
const USUAL_LIMIT: u32 = 100;

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    /// A named queue.
    Queue,
    /// The dead letters of a named queue.
    DeadLetters,
    /// A client's persistent session.
    Client,
    /// A shared subscription, as `$share/NAME/FILTER`.
    Shared,
    /// A push subscription.
    Push,
    /// A bridge.
    Link,
}

/// A backlog and its broker.
#[derive(Clone, Debug, Args)]
pub(crate) struct Which {
    /// What the backlog belongs to.
    kind: Kind,
    /// Its name, or the client ID.
    name: String,
    #[command(flatten)]
    of: AnyBroker,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BacklogCommand {
    /// List the messages that wait, the oldest of each partition first.
    #[command(mut_arg("limit", |limit| limit.help(format!("Maximum number of rows. Default: {USUAL_LIMIT}"))))]
    List {
        #[command(flatten)]
        which: Which,
        #[command(flatten)]
        paging: Paging,
    },
    /// List the 100 shared subscriptions with the largest queues.
    ListShared {
        #[command(flatten)]
        of: AnyBroker,
    },
    /// Print the payload of one message.
    Get {
        #[command(flatten)]
        which: Which,
        /// The ID that `backlog list` shows.
        id: String,
        #[command(flatten)]
        printing: Printing,
    },
    /// Remove messages. A connected client is disconnected, and keeps its session.
    Remove {
        #[command(flatten)]
        which: Which,
        /// Up to 1,000 IDs that `backlog list` shows.
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
    /// Remove all messages that wait now. A connected client is disconnected, and keeps its session.
    Purge {
        #[command(flatten)]
        which: Which,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Send the dead letters in a backlog back to their queue, push subscription or bridge.
    Retry {
        #[command(flatten)]
        which: Which,
        /// Up to 1,000 IDs that `backlog list` shows.
        #[arg(value_name = "ID", required_unless_present = "all", conflicts_with = "all")]
        ids: Vec<String>,
        /// Send back all dead letters that the backlog has now.
        #[arg(long)]
        all: bool,
    },
}

impl Which {
    /// The request for its first message, without a payload. Other requests take their names from it.
    fn find(self, api: &Api) -> Result<ListBacklogRequest, Failure> {
        let Of { broker, namespace } = self.of.find(api)?;
        let kind = self.kind.to_possible_value().map(|it| it.get_name().to_owned()).unwrap_or_default();
        let name = self.name;
        Ok(ListBacklogRequest { namespace, broker, kind, name, after: String::new(), most: 1, payload_bytes: Some(0) })
    }
}

pub(crate) fn run(api: &Api, command: BacklogCommand) -> Result<(), Failure> {
    match command {
        BacklogCommand::List { which, paging } => list(api, which.find(api)?, &paging.or_limit(USUAL_LIMIT)),
        BacklogCommand::ListShared { of } => {
            let Of { broker, namespace } = of.find(api)?;
            let reply = call!(api, Backlogs.list_shared(ListSharedQueuesRequest { namespace, broker }))?;
            output::list(api.output, &["name", "messages", "bytes", "connected"], &reply.queues);
            warn(&reply.absent);
            Ok(())
        }
        BacklogCommand::Get { which, id, printing } => get(api, which.find(api)?, id, printing),
        BacklogCommand::Remove { which, ids } => {
            let ListBacklogRequest { namespace, broker, kind, name, .. } = which.find(api)?;
            let request = RemoveFromBacklogRequest { namespace, broker, kind, name, ids, request_id: request_id() };
            show_removed(api.output, &call!(api, Backlogs.remove(request))?);
            Ok(())
        }
        BacklogCommand::Purge { which, confirmation } => purge(api, which.find(api)?, confirmation),
        BacklogCommand::Retry { which, ids, all } => retry(api, which.find(api)?, ids, all),
    }
}

fn list(api: &Api, backlog: ListBacklogRequest, paging: &Paging) -> Result<(), Failure> {
    let is_table = api.output == Output::Table;
    let mut columns = vec!["id", "topic", "qos", "bytes", "queued_on"];
    if backlog.kind == "queue" {
        columns.push("deliveries");
    }
    columns.push("payload");
    let request = ListBacklogRequest { payload_bytes: is_table.then_some(PREVIEW_BYTES as u32 + 1), ..backlog };
    let rows = read_pages!(api, paging, Backlogs.list(request).messages)?.into_iter().map(|it| {
        let mut row = it.value();
        if is_table {
            row["payload"] = it.message.map_or("(unreadable)".to_owned(), |message| preview(&message.payload)).into();
        }
        row
    });
    output::list(api.output, &columns, &Vec::from_iter(rows));
    Ok(())
}

fn get(api: &Api, backlog: ListBacklogRequest, id: String, printing: Printing) -> Result<(), Failure> {
    let ListBacklogRequest { namespace, broker, kind, name, .. } = backlog;
    let found = call!(api, Backlogs.get(GetBacklogMessageRequest { namespace, broker, kind, name, id }))?;
    if api.output == Output::Json {
        output::json(&found);
        return Ok(());
    }
    let message = found.message.unwrap_or_default();
    if message.payload.is_empty() && found.bytes > 0 {
        return Err(Failure::refused("this API token has the role viewer, which sees no payloads"));
    }
    printing.print(api.output, &message, false).map_err(Failure::refused)
}

fn purge(api: &Api, backlog: ListBacklogRequest, confirmation: Confirmation) -> Result<(), Failure> {
    let listed = call!(api, Backlogs.list(backlog))?;
    let ListBacklogRequest { namespace, broker, kind, name, .. } = backlog;
    let mut reply = RemoveFromBacklogReply::default();
    if listed.total > 0 {
        let question = format!("Remove {} message(s) of {kind} {name} in {namespace}/{broker}?", listed.total);
        confirmation.ask(api.output, &question)?;
        let request = PurgeBacklogRequest { namespace, broker, kind, name, end: listed.end, request_id: request_id() };
        reply = call!(api, Backlogs.purge(request))?;
    }
    show_removed(api.output, &reply);
    Ok(())
}

fn retry(api: &Api, backlog: ListBacklogRequest, ids: Vec<String>, all: bool) -> Result<(), Failure> {
    let end = if all { call!(api, Backlogs.list(backlog))?.end } else { String::new() };
    let ListBacklogRequest { namespace, broker, kind, name, after, .. } = backlog;
    let mut request =
        RetryDeadLettersRequest { namespace, broker, kind, name, ids, end, after, request_id: request_id() };
    let (mut retried, mut kept, mut reason) = (0, 0, None);
    // A queue that never had a maximum of deliveries has no end of dead letters.
    let mut has_more = !request.ids.is_empty() || !request.end.is_empty();
    while has_more {
        let reply = call!(api, Backlogs.retry(request))?;
        retried += reply.retried;
        kept += reply.kept;
        reason = reason.or((reply.kept > 0).then_some(reply.reason));
        has_more = !reply.next.is_empty();
        request.after = reply.next;
    }
    if let Some(reason) = reason {
        let what = format!("sent back {retried} dead letter(s); {kept} message(s) stay, the first because {reason}");
        return Err(Failure::refused(what).hint("`rookery backlog list` shows them"));
    }
    match api.output {
        Output::Json => output::json(&json!({"retried": retried})),
        Output::Table => output::print(&format!("sent back {retried} dead letter(s)")),
    }
    Ok(())
}

fn show_removed(output: Output, reply: &RemoveFromBacklogReply) {
    let also = if reply.disconnected { "; the connection was closed, and its session stays" } else { "" };
    match output {
        Output::Json => output::json(reply),
        Output::Table => output::print(&format!("removed {} message(s){also}", reply.removed)),
    }
}
