//! Plans for configurations in memory.

use proptest::prelude::*;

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
    let included = [("d/1.conf", "password_file pw\r\nacl_file\tacl\r\n"), ("d/README", "Read me!")];
    Plan::read(
        &Given(&[[("conf", conf), ("acl", acl), ("pw", ANN)].as_slice(), &included].concat()),
        "conf",
        &<_>::default(),
    )
}

#[test]
fn a_plan_says_what_it_makes_and_what_it_leaves_out() {
    let conf = "include_dir d\nallow_anonymous true\nmax_qos 1\nconnection To_HQ\naddress hq\nremote_clientid site\n\
                topic # both 2 a/ \"\"\ntopic b\ntopic \"\" in 0 x y\nlistener 1";
    let acl = "topic read news\nuser ann\ntopic $SYS/#\ntopic deny my topic\npattern write %u/%c\npattern read %c\nuser bob\ntopic b";
    let plan = plan(conf, acl).unwrap();
    assert_eq!(
        plan.makes,
        [
            "users: 1; with their own ACL: 1",
            "ACL for all users: publish ${username}/${clientid}; subscribe ${clientid}",
            "anonymous clients: subscribe news, ${clientid}",
            "forbidden messages are dropped, and their clients stay connected",
            "limit max_qos=1",
            "link to-hq-1: a/# both, mqtt://hq:1883, MQTT 5.0, client ID site",
            "link to-hq-2: b out, mqtt://hq:1883, MQTT 5.0, client ID site-2",
        ]
    );
    assert_eq!(
        plan.left_out[..3],
        [
            "the topics of user \"bob\", who has no password",
            "conf, line 9: a bridge needs a pattern, and prefixes that end with a slash",
            "conf, line 10: listener: the broker is served on all listeners of the nodes",
        ]
    );
    let own = plan.users[0].topics.clone().unwrap();
    assert_eq!([own.publish, own.subscribe, own.deny], [vec![], vec!["$SYS/#"], vec!["my topic"]]);
}

#[test]
fn what_would_give_clients_more_rights_is_refused() {
    for (conf, acl, why) in [
        ("include_dir d", "topic deny a/#/b", "acl, line 1: "),
        ("include_dir d", "user ann\ntopic Deny a", "acl, line 2: the access must be"),
        ("password_file pw\nacl_file gone", "", "cannot read gone"),
        ("password_file acl", "ann:secret", "acl, line 1: the password is not hashed"),
        ("per_listener_settings true\nlistener 1\nallow_anonymous true\nlistener 2", "", "the listeners 1, 2 differ"),
        ("include_dir d\nlistener 1\nrequire_certificate true\nlistener 2", "", "the listeners differ"),
        (ANN, "", "conf, line 1: this is not an option"),
        ("", "", "conf has no users"),
    ] {
        let said = plan(conf, acl).unwrap_err();
        assert!(said.starts_with(why), "{said}");
    }
    for guard in ["", "listener 1 ::1", "listener 0 /run/mqtt", "listener 1\npsk_hint x"] {
        assert!(plan(&format!("allow_anonymous true\n{guard}"), "").unwrap().access.no_anonymous_topics, "{guard}");
    }
    let pinned = plan("include_dir d\nuse_username_as_clientid true", "pattern write %c").unwrap();
    assert_eq!(pinned.access.user_topics.unwrap().publish, ["${username}"]);
    assert_eq!(plan("password_file pw\nplugin rights.so", "").unwrap().access.user_topics, Some(<_>::default()));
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
