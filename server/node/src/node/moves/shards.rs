//! What a coordinator does with the shards of a move. Errors are texts for the operator.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use parking_lot::Mutex;
use rookery_base::consensus::SharedConsensus;
use rookery_base::ids::{BrokerId, CellId, GroupId, LogIndex, QueueId, SessionId, SessionName, Slot};
use rookery_base::limits::SLOTS;
use rookery_base::slots::SlotSet;
use rookery_metadata::{BrokerMove, Metadata};
use rookery_query::Queries;
use rookery_query::transfer::DiffShard;
use rookery_shard::{Command, DiffRequest, Gate, Outcome, TransferAction, TransferCommand, TransferOutcome};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::progress::Progress;
use crate::node::admin::Admin;
use crate::node::services::NodeServices;

/// Pause between two questions whether a shard is quiet, and the time after which the wait counts as an obstacle.
const QUIET_EVERY: Duration = Duration::from_millis(25);
const QUIET_WITHIN: Duration = Duration::from_secs(5);

/// How much of the machines a task may take.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    /// The broker is being served.
    Background,
    /// Its clients wait.
    Pause,
    /// Each command occupies a shard's thread for tens of milliseconds.
    Gentle,
}

impl Pace {
    /// Runs a few tasks at a time. Each has one batch in memory.
    pub async fn run(self, tasks: Vec<impl Future<Output = Result<(), String>>>) -> Result<(), String> {
        let turns = Semaphore::new(match self {
            Self::Pause => 64,
            Self::Background => 4,
            Self::Gentle => 2,
        });
        let mut all = Vec::new();
        for task in tasks {
            all.push(async {
                let _turn = turns.acquire().await;
                task.await
            });
        }
        try_join_all(all).await.map(drop)
    }
}

pub(super) struct Shards {
    consensus: SharedConsensus,
    queries: Queries,
    metadata: Metadata,
    broker: BrokerId,
    step: LogIndex,
    sources: BTreeSet<GroupId>,
    targets: BTreeSet<GroupId>,
    /// The slots that change their shard, by source and target.
    routes: BTreeMap<(GroupId, GroupId), SlotSet>,
}

pub(super) fn unexpected(shard: GroupId) -> String {
    format!("shard {shard} gave an unexpected answer")
}

impl Shards {
    pub fn new(admin: &Admin, moving: &BrokerMove) -> Self {
        let view = admin.metadata.view();
        let mut shards = Self {
            consensus: admin.cells.cluster().consensus.clone(),
            queries: admin.queries.clone(),
            metadata: admin.metadata.clone(),
            broker: moving.broker,
            step: moving.step,
            sources: BTreeSet::new(),
            targets: BTreeSet::new(),
            routes: BTreeMap::new(),
        };
        for slot in (0..SLOTS).map(Slot) {
            let (source, target) = (view.group_among(&moving.source, slot), view.group_among(&moving.target, slot));
            shards.sources.insert(source);
            shards.targets.insert(target);
            if source != target {
                shards.routes.entry((source, target)).or_default().insert(slot);
            }
        }
        shards
    }

    pub async fn propose(&self, shard: GroupId, action: TransferAction) -> Result<TransferOutcome, String> {
        let command = Command::Transfer(Box::new(TransferCommand { broker: self.broker, step: self.step, action }));
        let applied = self.consensus.propose(shard, command.encode()).await;
        match Outcome::decode(&applied.map_err(|why| format!("shard {shard}: {why}"))?.outcome) {
            Ok(Outcome::Transfer(outcome)) => Ok(*outcome),
            Ok(Outcome::NoQueuesYet) => Err(format!("shard {shard} has not reached the cluster's version yet")),
            Ok(Outcome::Refused(why)) => Err(format!("shard {shard} refused a step of the move: {why:?}")),
            _ => Err(unexpected(shard)),
        }
    }

    /// False if the shard was one of a home that has been dissolved.
    fn exists(&self, shard: GroupId) -> bool {
        !self.metadata.view().was_dissolved(shard.cell())
    }

    /// Makes one pass.
    pub async fn copy(&self, own: &NodeServices, pace: Pace, progress: &Mutex<Progress>) -> Result<(), String> {
        pace.run(self.routes.keys().map(|route| self.copy_route(own, *route, progress)).collect()).await
    }

    async fn copy_route(
        &self,
        own: &NodeServices,
        route @ (source, target): (GroupId, GroupId),
        progress: &Mutex<Progress>,
    ) -> Result<(), String> {
        let mut action = TransferAction::List(source);
        loop {
            let TransferOutcome::Staged(next, size) = self.propose(target, action).await? else {
                return Err(unexpected(target));
            };
            progress.lock().set_staged(route, size);
            let Some(inventory) = next else { return Ok(()) };
            let request = DiffRequest { broker: self.broker, slots: self.routes[&route].clone(), inventory };
            let query = DiffShard { shard: source, request, target_lag: own.store.lag().0 };
            let reply = self.queries.ask_leader(source, query).await;
            let batch = reply.ok_or_else(|| format!("no leader of shard {source} responds"))??;
            action = TransferAction::Stage(source, Box::new(batch));
        }
    }

    /// Closes the source's shards, and waits until all are quiet.
    pub async fn close_sources(&self) -> Result<(), String> {
        let closed = try_join_all(self.sources.iter().map(|shard| self.close(*shard)));
        let late = |_| "the broker's connections are still ending, or their wills and events are being published";
        timeout(QUIET_WITHIN, closed).await.map_err(late)?.map(drop)
    }

