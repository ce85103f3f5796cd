//! Retired keys that end by themselves, and the keys that encrypt secrets.

use bytes::Bytes;
use rookery_base::ids::IncarnationNumber;

use super::wire::{envelope, hex};
use super::*;
use crate::CommandBody as Body;

/// Clients show certificates of this authority, if the broker has no other one.
fn authority(certificates: &str) -> ClientAuthPatch {
    let (certificates, sealed_key) = (certificates.to_owned(), Bytes::from_static(b"k"));
    let first_authority = Some(ClientAuthority { certificates, sealed_key });
    ClientAuthPatch { auth_type: Some(AuthType::Certificate), first_authority, ..Default::default() }
}

/// One command of each kind.
fn one_of_each() -> Vec<TrustCommand> {
    let key = SealingKeyId([7; 8]);
    vec![
        TrustCommand::Rotate { broker: BROKER, next: new_key(9), overlap: Some(300) },
        TrustCommand::Replace { broker: BROKER, keys: vec![new_key(7), new_key(8)] },
        TrustCommand::Passed { keys: vec![Passed { kid: "kid2".into(), left: 300, passed: 200 }] },
        TrustCommand::HasSealingKeys { node: NodeId(4), keys: vec![key] },
        TrustCommand::Reseal {
            to: key,
            authority: Bytes::from_static(b"a"),
            signing: vec![("k".into(), b"s"[..].into())],
            clients: vec![(BROKER, LogIndex(5), b"c"[..].into())],
        },
        TrustCommand::SetClientAuth { broker: BROKER, patch: authority("c") },
    ]
}

#[test]
fn the_bytes_of_each_kind_never_change() {
    let pinned = [
        "0001046b6964390909090909090909090909090909090909090909090909090909090909090909010901ac02",
        "010102046b69643707070707070707070707070707070707070707070707070707070707070707070107046b69643808080808080808080808080808080808080808080808080808080808080808080108",
        "0201046b696432ac02c801",
        "0304010707070707070707",
        "040707070707070707016101016b01730101050163",
        "050101010000010163016b",
    ];
    let now: Vec<String> = one_of_each().into_iter().map(|it| hex(&envelope(Body::Trust(it)).encode()[6..])).collect();
    assert_eq!(now, pinned, "logs of running clusters hold these bytes");
}

fn upgraded() -> Log {
    let mut log = Log::with_broker();
    let rotate = TrustCommand::Rotate { broker: BROKER, next: new_key(9), overlap: None };
    assert_eq!(log.refused(Body::Trust(rotate)), RefusedKind::Precondition, "a node may not know the command");
    log.done(Body::RaiseLevel { to: Level::ACCESS_CONTROL });
    log
}

fn rotate(log: &mut Log, next: u128, overlap: Option<u64>) {
    log.created(Body::Trust(TrustCommand::Rotate { broker: BROKER, next: new_key(next), overlap }));
}

fn states(log: &Log) -> Vec<(String, KeyState)> {
    log.state.broker(BROKER).unwrap().keys.iter().map(|key| (key.kid.to_string(), key.state)).collect()
}

#[test]
fn a_retired_key_goes_when_its_time_has_passed() {
    let mut log = upgraded();
    rotate(&mut log, 9, Some(300));
    assert_eq!(
        states(&log),
        [("kid2".into(), KeyState::Retired), ("kid3".into(), KeyState::Active), ("kid9".into(), KeyState::Next)]
    );
    let passed = |left, passed| {
        let kid = "kid2".into();
        Body::Trust(TrustCommand::Passed { keys: vec![Passed { kid, left, passed }] })
    };
    log.done(passed(300, 200));
    log.done(passed(300, 200));
    assert_eq!(log.state.removal_of("kid2").map(|removal| removal.left), Some(100), "time is counted once");
    let restored = State::from_snapshot(&log.state.snapshot()).unwrap();
    assert_eq!(restored.removal_of("kid2"), log.state.removal_of("kid2"));
    log.done(passed(100, 100));
    assert_eq!(states(&log).len(), 2);
    assert!(log.state.broker_of_key("kid2").is_none() && log.state.retiring().next().is_none());
    let restricted = log.state.changes_since(LogIndex(log.index - 1)).unwrap().last().cloned();
    assert_eq!(restricted, Some(Change::Broker { id: BROKER, restricts: true }));
}

