//! API tokens that may do less than everything in their scope, and the audit log.

use rookery_base::ids::TokenId;

use super::*;

const VIEWER: TokenGrant = TokenGrant { role: Role::Viewer, namespace: None, broker: None };

fn token(id: u128, scope: Scope, grant: TokenGrant) -> CommandBody {
    let (id, hash, name) = (TokenId(id), [5; 32], "t".to_owned());
    CommandBody::Administer(Administer::CreateToken { id, hash, name, scope, expires: None, grant })
}

fn upgraded() -> Log {
    let mut log = Log::with_broker();
    log.done(CommandBody::RaiseLevel { to: Level::ACCESS_CONTROL });
    log
}

#[test]
fn a_token_without_a_grant_may_do_everything_in_its_scope() {
    let mut log = Log::with_broker();
    let (id, hash, scope) = (TokenId(7), [5; 32], Scope::All);
    log.created(CommandBody::CreateToken { id, hash, name: "t".into(), scope, expires: None });
    assert_eq!(log.refused(token(8, scope, VIEWER)), RefusedKind::Precondition, "a node may not know roles yet");
    log.done(CommandBody::RaiseLevel { to: Level::ACCESS_CONTROL });
    log.created(token(8, scope, VIEWER));
    let read = State::from_snapshot(&log.state.snapshot()).expect("a snapshot");
    assert_eq!(
        (read.grant(id), read.grant(TokenId(8))),
        (TokenGrant { role: Role::Admin, namespace: None, broker: None }, VIEWER)
    );
    log.done(CommandBody::RevokeToken { id: TokenId(8) });
    assert_eq!(log.state.grant(TokenId(8)), TokenGrant::default(), "nothing is left of a revoked token");
}

#[test]
fn a_token_of_a_namespace_goes_with_it() {
    let mut log = upgraded();
    log.created(create_account(2));
    let grant = TokenGrant { role: Role::Admin, namespace: Some(NAMESPACE), broker: None };
    for scope in [Scope::All, Scope::Account(AccountId(2))] {
        assert_eq!(log.refused(token(7, scope, grant)), RefusedKind::Invalid, "it would cover another account");
    }
    log.created(token(7, Scope::Account(ACCOUNT), grant));
    log.created(token(8, Scope::Account(ACCOUNT), VIEWER));
    log.done(CommandBody::DeleteBroker { id: BROKER });
    log.done(CommandBody::DeleteNamespace { id: NAMESPACE });
    assert_eq!(log.state.tokens().map(|token| token.id).collect::<Vec<_>>(), [TokenId(8)]);
}

#[test]
fn a_restored_token_may_do_no_more_than_before() {
    let mut log = upgraded();
    log.created(token(7, Scope::All, VIEWER));
    let grant = TokenGrant { role: Role::User, namespace: Some(NAMESPACE), broker: None };
    log.created(token(8, Scope::Account(ACCOUNT), grant));
    let (mut entries, mut next) = (Vec::new(), Some(Cursor::START));
    while let Some(from) = next {
        let (part, after) = log.state.entries(from);
        entries.extend(part);
        next = after;
    }
    let mut new = Log::default();
    new.done(CommandBody::RaiseLevel { to: Level::CONDITIONAL_CHANGES });
    assert_eq!(new.refused(CommandBody::Restore { entries: entries.clone() }), RefusedKind::Precondition);
    new.done(CommandBody::RaiseLevel { to: Level::ACCESS_CONTROL });
    let orphans = entries.iter().filter(|entry| !matches!(entry, Entry::Namespace(_))).cloned().collect();
    new.done(CommandBody::Restore { entries: orphans });
    assert_eq!(new.state.tokens().map(|token| token.id).collect::<Vec<_>>(), [TokenId(7)], "the other covers nothing");
    new.done(CommandBody::Restore { entries });
    assert_eq!((new.state.grant(TokenId(7)), new.state.grant(TokenId(8))), (VIEWER, grant));
}

