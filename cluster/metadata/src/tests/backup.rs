//! A backup of the metadata, restored in a new cluster.

use rookery_base::ids::TokenId;

use super::*;

/// The contents of a backup, part by part.
fn parts(state: &State) -> Vec<Vec<Entry>> {
    let (mut parts, mut next) = (Vec::new(), Some(Cursor::START));
    while let Some(from) = next {
        let (entries, after) = state.entries(from);
        parts.push(entries);
        next = after;
    }
    parts
}

fn restored(parts: &[Vec<Entry>]) -> Log {
    let mut log = Log::default();
    assert_eq!(
        log.refused(CommandBody::Restore { entries: Vec::new() }),
        RefusedKind::Precondition,
        "restoring needs a later level"
    );
    log.done(CommandBody::RaiseLevel { to: Level::LATEST });
    parts.iter().for_each(|entries| log.done(CommandBody::Restore { entries: entries.clone() }));
    log
}

#[test]
fn a_new_cluster_has_all_of_the_backup() {
    let mut log = Log::with_broker();
    log.created(CommandBody::RotateKeys { broker: BROKER, next: new_key(9) });
    for at in 0..5 {
        let jtis = (0..90).map(|n| format!("{at}-{n}")).collect();
        log.done(CommandBody::Revoke { broker: BROKER, jtis });
    }
    for n in 2..=450 {
        log.created(create_account(n));
    }
    let (hash, scope) = ([5; 32], Scope::Account(ACCOUNT));
    log.created(CommandBody::CreateToken { id: TokenId(7), hash, name: "t".into(), scope, expires: None });
    let parts = parts(&log.state);
    assert!(parts.len() > 5, "one part is too small for all accounts");

    let mut new = restored(&parts);
    // `restricted_at` may differ: no connection of the old cluster exists here. The next test is about `past_lifetime`.
    let same = |state: &State| {
        let mut broker = state.broker(BROKER).unwrap().as_ref().clone();
        (broker.restricted_at, broker.past_lifetime) = (LogIndex(0), None);
        (broker, state.accounts().cloned().collect::<Vec<_>>(), state.revocations(BROKER).count())
    };
    assert_eq!(same(&new.state), same(&log.state));
    assert_eq!(new.state.find_broker("NS", "b").map(|broker| broker.id), Some(BROKER));
    assert_eq!(new.state.broker_of_key("kid9").map(|broker| broker.id), Some(BROKER));
    assert_eq!(new.state.token(TokenId(7)), log.state.token(TokenId(7)));
    assert!(new.state.is_revoked(BROKER, "4-89"));

    let before = new.state.snapshot().len();
    parts.iter().for_each(|entries| new.done(CommandBody::Restore { entries: entries.clone() }));
    assert_eq!(new.state.brokers().count(), 1, "repeating a part changes nothing");
    assert!(new.state.snapshot().len() < before + 100);
}

#[test]
fn a_backup_from_before_level_6_does_not_say_how_long_credentials_are_valid() {
    let expiration = |seconds| {
        let patch = BrokerPatch { expiration: Some(Some(seconds)), ..Default::default() };
        CommandBody::UpdateBroker { id: BROKER, patch }
    };
    let longest = |log: &Log| log.state.broker(BROKER).unwrap().longest_lifetime();
    let mut old = Log::with_broker();
    old.done(expiration(60));
    let mut new = restored(&parts(&old.state));
    assert_eq!(longest(&new), None, "they may be valid without end");

    new.created(CommandBody::Trust(TrustCommand::Rotate { broker: BROKER, next: new_key(9), overlap: None }));
    let saved = parts(&new.state);
    let mut newest = restored(&saved);
    assert_eq!(longest(&newest), Some(60), "a later backup says it");
    newest.done(expiration(10));
    saved.iter().for_each(|entries| newest.done(CommandBody::Restore { entries: entries.clone() }));
    assert_eq!(longest(&newest), Some(60), "repeating a part does not undo later changes");
}

#[test]
fn what_lacks_its_owner_is_passed_over() {
    let log = Log::with_broker();
    let entries: Vec<Entry> = parts(&log.state).concat();
    let orphans = entries.into_iter().filter(|entry| !matches!(entry, Entry::Account(_))).collect();
    let new = restored(&[orphans]);
    assert_eq!((new.state.namespaces().count(), new.state.brokers().count()), (0, 0));
}

#[test]
fn limits_of_the_last_level_are_restored_at_the_level_of_a_restore() {
    let mut old = Log::with_broker();
    old.done(CommandBody::RaiseLevel { to: Level::LATEST });
    let patch = BrokerPatch { preset: Some(Preset::Standard), ..<_>::default() };
    old.done(CommandBody::ChangeBroker { id: BROKER, patch, limits: vec![("strict_receive_maximum".into(), 1)] });
    let mut new = Log::default();
    new.done(CommandBody::RaiseLevel { to: Level::QUEUE_IMPORT });
    parts(&old.state).into_iter().for_each(|entries| new.done(CommandBody::Restore { entries }));
    let limits = |log: &Log| log.state.broker(BROKER).unwrap().settings.limits.clone();
    assert_eq!(limits(&new), limits(&old));
    // Its level rises only some seconds after it has begun to serve.
    new.done(CommandBody::ChangeBroker { id: BROKER, patch: <_>::default(), limits: vec![("retain".into(), 0)] });
}
