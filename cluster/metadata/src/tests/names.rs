//! Namespaces and brokers are renamed. Their former names work until somebody gives them up.

use super::*;
use crate::CommandBody as Body;
use crate::RefusedKind::*;

fn rename_broker(id: u128, to: &str) -> Body {
    let patch = BrokerPatch { name: Some(name(to)), ..Default::default() };
    Body::UpdateBroker { id: BrokerId(id), patch }
}

fn rename_namespace(id: u128, to: &str) -> Body {
    Body::Names(NameChange::RenameNamespace { id: NamespaceId(id), name: name(to) })
}

fn free_broker(id: u128, old: &str) -> Body {
    Body::Names(NameChange::FreeBrokerName { id: BrokerId(id), name: name(old) })
}

fn free_namespace(id: u128, old: &str) -> Body {
    Body::Names(NameChange::FreeNamespaceName { id: NamespaceId(id), name: name(old) })
}

fn at_level_six() -> Log {
    let mut log = Log::with_broker();
    log.done(Body::RaiseLevel { to: Level::ACCESS_CONTROL });
    log
}

fn found(log: &Log, namespace: &str, broker: &str) -> Option<u128> {
    log.state.find_broker(namespace, broker).map(|broker| broker.id.0)
}

#[test]
fn a_renamed_broker_is_found_by_both_names_until_the_old_one_is_free() {
    let mut log = at_level_six();
    log.done(rename_broker(1, "new"));
    assert_eq!((found(&log, "ns", "b"), found(&log, "ns", "New")), (Some(1), Some(1)));
    assert_eq!(log.refused(create_broker(2, 1, "b")), AlreadyExists);
    log.created(create_broker(2, 1, "other"));
    assert_eq!(log.refused(rename_broker(2, "b")), AlreadyExists);
    assert_eq!(log.refused(free_broker(2, "b")), NotFound, "it is not its name");
    assert_eq!(log.refused(free_broker(1, "new")), NotFound, "it is no former name");
    log.done(rename_broker(1, "newer"));
    log.done(rename_broker(1, "b"));
    let broker = log.state.broker(BROKER).unwrap().clone();
    let former = |log: &Log| log.state.former_names_of_broker(&broker).map(ToString::to_string).collect::<Vec<_>>();
    assert_eq!((broker.name.as_str(), former(&log)), ("b", vec!["new".into(), "newer".into()]));
    log.done(free_broker(1, "new"));
    assert!(log.state.broker(BROKER).unwrap().modified_on > broker.modified_on, "who reads it again sees a change");
    assert_eq!((found(&log, "ns", "new"), found(&log, "ns", "newer")), (None, Some(1)));
    log.done(rename_broker(2, "new"));
    log.done(Body::DeleteBroker { id: BROKER });
    log.created(create_broker(3, 1, "newer"));
}

#[test]
fn a_renamed_namespace_takes_its_brokers_along() {
    let mut log = at_level_six();
    log.done(rename_namespace(1, "shop"));
    log.done(rename_broker(1, "c"));
    for (namespace, broker) in [("ns", "b"), ("ns", "c"), ("shop", "b"), ("SHOP", "c")] {
        assert_eq!(found(&log, namespace, broker), Some(1), "{broker}.{namespace}");
    }
    assert_eq!(log.refused(create_namespace(2, "ns")), AlreadyExists);
    log.created(create_namespace(2, "two"));
    assert_eq!(log.refused(rename_namespace(2, "ns")), AlreadyExists);
    assert_eq!(log.refused(rename_namespace(2, "shop")), AlreadyExists);
    let read = State::from_snapshot(&log.state.snapshot()).unwrap();
    assert_eq!(read.find_broker("ns", "b").map(|broker| broker.id), Some(BROKER));
    log.done(free_namespace(1, "ns"));
    assert_eq!((found(&log, "ns", "c"), found(&log, "shop", "b")), (None, Some(1)));
    log.done(rename_namespace(2, "ns"));
    log.done(Body::DeleteNamespace { id: NamespaceId(2) });
    log.created(create_namespace(3, "two"));
}

#[test]
fn nobody_learns_the_present_name_of_a_namespace_from_a_former_one() {
    let mut log = at_level_six();
    log.done(rename_namespace(1, "secret"));
    log.created(create_namespace(2, "two"));
    for body in [create_namespace(3, "ns"), rename_namespace(2, "ns")] {
        let Outcome::Refused(refused) = log.apply(body) else { panic!("the name is taken") };
        assert!(refused.message.contains("former name") && !refused.message.contains("secret"), "{refused:?}");
    }
}

#[test]
fn former_names_have_a_limit() {
    let mut log = at_level_six();
    for n in 0..MAX_FORMER_NAMES {
        log.done(rename_broker(1, &format!("b{n}")));
        log.done(rename_namespace(1, &format!("ns{n}")));
    }
    assert_eq!(log.refused(rename_broker(1, "more")), LimitReached);
    assert_eq!(log.refused(rename_namespace(1, "more")), LimitReached);
    log.done(rename_broker(1, "b"));
    log.done(free_namespace(1, "ns"));
    log.done(rename_namespace(1, "more"));
}

#[test]
fn a_backup_has_former_names() {
    let mut log = at_level_six();
    log.done(rename_broker(1, "c"));
    log.done(rename_namespace(1, "shop"));
    let (mut new, mut next) = (Log::default(), Some(Cursor::START));
    new.done(Body::RaiseLevel { to: Level::CONDITIONAL_CHANGES });
    let names = log.state.entries(Cursor::Brokers(None)).0.pop().unwrap();
    assert_eq!(new.refused(Body::Restore { entries: vec![names] }), Precondition, "nodes of level 5 do not know it");
    new.done(Body::RaiseLevel { to: Level::ACCESS_CONTROL });
    while let Some(from) = next {
        let (entries, after) = log.state.entries(from);
        new.done(Body::Restore { entries });
        next = after;
    }
    assert_eq!((found(&new, "ns", "b"), found(&new, "shop", "c")), (Some(1), Some(1)));
}

#[test]
fn below_level_six_a_former_name_is_free_at_once() {
    let mut log = Log::with_broker();
    assert_eq!(log.refused(rename_namespace(1, "shop")), Precondition);
    log.done(rename_broker(1, "c"));
    assert_eq!(found(&log, "ns", "b"), None);
    log.created(create_broker(2, 1, "b"));
}
