//! Moves a broker to other shards ([why](../../../docs/internals/moves.md)). The metadata has the phase of each move.
//! One node, the coordinator, does the work of that phase and then proposes the next.

use std::collections::BTreeSet;
use std::sync::Arc;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, CellId, LogIndex, NodeId};
use rookery_base::topics::rendezvous;
use serde::{Deserialize, Serialize};

use super::apply::{Answer, Cx};
use super::brokers::{self, Broker};
use super::homes::{self, BrokerHome, BrokerShards};
use super::journal::Change;
use super::outcome::{Outcome, Refused};
use super::state::State;

/// Moves that may copy or switch at one time. Each keeps a second copy of its broker.
pub const MAX_MOVES: usize = 4;
/// A move is cancelled after so many failed pauses, because each disconnects the clients.
const MAX_PAUSES: u32 = 3;

/// How far a move has come. New variants come last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MovePhase {
    /// The source serves, and the target gets a copy.
    #[default]
    Copying,
    /// Nobody serves. The source is frozen, and the target gets the last changes.
    Pausing,
    /// The pause has failed or was cancelled, and the source prepares to serve again.
    Reverting,
    /// The broker has its new home, which prepares to serve. The move cannot be cancelled any more.
    Switching,
    /// The target serves, and the source deletes its copy.
    Cleaning,
    /// The move was cancelled. The source serves, and the target deletes its copy.
    Discarding,
    /// The broker has moved.
    Done,
    /// The broker has stayed.
    Cancelled,
    /// Nobody serves. The broker is new, and gets its data from a backup. `Switching` follows.
    Restoring,
}

impl MovePhase {
    /// Whether the broker's clients must wait.
    pub fn is_paused(self) -> bool {
        matches!(self, Self::Pausing | Self::Reverting | Self::Switching | Self::Restoring)
    }

    /// Whether the move may still switch, or be cancelled.
    pub fn is_before_switch(self) -> bool {
        matches!(self, Self::Copying | Self::Pausing | Self::Reverting)
    }

    /// Whether no work is left.
    pub fn is_over(self) -> bool {
        matches!(self, Self::Done | Self::Cancelled)
    }
}

/// What the coordinator has last reported.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveProgress {
    /// Sessions of which the target has a copy.
    pub sessions: u64,
    /// Queued messages of which it has a copy.
    pub messages: u64,
    /// Retained messages of which it has a copy.
    pub retained: u64,
    /// Why the move cannot continue now; empty if it can.
    pub obstacle: String,
}

/// The latest move of a broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerMove {
    /// The broker.
    pub broker: BrokerId,
    /// The index of the command that began the move.
    pub id: LogIndex,
    /// The home that the broker had then.
    pub from: Option<BrokerHome>,
    /// The home that it gets.
    pub to: Option<BrokerHome>,
    /// The shards of `from`.
    pub source: BrokerShards,
    /// The shards of `to`.
    pub target: BrokerShards,
    /// The phase.
    pub phase: MovePhase,
    /// The index of the command that began the phase. Shards refuse the commands of earlier steps.
    pub step: LogIndex,
    /// Why the move was cancelled, if it was.
    pub cancelled: Option<String>,
    /// The number of its pauses so far.
    pub pauses: u32,
    /// See [`MoveProgress`].
    pub progress: MoveProgress,
    /// When the move began.
    pub began: UnixMillis,
    /// When the phase began.
    pub phase_began: UnixMillis,
}

impl BrokerMove {
    /// Whether the data comes from a backup. Any other move changes the home.
    pub fn is_restore(&self) -> bool {
        self.from == self.to
    }

    /// Whether the broker gets other workers, leases and stores of retained messages.
    pub fn changes_cell(&self) -> bool {
        self.source.cell() != self.target.cell()
    }
}

/// A command of this module.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveChange {
    /// Begins a move to this home, or to none. Changes nothing if that move is under way.
    Begin(Option<BrokerHome>),
    /// Cancels a move that has not switched.
    Cancel,
    /// The work of the phase with this step is done.
    Advance(LogIndex),
    /// The pause with this step cannot be finished now.
    Revert(LogIndex),
    /// The progress of the phase with this step.
    Report(LogIndex, MoveProgress),
    /// Cancels the move in the phase with this step, for this reason.
    GiveUp(LogIndex, String),
}

