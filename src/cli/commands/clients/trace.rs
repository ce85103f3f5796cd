//! `rookery trace`: shows the steps of messages as they happen, on all nodes.

use std::time::Duration;

use clap::Args;
use rookery_admin::api::view::View as _;
use rookery_base::clock::{Clock as _, SystemClock};
use rookery_base::plain::{plain, plain_json};
use rookery_proto::admin::clients_client::ClientsClient;
use rookery_proto::admin::{MessageStep, TraceReply, TraceRequest};
use rookery_telemetry::tell;

use crate::cli::Failure;
use crate::cli::connect::{Api, ApiOptions, call};
use crate::cli::output::{self, Output};

/// How often the nodes are asked.
const EVERY: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub struct TraceCommand {
    #[command(flatten)]
    api: ApiOptions,
    /// Name or ID of the broker.
    #[arg(long)]
    broker: String,
    /// Name or ID of the broker's namespace.
    #[arg(long, visible_alias = "ns")]
    namespace: String,
    /// Only what this client publishes and gets.
    #[arg(long, value_name = "ID")]
    client: Option<String>,
    /// Only messages whose topics match this filter.
    #[arg(long, value_name = "FILTER")]
    topic: Option<String>,
    /// Show who would get a message with this topic now. Nothing is published.
    #[arg(long, value_name = "TOPIC", conflicts_with_all = ["client", "topic", "seconds"])]
    publish: Option<String>,
    /// Stop after this time, such as 30s. Default: run until Ctrl-C.
    #[arg(long = "for", value_name = "DURATION", value_parser = rookery_base::units::whole_seconds::<u64>)]
    seconds: Option<u64>,
}

pub fn run(command: TraceCommand) -> Result<(), Failure> {
    let TraceCommand { api: options, broker, namespace, client, topic, publish, seconds } = command;
    let api = Api::find(&options)?;
    let ends = seconds.map(|seconds| SystemClock.now() + Duration::from_secs(seconds));
    let only_once = publish.is_some();
    let mut request = TraceRequest {
        namespace,
        broker,
        client_id: client.unwrap_or_default(),
        topic: topic.unwrap_or_default(),
        publish: publish.unwrap_or_default(),
        trace: 0,
    };
    let mut absent = Vec::new();
    loop {
        let reply = call!(api, ClientsClient.trace(request))?;
        show(api.output, &reply, &mut absent);
        if only_once && reply.steps.is_empty() && absent.is_empty() {
            tell("nobody is subscribed to this topic");
        }
        if only_once || ends.is_some_and(|ends| SystemClock.now() >= ends) {
            return Ok(());
        }
        if request.trace == 0 {
            tell("tracing; Ctrl-C stops it");
        }
        request.trace = reply.trace;
        std::thread::sleep(EVERY);
    }
}

fn show(output: Output, reply: &TraceReply, absent: &mut Vec<String>) {
    reply.steps.iter().for_each(|step| output::print(&line(output, step)));
    if reply.missed > 0 {
        tell(&format!("{} steps are missing: there were too many", reply.missed));
    }
    if reply.absent != *absent {
        absent.clone_from(&reply.absent);
        match &absent[..] {
            [] => tell("all nodes respond again"),
            absent => {
                tell(&format!("warning: no response from {}; their steps are missing", plain(&absent.join(", "))))
            }
        }
    }
}

fn line(output: Output, shown: &MessageStep) -> String {
    let MessageStep { at, node, message, client_id, topic, step, detail } = shown;
    match output {
        Output::Json => plain_json(&shown.value().to_string()),
        Output::Table => {
            let detail = if detail.is_empty() { String::new() } else { format!(": {detail}") };
            let message = if message.is_empty() { String::new() } else { format!("  [{message}]") };
            plain(&format!("{at}  {node}  {topic}  {step} {client_id}{detail}{message}")).into_owned()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_of_clients_stay_texts() {
        let (client_id, topic) = ("a\n\u{1b}[2J".into(), "t".into());
        let step = MessageStep {
            at: "now".into(),
            node: "n1".into(),
            client_id,
            topic,
            step: "sent".into(),
            ..<_>::default()
        };
        assert_eq!(line(Output::Table, &step), "now  n1  t  sent a\\n\\u{1b}[2J");
        let json = line(Output::Json, &step);
        assert!(!json.contains(char::is_control));
        assert_eq!(serde_json::from_str::<serde_json::Value>(&json).unwrap()["client_id"], step.client_id);
    }
}
