//! The phases of a broker's move, and what ends it early.

use rookery_base::ids::{CellId, ClusterId, IncarnationNumber};

use super::*;
use crate::MovePhase::{Cancelled, Cleaning, Copying, Discarding, Done, Pausing, Reverting, Switching};

/// Nodes 1 to 3 are in `eu`, 4 to 6 in `us`, and 7 in `ap`.
pub(super) fn cluster() -> Log {
    let mut log = Log::with_broker();
    log.done(CommandBody::InitCluster {
        id: ClusterId(1),
        ca_pem: "pem".into(),
        sealed_ca_key: vec![1],
        sealed_secrets: vec![2],
        shards: 4,
    });
    log.done(CommandBody::RaiseLevel { to: Level::LATEST });
    for (number, region) in (1_u8..).zip(["eu", "eu", "eu", "us", "us", "us", "ap"]) {
        log.created(add_node(number));
        let card = NodeCard { region: region.into(), ..NodeCard::default() };
        let node = NodeId(number.into());
        let register = CommandBody::RegisterIncarnation { node, incarnation: IncarnationNumber(1), card };
        log.apply(register).into_result().unwrap();
    }
    log
}

fn home(region: &str) -> BrokerHome {
    BrokerHome { region: region.into(), ..BrokerHome::default() }
}

fn surviving(region: &str) -> BrokerHome {
    BrokerHome { survives_region: true, ..home(region) }
}

fn change(change: MoveChange) -> CommandBody {
    CommandBody::Move(BROKER, change)
}

fn begin(to: impl Into<Option<BrokerHome>>) -> CommandBody {
    change(MoveChange::Begin(to.into()))
}

fn moving(log: &Log) -> &BrokerMove {
    log.state.move_of(BROKER).unwrap()
}

fn home_of(log: &Log) -> Option<BrokerHome> {
    log.state.broker(BROKER).unwrap().settings.home.clone()
}

fn advance(log: &mut Log, through: &[MovePhase]) {
    for phase in through {
        let step = moving(log).step;
        log.done(change(MoveChange::Advance(step)));
        assert_eq!(moving(log).phase, *phase);
    }
}

fn report(log: &mut Log, obstacle: &str) {
    let step = moving(log).step;
    log.done(change(MoveChange::Report(step, MoveProgress { obstacle: obstacle.into(), ..MoveProgress::default() })));
}

const TO_THE_END: &[MovePhase] = &[Pausing, Switching, Cleaning, Done];

#[test]
fn the_home_changes_within_the_pause() {
    let mut log = cluster();
    log.done(begin(home("eu")));
    let seen = |log: &Log| (log.state.is_paused(BROKER), log.state.cell_of(BROKER));
    assert_eq!(seen(&log), (false, CellId::CLUSTER));
    assert!(log.state.coordinator_of(moving(&log)).is_some_and(|node| node.0 <= 3));
    advance(&mut log, &[Pausing]);
    let pause = LogIndex(log.index);
    assert_eq!(seen(&log), (true, CellId::CLUSTER));
    advance(&mut log, &[Switching]);
    assert_eq!(seen(&log), (true, CellId(1)));
    advance(&mut log, &[Cleaning]);
    assert_eq!(seen(&log), (false, CellId(1)));
    advance(&mut log, &[Done]);
    assert_eq!((log.state.moves().count(), log.state.last_pause(BROKER)), (0, pause));
}

#[test]
fn a_refused_move_leaves_nothing() {
    let mut log = cluster();
    assert_eq!(log.refused(begin(None)), RefusedKind::AlreadyExists);
    assert_eq!(log.refused(begin(home("mars"))), RefusedKind::Precondition);
    assert_eq!(log.refused(begin(home("ap"))), RefusedKind::Precondition);
    assert_eq!(log.refused(begin(BrokerHome { cut_off_s: 1, ..home("eu") })), RefusedKind::Invalid);
    assert_eq!(log.refused(change(MoveChange::Cancel)), RefusedKind::Precondition);
    assert!(log.state.move_of(BROKER).is_none() && log.state.homes().next().is_none());
}

