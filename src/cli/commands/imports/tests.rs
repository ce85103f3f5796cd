//! Plans for configurations in memory.

use proptest::prelude::*;
use rookery_edge::auth::PasswordHash;
use serde_json::json;

use super::Choices;
use super::conf::Files;
use super::plan::Plan;

const ANN: &str = "ann:$7$101$c2FsdA==$AAAAAAAAAAAAAAAAAAAAAA==";

struct Given<'a>(&'a [(&'a str, &'a str)]);

impl Files for Given<'_> {
    fn text(&self, name: &str) -> Result<String, String> {
        self.0.iter().find(|it| it.0 == name).map(|it| it.1.to_owned()).ok_or(format!("cannot read {name}"))
    }

    fn list(&self, folder: &str) -> Result<Vec<String>, String> {
        Ok(self.0.iter().filter_map(|it| Some(it.0.strip_prefix(folder)?[1..].to_owned())).collect())
    }
}

fn plan(conf: &str, acl: &str) -> Result<Plan, String> {
    plan_with(conf, acl, &Choices::default())
}

fn ignoring(names: &[&str]) -> Choices {
    Choices { ignore: names.iter().map(ToString::to_string).collect(), ..Choices::default() }
}

fn plan_with(conf: &str, acl: &str, choices: &Choices) -> Result<Plan, String> {
    let included = [("d/1.conf", "password_file pw\r\nacl_file\tacl\r\n"), ("d/README", "Read me!")];
    Plan::read(&Given(&[[("conf", conf), ("acl", acl), ("pw", ANN)].as_slice(), &included].concat()), "conf", choices)
}

