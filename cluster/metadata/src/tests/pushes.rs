//! Push subscriptions.

use rookery_base::ids::PushId;
use rookery_base::ids::is_push_client_id;

use super::*;

fn upgraded() -> Log {
    let mut log = Log::with_broker();
    log.done(CommandBody::RaiseLevel { to: Level::PUSH_SUBSCRIPTIONS });
    log
}

fn target(dead: Option<&str>) -> PushTarget {
    PushTarget { url: "u".into(), dead_letter_topic: dead.map(str::to_owned), attempts: 2, ..<_>::default() }
}

/// The subscription `p{id}`.
fn create_in(broker: BrokerId, id: u128, filter: &str, target: PushTarget) -> CommandBody {
    let (id, name) = (PushId(id), name(&format!("p{id}")));
    CommandBody::Push(PushChange::Create { id, broker, name, filter: filter.into(), target, paused: false })
}

fn create(id: u128, filter: &str, dead: Option<&str>) -> CommandBody {
    create_in(BROKER, id, filter, target(dead))
}

fn update(patch: PushPatch) -> CommandBody {
    CommandBody::Push(PushChange::Update { broker: BROKER, name: name("p1"), patch })
}

fn delete() -> CommandBody {
    CommandBody::Push(PushChange::Delete { broker: BROKER, name: name("p1") })
}

pub(super) fn backup(state: &State) -> Vec<Entry> {
    let (mut all, mut next) = (Vec::new(), Some(Cursor::START));
    while let Some(from) = next {
        assert!(
            state.level() >= Level::PUSH_SUBSCRIPTIONS || !matches!(from, Cursor::Pushes(_)),
            "older nodes cannot read it"
        );
        let entries;
        (entries, next) = state.entries(from);
        all.extend(entries);
    }
    all
}

#[test]
fn nodes_that_do_not_know_them_get_nothing_about_them() {
    let mut log = Log::with_broker();
    log.done(CommandBody::RaiseLevel { to: Level::HOOKS_AND_LOGINS });
    assert_eq!(log.refused(create(1, "a", None)), RefusedKind::Precondition);
    backup(&log.state);
    let mut newer = upgraded();
    newer.done(create(1, "a", None));
    assert_eq!(CommandBody::Restore { entries: backup(&newer.state) }.level(), Level::PUSH_SUBSCRIPTIONS);
}

#[test]
fn their_bytes_never_change() {
    let bytes = |body: CommandBody| released_bytes(&body);
    let variant = bytes(delete())[0];
    assert_eq!(variant, 37);
    assert_eq!(bytes(create(1, "a", Some("d")))[1..], [0, 1, 1, 2, b'p', b'1', 1, b'a', 1, b'u', 1, 1, b'd', 2]);
    let patch =
        PushPatch { url: None, dead_letter_topic: Some(None), attempts: Some(3), paused: Some(true), ..<_>::default() };
    assert_eq!(bytes(update(patch))[1..], [1, 1, 2, b'p', b'1', 0, 1, 0, 1, 3, 1, 1]);
    assert_eq!(bytes(delete())[1..], [2, 1, 2, b'p', b'1']);
    let (id, name, filter, at) = (PushId(7), name("p"), "a".to_owned(), UnixMillis(9));
    let push =
        Push { id, broker: BROKER, name, filter, target: target(None), paused: true, created_on: at, modified_on: at };
    assert_eq!(released_bytes(&Entry::Push(push)), [11, 7, 1, 1, b'p', 1, b'a', 1, b'u', 0, 2, 1, 9, 9]);
}

#[test]
fn a_change_leaves_the_other_fields_and_a_deletion_frees_the_name() {
    let mut log = upgraded();
    log.done(create(1, "a/#", Some("dead")));
    assert_eq!(log.refused(create(1, "b", None)), RefusedKind::AlreadyExists);
    log.done(update(PushPatch { paused: Some(true), ..PushPatch::default() }));
    log.done(update(PushPatch { url: Some("other".into()), ..PushPatch::default() }));
    let push = log.state.push(BROKER, PushId(1)).unwrap().clone();
    assert_eq!((push.paused, &push.target), (true, &PushTarget { url: "other".into(), ..target(Some("dead")) }));
    assert!(push.modified_on > push.created_on);
    log.done(delete());
    assert_eq!(log.refused(delete()), RefusedKind::NotFound);
    log.done(create(1, "b", None));
    log.done(CommandBody::DeleteBroker { id: BROKER });
    assert_eq!(log.state.pushes().count(), 0);
}

