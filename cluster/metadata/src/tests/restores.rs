//! Restores of one broker into a running cluster.

use rookery_base::ids::ClusterId;

use super::*;

const OWN: ClusterId = ClusterId(1);
const NEW: BrokerId = BrokerId(10);
const NEWER: BrokerId = BrokerId(11);

fn cluster() -> Log {
    let mut log = Log::with_broker();
    let (ca_pem, sealed_ca_key, sealed_secrets) = Default::default();
    log.done(CommandBody::InitCluster { id: OWN, ca_pem, sealed_ca_key, sealed_secrets, shards: 4 });
    log.done(CommandBody::RaiseLevel { to: Level::LATEST });
    log
}

fn issue(log: &mut Log, n: u8) {
    let (publish, subscribe) = Default::default();
    let grant =
        Grant { broker: BROKER, kind: StoredKind::Password, expires: None, publish, subscribe, client_prefix: None };
    let credentials = vec![NewStored { hash: [n; 32], client: "a".into(), issued: UnixMillis(0) }];
    log.done(CommandBody::Stored(StoredChange::Issue { grant, credentials }));
}

fn revoke(broker: BrokerId) -> CommandBody {
    CommandBody::Revoke { broker, jtis: vec!["stolen".into()] }
}

fn begin(backup: &State, id: BrokerId, change: impl FnOnce(&mut NewRestore)) -> CommandBody {
    let mut new = NewRestore {
        broker: Broker::clone(backup.broker(BROKER).unwrap()),
        cluster: OWN,
        backup_at: UnixMillis(backup.applied().0 * 1000),
        spare_keys: vec![new_key(2 * id.0), new_key(2 * id.0 + 1)],
        undoes_revocations: false,
        is_trusted: false,
    };
    change(&mut new);
    CommandBody::RestoreBroker(id, RestoreStep::Begin(new.into()))
}

/// Each part arrives twice, as after a retry.
fn restore(log: &mut Log, backup: &State, id: BrokerId, change: impl FnOnce(&mut NewRestore)) {
    log.state = State::from_snapshot(&log.state.snapshot()).unwrap();
    log.created(begin(backup, id, change));
    let mut next = Some(Cursor::START);
    while let Some((mut entries, rest)) = next.map(|from| backup.entries_of(backup.broker(BROKER).unwrap(), from)) {
        entries
            .retain_mut(|it| it.broker_mut().map(|broker| *broker = id).is_some() && !matches!(it, Entry::Broker(_)));
        log.created(CommandBody::RestoreBroker(id, RestoreStep::Add(entries.clone())));
        log.created(CommandBody::RestoreBroker(id, RestoreStep::Add(entries)));
        next = rest;
    }
    log.created(CommandBody::RestoreBroker(id, RestoreStep::Finish));
}

#[test]
fn what_was_revoked_after_the_backup_stays_revoked_unless_the_operator_undoes_it() {
    let mut log = cluster();
    issue(&mut log, 101);
    log.done(CommandBody::Access(BROKER, AccessChange::CreateUser("ann".into(), User::default()).into()));
    let backup = log.state.clone();
    log.done(revoke(BROKER));
    let hashes = vec![[101; 32]];
    log.done(CommandBody::Stored(StoredChange::Delete { broker: BROKER, hashes, revoked: Vec::new(), in_use: true }));
    log.done(CommandBody::Access(BROKER, AccessChange::DeleteUser("ann".into()).into()));
    log.created(CommandBody::RotateKeys { broker: BROKER, next: new_key(4) });
    log.done(CommandBody::RemoveKey { broker: BROKER, kid: "kid2".into() });
    log.done(CommandBody::DeleteBroker { id: BROKER });
    let valid = |state: &State, id| {
        let has_key = state.broker_of_key("kid2").is_some();
        [!state.is_revoked(id, "stolen"), state.stored_count(id) > 0, state.user(id, "ann").is_some(), has_key]
    };

    // An interrupted restore must not make the cluster forget them.
    log.created(begin(&backup, BrokerId(9), |new| new.undoes_revocations = true));
    restore(&mut log, &backup, NEW, |_| {});
    assert_eq!(valid(&log.state, NEW), [false; 4]);
    let keys = Vec::from_iter(log.state.broker(NEW).unwrap().keys.iter().map(|key| (key.kid.as_str(), key.state)));
    assert_eq!(keys, [("kid3", KeyState::Active), ("kid21", KeyState::Next)]);

    log.done(CommandBody::DeleteBroker { id: NEW });
    restore(&mut log, &backup, NEWER, |new| new.undoes_revocations = true);
    assert_eq!(valid(&log.state, NEWER), [true; 4]);
}

