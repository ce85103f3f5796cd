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
        account: Some(ACCOUNT),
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
        assert_eq!(log.state.unrestored_credentials(NEW), usize::from(from == OWN));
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
    log.created(begin(&backup, NEWER, |new| (new.broker, new.account) = (first, Some(account))));
    assert!(!log.state.running_restore(NEWER).unwrap().knows_later_access);
}

#[test]
fn a_deletion_overrides_only_the_backups_in_the_history_of_its_broker() {
    let mut same = cluster();
    let monday = same.state.clone();
    same.done(revoke(BROKER));
    issue(&mut same, 101);
    let tuesday = same.state.clone();
    same.done(CommandBody::DeleteBroker { id: BROKER });
    restore(&mut same, &monday, NEW, |new| new.undoes_revocations = true);
    same.done(CommandBody::DeleteBroker { id: NEW });

    // A whole restore of Monday's backup, after Tuesday.
    let mut other = Log { index: 100, ..Log::default() };
    let (ca_pem, sealed_ca_key, sealed_secrets) = Default::default();
    other.done(CommandBody::InitCluster { id: ClusterId(2), ca_pem, sealed_ca_key, sealed_secrets, shards: 4 });
    other.done(CommandBody::RaiseLevel { to: Level::LATEST });
    let mut entries = super::pushes::backup(&monday);
    for entry in &mut entries {
        if let Entry::Broker(it) = entry {
            it.origin = Some(BackupPoint { cluster: OWN, broker: BROKER, at: UnixMillis(monday.applied().0 * 1000) });
        }
    }
    other.done(CommandBody::Restore { entries });
    other.done(CommandBody::DeleteBroker { id: BROKER });

    for mut log in [same, other] {
        log.created(begin(&monday, BrokerId(9), |_| {}));
        assert!(log.state.running_restore(BrokerId(9)).unwrap().knows_later_access);
        restore(&mut log, &tuesday, NEWER, |_| {});
        assert_eq!((log.state.stored_count(NEWER), log.state.is_revoked(NEWER, "stolen")), (1, true));
    }
}

fn anonymous_hub(broker: BrokerId) -> Entry {
    let keys = [1, 2].map(|id| AccessKey { id, sealed: "key".into() });
    Entry::Hub(Hub {
        broker,
        name: "chat".into(),
        keys,
        anonymous: true,
        client_certificates: false,
        handlers: Vec::new(),
    })
}

#[test]
fn anonymous_access_and_external_authentication_return_unless_they_were_turned_off() {
    for stays_on in [true, false] {
        let (mut log, broker) = (cluster(), BROKER);
        log.done(CommandBody::Restore { entries: vec![anonymous_hub(broker)] });
        log.done(super::rules::set_login(LoginFrom::Url("https://login".into())));
        let backup = log.state.clone();
        if !stays_on {
            log.done(CommandBody::Hub(HubChange::Update { broker, anonymous: Some(false), client_certificates: None }));
            log.done(CommandBody::Rules(RulesChange::SetLogin { broker, rules: None }));
        }
        log.done(CommandBody::DeleteBroker { id: broker });
        restore(&mut log, &backup, NEW, |_| {});
        assert_eq!([log.state.hub(NEW).unwrap().anonymous, log.state.login(NEW).is_some()], [stays_on; 2]);
    }
}

#[test]
fn a_hub_is_not_restored_into_the_cell_of_a_home() {
    let mut log = super::moves::cluster();
    let backup = log.state.clone();
    log.done(CommandBody::DeleteBroker { id: BROKER });
    for (id, survives_region) in [(NEW, false), (NEWER, true)] {
        let home = BrokerHome { region: "eu".into(), survives_region, ..BrokerHome::default() };
        log.created(begin(&backup, id, |new| new.broker.settings.home = Some(home)));
        let added = log.apply(CommandBody::RestoreBroker(id, RestoreStep::Add(vec![anonymous_hub(id)])));
        assert_eq!(added.into_result().is_ok(), survives_region);
    }
}

#[test]
fn a_change_of_the_account_needs_trust() {
    let mut log = cluster();
    let backup = log.state.clone();
    log.done(CommandBody::DeleteBroker { id: BROKER });
    log.created(create_account(2));
    let (id, account, name, description) = (NamespaceId(2), AccountId(2), name("other"), String::new());
    log.created(CommandBody::CreateNamespace { id, account, name, description, max_brokers: 3 });
    // First only the record of the deletion knows the account, and then only the backup.
    for (saved_id, account) in [(BROKER, None), (BrokerId(5), Some(ACCOUNT))] {
        let command = |is_trusted: bool| {
            begin(&backup, NEW, |new| {
                (new.broker.id, new.broker.namespace, new.account) = (saved_id, id, account);
                (new.undoes_revocations, new.is_trusted) = (true, is_trusted);
            })
        };
        let mut copy = Log { state: log.state.clone(), index: log.index };
        assert_eq!(copy.refused(command(false)), RefusedKind::Precondition);
        copy.created(command(true));
    }
}