    async fn close(&self, shard: GroupId) -> Result<(), String> {
        while self.propose(shard, TransferAction::SetGate(Gate::Closed)).await? != TransferOutcome::Quiet(true) {
            sleep(QUIET_EVERY).await;
        }
        Ok(())
    }

    pub async fn set_source_gates(&self, gate: Gate) -> Result<(), String> {
        self.propose_to(&self.sources, &TransferAction::SetGate(gate)).await.map(drop)
    }

    pub async fn resume_sources(&self) -> Result<(), String> {
        self.propose_to(&self.sources, &TransferAction::Resume).await.map(drop)
    }

    pub async fn resume_targets(&self) -> Result<(), String> {
        self.propose_to(&self.targets, &TransferAction::Resume).await.map(drop)
    }

    pub async fn open_targets(&self) -> Result<(), String> {
        self.propose_to(&self.targets, &TransferAction::SetGate(Gate::Open)).await.map(drop)
    }

    async fn propose_to(
        &self,
        shards: &BTreeSet<GroupId>,
        action: &TransferAction,
    ) -> Result<Vec<TransferOutcome>, String> {
        try_join_all(shards.iter().map(|shard| self.propose(*shard, action.clone()))).await
    }

    /// Tells each target the new names of what it refers to, and checks that its copy is complete.
    pub async fn translate_names(&self) -> Result<(), String> {
        Pace::Pause.run(self.targets.iter().map(|shard| self.translate_names_of(*shard)).collect()).await
    }

    async fn translate_names_of(&self, shard: GroupId) -> Result<(), String> {
        let mut after = None;
        loop {
            let answer = self.propose(shard, TransferAction::References(after)).await?;
            let TransferOutcome::References { names, has_more, is_complete } = answer else {
                return Err(unexpected(shard));
            };
            if !is_complete {
                return Err(format!("the copy in shard {shard} lacks messages"));
            }
            after = names.last().copied();
            if after.is_some() {
                self.propose(shard, TransferAction::Rename(self.new_names(names).await?)).await?;
            }
            if !has_more {
                return Ok(());
            }
        }
    }

    async fn new_names(&self, names: Vec<SessionName>) -> Result<Vec<(SessionName, Option<SessionName>)>, String> {
        // What no target has staged has ended, unless it can stay in its shard.
        let may_stay = |shard| self.targets.contains(shard);
        let mut new = BTreeMap::from_iter(names.iter().filter(|it| !may_stay(&it.shard)).map(|name| (*name, None)));
        let sources = BTreeSet::from_iter(names.iter().map(|name| name.shard));
        let asked = self.routes.keys().filter(|(source, _)| sources.contains(source)).map(|(_, it)| *it).collect();
        let answers = self.propose_to(&asked, &TransferAction::LookUp(names)).await?;
        for (shard, answer) in asked.into_iter().zip(answers) {
            let TransferOutcome::Found(found) = answer else { return Err(unexpected(shard)) };
            new.extend(found.into_iter().map(|(name, id)| (name, Some(SessionName { shard, id: SessionId(id.0) }))));
        }
        Ok(new.into_iter().collect())
    }

    /// Puts the copies to use, and waits until all nodes have their filters.
    pub async fn install(&self, own: &NodeServices) -> Result<(), String> {
        // Commits within a home are quick, so a few shards keep the CPUs busy. More would only delay other brokers.
        let pace = if own.cell == CellId::CLUSTER { Pace::Pause } else { Pace::Gentle };
        pace.run(self.targets.iter().map(|shard| self.install_in(own, *shard)).collect()).await
    }

    async fn install_in(&self, own: &NodeServices, shard: GroupId) -> Result<(), String> {
        let version = loop {
            match self.propose(shard, TransferAction::Install).await? {
                TransferOutcome::Installed(Some(version)) => break version,
                TransferOutcome::Installed(None) => {}
                _ => return Err(unexpected(shard)),
            }
        };
        match own.feeds.get() {
            Some(feeds) if feeds.await_filters(shard, version, None).await => Ok(()),
            _ => Err(format!("not all nodes have the subscriptions of shard {shard} yet")),
        }
    }

    /// Deletes what has moved from the source.
    pub async fn evict(&self, pace: Pace) -> Result<(), String> {
        pace.run(self.routes.iter().map(|((source, _), slots)| self.evict_from(*source, slots)).collect()).await
    }

    async fn evict_from(&self, shard: GroupId, slots: &SlotSet) -> Result<(), String> {
        let mut next = self.exists(shard).then_some(QueueId(0));
        while let Some(from) = next {
            let answer = self.propose(shard, TransferAction::Evict(slots.clone(), from)).await?;
            let TransferOutcome::Evicted(rest) = answer else { return Err(unexpected(shard)) };
            next = rest;
        }
        Ok(())
    }

    /// Opens all gates, and drops what is still staged. A shard that fails does not hold up the others.
    pub async fn finish(&self) -> Result<(), String> {
        join_all(self.sources.union(&self.targets).map(|shard| self.finish_in(*shard))).await.into_iter().collect()
    }

    async fn finish_in(&self, shard: GroupId) -> Result<(), String> {
        while self.exists(shard)
            && self.propose(shard, TransferAction::Finish).await? == TransferOutcome::Finished(false)
        {}
        Ok(())
    }
}