#[test]
fn a_plan_says_what_it_makes_and_what_it_leaves_out() {
    let conf = "include_dir d\nallow_anonymous true\nconnection To_HQ\naddress hq\nremote_clientid site\n\
                topic # both 2 a/ \"\"\ntopic b\ntopic \"\" in 0 x y\nlistener 1\nmax_qos 1";
    let acl = "topic read news\nuser ann\ntopic $SYS/#\ntopic deny my topic\npattern write %u/%c\npattern read %c\nuser bob\ntopic b";
    let mut plan = plan(conf, acl).unwrap();
    assert!(plan.makes.remove(4).contains("max_qos=1"));
    assert_eq!(
        plan.makes,
        [
            "users: 1; with their own ACL: 1",
            "ACL for all users: publish ${username}/${clientid}; subscribe ${clientid}",
            "anonymous clients: subscribe news, ${clientid}",
            "forbidden messages are dropped, and their clients stay connected",
            "link to-hq-1: a/# both, x in, b out; mqtt://hq:1883, MQTT 3.1.1, client ID site",
        ]
    );
    assert_eq!(plan.left_out[..1], ["the topics of users without a password: bob",]);
    assert_eq!(plan.needs[0], r#"listeners.mqtt = ["[::]:1"]"#);
    assert!(plan.needs.last().unwrap().starts_with("outbound.allow with the address of hq"));
    let own = plan.users[0].topics.clone().unwrap();
    assert_eq!(
        [own.publish, own.subscribe, own.deny],
        [vec!["$SYS/broker/connection/+/state"], vec!["$SYS/#"], vec!["my topic"]]
    );
}

#[test]
fn what_would_give_clients_more_rights_is_refused() {
    for (conf, acl, why) in [
        ("include_dir d", "topic deny a/#/b", "acl, line 1: "),
        ("include_dir d", "user ann\ntopic Deny a", "acl, line 2: the access must be"),
        ("password_file pw\nacl_file gone", "", "cannot read gone"),
        ("password_file pw\nacl_flie acl", "", "conf, line 2: acl_flie: this option is unknown"),
        ("password_file pw\nclientid_prefixes secure-", "", "conf, line 2: clientid_prefixes: "),
        ("password_file pw\nglobal_plugin /lib/go-auth.so\nauth_opt_x y", "", "conf, line 2: go-auth: this plugin"),
        ("password_file pw\nplugin_load a mosquitto_acl_file.so\nlistener 1", "", "conf, line 2: no listener has"),
        ("include_dir d\nlistener 1\nmount_point a/", "topic #", "conf, line 3: mount_point: "),
        ("allow_anonymous true\nlistener 1\npsk_hint x", "", "no listener can be imported"),
        ("per_listener_settings true\nlistener 1\nallow_anonymous true\nlistener 2", "", "the listeners differ"),
        ("include_dir d\nlistener 1\nrequire_certificate true\nlistener 2", "", "the listeners differ"),
        (ANN, "", "conf, line 1: this is not an option"),
        ("", "", "conf has no users"),
    ] {
        let said = plan(conf, acl).unwrap_err();
        assert!(said.starts_with(why), "{said}");
    }
    for guard in ["", "listener 1 ::1", "listener 0 /run/mqtt", "listener 1 10.0.0.1", "port 1\nbind_interface wg0"] {
        assert!(plan(&format!("allow_anonymous true\n{guard}"), "").unwrap().access.no_anonymous_topics, "{guard}");
    }
    let pinned = plan("include_dir d\nuse_username_as_clientid true", "pattern write %c").unwrap();
    assert_eq!(pinned.access.user_topics.unwrap().publish, ["${username}"]);
    let conf = "password_file pw\nplugin /lib/log.so\nclientid_prefixes a";
    assert!(plan(conf, "").unwrap_err().ends_with("--ignore clientid_prefixes --ignore log"));
    assert!(plan_with(conf, "", &ignoring(&["clientid_prefixes", "log"])).is_ok());
}

#[test]
fn the_topics_of_anonymous_clients_come_before_the_denials_of_patterns() {
    let anonymous = |acl| {
        let plan = plan("include_dir d\nallow_anonymous true\nlistener 1", acl).unwrap();
        let topics = plan.access.anonymous_topics.unwrap();
        (topics.subscribe, topics.deny, plan.left_out[0].starts_with("some topics of anonymous"))
    };
    let texts = |all: &[&str]| Vec::from_iter(all.iter().map(ToString::to_string));
    let exact = "topic read a/#\ntopic deny a/x\npattern deny +/safe\npattern read b/+\npattern read %c/in/+";
    assert_eq!(anonymous(exact), (texts(&["${clientid}/in/+", "a/#", "b/+"]), texts(&["a/x", "b/safe"]), false));
    let narrowed = "topic read a/safe/1\npattern deny a/safe/#\npattern read a/#";
    assert_eq!(anonymous(narrowed), (texts(&["a/#", "a/safe/1"]), texts(&["a/safe/#"]), true));
}

#[test]
fn the_plugins_and_listener_options_of_2_1_are_carried_over() {
    let conf = "allow_anonymous true\nplugin_load users /lib/mosquitto_password_file.so\nplugin_opt_password_file pw\n\
                plugin_load rights C:\\Program Files\\mosquitto_acl_file.dll\nplugin_opt_acl_file acl\n\
                listener 1884 127.0.0.1\n\
                listener 1883\nlistener_allow_anonymous false\nplugin_use users\nplugin_use rights";
    let plan = plan(conf, "user ann\ntopic read a").unwrap();
    assert!(plan.access.no_anonymous_topics && plan.access.user_topics == Some(<_>::default()));
    assert_eq!(plan.users[0].topics.as_ref().unwrap().subscribe, ["a"]);
    assert!(plan.left_out[0].starts_with("listener 1884, which has its own rules"), "{:?}", plan.left_out);
}

#[test]
fn an_included_file_does_not_continue_a_listener() {
    let said = plan("per_listener_settings true\nlistener 8883\nallow_anonymous true\ninclude_dir d", "").unwrap_err();
    assert!(said.contains("1883 has passwords in pw, the ACL in acl; 8883 has anonymous clients, no ACL"), "{said}");
}

#[test]
fn limits_are_those_of_mosquitto_even_where_it_has_none() {
    for (options, limit, value) in [
        ("", "packet_bytes", "16777216"),
        ("", "session_expiry_max_s", "4294967295"),
        ("", "subscriptions_per_client", "0"),
        ("", "packets_per_s", "0"),
        ("", "wildcards", "on"),
        ("message_size_limit 100000\nmax_packet_size 200000", "packet_bytes", "104096"),
        ("max_packet_size 100", "packet_bytes", "8192"),
        ("max_queued_messages 0", "queue_messages", "4294967295"),
        ("max_inflight_messages 0", "inflight_maximum", "65535"),
        ("persistent_client_expiration 2w", "session_expiry_max_s", "1209600"),
        ("retain_available false", "retain", "off"),
        ("listener 1\nmax_connections 5\nlistener 2\nmax_connections 7", "connections_per_node", "12"),
        ("listener 1\nmax_connections 5\nlistener 2\nmax_connections -1", "connections_per_node", "0"),
        ("max_connections 5\nconnection c\naddress a\ntopic t", "connections_per_node", "6"),
        ("use_username_as_clientid true", "username_replaces_client_id", "on"),
    ] {
        assert_eq!(plan(&format!("password_file pw\n{options}"), "").unwrap().limits[limit], value, "{options}");
    }
    for wrong in ["max_qos 3", "max_keepalive 70000", "max_queued_bytes 1M"] {
        assert!(plan(&format!("password_file pw\n{wrong}"), "").is_err(), "{wrong}");
    }
}

#[test]
fn a_bridge_that_the_cluster_would_refuse_stops_the_plan() {
    let many = String::from_iter((0..17).map(|n| format!("connection c{n}\naddress a\ntopic t\n")));
    for (conf, why) in [
        (many.as_str(), "at most 16"),
        (&format!("connection c\naddress a\n{}", "topic t\n".repeat(129)), "at most 128 rules"),
        (&format!("connection c\naddress a\n{}", format!("topic {}\n", "t".repeat(500)).repeat(100)), "40960 bytes"),
        (&"connection c\naddress a\nclientid c\ntopic t\n".repeat(2), "the same client ID"),
        ("connection c\naddress a\ntopic t\nbridge_cafile pw", "ca: "),
        ("connection c\naddress ${HOST}\ntopic t", "url: "),
    ] {
        let said = plan(conf, "").unwrap_err();
        assert!(said.contains(why), "{said}");
    }
}

#[test]
fn a_bridge_keeps_its_addresses_and_sessions_and_names_the_rest() {
    let conf = "connection c\naddress 10.0.0.7 fd00::7:1884\ncleansession true\nlocal_cleansession false\n\
                notification_topic $SYS/up\ntopic t\ntopic $events/# in\nconnection d\naddress b c\nround_robin true\n\
                topic u in\ntopic u";
    let plan = plan(conf, "").unwrap();
    let link = &plan.links[0];
    assert_eq!([&link.url, &link.further_urls[0]], ["mqtt://10.0.0.7:1883", "mqtt://[fd00::7]:1884"]);
    assert_eq!([&link.clean_session, &plan.links[1].clean_session], ["remote", "none"]);
    assert_eq!([link.round_robin, plan.links[1].round_robin], [false, true]);
    assert!(link.state_topic.is_empty() && link.rules.len() == 1);
    let said = [plan.left_out, plan.needs].concat().join("\n");
    for named in ["$events/#", "notifications of link c-1", "u: mosquitto unsub", "fd00::7/128"] {
        assert!(said.contains(named), "{named} is not in {said}");
    }
}

#[test]
fn an_argon2_hash_is_imported_unless_it_is_too_costly() {
    let line = |name, kib| format!("{name}:$argon2id$v=19$m={kib},t=1,p=1$c2FsdHNhbHQ$AAAAAAAAAAAAAAAAAAAAAA\n");
    let plan = plan("password_file acl", &(line("ann", 47_104) + &line("bob", 1 << 20))).unwrap();
    assert!(plan.users.len() == 1 && plan.users[0].hash.starts_with("$argon2id$"));
    assert!(plan.left_out[0].contains("\"bob\": the hash is too slow"), "{:?}", plan.left_out);
}

#[test]
fn a_plain_password_is_imported_only_on_request() {
    let file = format!("bob:secret\n{ANN}\nno colon");
    let skipped = plan("password_file acl", &file).unwrap();
    assert!(skipped.users.len() == 1 && !format!("{skipped:?}").contains("secret"));
    let taken = plan_with("password_file acl", &file, &Choices { plain_passwords: true, ..Choices::default() });
    assert!(PasswordHash::parse(&taken.unwrap().users[1].hash).unwrap().verifies(b"secret"));
}

#[test]
fn the_roles_of_dynamic_security_become_the_acls_of_users() {
    let conf = "listener 1\nallow_anonymous true\nplugin mosquitto_dynamic_security.so\nplugin_opt_config_file acl";
    let entry = |kind, topic, allow| json!({"acltype": kind, "topic": topic, "allow": allow});
    let file = json!({
        "defaultACLAccess": {"publishClientSend": false, "publishClientReceive": true, "subscribe": false},
        "clients": [
            {"username": "ann", "clientid": "a1", "password": "AAAAAAAAAAAAAAAAAAAAAA==", "salt": "c2FsdA==",
             "iterations": 101, "roles": [{"rolename": "wide"}, {"rolename": "x-first", "priority": 1}]},
            {"username": "bob", "Disabled": true, "encoded_password": &ANN[4..], "roles": [{"rolename": "wide"}]},
        ],
        "groups": [{"groupname": "all", "roles": [{"rolename": "own"}], "clients": [{"username": "ann"}]}],
        "roles": [
            {"rolename": "wide", "acls": [entry("publishClientSend", "a/#", true)]},
            {"rolename": "x-first", "acls": [entry("publishClientSend", "+/safe", false)]},
            {"rolename": "own", "acls": [entry("subscribePattern", "%u/%c", true), entry("subscribeLiteral", "b", true)]},
        ],
        "anonymousGroup": "all",
    })
    .to_string();
    assert!(plan(conf, &file).unwrap_err().ends_with("--ignore clientid"));
    let plan = plan_with(conf, &file, &ignoring(&["clientid"])).unwrap();
    let own = plan.users[0].topics.clone().unwrap();
    assert_eq!([own.publish, own.subscribe, own.deny], [vec!["a/#"], vec!["ann/a1", "b"], vec!["a/safe"]]);
    assert_eq!([&plan.users[0].hash, &plan.users[1].hash], [&ANN[4..], ""]);
    assert_eq!(plan.access.anonymous_topics.unwrap().subscribe, ["b"]);
    assert_eq!((plan.access.user_topics, plan.access.anonymous_any_name), (Some(<_>::default()), Some(false)));
}

proptest! {
    #[test]
    fn any_files_give_an_error_or_a_plan_without_anonymous_clients(
        conf in "((listener|connection|address|topic|max_qos|cafile)( (#|é|both|1|a/|\"\")){0,5}\n){0,6}",
        acl in "((user|topic|pattern)( (deny|read|%u|é|#|\\$\\{)){0,2}\n){0,3}",
    ) {
        if let Ok(plan) = plan(&format!("include_dir d\n{conf}"), &acl) {
            prop_assert!(plan.access.no_anonymous_topics && plan.access.user_topics.is_some());
        }
    }
}
