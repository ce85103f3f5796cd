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
    let traffic = LinkTraffic { filter, direction: Direction::Both, local_prefix, remote_prefix, qos: 2 };
    let server = RemoteServer { url: "u".into(), client_id: client.into(), secrets: "old".into(), ..<_>::default() };
    let (id, name, remote) = (LinkId(id), name(&format!("l{id}")), Remote::Server(server));
    CommandBody::Link(LinkChange::Create { id, broker: BROKER, name, traffic, remote }.into())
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
