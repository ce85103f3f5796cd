//! The faults of processes, machines and the network.

use rookery_check::family;
use rookery_check::history::{Effect, Event, Node};
use tonic::Code;

use super::Nemesis;
use crate::machine::clock::MOST_DRIFT;
use crate::time::ms;

pub const FAULTS: [&str; 26] = [
    "kill-one",
    "kill-minority",
    "kill-all",
    "kill-by-failed-sync",
    "power-one",
    "power-minority",
    "power-all",
    "stop-one",
    "stop-all",
    "pause-one",
    "pause-minority",
    "pause-all",
    "pause-worker",
    "partition-one",
    "partition-halves",
    "partition-one-way",
    "partition-link",
    "partition-flapping",
    "network-jitter",
    "network-loss",
    "network-reset",
    "clock",
    "disk-slow",
    "disk-hung",
    "drain-one",
    "power-for-long",
];

impl Nemesis {
    /// Injects a fault, lets it last, and heals it.
    pub(super) async fn inject(&self, kind: &'static str) {
        // Without a third node to relay, a broken link cuts a node off.
        let kind = if kind == "partition-link" && self.members().len() < 3 { "partition-one" } else { kind };
        let family = family(kind);
        if matches!(family, "partition" | "network") {
            let family = if kind == "partition-flapping" { "network" } else { family };
            if self.network.borrow_mut().insert(family) {
                let nodes = self.victims(kind, self.members());
                let fault = if family == "network" {
                    self.bad_network(kind, nodes[0]).await
                } else {
                    self.partition(kind, &nodes).await
                };
                self.record(Event::Healed { fault });
                self.network.borrow_mut().remove(family);
            }
            return;
        }
        let nodes = self.take(kind);
        if nodes.is_empty() {
            return;
        }
        let fault = match family {
            "power" if kind == "power-for-long" => self.outlast_grace(kind, nodes[0]).await,
            "drain" => self.drain_for_a_while(kind, nodes[0]).await,
            "kill" | "power" | "stop" => self.end_processes(kind, &nodes).await,
            "pause" if kind == "pause-worker" => self.stall(kind, nodes[0]).await,
            "pause" => self.freeze(kind, &nodes).await,
            "clock" => self.set_clock(kind, nodes[0]).await,
            _ => self.slow_disk(kind, nodes[0]).await,
        };
        self.record(Event::Healed { fault });
        if matches!(family, "kill" | "power" | "stop") {
            self.start_again(&nodes).await;
        }
        self.taken.borrow_mut().retain(|node| !nodes.contains(node));
    }

    pub(super) async fn end_processes(&self, kind: &str, nodes: &[Node]) -> u64 {
        let effect = match kind {
            "kill-by-failed-sync" => Effect::Failing,
            "stop-one" | "stop-all" => Effect::Unreliable,
            _ => Effect::Down,
        };
        let (fault, loses_power) = (self.begin(kind, nodes, effect, String::new()), kind.starts_with("power"));
        for machine in nodes.iter().map(|node| self.machine(*node)) {
            match effect {
                Effect::Failing => machine.disk.fail_sync_in(self.rng().below(3)),
                Effect::Unreliable => machine.stop(),
                // The power fails between two steps of a write, if there is one soon.
                _ if loses_power => machine.disk.power_fails_in(self.rng().range(1, 5)),
                _ if machine.node % 3 == 0 => self.kill(machine.node),
                _ => self.crash(machine.node),
            }
        }
        let ended = |node: &Node| !self.machine(*node).runs();
        if effect == Effect::Unreliable && !self.wait(ms(60_000), || nodes.iter().all(ended)).await {
            self.fail(format!("nodes {nodes:?} do not stop"));
        }
        // If several machines lose power, they do so within a moment.
        self.wait(ms(if loses_power { 700 } else { 3000 }), || nodes.iter().any(ended)).await;
        for node in nodes.iter().copied() {
            // After a failed sync, only a restart of the machine shows what its disk has.
            if loses_power || effect == Effect::Failing {
                self.cut_power(node);
            }
        }
        self.last().await;
        fault
    }

    /// The machine stays off until its replicas are moving, or have moved.
    async fn outlast_grace(&self, kind: &str, node: Node) -> u64 {
        let grace = self.set_replication(node, 0).await.map_err(|status| status.code());
        let fault = self.begin(kind, &[node], Effect::Down, format!("setting the grace time: {grace:?}"));
        self.cut_power(node);
        self.pause(14_000, 19_000).await;
        fault
    }