#[test]
fn what_cannot_work_is_refused() {
    let mut log = upgraded();
    let long = "a".repeat(1025);
    for filter in ["", "a/#/b", "$share/g/a", "a/${clientid}", &long] {
        assert_eq!(log.refused(create(1, filter, None)), RefusedKind::Invalid, "{filter}");
    }
    for topic in ["", "d/+", "$SYS/d", "a/dead", &long] {
        assert_eq!(log.refused(create(1, "a/#", Some(topic))), RefusedKind::Invalid, "{topic}");
    }
    for target in [PushTarget { attempts: 1, ..target(None) }, PushTarget { url: String::new(), ..target(None) }] {
        assert_eq!(log.refused(create_in(BROKER, 1, "a", target)), RefusedKind::Invalid);
    }
    assert_eq!(log.refused(create_in(BrokerId(9), 1, "a", target(None))), RefusedKind::NotFound);
    log.done(CommandBody::ChangeBroker { id: BROKER, patch: <_>::default(), limits: vec![("wildcards".into(), 0)] });
    assert_eq!(log.refused(create(1, "a/+", None)), RefusedKind::Invalid);
}

#[test]
fn dead_letters_never_go_round_in_a_circle() {
    let mut log = upgraded();
    log.done(create(1, "a/#", None));
    log.done(create(2, "b/#", Some("c/dead")));
    log.done(create(3, "c/#", Some("a/dead")));
    let dead = |topic: &str| update(PushPatch { dead_letter_topic: Some(Some(topic.into())), ..<_>::default() });
    assert_eq!(log.refused(dead("b/dead")), RefusedKind::Invalid);
    log.done(dead("d/dead"));
    assert_eq!(log.refused(create(4, "d/#", Some("b/dead"))), RefusedKind::Invalid);
}

#[test]
fn there_are_limits_and_snapshots_and_backups_hold_all_within_them() {
    let mut log = upgraded();
    let (id, name, description) = (NamespaceId(2), name("many"), String::new());
    log.created(CommandBody::CreateNamespace { id, account: ACCOUNT, name, description, max_brokers: 100 });
    for broker in 2..2 + (MAX_PUSHES_OF_ACCOUNT / 2 / MAX_PUSHES_OF_BROKER) as u128 {
        log.created(create_broker(broker, 2, &format!("b{broker}")));
        for id in 0..MAX_PUSHES_OF_BROKER as u128 {
            log.done(create_in(BrokerId(broker), id, "a", target(None)));
        }
        assert_eq!(log.refused(create_in(BrokerId(broker), 999, "a", target(None))), RefusedKind::LimitReached);
    }
    assert_eq!(log.refused(create(1, "a", None)), RefusedKind::LimitReached, "the account has no more room");

    let all = |state: &State| state.pushes().cloned().collect::<Vec<_>>();
    assert_eq!(all(&State::from_snapshot(&log.state.snapshot()).unwrap()), all(&log.state));
    let mut restored = Log::default();
    restored.done(CommandBody::RaiseLevel { to: Level::PUSH_SUBSCRIPTIONS });
    restored.done(CommandBody::Restore { entries: backup(&log.state) });
    assert_eq!(all(&restored.state), all(&log.state));
}

#[test]
fn only_the_form_of_their_client_ids_is_reserved() {
    let mut log = upgraded();
    log.done(create(1, "a", None));
    assert!(is_push_client_id(&log.state.push(BROKER, PushId(1)).unwrap().client_id()));
    assert!(!["$push/", "$push/p1", "$push/p1/7", "device"].into_iter().any(is_push_client_id));
}
