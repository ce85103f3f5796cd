//! A namespace or an account takes only its share of what the cluster can hold.

use rookery_base::ids::{IngestId, PushId, TokenId};

use super::*;

const NEIGHBOUR: u128 = 100;
/// Its ID is no namespace's, as with random IDs.
const ACCOUNT: AccountId = AccountId(7);

/// The namespace 1 with the brokers 1 to 20, and in the same account the namespace [`NEIGHBOUR`] with one broker.
fn two_namespaces(level: Level) -> Log {
    let mut log = Log::default();
    log.done(CommandBody::RaiseLevel { to: level });
    log.created(create_account(ACCOUNT.0));
    for id in [1, NEIGHBOUR] {
        let (id, name, description) = (NamespaceId(id), name(&format!("n{id}")), String::new());
        log.created(CommandBody::CreateNamespace { id, account: ACCOUNT, name, description, max_brokers: 100 });
    }
    (1..=20).for_each(|id| _ = log.created(create_broker(id, 1, &format!("b{id}"))));
    log.created(create_broker(NEIGHBOUR, NEIGHBOUR, "b"));
    log
}

/// Applies commands until one is refused for a limit. Returns how many were not.
fn fill(log: &mut Log, command: impl Fn(u128) -> CommandBody) -> u128 {
    let refusal = |n| if let Outcome::Refused(why) = log.apply(command(n)) { Some((n, why)) } else { None };
    let (count, why) = (0..).find_map(refusal).unwrap();
    assert_eq!(why.kind, RefusedKind::LimitReached, "{why:?}");
    count
}

fn restored(log: &Log) -> State {
    let (mut new, mut next) = (Log::default(), Some(Cursor::START));
    new.done(CommandBody::RaiseLevel { to: Level::LATEST });
    while let Some(from) = next {
        let (entries, after) = log.state.entries(from);
        new.done(CommandBody::Restore { entries });
        next = after;
    }
    new.state
}

fn token(id: u128, scope: Scope, namespace: Option<u128>) -> CommandBody {
    let grant = TokenGrant { role: Role::Admin, namespace: namespace.map(NamespaceId), broker: None };
    let (id, hash, name) = (TokenId(id), [0; 32], "t".to_owned());
    CommandBody::Administer(Administer::CreateToken { id, hash, name, scope, expires: None, grant })
}

fn credential(n: u128) -> NewStored {
    let mut hash = [0; 32];
    hash[..16].copy_from_slice(&n.to_be_bytes());
    NewStored { hash, client: "c".into(), issued: UnixMillis(1) }
}

#[test]
fn a_namespace_cannot_use_up_the_api_tokens() {
    let (mut log, account) = (two_namespaces(Level::INGESTS_AND_HUBS), Scope::Account(ACCOUNT));
    assert_eq!(fill(&mut log, |n| token(n, account, Some(1))), 10_000);
    assert_eq!(log.refused(token(20_000, Scope::All, None)), RefusedKind::LimitReached, "as old entries were applied");
    log.done(CommandBody::RaiseLevel { to: Level::TENANT_SHARES });
    assert_eq!(log.refused(token(20_000, account, Some(1))), RefusedKind::LimitReached);
    log.created(token(20_001, account, Some(NEIGHBOUR)));
    log.created(token(20_002, account, None));
    log.created(token(20_003, Scope::All, None));
    assert_eq!(restored(&log).tokens().count(), 10_003);
}

#[test]
fn a_namespace_cannot_use_up_the_push_subscriptions() {
    let push = |broker, n| {
        let target =
            PushTarget { url: "https://example.com".into(), dead_letter_topic: None, attempts: 2, ..<_>::default() };
        let (id, broker, name, filter) = (PushId(n), BrokerId(broker), name(&format!("p{n}")), "a".into());
        CommandBody::Push(PushChange::Create { id, broker, name, filter, target, paused: false })
    };
    for (level, left) in [(Level::INGESTS_AND_HUBS, 0), (Level::TENANT_SHARES, 32)] {
        let mut log = two_namespaces(level);
        assert_eq!(fill(&mut log, |n| push(1 + n % 20, n)), 256);
        assert_eq!(fill(&mut log, |n| push(NEIGHBOUR, n)), left);
        assert_eq!(restored(&log).pushes().count() as u128, 256 + left);
    }
}

#[test]
fn each_lane_counts_as_a_push_subscription() {
    let push = |broker, n| {
        let options = PushOptions { lanes: MAX_PUSH_LANES, ..<_>::default() };
        let target = PushTarget { url: "u".into(), attempts: 2, options, ..<_>::default() };
        let (id, broker, name, filter) = (PushId(n), BrokerId(broker), name(&format!("p{n}")), "a".into());
        CommandBody::Push(PushChange::Create { id, broker, name, filter, target, paused: false })
    };
    let mut log = two_namespaces(Level::TENANT_SHARES);
    assert_eq!(fill(&mut log, |n| push(1, n)), 16);
    assert_eq!(fill(&mut log, |n| push(NEIGHBOUR, n)), 8);
}

#[test]
fn a_namespace_cannot_use_up_the_ingests() {
    let ingest = |broker, n: u128| {
        let settings = Box::new(IngestSettings::new(Destination::Folder("/data".into())));
        let key =
            NewIngestKey { stored: credential(n), scopes: KeyScopes::of(&[KeyScope::Ingest]), topics: Vec::new() };
        let (id, broker, name) = (IngestId(n as u64), BrokerId(broker), name(&format!("i{n}")));
        CommandBody::Ingest(IngestChange::Create { id, broker, name, settings, key })
    };
    for (level, left) in [(Level::INGESTS_AND_HUBS, 0), (Level::TENANT_SHARES, 16)] {
        let mut log = two_namespaces(level);
        assert_eq!(fill(&mut log, |n| ingest(1, 100 + n)), 32);
        // With lower IDs, so that they are restored first. Then the others are above their share.
        assert_eq!(fill(&mut log, |n| ingest(NEIGHBOUR, n)), left);
        assert_eq!(restored(&log).ingests().count() as u128, 32 + left);
    }
}

