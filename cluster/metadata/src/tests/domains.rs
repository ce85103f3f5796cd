use super::*;

const DOMAIN: &str = "mqtt.example.org";
const OTHER: BrokerId = BrokerId(2);

fn add(broker: BrokerId, domain: &str) -> CommandBody {
    CommandBody::Domain(broker, DomainChange::Add(domain.into()))
}

fn owner(state: &State) -> Option<BrokerId> {
    state.broker_of_domain(DOMAIN).map(|broker| broker.id)
}

#[test]
fn a_domain_has_one_broker_until_it_is_removed_or_the_broker_is_deleted() {
    let remove = |broker| CommandBody::Domain(broker, DomainChange::Remove(DOMAIN.into()));
    let mut log = Log::with_broker();
    log.created(create_broker(2, 1, "other"));
    log.done(add(BROKER, DOMAIN));
    log.done(add(BROKER, DOMAIN));
    assert_eq!(log.refused(add(OTHER, DOMAIN)), RefusedKind::AlreadyExists);
    assert_eq!(log.refused(remove(OTHER)), RefusedKind::NotFound);
    assert_eq!(owner(&log.state), Some(BROKER));
    log.done(remove(BROKER));
    assert_eq!(owner(&log.state), None);
    log.done(add(OTHER, DOMAIN));
    log.done(CommandBody::DeleteBroker { id: OTHER });
    log.done(add(BROKER, DOMAIN));
    for number in 1..MAX_DOMAINS {
        log.done(add(BROKER, &format!("{number}.example.org")));
    }
    assert_eq!(log.refused(add(BROKER, "more.example.org")), RefusedKind::LimitReached);
}

#[test]
fn snapshots_and_backups_keep_domains() {
    let mut log = Log::with_broker();
    log.done(CommandBody::RaiseLevel { to: Level::LATEST });
    log.done(add(BROKER, DOMAIN));
    assert_eq!(owner(&State::from_snapshot(&log.state.snapshot()).unwrap()), Some(BROKER));

    let mut restored = Log::default();
    restored.done(CommandBody::RaiseLevel { to: Level::QUEUE_IMPORT });
    let mut cursor = Some(Cursor::START);
    while let Some((entries, next)) = cursor.map(|from| log.state.entries(from)) {
        restored.done(CommandBody::Restore { entries });
        cursor = next;
    }
    assert_eq!(owner(&restored.state), Some(BROKER));
}
