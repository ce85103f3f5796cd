//! Users, their rules, and revocation lists.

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
    let user = User { hash: Some("h".into()), topics: Some(TopicRules::default().into()) };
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