#[test]
fn a_namespace_cannot_use_up_the_passwords() {
    let issue = |broker, numbers: std::ops::Range<u128>| {
        let (broker, kind) = (BrokerId(broker), StoredKind::Password);
        let grant =
            Grant { broker, kind, expires: None, publish: Vec::new(), subscribe: Vec::new(), client_prefix: None };
        CommandBody::Stored(StoredChange::Issue { grant, credentials: numbers.map(credential).collect() })
    };
    let mut log = two_namespaces(Level::TENANT_SHARES);
    log.done(issue(1, 0..10));
    // Storing that many would take too long.
    let Outcome::Refused(why) = log.apply(issue(2, 10..MAX_STORED as u128 / 2 + 1)) else {
        panic!("it is not refused")
    };
    assert!(why.message.starts_with("you have 10 passwords, your share of the 1000000"), "{why:?}");
}

#[test]
fn a_tenant_replaces_its_own_audit_records() {
    let (mut log, account) = (two_namespaces(Level::TENANT_SHARES), Scope::Account(ACCOUNT));
    let [operator, busy, neighbour, owner] = [1, 2, 3, 4];
    log.created(token(operator, Scope::All, None));
    log.created(token(busy, account, Some(1)));
    log.created(token(neighbour, account, Some(NEIGHBOUR)));
    log.created(token(owner, account, None));
    // All records are about the busy namespace.
    let write = |log: &mut Log, token, count| {
        let origin = Origin { token: Some(TokenId(token)), ..Origin::default() };
        let event = AuditEvent { origin, account: Some(ACCOUNT), namespace: Some(NAMESPACE), ..AuditEvent::default() };
        let note = CommandBody::Administer(Administer::Note { event, ended: Ended::Done });
        (0..count).for_each(|_| log.done(note.clone()));
    };
    let kept = |state: &State| {
        let by = |token| state.audit_after(0).filter(|(_, it)| it.event.origin.token == Some(TokenId(token))).count();
        [operator, busy, neighbour, owner].map(by)
    };
    write(&mut log, operator, 1);
    write(&mut log, neighbour, 1);
    write(&mut log, busy, MAX_AUDIT_RECORDS);
    // A node that starts from a snapshot drops the same records.
    log.state = State::from_snapshot(&log.state.snapshot()).unwrap();
    write(&mut log, busy, 5);
    assert_eq!(kept(&log.state), [1, MAX_AUDIT_RECORDS, 1, 0]);
    write(&mut log, owner, MAX_AUDIT_RECORDS + 5);
    assert_eq!(kept(&log.state), [1, MAX_AUDIT_RECORDS - 5, 0, MAX_AUDIT_RECORDS + 5]);
    assert_eq!(kept(&restored(&log)), kept(&log.state));
}

#[test]
fn a_credential_for_one_broker_replaces_its_own_audit_records() {
    const SHARE: usize = MAX_AUDIT_RECORDS / 4;
    let mut log = two_namespaces(Level::LATEST);
    let write = |log: &mut Log, broker, has_one_broker, count| {
        let event = AuditEvent {
            origin: Origin { has_one_broker, ..Origin::default() },
            account: Some(ACCOUNT),
            namespace: Some(NAMESPACE),
            broker: Some(BrokerId(broker)),
            ..AuditEvent::default()
        };
        let note = CommandBody::Administer(Administer::Note { event, ended: Ended::Done });
        (0..count).for_each(|_| log.done(note.clone()));
    };
    let kept = |log: &Log| Vec::from_iter(log.state.audit_after(0).map(|(number, _)| number));
    // The namespace's admin changes the busy broker, and a neighbour changes its own.
    write(&mut log, 1, false, 1);
    write(&mut log, 2, true, 1);
    write(&mut log, 1, true, SHARE);
    log.state = State::from_snapshot(&log.state.snapshot()).unwrap();
    write(&mut log, 1, true, 5);
    assert_eq!(kept(&log)[..3], [1, 2, 8]);
    write(&mut log, 3, true, SHARE);
    write(&mut log, 4, true, 5);
    assert_eq!((kept(&log)[0], kept(&log).len()), (1, 1 + 2 * SHARE), "several brokers leave half of the log");
}

#[test]
fn a_tenant_cannot_push_out_the_requests_of_others() {
    let mut log = two_namespaces(Level::TENANT_SHARES);
    log.created(token(1, Scope::Account(ACCOUNT), Some(1)));
    let origin = Origin { token: Some(TokenId(1)), ..Origin::default() };
    let event = AuditEvent { origin, ..AuditEvent::default() };
    let note = CommandBody::Administer(Administer::Note { event, ended: Ended::Done });
    let [others, own] = [log.index, log.index + 1].map(|index| RequestId(index.into()));
    log.done(note.clone());
    log.state = State::from_snapshot(&log.state.snapshot()).unwrap();
    (0..rookery_base::limits::REQUEST_MEMORY / 4).for_each(|_| log.done(note.clone()));
    assert_eq!([others, own].map(|id| log.state.outcome_of(id).is_some()), [true, false]);
}
