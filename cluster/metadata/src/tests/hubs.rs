//! Hubs.

use super::pushes::backup;
use super::*;

fn key(id: u64, sealed: &'static str) -> AccessKey {
    AccessKey { id, sealed: sealed.into() }
}

fn create(id: u128, text: &str) -> CommandBody {
    let CommandBody::CreateBroker { id, namespace, name, keys, .. } = create_broker(id, 1, &format!("b{id}")) else {
        unreachable!()
    };
    let (anonymous, client_certificates, handlers) = Default::default();
    let access = [key(1, "a"), key(2, "b")];
    let hub = Hub { broker: id, name: text.into(), keys: access, anonymous, client_certificates, handlers };
    CommandBody::Hub(HubChange::Create { hub: Box::new(hub), namespace, name, keys, session_expiry: None })
}

fn with_hub() -> Log {
    let mut log = Log::with_broker();
    assert_eq!(log.refused(create(2, "My_Chat")), RefusedKind::Precondition, "an older node may be in the cluster");
    log.done(CommandBody::RaiseLevel { to: Level::INGESTS_AND_HUBS });
    log.created(create(2, "My_Chat"));
    log
}

#[test]
fn a_hub_is_found_by_its_name_after_a_snapshot_and_a_backup_and_goes_with_its_broker() {
    let mut log = with_hub();
    assert_eq!(log.refused(create(3, "my_chat")), RefusedKind::AlreadyExists);
    let found = |state: &State| state.hubs_named("MY_CHAT").cloned().collect::<Vec<_>>();
    assert_eq!(found(&log.state).len(), 1);
    assert_eq!(found(&State::from_snapshot(&log.state.snapshot()).unwrap()), found(&log.state));
    let mut restored = Log::default();
    restored.done(CommandBody::RaiseLevel { to: Level::INGESTS_AND_HUBS });
    restored.done(CommandBody::Restore { entries: backup(&log.state) });
    assert_eq!(found(&restored.state), found(&log.state));
    log.done(CommandBody::DeleteBroker { id: BrokerId(2) });
    assert_eq!((found(&log.state).len(), log.state.hubs().count()), (0, 0));
}

#[test]
fn a_new_encryption_does_not_bring_a_replaced_key_back() {
    let (mut log, broker) = (with_hub(), BrokerId(2));
    log.done(CommandBody::Hub(HubChange::ReplaceKey {
        broker,
        secondary: false,
        key: key(3, "c"),
        others: Vec::new(),
    }));
    log.done(CommandBody::Hub(HubChange::Reseal { keys: vec![(broker, key(1, "A")), (broker, key(2, "B"))] }));
    assert_eq!(log.state.hub(broker).unwrap().keys, [key(3, "c"), key(2, "B")]);
}

#[test]
fn the_list_of_hubs_follows_the_names_of_their_namespaces() {
    let mut log = with_hub();
    log.created(create_namespace(2, "m"));
    log.created(create(3, "a"));
    let CommandBody::Hub(HubChange::Create { hub, name: own, keys, .. }) = create(4, "z") else { unreachable!() };
    log.created(CommandBody::Hub(HubChange::Create {
        hub,
        namespace: NamespaceId(2),
        name: own,
        keys,
        session_expiry: None,
    }));
    let ids = |log: &Log, within, after: Option<&Position>| {
        let (rows, total) = log.state.list(List::Hubs, within, after.cloned());
        (rows.map(|at| at.id).collect::<Vec<_>>(), total)
    };
    for (text, order) in [("a", [2, 3, 4]), ("x", [4, 2, 3])] {
        log.done(CommandBody::Names(NameChange::RenameNamespace { id: NamespaceId(1), name: name(text) }));
        assert_eq!(ids(&log, Within::Cluster, None), (order.into(), 3));
    }
    let first = log.state.list(List::Hubs, Within::Cluster, None).0.next().cloned();
    log.done(CommandBody::DeleteBroker { id: BrokerId(4) });
    assert_eq!(ids(&log, Within::Account(ACCOUNT), first.as_ref()), (vec![2, 3], 2));
    assert_eq!(ids(&log, Within::Namespace(NamespaceId(2)), None), (vec![], 0));
}