impl State {
    /// The latest move of a broker, which may be over.
    pub fn move_of(&self, broker: BrokerId) -> Option<&Arc<BrokerMove>> {
        self.moves.get(&broker)
    }

    /// The moves that are not over, also those of deleted brokers.
    pub fn moves(&self) -> impl Iterator<Item = &Arc<BrokerMove>> {
        self.moves.values().filter(|it| !it.phase.is_over())
    }

    /// Whether no node may serve the broker now.
    pub fn is_paused(&self, broker: BrokerId) -> bool {
        self.move_of(broker).is_some_and(|it| it.phase.is_paused())
    }

    /// The index of the command that began the broker's latest pause; 0 if it never had one. It tells a reader that has
    /// skipped some views whether it has missed a pause.
    pub fn last_pause(&self, broker: BrokerId) -> LogIndex {
        self.pauses.get(&broker).copied().unwrap_or_default()
    }

    /// The index of the pause that brought the broker's retained messages into its cell; 0 if they were
    /// always there. A node's copy with an earlier version may contain deleted messages.
    pub fn retained_version(&self, broker: BrokerId) -> LogIndex {
        self.retained_versions.get(&broker).copied().unwrap_or_default()
    }

    /// The state for a copy of a stopped node. Unfinished restores are left out. Unfinished switches to another cell are
    /// undone, because only the old home is sure to have all data.
    #[must_use]
    pub fn without_unfinished_moves(&self) -> Self {
        let mut state = self.clone();
        super::restores::abort_all(&mut state, Cx { index: self.applied, at: UnixMillis(0) });
        for moving in self.moves().filter(|it| it.phase == MovePhase::Switching && it.changes_cell()) {
            state.moves.remove(&moving.broker);
            if let Some(broker) = brokers::in_place(&mut state, moving.broker) {
                broker.settings.home.clone_from(&moving.from);
            }
        }
        state
    }

    /// The node that does the work of a move: a live one, in the target's region if possible.
    pub fn coordinator_of(&self, moving: &BrokerMove) -> Option<NodeId> {
        let region = moving.to.as_ref().or(moving.from.as_ref()).map(|home| &home.region);
        let is_near = |node: NodeId| self.node(node).map(|it| &it.card.region) == region;
        self.live_set().keys().copied().max_by_key(|node| (is_near(*node), rendezvous(node.0, moving.id.0)))
    }
}

pub(super) fn run(state: &mut State, cx: Cx, broker: BrokerId, change: &MoveChange) -> Answer {
    match change {
        MoveChange::Begin(to) => begin(state, cx, broker, to.as_ref())?,
        MoveChange::Cancel => cancel_on_request(state, cx, broker)?,
        MoveChange::Advance(step) => advance(state, cx, at_step(state, broker, *step)?)?,
        MoveChange::Revert(step) => {
            let mut moving = at_step(state, broker, *step)?;
            if moving.phase == MovePhase::Pausing {
                let reason = format!("the switch failed {MAX_PAUSES} times: {}", moving.progress.obstacle);
                moving.cancelled = (moving.pauses >= MAX_PAUSES).then_some(reason);
                enter(state, cx, moving, MovePhase::Reverting);
            }
        }
        MoveChange::GiveUp(step, reason) => cancel(state, cx, |it| it.broker == broker && it.step == *step, reason),
        MoveChange::Report(step, progress) => {
            let moving = BrokerMove { progress: progress.clone(), ..at_step(state, broker, *step)? };
            state.moves.insert(broker, Arc::new(moving));
        }
    }
    Ok(Outcome::Done)
}

fn at_step(state: &State, broker: BrokerId, step: LogIndex) -> Result<BrokerMove, Refused> {
    let moving = state.move_of(broker).filter(|it| it.step == step);
    moving.map(|it| BrokerMove::clone(it)).ok_or_else(|| Refused::precondition("the move is in a later phase"))
}

