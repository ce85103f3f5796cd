//! Users, their rules, and revocation lists.

use rookery_base::level::Level;
use rookery_base::limits::MAX_COMMAND_BYTES;
use rookery_base::topics::TopicRules;

use super::links::upgraded;
use super::pushes::backup;
use super::*;

fn change(change: AccessChange) -> CommandBody {
    CommandBody::Access(BROKER, change.into())
}

fn list(issued: u64, revoked: std::ops::Range<u128>) -> RevocationList {
    let head = ListHead { url: "u".into(), issued: UnixMillis(issued), ..ListHead::default() };
    RevocationList { head, revoked: revoked.map(|it| !it).collect() }
}

fn store(log: &mut Log, list: &RevocationList) {
    let parts = list.parts(log.state.revocation_lists(BROKER).first());
    parts.into_iter().for_each(|part| log.done(change(AccessChange::List(part))));
}

#[test]
fn snapshots_and_backups_have_all_of_it() {
    let mut log = upgraded(Log::with_broker());
    // Empty topics allow nothing, and missing ones everything.
    let patch = AccessPatch { user_topics: Some(Some(TopicRules::default())), ..AccessPatch::default() };
    let body = change(AccessChange::PatchRules(patch));
    log.done(Command::decode(&Command { request_id: RequestId(0), at: UnixMillis(0), body }.encode()).unwrap().body);
    let user = User::new(Some("h".into()), Some(TopicRules::default().into()));
    log.done(change(AccessChange::PutUsers((0..400).map(|n| (n.to_string().into(), user.clone())).collect())));
    store(&mut log, &list(1, 0..4500));

    let (mut restored, entries) = (upgraded(Log::default()), backup(&log.state));
    assert!(entries.iter().all(|entry| encode_record(entry).len() < MAX_COMMAND_BYTES - 4096));
    restored.done(CommandBody::Restore { entries });
    for state in [restored.state, State::from_snapshot(&log.state.snapshot()).unwrap()] {
        assert_eq!(state.users_after(BROKER, "").filter(|(_, it)| **it == user).count(), 400);
        assert_eq!(state.access_rules(BROKER).user_topics, Some(TopicRules::default()));
        assert_eq!(state.revocation_lists(BROKER), [list(1, 0..4500)]);
    }
    log.done(CommandBody::DeleteBroker { id: BROKER });
    assert_eq!(log.state.user_count(BROKER), 0);
}

#[test]
fn one_bad_user_stores_none() {
    let mut log = upgraded(Log::with_broker());
    let users = ["ann", ""].map(|name| (name.into(), User::default()));
    assert_eq!(log.refused(change(AccessChange::PutUsers(users.into()))), RefusedKind::Invalid);
    assert_eq!(log.state.user_count(BROKER), 0);
}

#[test]
fn only_a_later_edition_replaces_a_list_and_no_refresh_brings_one_back() {
    let mut log = upgraded(Log::with_broker());
    store(&mut log, &list(1, 0..5));
    store(&mut log, &list(2, 3..9));
    let mut old = list(1, 0..5).parts(None).remove(0);
    assert_eq!(log.refused(change(AccessChange::List(old.clone()))), RefusedKind::Precondition);
    assert_eq!(log.state.revocation_lists(BROKER), [list(2, 3..9)]);
    log.done(change(AccessChange::RemoveLists(None)));
    old.is_refresh = true;
    assert_eq!(log.refused(change(AccessChange::List(old))), RefusedKind::NotFound);
}

fn as_users(are_users: bool) -> CommandBody {
    change(AccessChange::PatchRules(AccessPatch { certificates_are_users: Some(are_users), ..AccessPatch::default() }))
}

