//! The numbered changes that watchers get.

use super::*;

fn at_latest_level() -> (Log, u64) {
    let mut log = Log::with_broker();
    assert_eq!(log.state.revision(), None);
    log.done(CommandBody::RaiseLevel { to: Level::LATEST });
    let revision = log.state.revision().unwrap();
    (log, revision)
}

fn told(state: &State, after: u64) -> Option<Vec<String>> {
    let line = |(_, it): (_, &Revision)| format!("{:?} {:?} {}/{}", it.event, it.kind, it.broker, it.name);
    Some(state.revisions_after(after)?.map(line).collect())
}

#[test]
fn each_change_has_a_revision_that_a_snapshot_keeps() {
    let (mut log, start) = at_latest_level();
    log.created(create_namespace(7, "shop"));
    log.refused(create_namespace(8, "shop"));
    log.created(create_broker(7, 7, "orders"));
    log.done(CommandBody::Revoke { broker: BrokerId(7), jtis: vec!["a".into(), "b".into()] });
    log.done(CommandBody::DeleteBroker { id: BrokerId(7) });
    let expected = [
        "Created Namespace /shop",
        "Created Broker orders/orders",
        "Updated Broker orders/orders",
        "Updated Revocations orders/",
        "Deleted Broker orders/orders",
    ];
    assert_eq!(told(&log.state, start).unwrap(), expected);
    assert_eq!(told(&State::from_snapshot(&log.state.snapshot()).unwrap(), start + 1).unwrap(), expected[1..]);
    assert_eq!([start + 5, start + 6, u64::MAX].map(|after| told(&log.state, after)), [Some(Vec::new()), None, None]);
}

#[test]
fn a_watcher_that_is_too_far_behind_gets_nothing_rather_than_a_gap() {
    let (mut log, start) = at_latest_level();
    for number in 0..=MAX_REVISIONS {
        log.done(CommandBody::UpdateAccount {
            id: AccountId(1),
            name: Some(format!("a{number}")),
            max_namespaces: None,
        });
    }
    assert_eq!([start, start + 1].map(|after| told(&log.state, after).map(|it| it.len())), [None, Some(MAX_REVISIONS)]);
}