#[test]
fn a_running_move_can_be_repeated_but_not_changed() {
    let mut log = cluster();
    log.done(begin(home("eu")));
    advance(&mut log, TO_THE_END);
    log.done(begin(home("us")));
    let first = moving(&log).clone();
    log.done(begin(home("us")));
    assert_eq!(log.refused(begin(None)), RefusedKind::Precondition);
    let patch = BrokerPatch { cut_off_s: Some(60), ..BrokerPatch::default() };
    assert_eq!(log.refused(CommandBody::UpdateBroker { id: BROKER, patch }), RefusedKind::Precondition);
    assert_eq!(*moving(&log), first);
}

#[test]
fn a_failed_pause_leads_back_to_copying_and_its_commands_become_stale() {
    let mut log = cluster();
    log.done(begin(home("eu")));
    advance(&mut log, &[Pausing]);
    let stale = moving(&log).step;
    report(&mut log, "no leader");
    log.done(change(MoveChange::Revert(stale)));
    assert!(log.state.is_paused(BROKER));
    advance(&mut log, &[Copying]);
    assert_eq!(moving(&log).progress.obstacle, "no leader");
    advance(&mut log, &[Pausing]);
    for late in [MoveChange::Advance(stale), MoveChange::Revert(stale), MoveChange::Report(stale, <_>::default())] {
        assert_eq!(log.refused(change(late)), RefusedKind::Precondition);
    }
    assert_eq!((moving(&log).phase, moving(&log).pauses, home_of(&log)), (Pausing, 2, None));
}

#[test]
fn a_move_can_be_cancelled_until_it_switches() {
    let mut log = cluster();
    log.done(begin(home("eu")));
    log.done(change(MoveChange::Cancel));
    assert_eq!(log.refused(begin(home("eu"))), RefusedKind::Precondition);
    advance(&mut log, &[Cancelled]);
    assert_eq!(log.state.last_pause(BROKER), LogIndex(0));

    log.done(begin(home("eu")));
    advance(&mut log, &[Pausing]);
    let switch = MoveChange::Advance(moving(&log).step);
    log.done(change(MoveChange::Cancel));
    log.done(change(MoveChange::Cancel));
    assert_eq!(log.refused(change(switch)), RefusedKind::Precondition);
    assert_eq!(moving(&log).phase, Reverting);
    advance(&mut log, &[Discarding, Cancelled]);
    assert_eq!(home_of(&log), None);

    log.done(begin(home("eu")));
    advance(&mut log, &[Pausing, Switching]);
    assert_eq!(log.refused(change(MoveChange::Cancel)), RefusedKind::Precondition);
    log.apply(change(MoveChange::Revert(moving(&log).step)));
    advance(&mut log, &[Cleaning, Done]);
    assert_eq!(home_of(&log), Some(home("eu")));
}

#[test]
fn the_move_of_a_deleted_broker_stays_until_its_copy_is_dropped() {
    for steps in 0..=TO_THE_END.len() {
        let mut log = cluster();
        log.done(begin(surviving("eu")));
        advance(&mut log, &TO_THE_END[..steps]);
        log.done(CommandBody::DeleteBroker { id: BROKER });
        if steps < TO_THE_END.len() {
            assert_eq!(moving(&log).phase, Discarding);
            log.done(change(MoveChange::Advance(moving(&log).step)));
        }
        assert!(log.state.moves.is_empty() && log.state.pauses.is_empty(), "after {steps} steps");
        assert!(log.state.shards_led_in("eu").is_empty(), "after {steps} steps");
    }
}

#[test]
fn a_move_is_cancelled_when_its_new_home_is_dissolved() {
    let mut log = cluster();
    log.done(begin(home("eu")));
    advance(&mut log, &[Pausing]);
    log.done(CommandBody::LeaveNode { node: NodeId(4) });
    assert_eq!(moving(&log).phase, Pausing);
    log.done(CommandBody::LeaveNode { node: NodeId(2) });
    assert!(log.state.was_dissolved(CellId(1)));
    advance(&mut log, &[Discarding, Cancelled]);
    assert_eq!(home_of(&log), None);
}

