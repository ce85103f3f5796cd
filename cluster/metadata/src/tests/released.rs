//! This release reads and writes the bytes of 0.1.0. The code of 0.1.0 wrote `0.1.0.hex`: the commands of
//! [`history`], the snapshot after them, and the entries of a backup.

use rookery_base::consensus::Replicated;
use rookery_base::topics::ShareStrategy;

use super::history::history;
use super::pushes::backup;
use super::wire::hex;
use super::*;

fn unhex(text: &str) -> Vec<u8> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap()).collect()
}

fn pinned(kind: &str) -> Vec<Vec<u8>> {
    include_str!("0.1.0.hex").lines().filter_map(|line| line.strip_prefix(kind)).map(str::trim).map(unhex).collect()
}

fn commands() -> impl Iterator<Item = Command> {
    (1..).zip(history()).map(|(n, body)| Command { request_id: RequestId(n.into()), at: UnixMillis(n * 1000), body })
}

fn of_0_1_0() -> State {
    State::from_snapshot(&pinned("snapshot")[0]).unwrap()
}

#[test]
fn commands_have_the_bytes_of_0_1_0() {
    let pinned = pinned("command");
    assert_eq!(pinned.len(), commands().count());
    for (command, bytes) in commands().zip(pinned) {
        assert_eq!(hex(&command.encode()), hex(&bytes), "{command:?}");
        assert_eq!(Command::decode(&bytes), Ok(command));
    }
}

#[test]
fn the_log_of_0_1_0_gives_its_snapshot_wherever_a_replica_restarts() {
    let mut machine = MetadataMachine::new(Box::new(|_, _| {}));
    for (index, command) in (1..).zip(pinned("command")) {
        machine.apply(LogIndex(index), &command).unwrap();
        machine.restore(&machine.snapshot()).unwrap();
    }
    assert!(machine.snapshot() == pinned("snapshot")[0]);
}

#[test]
fn a_snapshot_of_0_1_0_has_all_settings_of_a_broker_in_its_record() {
    let mut log = Log::default();
    history().into_iter().for_each(|body| _ = log.apply(body));
    let read = of_0_1_0();
    assert!(read.brokers().eq(log.state.brokers()) && read.tokens().eq(log.state.tokens()));
    let BrokerSettings { client_auth, hook, login, .. } = &read.broker(BROKER).unwrap().settings;
    assert_eq!(client_auth.as_ref().unwrap().authority.as_ref().unwrap().sealed_key, "new");
    assert_eq!((&hook.topics[0][..], &login.as_ref().unwrap().rules.publish[0][..]), ("a/+", "p"));
}

#[test]
fn the_tagged_snapshot_loses_nothing_of_0_1_0() {
    let tagged = State { level: Level::TAGGED_RECORDS, ..of_0_1_0() }.snapshot();
    assert_eq!(tagged[0], 8);
    let read = State::from_snapshot(&tagged).unwrap();
    assert!(State { level: Level(9), ..read }.snapshot() == pinned("snapshot")[0]);
}

#[test]
fn a_backup_has_the_entries_of_0_1_0() {
    let (entries, pinned) = (backup(&of_0_1_0()), pinned("entry"));
    assert_eq!(entries.len(), pinned.len());
    for (entry, bytes) in entries.into_iter().zip(pinned) {
        assert_eq!(decode_record(&[&[RELEASED_RECORD], &bytes[..]].concat(), "entry").as_ref(), Ok(&entry));
        assert_eq!(hex(&encode_record(&entry)), hex(&[&[RELEASED_RECORD], &bytes[..]].concat()));
    }
}

/// Fails if the layouts lack the name of a variant or field that the history leaves at zero.
#[test]
fn whatever_is_read_in_the_layout_of_0_1_0_is_written_in_it() {
    let entries = pinned("entry").into_iter().map(|entry| [&[1, 1, 1, 30, 1], &entry[..]].concat());
    for mut bytes in pinned("command").into_iter().chain(entries) {
        for at in 1..bytes.len() {
            let was = bytes[at];
            for other in (0..6).filter(|_| was < 6) {
                bytes[at] = other;
                let Ok(command) = Command::decode(&bytes) else { continue };
                let names_limits = matches!(command.body, CommandBody::ChangeBroker { .. });
                assert!(names_limits || command.encode()[0] == RELEASED_RECORD, "{command:?}");
            }
            bytes[at] = was;
        }
    }
}

#[test]
fn snapshots_that_no_release_wrote_are_refused() {
    for version in [3, 4, 5, 7, 9] {
        let bytes = [&[version], &pinned("snapshot")[0][1..]].concat();
        assert_eq!(State::from_snapshot(&bytes).unwrap_err().0, format!("metadata snapshot of version {version}"));
    }
}

/// Checks that `limits` have these bytes, also between other values.
fn limits_are(limits: &BrokerLimits, bytes: &str) {
    let encoded = encode_record(&(7_u8, limits, 9_u8));
    assert_eq!(hex(&encoded), format!("0107{bytes}09"));
    assert_eq!(decode_record(&encoded, "limits"), Ok((7_u8, limits.clone(), 9_u8)));
}

#[test]
fn limits_are_written_in_the_oldest_version_that_can_say_them() {
    limits_are(
        &super::wire::first_beta_limits(),
        "80f4032020ffff030880028002400a901c80f5240a00904e80808008e807e80700a08d06808080800100",
    );
    let first = "80f4031720e8fb030880028002400a901c80f5240a00904e80808008e807e80700a08d06808080800100";
    let beta = BrokerLimits { sessions: 0, session_filter_bytes: 0, ..BrokerLimits::of(Preset::Beta) };
    limits_are(&beta, &format!("0001{first}0000000000000001"));
    let beta = BrokerLimits { shared_strategy: ShareStrategy::HashTopic, ..beta };
    limits_are(&beta, &format!("0002{first}000000000000000103"));
    let beta = BrokerLimits { sessions: 300, session_filter_bytes: 2, ..beta };
    limits_are(&beta, &format!("0003{first}000000000000000103ac0202"));
    let beta = BrokerLimits { client_events: true, ..beta };
    limits_are(&beta, &format!("0004{first}000000000000000103ac020201"));

    let mut other_version = encode_record(&beta);
    assert!(decode_record::<BrokerLimits>(&other_version[..20], "limits").is_err());
    other_version[2] = 5;
    assert!(decode_record::<BrokerLimits>(&other_version, "limits").is_err());
    let invalid = BrokerLimits { packet_bytes: 0, ..super::wire::first_beta_limits() };
    assert_eq!(decode_record(&encode_record(&invalid), "limits"), Ok(invalid), "replicas must refuse it, not stop");
}
