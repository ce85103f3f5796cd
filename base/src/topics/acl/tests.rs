use super::*;
use crate::topics::validate_filter;

fn acl(publish: &[&str], subscribe: &[&str], client: &str) -> Result<Acl, BadAcl> {
    let owned = |list: &[&str]| list.iter().map(ToString::to_string).collect::<Vec<_>>();
    Acl::new(&owned(publish), &owned(subscribe), client)
}

fn may_subscribe(acl: &Acl, filter: &str) -> bool {
    acl.may_subscribe(&validate_filter(filter).unwrap())
}

#[test]
fn rights_are_apart() {
    let acl = acl(&["up/${clientid}/#"], &["down/${clientid}/+", "all/#"], "dev-7").unwrap();
    assert!(acl.may_publish("up/dev-7/x/y") && acl.may_publish("up/dev-7"));
    assert!(!acl.may_publish("up/dev-70/x") && !acl.may_publish("down/dev-7/x"));
    assert!(may_subscribe(&acl, "down/dev-7/+") && may_subscribe(&acl, "$share/g/down/dev-7/x"));
    assert!(may_subscribe(&acl, "all/+/x"));
    assert!(!may_subscribe(&acl, "down/+/x") && !may_subscribe(&acl, "#") && !may_subscribe(&acl, "up/dev-7"));
}

#[test]
fn only_clients_that_may_use_every_topic_share_their_rights() {
    let shared = |acl: Acl| Arc::ptr_eq(&acl.into_shared(), &Acl::all().into_shared());
    assert!(shared(acl(&["#"], &["#"], "dev-7").unwrap()));
    assert!(!shared(acl(&["#"], &["#", "$SYS/#"], "dev-7").unwrap()));
    assert!(!shared(acl(&["a"], &["#"], "dev-7").unwrap()));
    assert!(!shared(Acl::all().within(acl(&["a"], &["a"], "dev-7").unwrap())));
}

#[test]
fn nothing_listed_is_nothing_allowed() {
    let none = acl(&[], &[], "c").unwrap();
    assert!(!none.may_publish("a") && !may_subscribe(&none, "a"));
}

#[test]
fn topics_of_the_server_must_be_named() {
    let all = Acl::all();
    assert!(all.may_publish("a") && may_subscribe(&all, "#") && may_subscribe(&all, "+/a"));
    assert!(!may_subscribe(&all, "$SYS/#") && !may_subscribe(&all, "$share/g/$SYS/#"));
    assert!(!all.may_publish("$SYS/x") && !all.may_publish("$other"));
    let named = acl(&["$SYS/#", "$other/#", "#"], &["#", "$SYS/broker/#"], "c").unwrap();
    assert!(may_subscribe(&named, "$SYS/broker/+") && !may_subscribe(&named, "$SYS/#"));
    assert!(named.may_publish("$other/x") && !named.may_publish("$SYS/x") && !named.may_publish("$SYS"));
    assert_eq!(acl(&["#"], &["#"], "c"), Ok(Acl::all()));
}

#[test]
fn a_client_id_is_never_more_than_a_part_of_a_level() {
    for client in ["a/b", "+", "#", "x#", "$SYS"] {
        let refused = acl(&[], &["${clientid}/#"], client);
        assert_eq!(refused, Err(BadAcl::Value("${clientid}/#".into(), "clientid".into())), "{client}");
        assert!(acl(&[], &["x/#"], client).is_ok(), "{client}");
    }
    let within = acl(&["a/dev-${clientid}-x"], &[], "1").unwrap();
    assert!(within.may_publish("a/dev-1-x") && !within.may_publish("a/dev-2-x"));
}

