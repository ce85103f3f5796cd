//! Injects faults, heals them, and records both.

mod kinds;
mod lasting;
mod moves;
mod overload;
mod partitions;
mod plan;
mod procedures;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use rookery_check::history::{Effect, Event, Node};
use tokio::sync::Notify;
use tokio::time::sleep;

pub use self::kinds::{Action, Choice, FAULTS, Fault, Procedure, families};
use self::plan::Step;
pub use self::plan::steps;
use crate::cluster::Cluster;
use crate::dice::Dice;
use crate::monitor::{Monitor, shard_voters};
use crate::options::Plan;
use crate::recorder::{Recorder, now};
use crate::servers::Servers;
use crate::workloads::{Newcomers, Stage};

/// The time of load before the first fault.
const WARM_UP: Duration = Duration::from_secs(2);

/// What a fault does, for the history.
struct Hit {
    nodes: Vec<Node>,
    effect: Effect,
    detail: String,
}

pub struct Nemesis<'a> {
    cluster: &'a Cluster,
    servers: &'a Servers,
    monitor: &'a Monitor,
    newcomers: &'a Newcomers,
    stage: &'a Stage,
    history: &'a Recorder,
    plan: &'a Plan,
    dice: Dice,
    /// Notified when an overload fault reaches its highest load.
    peak: Notify,
    /// Notified whenever brokers begin to move.
    move_begins: Notify,
    /// The nodes whose process or disk a fault holds. No second fault may touch them.
    taken: RefCell<BTreeSet<Node>>,
}

impl<'a> Nemesis<'a> {
    pub fn new(
        cluster: &'a Cluster,
        servers: &'a Servers,
        monitor: &'a Monitor,
        newcomers: &'a Newcomers,
        stage: &'a Stage,
        plan: &'a Plan,
    ) -> Self {
        let dice = Dice::new(plan.seed, "nemesis");
        Self {
            cluster,
            servers,
            monitor,
            newcomers,
            stage,
            history: &stage.env.history,
            plan,
            dice,
            peak: Notify::new(),
            move_begins: Notify::new(),
            taken: RefCell::default(),
        }
    }

    /// Takes the steps for this long, and finishes the last one. Everything is healed afterwards.
    pub async fn run(&self, steps: impl Iterator<Item = Step>, time: Duration) -> Result<()> {
        let end = now() + time;
        let left = || end.saturating_duration_since(now());
        sleep(WARM_UP).await;
        for step in steps {
            let second = async {
                if step.fault.is_overload() {
                    self.peak.notified().await;
                }
                let Some(second) = step.second else { return Ok(()) };
                sleep(step.hold / 3).await;
                if step.fault.action == Action::Procedure(Procedure::Move) && !self.cluster.awaits_upgrade() {
                    self.move_begins.notified().await;
                    sleep(self.moment_in_move()).await;
                }
                self.inject(second, step.hold).await
            };
            tokio::try_join!(self.inject(step.fault, step.hold), second)?;
            if step.may_end && left() <= step.rest {
                break;
            }
            sleep(step.rest).await;
        }
        sleep(left()).await;
        Ok(())
    }

    async fn inject(&self, fault: Fault, hold: Duration) -> Result<()> {
        match fault.action {
            Action::Lasting(lasting) => self.hold(fault.name, lasting, hold).await,
            Action::Overload(load) => self.overload(fault.name, load).await,
            Action::Procedure(procedure) => self.carry_out(fault.name, procedure, hold).await,
        }
    }

    /// The members in the order in which faults hit them. The metadata leader comes first more often than the others.
    fn targets(&self) -> Vec<Node> {
        let mut members = self.dice.shuffled(self.cluster.hosts.nodes());
        if self.dice.one_in(3) {
            members.sort_by_key(|node| Some(*node) != self.monitor.leader());
        }
        members
    }

    /// As [`Nemesis::targets`], but those that share the most shards with the first one come right after it.
    async fn targets_of_one_shard(&self) -> Vec<Node> {
        let mut members = self.targets();
        let first = members[0];
        let shards = shard_voters(&self.cluster.hosts.at(0)).await;
        let shared =
            |node: &Node| shards.iter().filter(|voters| voters.contains(&first) && voters.contains(node)).count();
        members[1..].sort_by_key(|node| std::cmp::Reverse(shared(node)));
        members
    }

    /// Records the beginning of a fault, and returns its number.
    fn begin(&self, kind: &str, Hit { nodes, effect, detail }: Hit) -> u64 {
        let fault = self.history.number();
        let seconds = self.history.time() as f64 / 1e6;
        eprintln!("{}", format!("{seconds:6.1} s  {kind} {} {detail}", crate::report::nodes(&nodes)).trim_end());
        self.history.record(Event::Fault { fault, kind: kind.to_owned(), nodes, effect, detail });
        fault
    }

    fn end(&self, fault: u64) {
        self.history.record(Event::Healed { fault });
    }
}
