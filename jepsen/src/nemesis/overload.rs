//! Overload as a fault: a tenant of its own, with default limits, loads the throttled cluster.

use std::cell::Cell;
use std::time::Duration;

use anyhow::Result;
use rookery_check::history::overload::{Level, Measurement};
use rookery_check::history::{Effect, Event, Time};
use tokio::time::sleep;

use super::{Hit, Nemesis};
use crate::cluster::{MQTT_PORT, TLS_PORT, until};
use crate::hosts::Host;
use crate::machine::cgroup::Throttle;
use crate::overload::{Experiment, HOLD, Http, Load, Target, Tls, probe_during, with_clients};
use crate::workloads::{Env, Stage};

const LEASES_LOST: &str = "rookery_lease_lapsed_total ";
const NOISY: &str = "noisy";
const NEIGHBOUR: &str = "neighbour";
const HTTP_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between two searches for the bottleneck. Each costs a throttled node some CPU time.
const METRICS_PAUSE: Duration = Duration::from_secs(3);

impl Nemesis<'_> {
    pub(super) async fn overload(&self, kind: &str, load: Load) -> Result<()> {
        let hosts = &self.cluster.hosts;
        let mut tenant = Stage::new(Env { home: self.plan.home, ..Env::new(self.history, hosts, self.plan.seed) });
        let target = self.load_target(&mut tenant, NOISY).await?;
        let neighbour = self.load_target(&mut tenant, NEIGHBOUR).await?;
        let nodes = hosts.nodes();
        let before = self.leases_lost().await?;

        let fault = self.begin(kind, Hit { nodes, effect: Effect::Unreliable, detail: String::new() });
        let record = |measurement| {
            if let Measurement::Level(level) | Measurement::Repeated(level) = measurement {
                let Level { offered, begun, useful } = level;
                eprintln!("{:10}offered {offered:.0}/s, begun {begun:.0}/s, useful {useful:.0}/s", "");
            }
            self.history.record(Event::Measured { fault, measurement });
        };
        let experiment = Experiment {
            load,
            scale: self.plan.scale,
            hold: self.plan.hold.unwrap_or(HOLD),
            target: &target,
            cgroups: &self.cluster.cgroups(),
            record: &record,
            peak: &self.peak,
        };
        let all = hosts.all();
        let administer = async |number: usize, place: usize| {
            let host = &all[place % all.len()];
            if number.is_multiple_of(2) {
                host.admin.brokers().update(tenant.env.description(NEIGHBOUR, number as u64)).await.is_ok()
            } else {
                list_accounts(host).await
            }
        };
        let bottleneck = Cell::new(None);
        let search = async { bottleneck.set(self.find_bottleneck(self.plan.scale.throttle(load)).await) };
        // Each wrapper holds its future several times. Without the boxes, a debug build overflows its stack.
        let run = Box::pin(with_clients(load.is_ramp().then_some(search).into_iter(), experiment.run()));
        let connect_over_http = Cell::new(Duration::ZERO);
        let run = Box::pin(async {
            let Some(http) = neighbour.http.as_ref().filter(|_| load.uses_http()) else { return run.await };
            let (done, [open, new]) = http.probe_during(run).await?;
            record(Measurement::QuietRequest(open.as_micros() as Time));
            connect_over_http.set(new);
            done
        });
        let ((done, connect), call) = probe_during(administer, neighbour.probe_during(run)).await;
        done?;
        if load.is_ramp() {
            record(Measurement::Bottleneck(bottleneck.get().map(str::to_owned)));
        }
        record(Measurement::QuietConnect(connect.max(connect_over_http.get()).as_micros() as Time));
        record(Measurement::Administration(call.as_micros() as Time));
        self.end(fault);
        // A node that has restarted counts from 0.
        let lost = self.leases_lost().await?.into_iter().zip(before).map(|(now, before)| now.saturating_sub(before));
        record(Measurement::LeasesLost(lost.sum()));
        tenant.clear_up().await
    }

    /// Creates a broker with the default limits.
    async fn load_target(&self, tenant: &mut Stage, broker: &str) -> Result<Target> {
        let password = tenant.default_broker(broker).await?.shared_password().await?;
        let ports = self.cluster.hosts.all().iter().filter_map(|host| host.rest.clone()).collect();
        let (http, password) = (Some(Http::new(ports, password.clone())), Some(password));
        let (network, members) = (&self.cluster.network, self.cluster.hosts.nodes());
        let at = |port| members.iter().map(|node| (network.address(*node), port).into()).collect();
        if !self.plan.scale.tls {
            return Ok(Target { nodes: at(MQTT_PORT), password, tls: None, http });
        }
        let name = format!("{broker}.{}.rookery.localhost", tenant.env.namespace);
        let tls = Tls::new(&self.cluster.ca(members[0])?, name, network.fleet_addresses())?;
        Ok(Target { nodes: at(TLS_PORT), password, tls: Some(tls), http })
    }

    /// Asks the nodes in turn, until one names a throttled resource and the broker of the load.
    async fn find_bottleneck(&self, Throttle { cores, disk_mb }: Throttle) -> Option<&'static str> {
        let throttled = [cores.map(|_| "cpu"), disk_mb.map(|_| "disk")];
        for host in self.cluster.hosts.all().iter().cycle() {
            sleep(METRICS_PAUSE).await;
            let page = metrics(host).await.unwrap_or_default();
            let named = throttled.into_iter().flatten().find(|resource| names(&page, resource));
            if named.is_some() {
                return named;
            }
        }
        None
    }

    /// How often each member's lease has expired.
    async fn leases_lost(&self) -> Result<Vec<u64>> {
        let mut counts = Vec::new();
        for host in self.cluster.hosts.all() {
            let read = async || leases_lost(&host).await.ok_or_else(|| format!("no {}", LEASES_LOST.trim_end()));
            counts.push(until(&format!("read the metrics of node {}", host.node), read).await?);
        }
        Ok(counts)
    }
}

/// Reads the accounts over REST. Returns whether that has succeeded.
async fn list_accounts(host: &Host) -> bool {
    let Some(url) = host.rest.as_ref().and_then(|rest| rest.join("/client/v4/memberships").ok()) else { return false };
    let answer = host.http.get(url).bearer_auth(&host.api_token).timeout(HTTP_TIMEOUT).send().await;
    answer.is_ok_and(|answer| answer.status().is_success())
}

async fn metrics(host: &Host) -> Option<String> {
    let request = host.http.get(host.monitor.as_ref()?.join("/metrics").ok()?).timeout(HTTP_TIMEOUT);
    request.send().await.ok()?.text().await.ok()
}

/// Whether a page of metrics names this bottleneck, with the broker of the load.
fn names(page: &str, bottleneck: &str) -> bool {
    let (start, end) = (format!("rookery_overloaded{{bottleneck=\"{bottleneck}\""), format!("broker=\"{NOISY}\"}} 1"));
    page.lines().any(|line| line.starts_with(&start) && line.ends_with(&end))
}

async fn leases_lost(host: &Host) -> Option<u64> {
    metrics(host).await?.lines().find_map(|line| line.strip_prefix(LEASES_LOST)?.parse().ok())
}
