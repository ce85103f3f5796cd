//! A shard's part in [the move of a broker](../../../docs/internals/moves.md).
//!
//! The source finds what differs (`diff`), and the target stages it (`staging`). `gate` holds the broker still during the
//! pause. Then the target puts its copy to use (`install`, `names`), and the source deletes its own (`evict`).
//! A restored broker has no source, and comes through `load`.

mod batch;
mod diff;
mod evict;
mod gate;
mod install;
mod load;
mod names;
mod record;
mod staging;

use std::collections::BTreeMap;

use rookery_base::ids::{BrokerId, ClientId, GroupId, LogIndex, QueueId, SessionId, SessionName};
use rookery_base::slots::SlotSet;
use serde::{Deserialize, Serialize};

use self::batch::CopyCursor;
pub use self::batch::{Batch, Inventory};
pub use self::diff::{DiffRequest, Plan};
pub use self::gate::Gate;
pub use self::load::LoadedMember;
use self::staging::Staging;
use crate::{BackupEntry, Outcome, Queued, Refusal, ShardState};

/// The brokers that move or have moved. An entry outlasts its move, so that late commands are refused.
pub(crate) type Transfers = BTreeMap<BrokerId, Transfer>;

/// What a shard knows about the moves of one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Transfer {
    /// The highest step of any command.
    step: LogIndex,
    gate: Gate,
    /// The step in which the gate was set.
    gate_step: LogIndex,
    /// The copies, by their source shards.
    staged: BTreeMap<GroupId, Staging>,
    /// See [`TransferAction::Rename`].
    names: BTreeMap<SessionName, Option<SessionName>>,
    /// The new IDs for the entries of a backup, by their owners and old IDs.
    loaded: BTreeMap<(ClientId, u64), u64>,
}

/// A command of a move's coordinator. Each may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferCommand {
    /// The broker.
    pub broker: BrokerId,
    /// The metadata index at which the phase began. The shard refuses the command if it has seen a higher one.
    pub step: LogIndex,
    /// What to do.
    pub action: TransferAction,
}

/// What a [`TransferCommand`] does. Variants are only ever appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransferAction {
    /// Begins a pass over the copy from this source. Answered by [`TransferOutcome::Staged`].
    List(GroupId),
    /// Changes the copy from this source. Answered by [`TransferOutcome::Staged`].
    Stage(GroupId, Box<Batch>),
    /// Sets the gate, unless it has had a later state in this step. Answered by [`TransferOutcome::Quiet`].
    SetGate(Gate),
    /// Opens the gate after a pause, and gives the clients time to return. Answered by [`TransferOutcome::Quiet`].
    Resume,
    /// Lists the sessions and shared queues that the broker's state refers to, after this name. Answered by
    /// [`TransferOutcome::References`].
    References(Option<SessionName>),
    /// Finds the new IDs of those of these sessions and queues that are staged here. Answered by [`TransferOutcome::Found`].
    LookUp(Vec<SessionName>),
    /// Stores new names for the installation. `None` stands for a session or queue that has ended.
    Rename(Vec<(SessionName, Option<SessionName>)>),
    /// Closes the gate, and puts a part of the copy to use. Answered by [`TransferOutcome::Installed`].
    Install,
    /// Deletes some sessions and shared queues of these slots, from this ID on. Answered by [`TransferOutcome::Evicted`].
    Evict(SlotSet, QueueId),
    /// Opens the gate, and drops a part of what is still staged. Answered by [`TransferOutcome::Finished`].
    Finish,
    /// Closes the gate, and gives the broker entries of a backup. Answered by [`TransferOutcome::Loaded`].
    Load(Vec<BackupEntry>),
    /// Closes the gate, and adds members to shared queues. Answered by [`TransferOutcome::Joined`].
    Join(Vec<LoadedMember<SessionName>>),
}

/// The answer to a [`TransferCommand`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransferOutcome {
    /// Where the pass continues, unless it is complete, and what is staged from that source.
    Staged(Option<Inventory>, StagedSize),
    /// Whether the broker's clients have left, and all their wills and events are published.
    Quiet(bool),
    /// A page of names.
    References {
        /// Sorted.
        names: Vec<SessionName>,
        /// Whether further ones follow.
        has_more: bool,
        /// Whether each staged queue has all its messages.
        is_complete: bool,
    },
    /// Names in the source, each with its ID in this shard.
    Found(Vec<(SessionName, QueueId)>),
    /// The names are stored.
    Renamed,
    /// The version of the shard's filters, once the whole copy is in use.
    Installed(Option<u64>),
    /// The ID at which to continue, unless all are deleted.
    Evicted(Option<QueueId>),
    /// Whether nothing is staged any more.
    Finished(bool),
    /// The shared subscriptions among the entries.
    Loaded(Vec<LoadedMember<SessionId>>),
    /// The members are added.
    Joined,
}

/// What a copy holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedSize {
    /// Sessions.
    pub sessions: u64,
    /// Queued messages.
    pub messages: u64,
}

impl ShardState {
    pub(crate) fn transfer(&mut self, command: TransferCommand, queued: &mut Queued) -> Result<Outcome, Refusal> {
        let TransferCommand { broker, step, action } = command;
        if !self.has_work_queues() {
            return Ok(Outcome::NoQueuesYet);
        }
        let transfer = self.transfers.entry(broker).or_default();
        if step < transfer.step {
            return Err(Refusal::Superseded);
        }
        transfer.step = step;
        let outcome = match action {
            TransferAction::List(source) => self.staging(broker, source).outcome(Some(CopyCursor::START)),
            TransferAction::Stage(source, batch) => self.stage(broker, source, step, *batch, queued)?,
            TransferAction::SetGate(gate) => {
                transfer.set_gate(gate);
                TransferOutcome::Quiet(self.is_quiet(broker))
            }
            TransferAction::Resume => {
                self.resume(broker);
                TransferOutcome::Quiet(self.is_quiet(broker))
            }
            TransferAction::References(after) => self.references(broker, after),
            TransferAction::LookUp(names) => TransferOutcome::Found(transfer.look_up(&names)),
            TransferAction::Rename(names) => {
                transfer.names.extend(names);
                TransferOutcome::Renamed
            }
            TransferAction::Install => {
                transfer.set_gate(Gate::Closed);
                TransferOutcome::Installed(self.install(broker, step).then_some(self.queues.filters_version))
            }
            TransferAction::Evict(slots, from) => TransferOutcome::Evicted(self.evict(broker, &slots, from)),
            TransferAction::Load(entries) => {
                transfer.set_gate(Gate::Closed);
                TransferOutcome::Loaded(self.load(broker, step, entries, queued))
            }
            TransferAction::Join(members) => {
                transfer.set_gate(Gate::Closed);
                self.join_loaded(broker, members);
                TransferOutcome::Joined
            }
            TransferAction::Finish => {
                transfer.set_gate(Gate::Open);
                transfer.names.clear();
                transfer.loaded.clear();
                TransferOutcome::Finished(self.drop_staged(broker))
            }
        };
        self.note_arriving();
        self.queues.note_command();
        Ok(Outcome::Transfer(Box::new(outcome)))
    }

    /// Brings `arriving` up to date.
    pub(crate) fn note_arriving(&mut self) {
        self.arriving = self.transfers.values().flat_map(|it| it.staged.values()).map(|it| it.ids.clone()).collect();
    }

    /// Whether the shard has a staged copy of the broker, or holds it still.
    pub fn is_transferring(&self, broker: BrokerId) -> bool {
        self.transfers.get(&broker).is_some_and(|it| it.gate != Gate::Open || !it.staged.is_empty())
    }
}