#[test]
fn a_newer_backup_brings_the_passwords_that_an_older_one_lacked() {
    let mut old = cluster();
    let older = old.state.clone();
    issue(&mut old, 101);
    let newer = old.state.clone();
    // The second cluster never had that password, as in the rehearsal of a migration.
    for (mut log, from) in [(old, OWN), (cluster(), ClusterId(2))] {
        log.done(CommandBody::DeleteBroker { id: BROKER });
        restore(&mut log, &older, NEW, |new| new.cluster = from);
        log.done(revoke(NEW));
        log.done(CommandBody::DeleteBroker { id: NEW });
        restore(&mut log, &newer, NEWER, |new| new.cluster = from);
        assert_eq!((log.state.stored_count(NEWER), log.state.is_revoked(NEWER, "stolen")), (1, true), "{from}");
    }
}

#[test]
fn a_restore_takes_nothing_that_another_broker_has() {
    let mut log = cluster();
    let backup = log.state.clone();
    assert_eq!(log.refused(begin(&backup, NEW, |new| new.broker.name = name("c"))), RefusedKind::AlreadyExists);
    log.done(CommandBody::DeleteBroker { id: BROKER });
    let other = BrokerId(2);
    log.created(create_broker(2, 1, "other"));
    log.done(CommandBody::Domain(other, DomainChange::Add("example.org".into())));
    let taken: [fn(&mut NewRestore); 3] = [
        |new| new.broker.name = name("other"),
        |new| new.broker.domains.push("example.org".into()),
        |new| new.broker.keys[0].kid = "kid4".into(),
    ];
    for change in taken {
        assert_eq!(log.refused(begin(&backup, NEW, change)), RefusedKind::AlreadyExists);
        assert_eq!((log.state.brokers().count(), log.state.broker_of_key("kid4").unwrap().id), (1, other));
    }

    log.done(CommandBody::ChangeCeilings(CeilingScope::Account(ACCOUNT), vec![("sessions".into(), Some(5))]));
    log.created(begin(&backup, NEW, |_| {}));
    assert_eq!(log.state.broker(NEW).unwrap().settings.limits.sessions, 5);
    assert!(log.state.is_paused(NEW));
    assert_eq!(log.refused(revoke(NEW)), RefusedKind::Precondition);
    let ceilings = Entry::Ceilings(CeilingScope::Namespace(NAMESPACE), Ceilings::new());
    for entry in [Entry::Revoked { broker: other, jtis: Vec::new() }, ceilings] {
        assert_eq!(log.refused(CommandBody::RestoreBroker(NEW, RestoreStep::Add(vec![entry]))), RefusedKind::Invalid);
    }
}

#[test]
fn an_account_that_deletes_many_brokers_displaces_only_its_own() {
    let mut log = cluster();
    let backup = log.state.clone();
    log.done(revoke(BROKER));
    log.done(CommandBody::DeleteBroker { id: BROKER });
    log.created(create_account(2));
    let (id, account) = (NamespaceId(2), AccountId(2));
    log.created(CommandBody::CreateNamespace {
        id,
        account,
        name: name("busy"),
        description: String::new(),
        max_brokers: 1,
    });
    log.created(create_broker(100, 2, "b"));
    let first = Broker::clone(log.state.broker(BrokerId(100)).unwrap());
    for n in 100..1200 {
        log.done(CommandBody::DeleteBroker { id: BrokerId(n) });
        log.created(create_broker(n + 1, 2, "b"));
    }
    log.done(CommandBody::DeleteBroker { id: BrokerId(1200) });
    assert_eq!(log.refused(begin(&backup, NEW, |new| new.broker.namespace = id)), RefusedKind::Precondition);
    restore(&mut log, &backup, NEW, |_| {});
    assert!(log.state.is_revoked(NEW, "stolen"));
    log.created(begin(&backup, NEWER, |new| new.broker = first));
    assert!(!log.state.running_restore(NEWER).unwrap().knows_later_access);
}
