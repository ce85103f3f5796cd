//! Credentials that the cluster stores.

use super::*;

fn grant(broker: u128) -> Grant {
    let (publish, subscribe) = (vec!["up/${clientid}".to_owned()], Vec::new());
    Grant {
        broker: BrokerId(broker),
        kind: StoredKind::Password,
        expires: None,
        publish,
        subscribe,
        client_prefix: None,
    }
}

/// Credentials for the clients `client` to `client + count`. Their hashes are in another order than the numbers.
fn credentials(client: u32, count: u32) -> Vec<NewStored> {
    let one = |n: u32| {
        let mut hash = [7; 32];
        hash[..4].copy_from_slice(&n.wrapping_mul(0x9e37_79b1).to_be_bytes());
        NewStored { hash, client: format!("dev-{n}").into(), issued: UnixMillis(n.into()) }
    };
    (client..client + count).map(one).collect()
}

fn issue(broker: u128, credentials: Vec<NewStored>) -> CommandBody {
    CommandBody::Stored(StoredChange::Issue { grant: grant(broker), credentials })
}

fn upgraded() -> Log {
    let mut log = Log::with_broker();
    log.created(create_broker(2, 1, "c"));
    log.done(CommandBody::RaiseLevel { to: Level::ACCESS_CONTROL });
    log
}

#[test]
fn they_need_a_level_that_all_nodes_know() {
    assert_eq!(Log::with_broker().refused(issue(1, credentials(0, 1))), RefusedKind::Precondition);
}

#[test]
fn the_bytes_of_new_ones_never_change() {
    let change = StoredChange::Issue { grant: grant(1), credentials: credentials(1, 1) };
    let hash = "9e3779b107070707070707070707070707070707070707070707070707070707";
    let pinned = format!("00010000010e75702f247b636c69656e7469647d0001{hash}056465762d3101");
    let bytes: String = released_bytes(&change).iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(bytes, pinned);
}

#[test]
fn one_is_found_until_it_or_its_broker_is_deleted() {
    let mut log = upgraded();
    let all = credentials(0, 5);
    log.done(issue(1, all.clone()));
    log.done(issue(2, credentials(9, 1)));
    log.done(issue(2, vec![NewStored { client: "other".into(), ..all[0].clone() }]));
    let found = log.state.stored(&all[0].hash).unwrap();
    assert_eq!((&*found.client, &*found.grant), ("dev-0", &grant(1)), "one that is known stays as it is");
    let start = u64::from_be_bytes(all[3].hash[..8].try_into().unwrap());
    assert_eq!(log.state.stored_with(start).map(|(hash, _)| *hash).collect::<Vec<_>>(), [all[3].hash]);

    log.done(CommandBody::Revoke { broker: BROKER, jtis: vec!["j".into(), "k".into()] });
    let hashes = vec![all[0].hash, all[1].hash, credentials(9, 1)[0].hash, [0; 32]];
    log.done(CommandBody::Stored(StoredChange::Delete {
        broker: BROKER,
        hashes,
        revoked: vec!["j".into()],
        in_use: true,
    }));
    assert_eq!((log.state.stored_count(BROKER), log.state.stored_count(BrokerId(2))), (3, 1));
    assert!(log.state.stored(&all[0].hash).is_none() && !log.state.is_revoked(BROKER, "j"));
    assert!(log.state.is_revoked(BROKER, "k"));
    let restricts = Change::Broker { id: BROKER, restricts: true };
    assert_eq!(log.state.changes_since(LogIndex(log.index - 1)).unwrap().collect::<Vec<_>>(), [&restricts]);

    log.done(CommandBody::DeleteBroker { id: BROKER });
    assert_eq!(log.state.stored_after(None).count(), 1);
    assert_eq!(log.refused(issue(1, credentials(0, 1))), RefusedKind::NotFound);
}

#[test]
fn a_deleted_broker_costs_no_work_for_those_of_others() {
    let mut log = upgraded();
    log.done(issue(1, credentials(0, 3)));
    log.done(issue(2, credentials(3, 2500)));
    let before = log.state.clone();
    let own: Vec<TextHash> = before.stored_of(BROKER, None).map(|(hash, _)| *hash).collect();
    assert!(own.len() == 3 && own.is_sorted());
    assert!(before.stored_of(BROKER, Some(&own[0])).map(|(hash, _)| hash).eq(&own[1..]));

    log.done(CommandBody::DeleteBroker { id: BROKER });
    assert_eq!((log.state.stored_of(BROKER, None).count(), log.state.stored_after(None).count()), (0, 2500));
    // Both states share the memory of what was not touched.
    let copied = |(hash, now): &(&TextHash, &StoredCredential)| {
        before.stored(hash).is_none_or(|earlier| !std::ptr::eq(earlier, *now))
    };
    assert!(log.state.stored_after(None).filter(copied).count() < 250, "most of the others were copied");
}

#[test]
fn a_snapshot_and_a_backup_have_them() {
    let mut log = upgraded();
    log.done(issue(1, credentials(0, 300)));
    log.done(issue(2, credentials(300, 2500)));
    let read = State::from_snapshot(&log.state.snapshot()).unwrap();
    assert!(read.snapshot() == log.state.snapshot());
    assert!(read.stored_after(None).eq(log.state.stored_after(None)));
    assert_eq!(read.stored_count(BROKER), 300);
    assert!(read.stored_of(BROKER, None).eq(log.state.stored_of(BROKER, None)));

    let (mut new, mut next) = (Log::default(), Some(Cursor::START));
    new.done(CommandBody::RaiseLevel { to: Level::ACCESS_CONTROL });
    while let Some(from) = next {
        let (entries, after) = log.state.entries(from);
        for entry in entries {
            let command = CommandBody::Restore { entries: vec![entry] };
            new.done(command.clone());
            new.done(command);
        }
        next = after;
    }
    assert!(new.state.stored_after(None).eq(log.state.stored_after(None)));
}

/// What is asserted is loose. `--nocapture` prints the figures.
#[test]
#[ignore = "manual: a measurement"]
#[expect(clippy::disallowed_methods, reason = "it measures real time")]
fn a_hundred_thousand() {
    let resident = || {
        let pages = std::fs::read_to_string("/proc/self/statm").unwrap();
        pages.split(' ').nth(1).unwrap().parse::<usize>().unwrap() * 4096
    };
    let mut log = upgraded();
    let commands: Vec<_> = (0..1000).map(|n| issue(1, credentials(n * 100, 100))).collect();
    let before = (resident(), log.state.snapshot().len(), std::time::Instant::now());
    commands.iter().for_each(|command| log.done(command.clone()));
    let applied = before.2.elapsed();
    let (memory, begun) = (resident() - before.0, std::time::Instant::now());
    let snapshot = log.state.snapshot();
    let encoded = begun.elapsed();
    let begun = std::time::Instant::now();
    let read = State::from_snapshot(&snapshot).unwrap();
    let decoded = begun.elapsed();
    assert_eq!(read.stored_count(BROKER), 100_000);
    let begun = std::time::Instant::now();
    log.done(CommandBody::DeleteBroker { id: BROKER });
    println!(
        "memory {} bytes each; snapshot {} bytes each, written in {encoded:?}, read in {decoded:?}; a command with 100 is \
         applied in {:?}; the broker is deleted in {:?}",
        memory / 100_000,
        (snapshot.len() - before.1) / 100_000,
        applied / 1000,
        begun.elapsed(),
    );
}
