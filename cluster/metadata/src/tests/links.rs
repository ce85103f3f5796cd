//! Links.

use rookery_base::ids::{LinkId, is_link_client_id};

use super::pushes::backup;
use super::*;

pub(super) fn upgraded(mut log: Log) -> Log {
    log.done(CommandBody::RaiseLevel { to: Level::LINKS });
    log
}

fn create(id: u128, client: &str) -> CommandBody {
    let (filter, local_prefix, remote_prefix) = ("#".into(), String::new(), "site/".into());
    let first_rule = LinkRule { filter, direction: Direction::Both, local_prefix, remote_prefix, qos: 2 };
    let server = RemoteServer { url: "u".into(), client_id: client.into(), secrets: "old".into(), ..<_>::default() };
    let (id, name, remote) = (LinkId(id), name(&format!("l{id}")), Remote::Server(server));
    let (further_rules, options) = <_>::default();
    CommandBody::Link(
        LinkChange::Create { id, broker: BROKER, name, first_rule, remote, further_rules, options, paused: false }
            .into(),
    )
}

fn rule(filter: &str, direction: Direction, [local, remote]: [&str; 2]) -> LinkRule {
    LinkRule { filter: filter.into(), direction, local_prefix: local.into(), remote_prefix: remote.into(), qos: 0 }
}

fn update(patch: LinkPatch) -> CommandBody {
    CommandBody::Link(LinkChange::Update { broker: BROKER, id: LinkId(1), patch }.into())
}

fn set_rules(rules: &[LinkRule]) -> CommandBody {
    update(LinkPatch { rules: Some(rules.to_vec()), ..<_>::default() })
}

fn with_link() -> Log {
    let mut log = upgraded(Log::with_broker());
    log.done(create(1, "c"));
    log.done(CommandBody::RaiseLevel { to: Level::LINK_RULES });
    log
}

#[test]
fn new_rules_remember_the_filters_that_they_replace() {
    let mut log = with_link();
    let rules = [
        rule("$aws/things/+/shadow", Direction::Both, ["", ""]),
        rule("", Direction::In, ["here", "there"]),
        rule("/#", Direction::Out, ["a", "b"]),
        rule("#", Direction::Out, ["", "x/"]),
    ];
    log.done(set_rules(&rules));
    let link = log.state.link(BROKER, LinkId(1)).unwrap().clone();
    assert_eq!(Vec::from_iter(link.rules().cloned()), rules);
    assert_eq!(link.former_filters, [(Side::Remote, "site/#".to_owned())]);
    assert_eq!(State::from_snapshot(&log.state.snapshot()).unwrap().link(BROKER, LinkId(1)), Some(&link));
    assert!(is_link_client_id(&link.dead_letter_session()));
}

#[test]
fn invalid_rules_and_state_topics_are_refused() {
    let mut log = with_link();
    for wrong in [
        rule("", Direction::Out, ["a", ""]),
        rule("#", Direction::Out, ["a", ""]),
        rule("a", Direction::Out, ["+/", ""]),
        rule("$SYS/#", Direction::In, ["", ""]),
        rule("g/#", Direction::In, ["", "$share/"]),
    ] {
        log.refused(set_rules(&[wrong]));
    }
    log.refused(set_rules(&[]));
    assert_eq!(log.refused(set_rules(&vec![rule("a", Direction::Out, ["", ""]); 129])), RefusedKind::LimitReached);
    let state = |topic: &str| update(LinkPatch { state_topic: Some(topic.into()), ..<_>::default() });
    for wrong in ["a/+", "$SYS/x", "${username}"] {
        log.refused(state(wrong));
    }
    log.done(state("$SYS/broker/connection/${clientid}/state"));
    let link = log.state.link(BROKER, LinkId(1)).unwrap();
    assert_eq!(link.state_topic(Side::Remote).unwrap(), "$SYS/broker/connection/c/state");
}

#[test]
fn a_broker_has_sixteen_with_different_client_ids_and_a_restore_pauses_them() {
    let mut log = upgraded(Log::with_broker());
    log.done(create(0, "0"));
    assert_eq!(log.refused(create(1, "0")), RefusedKind::AlreadyExists);
    (1..16).for_each(|id| log.done(create(id, &id.to_string())));
    assert_eq!(log.refused(create(16, "16")), RefusedKind::LimitReached);
    assert!(log.state.links().all(|link| is_link_client_id(&link.client_id())) && !is_link_client_id("$link/l1/7"));

    let all = |state: &State| Vec::from_iter(state.links().map(|link| Link::clone(link)));
    assert_eq!(all(&State::from_snapshot(&log.state.snapshot()).unwrap()), all(&log.state));
    let mut restored = upgraded(Log::default());
    restored.done(CommandBody::Restore { entries: backup(&log.state) });
    assert_eq!(all(&restored.state), Vec::from_iter(all(&log.state).into_iter().map(|it| Link { paused: true, ..it })));
}

#[test]
fn a_change_of_the_sealing_key_does_not_undo_a_change_of_the_password() {
    let mut log = upgraded(Log::with_broker());
    log.done(create(1, "c"));
    for (old, then) in [("older", "old"), ("old", "new")] {
        let change = LinkChange::Reseal { broker: BROKER, id: LinkId(1), old: old.into(), new: "new".into() };
        log.done(CommandBody::Link(change.into()));
        assert_eq!(log.state.link(BROKER, LinkId(1)).unwrap().server().unwrap().secrets, then);
    }
}
