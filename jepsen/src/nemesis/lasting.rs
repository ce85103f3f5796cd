//! Faults that last for a given time.
//!
//! A fault is recorded before it begins, and its end before it is undone. So a node that is recorded as cut off is cut
//! off, but for the moment that the injection takes.

use std::time::Duration;

use anyhow::Result;
use rookery_check::history::{Effect, Node};
use rustix::process::Signal;
use tokio::time::sleep;

use super::kinds::{Lasting, Partition, Share};
use super::partitions::{minority, partition, quality};
use super::{Hit, Nemesis};
use crate::cluster::MAX_NODES;
use crate::machine::disk::Disk;
use crate::machine::links::{CLIENTS, Trouble, between};
use crate::recorder::now;
use crate::servers::Mode;

impl Nemesis<'_> {
    pub(super) async fn hold(&self, kind: &str, fault: Lasting, time: Duration) -> Result<()> {
        let (targets, regions) = (self.targets(), self.cluster.equipment.regions);
        let (share, effect) = match fault {
            Lasting::Partition(it) => {
                let mut targets = targets;
                if it == Partition::Region && !self.cluster.equipment.home.is_empty() && !self.dice.one_in(4) {
                    targets.sort_by_key(|node| !self.cluster.equipment.home.contains(node));
                }
                return self.links(kind, partition(it, &targets, regions, &self.dice), time).await;
            }
            Lasting::Network(it) => return self.links(kind, quality(it, &targets, &self.dice), time).await,
            Lasting::Clock => return self.clock(kind, targets[0], time).await,
            Lasting::Server(mode) => return self.server(kind, mode, time).await,
            Lasting::Kill(share) | Lasting::Pause(share) | Lasting::Power(share) => (share, Effect::Down),
            Lasting::Vanish => (Share::One, Effect::Down),
            // A node that stops takes some seconds, in which it counts for the majority.
            Lasting::Stop(share) => (share, Effect::Unreliable),
            Lasting::DiskSlow | Lasting::DiskHung => (Share::One, Effect::Unreliable),
            Lasting::DiskReserve => (Share::One, Effect::None),
            Lasting::DiskFull => (Share::One, Effect::Failing),
        };
        let targets = if share == Share::Minority { self.targets_of_one_shard().await } else { targets };
        let count = match share {
            Share::One => 1,
            Share::Minority => minority(targets.len()),
            Share::All => targets.len(),
        };
        let nodes: Vec<Node> =
            targets.into_iter().filter(|node| !self.taken.borrow().contains(node)).take(count).collect();
        if nodes.is_empty() {
            return Ok(());
        }
        self.taken.borrow_mut().extend(&nodes);
        let number = self.begin(kind, Hit { nodes: nodes.clone(), effect, detail: String::new() });
        match fault {
            Lasting::Pause(_) => self.pause(number, &nodes, time).await,
            Lasting::DiskFull => self.disk(number, nodes[0], [Disk::fill, Disk::make_room], time).await?,
            Lasting::DiskReserve => self.disk(number, nodes[0], [Disk::fill_most, Disk::make_room], time).await?,
            Lasting::DiskHung => self.disk(number, nodes[0], [Disk::freeze, Disk::thaw], time).await?,
            Lasting::DiskSlow => self.slow_disk(number, nodes[0], time).await?,
            _ => self.outage(number, fault, &nodes, time).await?,
        }
        self.taken.borrow_mut().retain(|node| !nodes.contains(node));
        Ok(())
    }

    async fn outage(&self, number: u64, fault: Lasting, nodes: &[Node], time: Duration) -> Result<()> {
        if matches!(fault, Lasting::Vanish | Lasting::Power(_)) {
            // Such a machine does not close its connections.
            let everybody: Vec<Node> = (1..=MAX_NODES).chain([CLIENTS]).collect();
            self.cluster.network.trouble(number, Trouble::cut(between(nodes, &everybody)));
        }
        match fault {
            Lasting::Power(_) => self.cluster.cut_power(nodes).await?,
            Lasting::Stop(_) => self.cluster.end(nodes, Some(Signal::TERM)).await?,
            Lasting::Vanish => {
                nodes.iter().for_each(|node| self.cluster.signal_machine(*node, Signal::KILL));
                self.cluster.end(nodes, None).await?;
            }
            _ => self.cluster.end(nodes, Some(Signal::KILL)).await?,
        }
        sleep(time).await;
        self.end(number);
        self.cluster.network.heal(number);
        nodes.iter().try_for_each(|node| self.cluster.start(*node))
    }

    async fn pause(&self, number: u64, nodes: &[Node], time: Duration) {
        nodes.iter().for_each(|node| self.cluster.signal(*node, Signal::STOP));
        sleep(time).await;
        self.end(number);
        nodes.iter().for_each(|node| self.cluster.signal(*node, Signal::CONT));
    }

    async fn disk(
        &self,
        number: u64,
        node: Node,
        [harm, heal]: [fn(&Disk) -> Result<()>; 2],
        time: Duration,
    ) -> Result<()> {
        self.cluster.with_disk(node, harm).await?;
        sleep(time).await;
        self.end(number);
        self.cluster.with_disk(node, heal).await
    }

    /// The disk stalls again and again, and works for a moment in between.
    async fn slow_disk(&self, number: u64, node: Node, time: Duration) -> Result<()> {
        let (began, stall) = (now(), self.dice.millis(100..1500));
        while began.elapsed() < time {
            self.cluster.with_disk(node, Disk::freeze).await?;
            sleep(stall).await;
            self.cluster.with_disk(node, Disk::thaw).await?;
            sleep(Duration::from_millis(20)).await;
        }
        self.end(number);
        Ok(())
    }

    async fn links(&self, kind: &str, (hit, trouble): (Hit, Trouble), time: Duration) -> Result<()> {
        let number = self.begin(kind, hit);
        self.cluster.network.trouble(number, trouble);
        sleep(time).await;
        self.end(number);
        self.cluster.network.heal(number);
        Ok(())
    }

    async fn clock(&self, kind: &str, node: Node, time: Duration) -> Result<()> {
        let offset = self.dice.choose(&[10, -10, 300, -300, 86_400, -7200]);
        // A node judges credentials and certificates by its own clock, so it may refuse them.
        let number =
            self.begin(kind, Hit { nodes: vec![node], effect: Effect::Unreliable, detail: format!("by {offset:+} s") });
        self.cluster.set_clock(node, offset)?;
        sleep(time).await;
        self.end(number);
        self.cluster.set_clock(node, 0)
    }

    async fn server(&self, kind: &str, mode: Mode, time: Duration) -> Result<()> {
        let number = self.begin(kind, Hit { nodes: Vec::new(), effect: Effect::None, detail: String::new() });
        self.servers.set(mode).await?;
        sleep(time).await;
        self.end(number);
        self.servers.set(Mode::Well).await
    }
}
