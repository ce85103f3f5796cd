//! The rules of a broker's hook and logins.

use super::*;

fn rules(topics: &[&str]) -> HookRules {
    HookRules { topics: topics.iter().map(ToString::to_string).collect(), deliver_on_failure: true }
}

fn set_rules(rules: HookRules) -> CommandBody {
    CommandBody::Rules(RulesChange::SetHookRules { broker: BROKER, rules })
}

fn upgraded() -> Log {
    let mut log = Log::with_broker();
    log.done(CommandBody::RaiseLevel { to: Level::HOOKS_AND_LOGINS });
    log
}

#[test]
fn it_needs_a_level_that_all_nodes_know() {
    let mut log = Log::with_broker();
    log.done(CommandBody::RaiseLevel { to: Level::ACCESS_CONTROL });
    assert_eq!(log.refused(set_rules(rules(&["a"]))), RefusedKind::Precondition);
}

#[test]
fn the_bytes_of_a_change_never_change() {
    let change = RulesChange::SetHookRules { broker: BrokerId(1), rules: rules(&["a/+"]) };
    assert_eq!(released_bytes(&change), [0, 1, 1, 3, b'a', b'/', b'+', 1]);
}

fn token_rules(url: Option<&str>, ids: &[&str]) -> TokenRules {
    let key = |id: &&str| LoginKey {
        id: (*id).to_owned(),
        algorithm: LoginAlgorithm::EdDsa,
        public: id.as_bytes().to_vec().into(),
        exponent: bytes::Bytes::new(),
    };
    let (url, keys) = (url.map(str::to_owned), ids.iter().map(key).collect());
    TokenRules { url, keys, issuer: "i".into(), client_claim: "sub".into(), ..TokenRules::default() }
}

pub(super) fn set_login(from: LoginFrom) -> CommandBody {
    let rules = Some(LoginRules {
        from,
        publish: vec!["a".into()],
        subscribe: Vec::new(),
        any_client_id: false,
        headers: None,
    });
    CommandBody::Rules(RulesChange::SetLogin { broker: BROKER, rules })
}

#[test]
fn the_bytes_of_a_login_never_change() {
    let CommandBody::Rules(change) = set_login(LoginFrom::Tokens(token_rules(Some("u"), &["k"]))) else { panic!() };
    let bytes = [1, 1, 1, 0, 1, 1, b'u', 1, 1, b'k', 0, 1, b'k', 0, 1, b'i', 0, 3, b's', b'u', b'b', 0, 1, 1, b'a', 0];
    assert_eq!(released_bytes(&change), bytes);
}

#[test]
fn logins_restrict_when_they_change_or_lose_a_key() {
    let mut log = upgraded();
    let restricted = |log: &Log| {
        let changes: Vec<_> = log.state.changes_since(LogIndex(log.index - 1)).unwrap().cloned().collect();
        match changes[..] {
            [Change::Broker { id: BROKER, restricts }] => Some(restricts),
            _ => None,
        }
    };
    log.done(set_login(LoginFrom::Tokens(token_rules(Some("https://id"), &["a", "b"]))));
    assert_eq!(restricted(&log), Some(true));
    let since = log.state.login(BROKER).unwrap().since;
    for (url, keys, restricts) in [
        ("https://id", &["a", "b", "c"][..], Some(false)),
        ("https://id", &["b", "c"], Some(true)),
        ("https://id", &["b", "c"], None),
        ("https://other", &["d"], None),
        ("https://id", &[], Some(true)),
    ] {
        let (broker, url, keys) = (BROKER, url.to_owned(), token_rules(None, keys).keys);
        log.done(CommandBody::Rules(RulesChange::SetLoginKeys { broker, url, keys }));
        assert_eq!(restricted(&log), restricts);
    }
    let login = log.state.login(BROKER).unwrap().clone();
    assert_eq!(login.since, since, "logins with the other keys go on");

    let mut other = upgraded();
    let (entries, _) = log.state.entries(Cursor::Brokers(None));
    other.done(CommandBody::Restore { entries });
    assert_eq!(other.state.login(BROKER).unwrap().rules, login.rules, "a backup holds them");

    log.done(set_login(LoginFrom::Url("https://login".into())));
    assert!(log.state.login(BROKER).unwrap().since > since);
    log.done(CommandBody::DeleteBroker { id: BROKER });
    assert!(log.state.logins().next().is_none());
}