fn begin(state: &mut State, cx: Cx, id: BrokerId, to: Option<&BrokerHome>) -> Result<(), Refused> {
    let broker = brokers::existing(state, id)?.clone();
    let (name, from) = (&broker.name, broker.settings.home.as_ref());
    if let Some(earlier) = state.move_of(id).filter(|it| !it.phase.is_over()) {
        if earlier.cancelled.is_none() && earlier.to.as_ref() == to {
            return Ok(());
        }
        return Err(Refused::precondition(format!("broker {name} has a move that is not finished; wait for its end")));
    }
    if from.map(|it| (&it.region, it.survives_region)) == to.map(|it| (&it.region, it.survives_region)) {
        return Err(Refused::exists(format!("broker {name} is already there")));
    }
    if state.hub(id).is_some() && to.is_some_and(|home| !home.survives_region) {
        return Err(Refused::precondition(format!(
            "broker {name} is a hub, so its home must survive the loss of the region: add --survive region"
        )));
    }
    if state.moves().filter(|it| it.phase.is_before_switch() || it.phase == MovePhase::Switching).count() >= MAX_MOVES {
        return Err(Refused::limit(format!("{MAX_MOVES} brokers are moving; wait until one of them has switched")));
    }
    let is_involved =
        |region: &String| from.into_iter().chain(to).any(|it| !it.survives_region && it.region == *region);
    if let Some(home) = state.homes().find(|home| home.awaits_retained && is_involved(&home.region)) {
        let region = &home.region;
        return Err(Refused::precondition(format!("the restored home {region} has no nodes yet; add them first")));
    }
    if let Some(to) = to {
        to.check()?;
        homes::prepare(state, cx, to)?;
    }
    start(state, cx, id, (from, to), MovePhase::Copying);
    Ok(())
}

fn start(
    state: &mut State,
    cx: Cx,
    id: BrokerId,
    (from, to): (Option<&BrokerHome>, Option<&BrokerHome>),
    phase: MovePhase,
) {
    let moving = BrokerMove {
        broker: id,
        id: cx.index,
        from: from.cloned(),
        to: to.cloned(),
        source: state.shards_for(from),
        target: state.shards_for(to),
        phase,
        step: cx.index,
        cancelled: None,
        pauses: 0,
        progress: MoveProgress::default(),
        began: cx.at,
        phase_began: cx.at,
    };
    enter(state, cx, moving, phase);
}

/// Pauses a new broker until [`finish_restore`].
pub(super) fn begin_restore(state: &mut State, cx: Cx, broker: &Broker) {
    let home = broker.settings.home.as_ref();
    start(state, cx, broker.id, (home, home), MovePhase::Restoring);
}

pub(super) fn finish_restore(state: &mut State, cx: Cx, id: BrokerId) {
    if let Some(moving) = state.move_of(id).map(|it| BrokerMove::clone(it)) {
        enter(state, cx, moving, MovePhase::Switching);
    }
}

fn advance(state: &mut State, cx: Cx, mut moving: BrokerMove) -> Result<(), Refused> {
    let next = match moving.phase {
        MovePhase::Copying => {
            moving.pauses = moving.pauses.saturating_add(1);
            MovePhase::Pausing
        }
        MovePhase::Pausing => {
            let mut broker = Broker::clone(brokers::existing(state, moving.broker)?);
            broker.settings.home.clone_from(&moving.to);
            brokers::store(state, cx, broker, true);
            if moving.changes_cell() {
                state.retained_versions.insert(moving.broker, moving.step);
            }
            MovePhase::Switching
        }
        MovePhase::Reverting if moving.cancelled.is_some() => MovePhase::Discarding,
        MovePhase::Reverting => MovePhase::Copying,
        MovePhase::Switching => MovePhase::Cleaning,
        MovePhase::Cleaning => MovePhase::Done,
        MovePhase::Discarding => MovePhase::Cancelled,
        MovePhase::Done | MovePhase::Cancelled | MovePhase::Restoring => return Ok(()),
    };
    // After a failed pause, the obstacle says why it has failed.
    if next != MovePhase::Copying {
        moving.progress.obstacle.clear();
    }
    enter(state, cx, moving, next);
    Ok(())
}

