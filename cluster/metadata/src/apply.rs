//! Applies commands to the state.

use rookery_base::clock::UnixMillis;
use rookery_base::ids::LogIndex;
use rookery_base::level::Level;

use super::command::{Command, CommandBody as Body};
use super::journal::Change;
use super::nodes::Lease;
use super::outcome::{Outcome, Refused, RefusedKind};
use super::state::State;
use super::{
    accounts, administration, authors, backup, brokers, cluster, former_names, keys, leaving, lists, namespaces, nodes,
    placement, pushes, revisions, revocations, stored, tokens, trust,
};

/// What a command's handler knows besides the state.
#[derive(Clone, Copy)]
pub(super) struct Cx {
    pub(super) index: LogIndex,
    pub(super) at: UnixMillis,
}

/// A handler's result. A handler that refuses has changed nothing.
pub(super) type Answer = Result<Outcome, Refused>;

/// Applies one command, deterministically. A repeated request gets its first outcome, and changes nothing.
pub fn apply(state: &mut State, index: LogIndex, command: &Command) -> Outcome {
    state.last_command = index;
    state.applied = state.applied.max(index);
    if let Some(outcome) = state.requests.outcome(command.request_id) {
        return outcome.clone();
    }
    let cx = Cx { index, at: command.at };
    let author = command.body.event().and_then(|event| authors::of(state, event));
    let outcome = {
        let before = state.clone();
        let answer = run(state, cx, &command.body);
        lists::follow(state, &before);
        revisions::follow(state, &before, cx.at);
        answer.unwrap_or_else(Outcome::Refused)
    };
    state.requests.remember(command.request_id, outcome.clone(), author);
    outcome
}

pub(super) fn run(state: &mut State, cx: Cx, body: &Body) -> Answer {
    permitted(state.level, body.level())?;
    match body {
        Body::InitCluster { .. } | Body::AddJoinToken { .. } | Body::RemoveJoinToken { .. } => {
            cluster::run(state, cx, body)
        }
        Body::RaiseLevel { to } => raise_level(state, cx, *to),
        Body::CreateAccount { .. } | Body::UpdateAccount { .. } | Body::DeleteAccount { .. } => {
            accounts::run(state, cx, body)
        }
        Body::CreateNamespace { .. } | Body::UpdateNamespace { .. } | Body::DeleteNamespace { .. } => {
            namespaces::run(state, cx, body)
        }
        Body::CreateBroker { id, namespace, name, settings, keys } => {
            brokers::create(state, cx, *id, *namespace, name, settings, keys)
        }
        Body::UpdateBroker { id, patch } => brokers::update(state, cx, *id, patch),
        Body::ChangeBroker { id, patch, limits } => brokers::change(state, cx, *id, patch, limits),
        Body::DeleteBroker { id } => brokers::delete(state, cx, *id),
        Body::RotateKeys { broker, next } => keys::rotate(state, cx, *broker, next),
        Body::RemoveKey { broker, kid } => keys::remove(state, cx, *broker, kid),
        Body::Revoke { broker, jtis } => revocations::revoke(state, cx, *broker, jtis),
        Body::Unrevoke { broker, jtis } => revocations::unrevoke(state, cx, *broker, jtis),
        Body::CreateToken { .. } | Body::RevokeToken { .. } => tokens::run(state, cx, body),
        Body::AddNode { .. } | Body::SetNodeKey { .. } | Body::RemoveNode { .. } => nodes::run(state, cx, body),
        Body::RegisterIncarnation { node, incarnation, card } => nodes::register(state, cx, *node, *incarnation, card),
        Body::ExpireLease { incarnation } => nodes::expire(state, cx, *incarnation),
        Body::LeadLeases { term } => nodes::lead_leases(state, *term),
        Body::ExpireLeaseInTerm { incarnation, term } => nodes::expire_in_term(state, cx, *incarnation, *term),
        Body::LeaveNode { .. } | Body::LeftGroups { .. } => leaving::run(state, cx, body),
        Body::SetReplicas { groups } => placement::set_replicas(state, cx, groups),
        Body::Restore { entries } => backup::restore(state, cx, entries),
        Body::IfUnchanged { modified_on, change } => {
            unchanged(state, change, *modified_on)?;
            run(state, cx, change)
        }
        Body::Trust(command) => trust::run(state, cx, command),
        Body::Ca(change) => super::ca_rotation::run(state, cx, change),
        Body::Domain(broker, change) => super::domains::run(state, cx, *broker, change),
        Body::Names(change) => former_names::run(state, cx, change),
        Body::Stored(change) => stored::run(state, cx, change),
        Body::Administer(command) => administration::run(state, cx, command),
        Body::Rules(change) => brokers::rules::run(state, cx, change),
        Body::Push(change) => pushes::run(state, cx, change),
        Body::Ingest(change) => super::ingests::run(state, cx, change),
        Body::Access(broker, change) => super::access::run(state, cx, *broker, change),
        Body::RecordUsage(rows) => super::usage::record(state, rows),
        Body::ChangeCeilings(scope, changes) => super::ceilings::change(state, cx, *scope, changes),
        Body::Home(change) => super::homes::run(state, cx, change),
        Body::Move(broker, change) => super::moves::run(state, cx, *broker, change),
        Body::RestoreBroker(broker, step) => super::restores::run(state, cx, *broker, step),
        Body::Hub(change) => super::hubs::run(state, cx, change),
        Body::Link(change) => super::links::run(state, cx, change),
        Body::Queue(change) => super::queues::run(state, cx, change),
        Body::Maintenance(command) => super::maintenance::run(state, cx, command),
    }
}

