//! Ceilings on the limits and the number of brokers.

use rookery_base::level::Level;

use super::*;

const ON_ACCOUNT: CeilingScope = CeilingScope::Account(ACCOUNT);
const ON_NAMESPACE: CeilingScope = CeilingScope::Namespace(NAMESPACE);

fn ceiling(scope: CeilingScope, name: &str, most: Option<u64>) -> CommandBody {
    CommandBody::ChangeCeilings(scope, vec![(name.to_owned(), most)])
}

fn with_ceiling(name: &str, most: u64) -> Log {
    let mut log = Log::with_broker();
    log.done(CommandBody::RaiseLevel { to: Level::LATEST });
    log.done(ceiling(ON_ACCOUNT, name, Some(most)));
    log
}

fn set(name: &str, value: u64) -> CommandBody {
    CommandBody::ChangeBroker { id: BROKER, patch: BrokerPatch::default(), limits: vec![(name.to_owned(), value)] }
}

fn sessions(log: &Log) -> Vec<u32> {
    log.state.brokers().map(|it| it.settings.limits.sessions).collect()
}

#[test]
fn no_command_takes_a_limit_above_its_ceiling() {
    let mut log = with_ceiling("sessions", 50);
    assert_eq!(sessions(&log), [50]);
    assert_eq!(log.state.broker(BROKER).unwrap().restricted_at, LogIndex(log.index));
    for value in [51, 0] {
        assert_eq!(log.refused(set("sessions", value)), RefusedKind::LimitReached);
    }
    log.done(set("sessions", 7));
    log.created(create_namespace(2, "other"));
    log.created(create_broker(2, 2, "b"));
    assert_eq!(sessions(&log), [7, 50]);

    let preset = BrokerPatch { preset: Some(Preset::Standard), ..BrokerPatch::default() };
    log.done(CommandBody::ChangeBroker { id: BROKER, patch: preset, limits: Vec::new() });
    let whole = BrokerPatch { limits: Some(BrokerLimits::default()), ..BrokerPatch::default() };
    log.done(CommandBody::UpdateBroker { id: BrokerId(2), patch: whole });
    assert_eq!(sessions(&log), [50, 50]);
}

#[test]
fn the_lower_ceiling_applies_and_removing_one_raises_no_limit() {
    let mut log = with_ceiling("sessions", 50);
    log.done(ceiling(ON_NAMESPACE, "sessions", Some(90)));
    assert_eq!(log.restored_twice().ceilings, log.state.ceilings);
    log.refused(set("sessions", 90));
    log.done(ceiling(ON_ACCOUNT, "sessions", None));
    assert_eq!(sessions(&log), [50]);
    log.done(set("sessions", 90));
    log.refused(set("sessions", 91));
}

#[test]
fn a_ceiling_above_a_default_does_not_raise_it() {
    let limits = |log: Log| log.state.broker(BROKER).unwrap().settings.limits.clone();
    assert_eq!(limits(with_ceiling("queued_bytes", 1 << 40)).queued_bytes, 0);
    assert_eq!(limits(with_ceiling("queued_bytes", 1 << 20)).queued_bytes, 1 << 20);
    assert_eq!(limits(with_ceiling("session_expiry_max_s", 0)).session_expiry_max_s, 0);
}

#[test]
fn a_further_namespace_gives_no_further_brokers() {
    let mut log = with_ceiling("brokers", 2);
    log.created(create_namespace(2, "other"));
    log.created(create_broker(2, 2, "b"));
    assert_eq!(log.refused(create_broker(3, 2, "c")), RefusedKind::LimitReached);
}

#[test]
fn a_ceiling_that_no_limit_can_have_changes_nothing() {
    let mut log = with_ceiling("sessions", 50);
    for (name, most) in [("retain", Some(0)), ("x", None), ("sessions", Some(0)), ("packet_bytes", Some(1))] {
        let changes = vec![("sessions".to_owned(), Some(9)), (name.to_owned(), most)];
        assert_eq!(log.refused(CommandBody::ChangeCeilings(ON_ACCOUNT, changes)), RefusedKind::Invalid);
    }
    assert_eq!(log.state.ceiling(NAMESPACE, "sessions"), Some(50));
}