#[test]
fn rules_that_cannot_work_are_refused() {
    let mut log = upgraded();
    let many: Vec<String> = (0..=MAX_LOGIN_KEYS).map(|n| n.to_string()).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    for from in [
        LoginFrom::Url(String::new()),
        LoginFrom::Url("x".repeat(MAX_URL_BYTES + 1)),
        LoginFrom::Tokens(token_rules(None, &[])),
        LoginFrom::Tokens(token_rules(None, &many)),
        LoginFrom::Tokens(TokenRules { issuer: String::new(), ..token_rules(Some("https://id"), &["a"]) }),
        LoginFrom::Tokens(TokenRules { audience: "x".repeat(1000), ..token_rules(None, &["a"]) }),
    ] {
        assert_eq!(log.refused(set_login(from)), RefusedKind::Invalid);
    }
}

#[test]
fn the_largest_rules_of_a_login_fit_into_a_command() {
    let rules = |id_bytes: usize, filter_bytes: usize| {
        let key = |n: usize| LoginKey {
            id: format!("{n:0id_bytes$}"),
            algorithm: LoginAlgorithm::Rs256,
            public: vec![1; 512].into(),
            exponent: vec![1, 0, 1].into(),
        };
        let text = || "t".repeat(512);
        let from = LoginFrom::Tokens(TokenRules {
            url: Some("u".repeat(MAX_URL_BYTES)),
            keys: (0..MAX_LOGIN_KEYS).map(key).collect(),
            issuer: text(),
            audience: text(),
            client_claim: text(),
            topics_claim: text(),
            other_issuers: Vec::new(),
        });
        let (publish, subscribe) = (vec!["p".repeat(filter_bytes)], vec!["s".repeat(2048)]);
        let rules = Some(LoginRules { from, publish, subscribe, any_client_id: false, headers: None });
        CommandBody::Rules(RulesChange::SetLogin { broker: BROKER, rules })
    };
    let mut log = upgraded();
    assert_eq!(log.refused(rules(254, 2048)), RefusedKind::Invalid, "32 keys of 769 bytes");
    assert_eq!(log.refused(rules(253, 2049)), RefusedKind::Invalid, "filters of 4097 bytes");
    log.done(rules(253, 2048));
    let (entries, _) = log.state.entries(Cursor::Brokers(None));
    let largest = entries.iter().map(|entry| released_bytes(entry).len()).max().unwrap();
    assert!((30_000..rookery_base::limits::MAX_COMMAND_BYTES).contains(&largest), "{largest}");
}

#[test]
fn the_rules_of_a_hook_restrict_and_end_with_their_broker() {
    let mut log = upgraded();
    log.done(set_rules(rules(&["a/+"])));
    let restricts = Change::Broker { id: BROKER, restricts: true };
    assert_eq!(log.state.changes_since(LogIndex(log.index - 1)).unwrap().collect::<Vec<_>>(), [&restricts]);
    assert_eq!(log.state.hook_rules(BROKER), rules(&["a/+"]));
    assert_eq!(log.refused(set_rules(rules(&["a/#/b"]))), RefusedKind::Invalid);
    assert_eq!(log.refused(set_rules(rules(&["a"; MAX_HOOK_TOPICS + 1]))), RefusedKind::LimitReached);

    let mut other = upgraded();
    let (entries, _) = log.state.entries(Cursor::Brokers(None));
    other.done(CommandBody::Restore { entries });
    assert_eq!(other.state.hook_rules(BROKER), rules(&["a/+"]), "a backup holds them");

    log.done(CommandBody::DeleteBroker { id: BROKER });
    assert_eq!(log.state.hook_rules(BROKER), HookRules::default());
}

#[test]
fn the_rules_of_a_new_broker_are_checked_and_kept() {
    let create = |settings| {
        let keys = vec![new_key(4), new_key(5)];
        CommandBody::CreateBroker { id: BrokerId(2), namespace: NAMESPACE, name: name("c"), settings, keys }
    };
    let from = LoginFrom::Url(String::new());
    let login = Login {
        rules: LoginRules { from, publish: vec![], subscribe: vec![], any_client_id: false, headers: None },
        since: LogIndex(0),
    };
    let auth = ClientAuth { auth_type: AuthType::Certificate, ..ClientAuth::default() };
    let (mut log, none) = (upgraded(), BrokerSettings::default);
    assert_eq!(log.refused(create(BrokerSettings { hook: rules(&["a/#/b"]), ..none() })), RefusedKind::Invalid);
    assert_eq!(log.refused(create(BrokerSettings { login: Some(login.into()), ..none() })), RefusedKind::Invalid);
    assert_eq!(
        log.refused(create(BrokerSettings { client_auth: Some(auth.into()), ..none() })),
        RefusedKind::Precondition
    );
    log.created(create(BrokerSettings { hook: rules(&["a"]), ..none() }));
    assert_eq!(log.state.hook_rules(BrokerId(2)), rules(&["a"]));
}
