//! `rookery top`: live rates by node, broker and client.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::time::Duration;

use clap::Args;
use rookery_base::clock::{Clock as _, Moment, SystemClock};
use rookery_base::plain::{plain, plain_json};
use rookery_base::units::duration;
use rookery_proto::admin::traffic_client::TrafficClient;
use rookery_proto::admin::{BrokerCounters, CountersReply, CountersRequest, SampleRequest};
use rookery_telemetry::tell;
use serde_json::{Value, json};

use super::{LONGEST_PAUSE, rate};
use crate::cli::Failure;
use crate::cli::connect::{Api, ApiOptions, call};
use crate::cli::output::{Output, table, try_print};

/// Clients are sampled in so many of the busiest brokers.
const SAMPLED_BROKERS: usize = 5;
/// The columns of nodes and brokers. All but the first are rates.
const FIGURES: [&str; 6] = ["connections", "received", "sent", "dropped", "bytes_received", "bytes_sent"];
const CLEAR_SCREEN: &str = "\x1b[H\x1b[J";

#[derive(Debug, Args)]
pub struct TopCommand {
    /// Only this broker.
    #[arg(long)]
    broker: Option<String>,
    /// Only this namespace.
    #[arg(long, visible_alias = "ns")]
    namespace: Option<String>,
    /// The time between two updates, at most 10s.
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = duration)]
    interval: Duration,
    /// Stop after this many updates.
    #[arg(long, value_name = "NUMBER")]
    count: Option<u64>,
    /// How many of the busiest brokers and clients to show.
    #[arg(long, value_name = "N", default_value_t = 10)]
    limit: usize,
    #[command(flatten)]
    api: ApiOptions,
}

/// The names of a namespace and a broker.
type Broker = (String, String);
type Figures = [u64; FIGURES.len()];

/// What the previous update has left.
#[derive(Default)]
struct Top {
    asked: Moment,
    counters: CountersReply,
    samplers: BTreeMap<Broker, String>,
}

pub fn run(command: &TopCommand) -> Result<(), Failure> {
    if !(Duration::from_millis(100)..=LONGEST_PAUSE).contains(&command.interval) {
        return Err(Failure::usage("--interval must be between 100ms and 10s"));
    }
    let (mut top, mut left) = (Top::default(), command.count.unwrap_or(u64::MAX));
    top.update(command, false)?;
    while left > 0 {
        std::thread::sleep(command.interval);
        left -= 1;
        match top.update(command, left == 0) {
            Ok(frame) if try_print(&text(command.api.output, &frame)).is_ok() => {}
            Ok(_) => break,
            Err(why) if why.may_pass() && command.count.is_none() => {
                tell(&format!("rookery: {}", plain(&why.to_string())))
            }
            Err(why) => return Err(why),
        }
    }
    Ok(())
}

impl Top {
    fn update(&mut self, command: &TopCommand, is_last: bool) -> Result<Value, Failure> {
        let api = Api::find(&command.api)?;
        let [namespace, broker] = [&command.namespace, &command.broker].map(|it| it.clone().unwrap_or_default());
        let (now, counters) =
            (SystemClock.now(), call!(api, TrafficClient.counters(CountersRequest { namespace, broker }))?);
        let seconds = now.since(std::mem::replace(&mut self.asked, now)).as_secs_f64();
        let (nodes, mut brokers) = growth(&std::mem::replace(&mut self.counters, counters), &self.counters);
        brokers.truncate(command.limit);
        let mut warnings =
            Vec::from_iter(self.counters.absent.iter().map(|node| format!("no response from node {node}")));
        let (mut clients, mut running) = (Vec::new(), std::mem::take(&mut self.samplers));
        for (key, _) in brokers.iter().take(SAMPLED_BROKERS) {
            let ((namespace, broker), sampler) = (key.clone(), running.remove(key).unwrap_or_default());
            match call!(
                api,
                TrafficClient.sample(SampleRequest { namespace, broker, sampler, stop: is_last, ..<_>::default() })
            ) {
                Ok(sample) => {
                    self.samplers.insert(key.clone(), sample.sampler);
                    clients.extend(sample.clients.into_iter().map(|flow| (flow, key, sample.seconds)));
                }
                Err(why) => warnings.push(format!("the clients of {} are missing: {why}", key.1)),
            }
        }
        clients.sort_by_key(|(flow, ..)| Reverse(flow.messages));
        let clients = clients.into_iter().take(command.limit).map(|(flow, (namespace, broker), seconds)| {
            let (messages, bytes) = (rate(flow.messages, seconds), rate(flow.bytes, seconds));
            json!({"client_id": flow.name, "broker": broker, "namespace": namespace, "published": messages, "bytes": bytes})
        });
        Ok(json!({
            "nodes": Vec::from_iter(nodes.iter().map(|(node, it)| row(json!({"node": node}), it, seconds))),
            "brokers": Vec::from_iter(brokers.iter().map(|(of, it)| row(json!({"namespace": of.0, "broker": of.1}), it, seconds))),
            "clients": Vec::from_iter(clients),
            "warnings": warnings,
        }))
    }
}