fn event(subject: &str) -> AuditEvent {
    AuditEvent { action: "delete broker".into(), subject: subject.into(), ..AuditEvent::default() }
}

fn audited(change: CommandBody) -> CommandBody {
    CommandBody::Administer(Administer::Audited { event: event("b"), change: Box::new(change) })
}

fn numbers(state: &State) -> Vec<u64> {
    state.audit_after(0).map(|(number, _)| number).collect()
}

#[test]
fn a_change_and_its_record_are_one_command() {
    let mut log = Log::with_broker();
    let delete = || audited(CommandBody::DeleteBroker { id: BROKER });
    assert_eq!(log.refused(delete()), RefusedKind::Precondition, "a node may not know the audit log yet");
    log.done(CommandBody::RaiseLevel { to: Level::ACCESS_CONTROL });
    log.done(delete());
    assert_eq!(log.refused(delete()), RefusedKind::NotFound);
    log.created(audited(create_broker(2, 1, "c")));
    let read = State::from_snapshot(&log.state.snapshot()).expect("a snapshot");
    let ended: Vec<_> = read.audit_after(0).map(|(number, it)| (number, it.ended.clone())).collect();
    let refused = Ended::Refused(format!("there is no broker {BROKER}"));
    assert_eq!(ended, [(1, Ended::Done), (2, refused), (3, Ended::Created(Created::Broker(BrokerId(2))))]);
    assert_eq!(read.audit_after(2).count(), 1);
}

#[test]
fn the_log_has_a_bound_and_drops_the_oldest() {
    let mut log = upgraded();
    let note = |text: &str| CommandBody::Administer(Administer::Note { event: event(text), ended: Ended::Done });
    log.done(note(&"é".repeat(MAX_AUDIT_TEXT)));
    let subject = log.state.audit_after(0).next().expect("a record").1.event.subject.clone();
    assert!(subject.len() <= MAX_AUDIT_TEXT && subject.ends_with("é..."), "{subject}");
    for _ in 0..MAX_AUDIT_RECORDS + 4 {
        log.done(note("b"));
    }
    assert_eq!(
        (numbers(&log.state).len(), log.state.newest_audit()),
        (MAX_AUDIT_RECORDS, MAX_AUDIT_RECORDS as u64 + 5)
    );
    assert_eq!(numbers(&log.state)[0], 6);
}

#[test]
fn a_restored_cluster_goes_on_with_the_log() {
    let mut log = upgraded();
    (0..450).for_each(|_| _ = log.refused(audited(CommandBody::DeleteBroker { id: BrokerId(9) })));
    let mut new = Log::default();
    new.done(CommandBody::RaiseLevel { to: Level::ACCESS_CONTROL });
    for _ in 0..2 {
        let mut next = Some(Cursor::START);
        while let Some(from) = next {
            let (entries, after) = log.state.entries(from);
            new.done(CommandBody::Restore { entries });
            next = after;
        }
    }
    assert_eq!(numbers(&new.state), (1..=450).collect::<Vec<_>>());
    new.done(audited(CommandBody::DeleteBroker { id: BROKER }));
    assert_eq!(new.state.newest_audit(), 451);
}

#[test]
fn the_last_use_of_a_token_only_gets_later() {
    let mut log = upgraded();
    log.created(token(7, Scope::All, VIEWER));
    let used = |at| {
        let tokens = vec![(TokenId(7), UnixMillis(at)), (TokenId(8), UnixMillis(at))];
        CommandBody::Administer(Administer::Used { tokens })
    };
    log.done(used(600));
    log.done(used(500));
    assert_eq!((log.state.last_used(TokenId(7)), log.state.last_used(TokenId(8))), (Some(UnixMillis(600)), None));
    log.done(CommandBody::RevokeToken { id: TokenId(7) });
    assert_eq!(log.state.last_used(TokenId(7)), None);
}