#[test]
fn a_deleted_user_is_remembered_while_certificates_are_users() {
    let mut log = upgraded(Log::with_broker());
    log.state.level = Level::LATEST;
    log.done(as_users(true));
    log.done(change(AccessChange::PutUsers(["ann", "bob", "eve"].map(|name| (name.into(), User::default())).into())));
    log.done(change(AccessChange::DeleteUser("ann".into())));
    log.done(change(AccessChange::DeleteUser("bob".into())));
    assert_eq!(log.refused(change(AccessChange::DeleteUser("ann".into()))), RefusedKind::NotFound);
    log.done(change(AccessChange::CreateUser("bob".into(), User::default())));

    let mut restored = upgraded(Log::default());
    restored.done(CommandBody::Restore { entries: backup(&log.state) });
    for state in [restored.state, State::from_snapshot(&log.state.snapshot()).unwrap()] {
        assert_eq!(["ann", "bob", "other"].map(|name| state.is_user_deleted(BROKER, name)), [true, false, false]);
        assert_eq!((state.user_count(BROKER), state.users_after(BROKER, "").count()), (2, 2));
        assert!(state.user(BROKER, "ann").is_none());
    }
    log.done(as_users(false));
    assert!(!log.state.is_user_deleted(BROKER, "ann") && log.state.user_count(BROKER) == 2);
}

#[test]
fn long_acls_need_their_level_and_fit_into_a_backup() {
    let filters = |count: usize| Vec::from_iter((0..count).map(|n| format!("{n:010}")));
    let longest = TopicRules { publish: filters(1024), subscribe: filters(1024), deny: filters(1024) };
    let user = change(AccessChange::CreateUser("ann".into(), User::new(None, Some(longest.clone().into()))));
    let mut log = upgraded(Log::with_broker());
    log.state.level = Level::IDENTITIES;
    assert_eq!(log.refused(user.clone()), RefusedKind::Invalid);
    log.state.level = Level::EXACT_ACCESS;
    log.done(user);
    let mut rules = AccessRules { user_topics: Some(longest.clone()), ..AccessRules::default() };
    log.done(change(AccessChange::SetRules(rules.clone())));
    rules.certificate_topics = Some(longest.clone());
    assert!(rules.check(Level::LATEST).is_err());

    let (mut restored, entries) = (upgraded(Log::default()), backup(&log.state));
    assert!(entries.iter().all(|entry| encode_record(entry).len() < MAX_COMMAND_BYTES - 4096));
    restored.done(CommandBody::Restore { entries });
    assert_eq!(restored.state.user(BROKER, "ann").unwrap().topics.as_deref(), Some(&longest));
}

#[test]
fn a_wrong_date_neither_blocks_later_editions_nor_lets_an_older_one_in() {
    let now = UnixMillis(100);
    let mut misdated = list(9999, 0..3);
    for received in [None, Some(UnixMillis(30))] {
        misdated.head.received = received;
        assert_eq!(misdated.followed_by(&list(20, 0..2), now), Some(misdated.clone()));
        assert_eq!(misdated.followed_by(&list(40, 0..4), now), Some(list(40, 0..4)));
    }
    assert_eq!(misdated.followed_by(&list(40, 2..4), now), Some(list(40, 2..4)));
    let replayed = list(40, 0..4).followed_by(&misdated, now);
    assert_eq!(replayed, Some(list(40, 0..4)));

    let numbered = |number: &[u8], mut list: RevocationList| {
        list.head.number = number.to_vec();
        list
    };
    let (earlier, backdated) = (numbered(&[255], list(50, 0..2)), numbered(&[1, 0], list(1, 1..3)));
    assert_eq!(earlier.followed_by(&backdated, now), Some(backdated.clone()));
    assert_eq!(backdated.followed_by(&earlier, now), None);
}

#[test]
fn a_rehash_keeps_connections_and_never_brings_an_old_password_back() {
    let mut log = upgraded(Log::with_broker());
    log.done(change(AccessChange::CreateUser("ann".into(), User::new(Some("weak".into()), None))));
    let version = log.state.user_version(BROKER, "ann");
    let rehash = |new: &str| change(AccessChange::Rehash { name: "ann".into(), old: "weak".into(), new: new.into() });
    log.done(rehash("strong"));
    assert_eq!(log.refused(rehash("late")), RefusedKind::Precondition);
    assert_eq!(log.state.user(BROKER, "ann").unwrap().hash.as_deref(), Some("strong"));
    assert_eq!(log.state.user_version(BROKER, "ann"), version);
}
