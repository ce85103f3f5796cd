//! `rookery backlog`.

use clap::{Args, Subcommand, ValueEnum};
use rookery_admin::api::view::View as _;
use rookery_proto::admin::backlogs_client::BacklogsClient as Backlogs;
use rookery_proto::admin::{
    GetBacklogMessageRequest, ListBacklogRequest, PurgeBacklogRequest, RemoveFromBacklogReply, RemoveFromBacklogRequest,
};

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
    /// A client's persistent session.
    Client,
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
        BacklogCommand::Get { which, id, printing } => get(api, which.find(api)?, id, printing),
        BacklogCommand::Remove { which, ids } => {
            let ListBacklogRequest { namespace, broker, kind, name, .. } = which.find(api)?;
            let request = RemoveFromBacklogRequest { namespace, broker, kind, name, ids, request_id: request_id() };
            show_removed(api.output, &call!(api, Backlogs.remove(request))?);
            Ok(())
        }
        BacklogCommand::Purge { which, confirmation } => purge(api, which.find(api)?, confirmation),
    }
}

fn list(api: &Api, backlog: ListBacklogRequest, paging: &Paging) -> Result<(), Failure> {
    let is_table = api.output == Output::Table;
    let request = ListBacklogRequest { payload_bytes: is_table.then_some(PREVIEW_BYTES as u32 + 1), ..backlog };
    let rows = read_pages!(api, paging, Backlogs.list(request).messages)?.into_iter().map(|it| {
        let mut row = it.value();
        if is_table {
            row["payload"] = it.message.map_or("(unreadable)".to_owned(), |message| preview(&message.payload)).into();
        }
        row
    });
    output::list(api.output, &["id", "topic", "qos", "bytes", "queued_on", "payload"], &Vec::from_iter(rows));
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

fn show_removed(output: Output, reply: &RemoveFromBacklogReply) {
    let also = if reply.disconnected { "; the connection was closed, and its session stays" } else { "" };
    match output {
        Output::Json => output::json(reply),
        Output::Table => output::print(&format!("removed {} message(s){also}", reply.removed)),
    }
}