    async fn drain_for_a_while(&self, kind: &str, node: Node) -> u64 {
        let (fault, rate) = (self.begin(kind, &[node], Effect::Unreliable, String::new()), self.rng().pick(&[2, 500]));
        let any = || self.rng().pick(&self.members());
        let has_no_outcome =
            |answer: Result<(), tonic::Status>| answer.is_err_and(|it| it.code() != Code::FailedPrecondition);
        while has_no_outcome(self.drain(any(), node, rate, false).await) {
            self.pause(200, 500).await;
        }
        self.last().await;
        while has_no_outcome(self.undrain(any(), node).await) {
            self.pause(200, 500).await;
        }
        fault
    }

    async fn start_again(&self, nodes: &[Node]) {
        for node in nodes.iter().copied() {
            self.start(node);
            let most = self.rng().pick(&[0, 1500]);
            self.pause(0, most).await;
        }
    }

    async fn freeze(&self, kind: &str, nodes: &[Node]) -> u64 {
        let fault = self.begin(kind, nodes, Effect::Down, String::new());
        nodes.iter().for_each(|node| self.machine(*node).pause(true));
        self.last().await;
        nodes.iter().for_each(|node| self.machine(*node).pause(false));
        fault
    }

    async fn stall(&self, kind: &str, node: Node) -> u64 {
        let (fault, workers) =
            (self.begin(kind, &[node], Effect::Unreliable, String::new()), self.machine(node).workers());
        let worker = (!workers.is_empty()).then(|| self.rng().pick(&workers));
        worker.iter().for_each(|worker| worker.stall(true));
        self.last().await;
        worker.iter().for_each(|worker| worker.stall(false));
        fault
    }

    /// The drift stays after the fault.
    async fn set_clock(&self, kind: &str, node: Node) -> u64 {
        let ahead = self.rng().pick(&[-7_200_000, -20_000, -300, 300, 20_000, 1_200_000]);
        let (drift, clock) = (self.rng().pick(&[-MOST_DRIFT, MOST_DRIFT]), self.machine(node).clock.clone());
        let fault =
            self.begin(kind, &[node], Effect::Unreliable, format!("{ahead} ms ahead, {drift} thousandths fast"));
        clock.set_ahead(ahead);
        clock.set_drift(drift);
        self.last().await;
        clock.set_ahead(0);
        fault
    }

    async fn slow_disk(&self, kind: &str, node: Node) -> u64 {
        let (fault, machine) = (self.begin(kind, &[node], Effect::Unreliable, String::new()), self.machine(node));
        if kind == "disk-hung" {
            machine.hangs.set([true; 3]);
        } else {
            machine.sync_time.set([self.rng().millis(50, 900); 3]);
        }
        self.last().await;
        machine.hangs.take();
        machine.sync_time.set([self.shape.sync_time; 3]);
        fault
    }

    async fn partition(&self, kind: &str, nodes: &[Node]) -> u64 {
        let (inside, mut outside) = (nodes.to_vec(), self.others(nodes));
        let (out, back) = match kind {
            "partition-one-way" => self.rng().pick(&[(true, false), (false, true)]),
            _ => (true, true),
        };
        let fault = match kind {
            "partition-link" if !outside.is_empty() => {
                outside = vec![self.rng().pick(&outside)];
                self.begin(kind, &[nodes[0], outside[0]], Effect::Unreliable, String::new())
            }
            _ if out && back => self.begin(kind, nodes, Effect::CutOff, String::new()),
            _ => self.begin(
                kind,
                nodes,
                Effect::Unreliable,
                format!("nothing {} them", if out { "leaves" } else { "reaches" }),
            ),
        };
        let cut = |is_cut| {
            self.cut(&inside, if out { &outside } else { &[] }, is_cut);
            self.cut(if back { &outside } else { &[] }, &inside, is_cut);
        };
        cut(true);
        self.last().await;
        cut(false);
        fault
    }

    async fn bad_network(&self, kind: &str, node: Node) -> u64 {
        let (jitter, loss) = match kind {
            "network-jitter" => (self.rng().millis(20, 200), 0),
            "network-loss" => (ms(0), self.rng().range(2, 10)),
            // So bad that the node may lose its lease.
            "partition-flapping" if self.rng().percent(50) => (self.rng().millis(200, 1200), 0),
            "partition-flapping" => (ms(0), self.rng().range(10, 40)),
            _ => (ms(0), 0),
        };
        let fault = self.begin(kind, &[node], Effect::Unreliable, format!("{jitter:?} of jitter, {loss}% lost"));
        let set = |jitter, loss| {
            for (from, to) in self.others(&[node]).into_iter().flat_map(|other| [(node, other), (other, node)]) {
                let mut net = self.net.lock();
                (net.link(from, to).jitter, net.link(from, to).loss) = (jitter, loss);
            }
        };
        if kind == "network-reset" {
            let times = self.rng().range(1, 4);
            for _ in 0..times {
                self.net.lock().reset(|from, _| from == node);
                self.pause(1, 400).await;
            }
        } else {
            set(jitter, loss);
            self.last().await;
            set(ms(0), 0);
        }
        fault
    }
}
