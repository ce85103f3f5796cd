//! `rookery watch`: prints changes as they happen, and goes on at another node if its node fails.

use std::cell::Cell;
use std::ops::ControlFlow;

use clap::Args;
use rookery_admin::api::view::View as _;
use rookery_base::plain::{plain, plain_json};
use rookery_proto::admin::changes_client::ChangesClient;
use rookery_proto::admin::{Change, ChangesRequest};
use rookery_telemetry::tell;

use crate::cli::Failure;
use crate::cli::connect::{ApiOptions, block_on};
use crate::cli::follow::follow;
use crate::cli::output::{Output, try_print};

#[derive(Debug, Args)]
pub struct WatchCommand {
    #[command(flatten)]
    api: ApiOptions,
    /// Begin after this revision. Default: now.
    #[arg(long, value_name = "REVISION")]
    after: Option<u64>,
    /// Stop after this many changes.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
}

pub fn run(WatchCommand { api, after, count }: WatchCommand) -> Result<(), Failure> {
    let (after, mut printed) = (&Cell::new(after.unwrap_or(0)), 0);
    let open = |via| async move { ChangesClient::new(via).watch(ChangesRequest { after: after.get() }).await };
    block_on(follow(&api, true, open, |reply, is_first| {
        let from = after.replace(reply.revision);
        if is_first {
            tell(&format!("watching after revision {}", if from == 0 { reply.revision } else { from }));
        }
        for change in &reply.changes {
            printed += 1;
            if try_print(&line(api.output, change)).is_err() || count == Some(printed) {
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }))
}

fn line(output: Output, change: &Change) -> String {
    if output == Output::Json {
        return plain_json(&change.value().to_string());
    }
    let Change { revision, at, kind, event, name, namespace, broker, .. } = change;
    let own = if kind == "namespace" || kind == "broker" { "" } else { name };
    let path = Vec::from_iter([namespace, broker, own].into_iter().filter(|part| !part.is_empty())).join("/");
    plain(&format!("{revision}  {at}  {kind:11}  {event:7}  {path}")).into_owned()
}