fn enter(state: &mut State, cx: Cx, moving: BrokerMove, phase: MovePhase) {
    let id = moving.broker;
    let begins_pause = phase.is_paused() && !moving.phase.is_paused();
    if begins_pause {
        state.pauses.insert(id, cx.index);
    }
    let moving = Arc::new(BrokerMove { phase, step: cx.index, phase_began: cx.at, ..moving });
    state.moves.insert(id, moving.clone());
    if state.broker(id).is_some() {
        state.note(cx.index, Change::Broker { id, restricts: begins_pause });
    } else if phase.is_over() {
        state.moves.remove(&id);
    }
    if phase.is_over() {
        moving.from.iter().chain(&moving.to).for_each(|home| homes::stop_leading_if_unused(state, home, None));
    }
    state.note(cx.index, Change::Placement);
}

fn cancel_on_request(state: &mut State, cx: Cx, id: BrokerId) -> Result<(), Refused> {
    let name = &brokers::existing(state, id)?.name;
    match state.move_of(id).map(|it| it.phase) {
        None | Some(MovePhase::Done | MovePhase::Cancelled) => {
            Err(Refused::precondition(format!("broker {name} is not moving")))
        }
        Some(MovePhase::Switching | MovePhase::Cleaning) => Err(Refused::precondition(format!(
            "broker {name} has already switched to its new home; move it back when this move is done"
        ))),
        Some(_) => {
            cancel(state, cx, |it| it.broker == id, "an administrator cancelled it");
            Ok(())
        }
    }
}

/// Cancels the affected moves that have not switched.
pub(super) fn cancel(state: &mut State, cx: Cx, is_affected: impl Fn(&BrokerMove) -> bool, reason: &str) {
    let open = state.moves().filter(|it| it.phase.is_before_switch() && it.cancelled.is_none() && is_affected(it));
    for mut moving in Vec::from_iter(open.map(|it| BrokerMove::clone(it))) {
        moving.cancelled = Some(reason.to_owned());
        let next = if moving.phase.is_paused() { MovePhase::Reverting } else { MovePhase::Discarding };
        enter(state, cx, moving, next);
    }
}

/// Shards of these cells go back to an earlier state, in which a gate may be closed or a copy staged. So moves repeat their
/// last phases there. Those before the switch are cancelled, because a source may use its latest IDs and positions again.
pub(super) fn after_recovery(state: &mut State, cx: Cx, cells: &BTreeSet<CellId>) {
    let is_recovered = |shards: &BrokerShards| cells.contains(&shards.cell());
    let is_affected = |moving: &BrokerMove| is_recovered(&moving.source) || is_recovered(&moving.target);
    cancel(state, cx, is_affected, "shards were recovered");
    let affected = state.moves.values().filter(|it| is_affected(it) && state.broker(it.broker).is_some());
    for moving in Vec::from_iter(affected.map(|it| BrokerMove::clone(it))) {
        let phase = match moving.phase {
            MovePhase::Done | MovePhase::Cleaning if is_recovered(&moving.target) => MovePhase::Switching,
            MovePhase::Cancelled | MovePhase::Discarding if moving.pauses > 0 && is_recovered(&moving.source) => {
                MovePhase::Reverting
            }
            MovePhase::Done => MovePhase::Cleaning,
            MovePhase::Cancelled => MovePhase::Discarding,
            phase => phase,
        };
        enter(state, cx, moving, phase);
    }
}

/// Call this just before a broker is deleted. An unfinished move stays until the shards have dropped its copy.
pub(super) fn forget(state: &mut State, cx: Cx, broker: BrokerId) {
    state.pauses.remove(&broker);
    state.retained_versions.remove(&broker);
    if let Some(moving) = state.moves.remove(&broker).filter(|it| !it.phase.is_over()) {
        let cancelled = Some("the broker was deleted".to_owned());
        enter(state, cx, BrokerMove { cancelled, ..BrokerMove::clone(&moving) }, MovePhase::Discarding);
    }
}