#[test]
fn an_emergency_leaves_none_of_the_old_keys() {
    let mut log = upgraded();
    rotate(&mut log, 9, Some(300));
    let replace = |keys| Body::Trust(TrustCommand::Replace { broker: BROKER, keys });
    assert_eq!(log.refused(replace(vec![new_key(7)])), RefusedKind::Invalid);
    assert_eq!(log.refused(replace(vec![new_key(7), new_key(9)])), RefusedKind::AlreadyExists);
    log.created(replace(vec![new_key(7), new_key(8)]));
    assert_eq!(states(&log), [("kid7".into(), KeyState::Active), ("kid8".into(), KeyState::Next)]);
    for old in ["kid2", "kid3", "kid9"] {
        assert!(log.state.broker_of_key(old).is_none(), "{old}");
    }
    assert_eq!(log.state.retiring().count(), 0);
    assert_eq!(log.state.broker_of_key("kid8").map(|broker| broker.id), Some(BROKER));
}

#[test]
fn the_longest_lifetime_is_that_of_any_credential_of_the_key() {
    let mut log = upgraded();
    let longest = |log: &Log| log.state.broker(BROKER).unwrap().longest_lifetime();
    let set = |log: &mut Log, expiration| {
        let patch = BrokerPatch { expiration: Some(expiration), ..Default::default() };
        log.done(Body::UpdateBroker { id: BROKER, patch });
    };
    set(&mut log, Some(60));
    assert_eq!(longest(&log), None, "the broker had no limit before");
    rotate(&mut log, 9, None);
    assert_eq!(longest(&log), Some(60));
    set(&mut log, Some(3600));
    set(&mut log, Some(10));
    assert_eq!(longest(&log), Some(3600));
    log.done(Body::DeleteBroker { id: BROKER });
    log.created(create_broker(1, 1, "b"));
    assert_eq!(longest(&log), None);
}

#[test]
fn credentials_from_before_level_6_may_be_valid_without_end() {
    let mut log = Log::with_broker();
    let mut other = create_broker(2, 1, "c");
    if let Body::CreateBroker { settings, .. } = &mut other {
        settings.expiration = Some(60);
    }
    log.created(other);
    let patch = BrokerPatch { expiration: Some(Some(60)), ..Default::default() };
    log.done(Body::UpdateBroker { id: BROKER, patch });
    log.done(Body::RaiseLevel { to: Level::ACCESS_CONTROL });
    let longest = |log: &Log, id| log.state.broker(id).unwrap().longest_lifetime();
    assert_eq!(longest(&log, BROKER), None, "nothing recorded that the broker had no limit before");
    assert_eq!(longest(&log, BrokerId(2)), Some(60), "this broker was never changed");
    rotate(&mut log, 9, None);
    assert_eq!(longest(&log, BROKER), Some(60), "the new key signed nothing before");
}

#[test]
fn secrets_are_encrypted_only_with_a_key_that_every_node_has() {
    let mut log = upgraded();
    let (old, new) = (SealingKeyId([1; 8]), SealingKeyId([2; 8]));
    for n in 1..=3 {
        log.created(add_node(n));
    }
    let mut register = |node| {
        let card = NodeCard { level: Level::ACCESS_CONTROL, ..Default::default() };
        let (node, incarnation) = (NodeId(node), IncarnationNumber(1));
        log.done(Body::RegisterIncarnation { node, incarnation, card });
    };
    register(1);
    register(2);
    let has = |node, keys: &[SealingKeyId]| {
        Body::Trust(TrustCommand::HasSealingKeys { node: NodeId(node), keys: keys.to_vec() })
    };
    let signing = vec![("kid2".into(), Bytes::from_static(b"new")), ("gone".into(), Bytes::new())];
    let reseal = Body::Trust(TrustCommand::Reseal { to: new, authority: Bytes::new(), signing, clients: Vec::new() });
    log.done(has(1, &[new, old]));
    log.done(has(2, &[old]));
    assert_eq!(log.refused(reseal.clone()), RefusedKind::Precondition, "node 2 lacks the key");
    assert_eq!(log.refused(has(9, &[new])), RefusedKind::NotFound);
    log.done(has(2, &[new]));
    log.done(reseal);
    let broker = log.state.broker(BROKER).unwrap();
    assert_eq!(broker.key("kid2").unwrap().sealed, "new");
    assert_ne!(broker.key("kid3").unwrap().sealed, "new");
}

