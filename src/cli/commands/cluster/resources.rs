//! `rookery cluster resources`.

use rookery_base::plain::plain;
use rookery_proto::admin::traffic_client::TrafficClient;
use rookery_proto::admin::{NodeResources, ResourcesRequest};
use rookery_telemetry::tell;
use serde_json::{Value, json};

use crate::cli::Failure;
use crate::cli::connect::{Api, call};
use crate::cli::output::{self, Output};

pub fn show(api: &Api) -> Result<(), Failure> {
    let reply = call!(api, TrafficClient.resources(ResourcesRequest::default()))?;
    if api.output == Output::Json {
        output::json(&reply);
        return Ok(());
    }
    let columns = ["node", "cpu", "memory", "free_disk", "connections"];
    output::list(api.output, &columns, &Vec::from_iter(reply.nodes.iter().map(row)));
    if !reply.absent.is_empty() {
        tell(&format!("warning: no response from {}", plain(&reply.absent.join(", "))));
    }
    Ok(())
}

fn row(node: &NodeResources) -> Value {
    let share = |part: Option<u64>, whole: Option<u64>| Some(format!("{} of {} MiB", part? >> 20, whole? >> 20));
    json!({
        "node": node.node,
        "cpu": node.cores.map(|cores| format!("{:.2} of {cores} cores", f64::from(node.cpu_percent) / 100.0)),
        "memory": share(node.memory_bytes, node.memory_limit_bytes),
        "free_disk": share(node.disk_free_bytes, node.disk_bytes),
        "connections": node.connections,
    })
}