#[test]
fn what_is_no_acl_is_refused() {
    assert_eq!(acl(&["a#"], &[], "c"), Err(BadAcl::Filter("a#".into(), TopicError::MisplacedWildcard)));
    assert_eq!(acl(&[""], &[], "c"), Err(BadAcl::Filter(String::new(), TopicError::Empty)));
    assert_eq!(acl(&[], &["$share/g/a"], "c"), Err(BadAcl::Shared("$share/g/a".into())));
    assert_eq!(acl(&[], &["${user}/a"], "c"), Err(BadAcl::Variable("${user}/a".into())));
    assert_eq!(acl(&["a"; MAX_ACL_FILTERS + 1], &[], "c"), Err(BadAcl::TooMany));
    assert!(acl(&["a"; MAX_ACL_FILTERS], &[], "c").is_ok());
}

fn rules(allow: &[&str], deny: &[&str]) -> TopicRules {
    let owned = |list: &[&str]| Vec::from_iter(list.iter().map(ToString::to_string));
    TopicRules { publish: owned(allow), subscribe: owned(allow), deny: owned(deny) }
}

#[test]
fn a_value_is_not_searched_for_variables() {
    let acl = rules(&["${username}/${clientid}"], &[]).acl(&Variables::named("c", "x${clientid}"));
    assert!(acl.may_publish("x${clientid}/c") && !acl.may_publish("xc/c"));
}

#[test]
fn an_unfit_value_allows_less_and_denies_more() {
    for name in ["a/b", "+", "#", "$SYS", ""] {
        let acl = rules(&["${username}/#", "all/#"], &["all/keys/${username}/x"]).acl(&Variables::named("c", name));
        for topic in ["a/b/c", "/c", "$SYS/x", "all/keys/a/b/x"] {
            assert!(!acl.may_publish(topic) && !acl.may_receive(topic), "{name} {topic}");
        }
        assert!(acl.may_publish("all/news"));
    }
}

#[test]
fn own_rules_come_before_common_ones_and_an_outer_acl_bounds_both() {
    let of = |allow, deny| rules(allow, deny).acl(&Variables::of("c"));
    let acl = of(&["a/1"], &["a/2"]).or(of(&["a/#", "b"], &["a/1", "a/3"])).within(of(&["a/#"], &[]));
    assert_eq!(["a/1", "a/2", "a/3", "a/4", "b"].map(|it| acl.may_publish(it)), [true, false, false, true, false]);
    assert!(may_subscribe(&acl, "a/#") && acl.hides("a/2") && !acl.hides("a/4"));
    assert!(!may_subscribe(&acl, "a/2") && !may_subscribe(&acl, "#"));
}

#[test]
fn a_member_of_a_shared_subscription_must_be_allowed_every_message() {
    let acl = rules(&["a/#"], &["a/+/key"]).acl(&Variables::of("c")).dropping();
    assert!(may_subscribe(&acl, "#") && acl.hides("b") && may_subscribe(&acl, "$share/g/a/+/data"));
    assert!(!may_subscribe(&acl, "$share/g/a/1/+") && !may_subscribe(&acl, "$share/g/b"));
}

#[test]
fn one_filter_allows_the_dollar_topics_of_applications() {
    let all = vec![DOLLAR_TOPICS.to_owned()];
    let rules = TopicRules { publish: all.clone(), subscribe: all.clone(), deny: vec!["$aws/secret".into()] };
    let acl = rules.acl(&Variables::of("c"));
    let topics =
        ["$aws/things", "$", "$aws/secret", "plain", "$SYS/broker/uptime", "$dropped/a", "$queue/jobs", "$link/1"];
    for may in [Acl::may_publish, Acl::may_receive, may_subscribe] {
        assert_eq!(topics.map(|topic| may(&acl, topic)), [true, true, false, false, false, false, false, false]);
    }
    assert!(may_subscribe(&acl, "$share/g/$iot/#") && !may_subscribe(&acl, "#"));
    assert!(rules.check().is_ok() && rules.check_within(RuleBounds::FIRST).is_err());
    assert!(TopicRules { deny: all, ..TopicRules::default() }.check().is_err());
}