/// Refuses `change` if its record was last changed at another time than `modified_on`.
fn unchanged(state: &State, change: &Body, modified_on: UnixMillis) -> Result<(), Refused> {
    let (what, found) = match change {
        Body::UpdateNamespace { id, .. } | Body::DeleteNamespace { id } => {
            ("namespace", namespaces::existing(state, *id)?.modified_on)
        }
        Body::UpdateBroker { id, .. } | Body::ChangeBroker { id, .. } | Body::DeleteBroker { id } => {
            ("broker", brokers::existing(state, *id)?.modified_on)
        }
        Body::Names(change) => ("record", state.name_last_changed(change)?),
        _ => return Err(Refused::invalid("this change cannot depend on what was read before")),
    };
    match found == modified_on {
        true => Ok(()),
        false => Err(Refused {
            kind: RefusedKind::Changed,
            message: format!("somebody has changed the {what} since you read it: read it again, then decide"),
        }),
    }
}

/// The time of a change to a record that was last changed at `before`. Since [`Level::CONDITIONAL_CHANGES`], it is
/// always later.
pub(super) fn time_of_change(state: &State, cx: Cx, before: UnixMillis) -> UnixMillis {
    if state.level < Level::CONDITIONAL_CHANGES { cx.at } else { cx.at.max(UnixMillis(before.0.saturating_add(1))) }
}

/// Refuses a command whose level is not committed yet. All replicas decide alike (R17).
pub(super) fn permitted(committed: Level, needed: Level) -> Result<(), Refused> {
    if needed > committed {
        return Err(Refused::precondition(format!(
            "this needs level {needed}, but the cluster is at level {committed}; upgrade all nodes first"
        )));
    }
    Ok(())
}

fn raise_level(state: &mut State, cx: Cx, to: Level) -> Answer {
    // Nodes that never registered are left out. They are checked when they register.
    if let Some(node) = state.nodes().find(|node| node.lease != Lease::Never && node.card.level < to) {
        let (name, highest) = (&node.name, node.card.level);
        return Err(Refused::precondition(format!(
            "node {name} supports level {highest} at most, not {to}; upgrade it first"
        )));
    }
    if to > state.level {
        if state.level < Level::ACCESS_CONTROL && to >= Level::ACCESS_CONTROL {
            for id in state.brokers.keys().copied().collect::<Vec<_>>() {
                brokers::in_place(state, id).into_iter().for_each(trust::assume_unlimited);
            }
        }
        state.level = to;
        state.note(cx.index, Change::Cluster);
    }
    Ok(Outcome::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_waits_for_its_level() {
        assert_eq!(permitted(Level(2), Level(2)), Ok(()));
        assert_eq!(permitted(Level(1), Level(2)).map_err(|r| r.kind), Err(RefusedKind::Precondition));
    }
}
