//! `rookery topics`, and what it shares with `rookery top`.

pub(crate) mod top;

use std::time::Duration;

use clap::Args;
use rookery_base::plain::plain;
use rookery_base::units::duration;
use rookery_proto::admin::traffic_client::TrafficClient;
use rookery_proto::admin::{Flow, SampleReply, SampleRequest};
use rookery_telemetry::tell;
use serde_json::json;

use crate::cli::Failure;
use crate::cli::args::Of;
use crate::cli::connect::{Api, ApiOptions, call};
use crate::cli::implied::AnyBroker;
use crate::cli::output::{self, Output, preview};
use crate::cli::terminal::during;

/// The longest pause between two calls. Samplers stop by themselves after 15 seconds.
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub struct TopicsCommand {
    /// Only topics that match this filter.
    filter: Option<String>,
    /// How long to listen.
    #[arg(long = "for", value_name = "DURATION", default_value = "3s", value_parser = duration)]
    time: Duration,
    #[command(flatten)]
    of: AnyBroker,
    #[command(flatten)]
    api: ApiOptions,
}

pub fn topics(TopicsCommand { filter, time, of, api }: TopicsCommand) -> Result<(), Failure> {
    let Of { broker, namespace } = of.find(&Api::find(&api)?)?;
    let request = SampleRequest { namespace, broker, filter: filter.unwrap_or_default(), ..<_>::default() };
    let sample = during("listening", || listen(&api, request, time))?;
    let row = |it: &Flow| {
        let (messages, bytes) = (rate(it.messages, sample.seconds), rate(it.bytes, sample.seconds));
        json!({"topic": it.name, "messages": it.messages, "messages/s": messages, "bytes/s": bytes, "last": preview(&it.payload)})
    };
    match api.output {
        Output::Json => output::json(&sample),
        Output::Table if sample.topics.is_empty() && sample.exact => tell(&format!(
            "nothing was published in {time:?}; --for listens longer, and `rookery retained list` shows retained messages"
        )),
        Output::Table => output::list(
            api.output,
            &["topic", "messages", "messages/s", "bytes/s", "last"],
            &Vec::from_iter(sample.topics.iter().map(row)),
        ),
    }
    if !sample.absent.is_empty() {
        tell(&format!("warning: no response from {}; their messages are missing", plain(&sample.absent.join(", "))));
    } else if !sample.exact {
        tell("these are estimates from a sample, and quiet topics may be missing; a narrower filter shows more");
    }
    Ok(())
}

/// All samples of that time as one, sorted by name.
fn listen(options: &ApiOptions, mut request: SampleRequest, mut left: Duration) -> Result<SampleReply, Failure> {
    // The token of --data-dir is short-lived, so each call makes a new one.
    let mut sum = call!(Api::find(options)?, TrafficClient.sample(request))?;
    request.sampler.clone_from(&sum.sampler);
    while !request.stop {
        std::thread::sleep(left.min(LONGEST_PAUSE));
        left = left.saturating_sub(LONGEST_PAUSE);
        request.stop = left.is_zero();
        let more = call!(Api::find(options)?, TrafficClient.sample(request))?;
        (sum.seconds, sum.exact, sum.absent) = (sum.seconds + more.seconds, sum.exact && more.exact, more.absent);
        add(&mut sum.topics, more.topics);
        add(&mut sum.clients, more.clients);
    }
    Ok(sum)
}

fn add(flows: &mut Vec<Flow>, later: Vec<Flow>) {
    flows.extend(later);
    flows.sort_by(|a, b| a.name.cmp(&b.name));
    flows.dedup_by(|later, sum| {
        if later.name == sum.name {
            *sum = Flow { messages: sum.messages + later.messages, bytes: sum.bytes + later.bytes, ..later.clone() };
        }
        later.name == sum.name
    });
}

/// For each second, with one decimal.
fn rate(count: u64, seconds: f64) -> f64 {
    if seconds > 0.0 { (count as f64 / seconds * 10.0).round() / 10.0 } else { 0.0 }
}