/// How much the counters have grown: by node, and by broker with the busiest first.
fn growth(before: &CountersReply, now: &CountersReply) -> (BTreeMap<String, Figures>, Vec<(Broker, Figures)>) {
    let figures =
        |it: &BrokerCounters| [it.connections, it.received, it.sent, it.dropped, it.bytes_received, it.bytes_sent];
    let earlier =
        BTreeMap::from_iter(before.counters.iter().map(|it| ((&it.node, &it.namespace, &it.broker), figures(it))));
    let (mut nodes, mut brokers) = (BTreeMap::<_, Figures>::new(), BTreeMap::<_, Figures>::new());
    for it in &now.counters {
        let unknown = if before.absent.contains(&it.node) { figures(it) } else { Figures::default() };
        let mut base = earlier.get(&(&it.node, &it.namespace, &it.broker)).copied().unwrap_or(unknown);
        base[0] = 0;
        for sums in [
            nodes.entry(it.node.clone()).or_default(),
            brokers.entry((it.namespace.clone(), it.broker.clone())).or_default(),
        ] {
            // A counter that has fallen has begun again.
            sums.iter_mut()
                .zip(figures(it))
                .zip(base)
                .for_each(|((sum, now), base)| *sum += now.checked_sub(base).unwrap_or(now));
        }
    }
    let mut brokers = Vec::from_iter(brokers);
    brokers.sort_by_key(|(_, [connections, received, sent, ..])| Reverse((received + sent, *connections)));
    (nodes, brokers)
}

fn row(mut names: Value, figures: &Figures, seconds: f64) -> Value {
    FIGURES.iter().zip(figures).for_each(|(name, count)| names[name] = rate(*count, seconds).into());
    names[FIGURES[0]] = figures[0].into();
    names
}

fn text(output: Output, frame: &Value) -> String {
    if output == Output::Json {
        return plain_json(&frame.to_string());
    }
    let rows = |name: &str| frame[name].as_array().map_or(&[][..], Vec::as_slice);
    let parts = [
        "Messages and bytes are per second.".to_owned(),
        table(&[&["node"][..], &FIGURES].concat(), rows("nodes")),
        table(&[&["broker", "namespace"][..], &FIGURES].concat(), rows("brokers")),
        table(&["client_id", "broker", "namespace", "published", "bytes"], rows("clients")),
    ];
    let warnings = rows("warnings").iter().filter_map(Value::as_str).map(|it| format!("warning: {}", plain(it)));
    let top = if std::io::stdout().is_terminal() { CLEAR_SCREEN } else { "" };
    format!("{top}{}\n", Vec::from_iter(parts.into_iter().chain(warnings)).join("\n\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_restarts_or_answers_again_causes_no_spike() {
        let reply = |counts: &[(&str, u64)], absent: &str| {
            let row = |&(node, received): &(&str, u64)| BrokerCounters {
                node: node.into(),
                connections: 2,
                received,
                ..<_>::default()
            };
            CountersReply { counters: counts.iter().map(row).collect(), absent: vec![absent.into()] }
        };
        let (nodes, brokers) =
            growth(&reply(&[("a", 100), ("b", 100)], "c"), &reply(&[("a", 130), ("b", 5), ("c", 900), ("d", 1)], ""));
        assert_eq!(Vec::from_iter(nodes.values().map(|it| it[1])), [30, 5, 0, 1]);
        assert_eq!(brokers[0].1[..2], [8, 36]);
    }
}