#[test]
fn a_region_leads_shards_only_while_a_broker_or_a_move_needs_them() {
    let mut log = cluster();
    let leads = |log: &Log| ["eu", "us"].map(|region| !log.state.shards_led_in(region).is_empty());
    log.done(begin(surviving("eu")));
    log.created(create_broker(2, 1, "other"));
    log.done(CommandBody::Move(BrokerId(2), MoveChange::Begin(Some(surviving("eu")))));
    log.done(CommandBody::Move(BrokerId(2), MoveChange::Cancel));
    log.done(CommandBody::Move(BrokerId(2), MoveChange::Advance(LogIndex(log.index))));
    assert_eq!(leads(&log), [true, false]);
    advance(&mut log, TO_THE_END);

    log.done(begin(surviving("us")));
    assert_eq!(leads(&log), [true, true]);
    log.done(change(MoveChange::Cancel));
    advance(&mut log, &[Cancelled]);
    assert_eq!(leads(&log), [true, false]);

    log.done(begin(None));
    advance(&mut log, TO_THE_END);
    assert_eq!(leads(&log), [false, false]);
}

#[test]
fn only_a_few_brokers_move_at_once() {
    let mut log = cluster();
    let begin_other = |id| CommandBody::Move(BrokerId(id), MoveChange::Begin(Some(home("eu"))));
    let last = MAX_MOVES as u128 + 1;
    log.created(create_namespace(2, "more"));
    log.done(begin(home("eu")));
    for id in 2..=last {
        log.created(create_broker(id, 1 + id % 2, &format!("b{id}")));
    }
    for id in 2..last {
        log.done(begin_other(id));
    }
    advance(&mut log, &[Pausing, Switching]);
    assert_eq!(log.refused(begin_other(last)), RefusedKind::LimitReached);
    advance(&mut log, &[Cleaning]);
    log.done(begin_other(last));
}

#[test]
fn a_snapshot_keeps_a_move_in_each_phase() {
    let mut log = cluster();
    log.done(begin(surviving("eu")));
    for phase in TO_THE_END {
        report(&mut log, "no leader");
        let restored = State::from_snapshot(&log.state.snapshot()).unwrap();
        assert_eq!(restored.move_of(BROKER), log.state.move_of(BROKER));
        assert_eq!(restored.last_pause(BROKER), log.state.last_pause(BROKER));
        log.state = restored;
        advance(&mut log, &[*phase]);
    }
}

#[test]
fn watchers_get_one_change_for_each_phase_and_none_for_progress() {
    let mut log = cluster();
    let start = log.state.revision().unwrap();
    log.done(begin(home("eu")));
    report(&mut log, "no leader");
    advance(&mut log, TO_THE_END);
    let changes = log.state.revisions_after(start).unwrap().map(|(_, it)| (it.kind, it.event, it.broker_id));
    assert_eq!(Vec::from_iter(changes), [(RevisedKind::Broker, RevisionEvent::Updated, Some(BROKER)); 5]);
}

#[test]
fn a_coordinator_can_give_up_only_its_own_phase() {
    let mut log = cluster();
    log.done(begin(home("eu")));
    let step = moving(&log).step;
    log.done(change(MoveChange::GiveUp(LogIndex(1), "late".into())));
    log.done(change(MoveChange::GiveUp(step, "no room".into())));
    assert_eq!((moving(&log).phase, moving(&log).cancelled.as_deref()), (Discarding, Some("no room")));
}

#[test]
fn recovered_shards_repeat_the_end_of_a_move() {
    let recover = |log: &mut Log, cell: CellId| {
        let sources = [(cell.group(rookery_base::ids::GroupId(1)), NodeId(1))].into();
        log.done(CommandBody::Maintenance(Maintenance::Recovery(RecoveryStep::Begin { lost: [].into(), sources })));
        let begins_pause = log.state.last_pause(BROKER) == LogIndex(log.index);
        (moving(log).phase, begins_pause)
    };
    let mut log = cluster();
    log.done(begin(home("eu")));
    advance(&mut log, TO_THE_END);
    assert_eq!(recover(&mut log, CellId::CLUSTER), (Cleaning, false));
    assert_eq!(recover(&mut log, CellId(1)), (Switching, true));
    assert_eq!(recover(&mut log, CellId(1)), (Switching, false));
    advance(&mut log, &[Cleaning, Done]);
    log.done(begin(None));
    advance(&mut log, &[Pausing]);
    log.done(change(MoveChange::Cancel));
    advance(&mut log, &[Discarding, Cancelled]);
    assert_eq!(recover(&mut log, CellId(1)), (Reverting, true));
}