#[test]
fn a_broker_wants_certificates_only_if_somebody_signs_them() {
    let mut log = upgraded();
    let set = |patch| Body::Trust(TrustCommand::SetClientAuth { broker: BROKER, patch });
    let certificates = |log: &Log| {
        let auth = log.state.client_auth(BROKER).unwrap();
        (auth.authority.clone().unwrap().certificates, auth.since)
    };
    assert_eq!(
        log.refused(set(ClientAuthPatch { auth_type: Some(AuthType::Both), ..Default::default() })),
        RefusedKind::Precondition
    );
    log.done(set(ClientAuthPatch { auth_type: None, ..authority("a") }));
    assert_eq!(log.state.auth_type(BROKER), AuthType::Token);
    log.done(set(authority("b")));
    let (first, since) = certificates(&log);
    assert_eq!((log.state.auth_type(BROKER), first.as_str()), (AuthType::Certificate, "a"));
    let authority = authority("c").first_authority;
    log.done(set(ClientAuthPatch { authority, ..Default::default() }));
    let (second, later) = certificates(&log);
    assert!(second == "c" && later > since, "certificates of the first one must be checked again");
    log.created(Body::Trust(TrustCommand::Replace { broker: BROKER, keys: vec![new_key(7), new_key(8)] }));
    assert_eq!(certificates(&log).0, "c", "signing keys are another matter");
    log.done(Body::DeleteBroker { id: BROKER });
    assert_eq!(log.state.client_auth(BROKER), None);
}

fn set_authority(log: &mut Log, certificates: &str, key: &'static str, client_id: Option<ClientIdIn>) -> LogIndex {
    let authority = Some(ClientAuthority { certificates: certificates.to_owned(), sealed_key: key.into() });
    let patch = ClientAuthPatch { authority, client_id, ..Default::default() };
    log.done(Body::Trust(TrustCommand::SetClientAuth { broker: BROKER, patch }));
    log.state.client_auth(BROKER).unwrap().since
}

#[test]
fn a_second_authority_does_not_end_what_the_first_one_signed() {
    let mut log = upgraded();
    let pem = |text: &str| format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n");
    let (old, new) = (pem("old"), pem("new"));
    let first = set_authority(&mut log, &old, "", None);
    let both = format!("{new}{}", old.replace('\n', "\r\n"));
    assert_eq!(set_authority(&mut log, &both, "", None), first);
    let restricted = log.state.changes_since(LogIndex(log.index - 1)).unwrap().last().cloned();
    assert_eq!(restricted, Some(Change::Broker { id: BROKER, restricts: false }));
    let later = set_authority(&mut log, &new, "", None);
    assert!(later > first, "the old authority is gone");
    assert!(set_authority(&mut log, &new, "", Some(ClientIdIn::Dns)) > later, "clients have other IDs");
}

#[test]
fn an_authority_never_gets_the_private_key_of_an_earlier_one() {
    let mut log = upgraded();
    let reseal = |log: &mut Log, since, key: &'static str| {
        let (to, authority, clients) = (SealingKeyId([2; 8]), Bytes::new(), vec![(BROKER, since, key.into())]);
        log.done(Body::Trust(TrustCommand::Reseal { to, authority, signing: Vec::new(), clients }));
        log.state.client_auth(BROKER).unwrap().authority.clone().unwrap().sealed_key
    };
    let first = set_authority(&mut log, "a", "key of a", None);
    assert_eq!(reseal(&mut log, first, "same key of a"), "same key of a");
    let second = set_authority(&mut log, "b", "key of b", None);
    assert_eq!(reseal(&mut log, first, "key of a"), "key of b");
    assert_eq!(set_authority(&mut log, "b", "", None), second, "its owner has the key now");
    assert_eq!(reseal(&mut log, second, "key of b"), "");
}

#[test]
fn a_backup_has_what_verifies_clients() {
    let mut log = upgraded();
    rotate(&mut log, 9, Some(300));
    log.done(Body::Trust(TrustCommand::SetClientAuth { broker: BROKER, patch: authority("a") }));
    let mut new = Log::default();
    let mut next = Some(Cursor::START);
    while let Some(from) = next {
        let (entries, after) = log.state.entries(from);
        let restore = Body::Restore { entries };
        if new.state.level() < Level::ACCESS_CONTROL && restore.level() == Level::ACCESS_CONTROL {
            new.done(Body::RaiseLevel { to: Level::CONDITIONAL_CHANGES });
            assert_eq!(new.refused(restore.clone()), RefusedKind::Precondition);
        }
        new.done(Body::RaiseLevel { to: Level::ACCESS_CONTROL });
        new.done(restore);
        next = after;
    }
    assert_eq!(new.state.removal_of("kid2"), log.state.removal_of("kid2"));
    let auth = |state: &State| ClientAuth { since: LogIndex(0), ..state.client_auth(BROKER).unwrap().as_ref().clone() };
    assert_eq!(auth(&new.state), auth(&log.state));
}
