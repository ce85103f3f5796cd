mod filters;
mod frames;
mod handlers;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use crate::data::{Checked, Kind};
use crate::events::{self, Event, Source, Verdict};
use crate::filter::{Filter, Subject};
use crate::json::{self, Message};
use crate::names;
use crate::profile::{Profile, Scope};
use crate::reliable::{Done, Unacknowledged};
use crate::rest::{self, Call};
use crate::roles::Permission::{JoinLeaveGroup, SendToGroup};
use crate::token::{self, BadToken, Identity, Key, Signed};
use crate::url::Query;

fn with_roles(roles: &[&str]) -> Profile {
    let mut profile = Profile::default();
    profile.set_roles(roles.iter().map(|role| format!("webpubsub.{role}")).collect());
    profile
}

#[test]
fn a_role_allows_only_what_it_names() {
    let profile =
        with_roles(&["sendToGroup.a*", "joinLeaveGroups.room.*", r"joinLeaveGroups.\*?", "joinLeaveGroups.x**"]);
    for (permission, group, allowed) in [
        (SendToGroup, "a*", true),
        (SendToGroup, "ab", false),
        (SendToGroup, "room.1", false),
        (JoinLeaveGroup, "room.1", true),
        (JoinLeaveGroup, "room.1.2", false),
        (JoinLeaveGroup, "*a", true),
        (JoinLeaveGroup, "*.", false),
        (JoinLeaveGroup, "x.y.z", true),
    ] {
        assert_eq!(profile.may(permission, Some(group)), allowed, "{permission:?} {group}");
    }
    assert!(!profile.may(JoinLeaveGroup, None));
    assert!(!with_roles(&["sendToGroups.*a*a*a*a*a*"]).may(SendToGroup, Some("aaaaa")), "more than five runs");
}

#[test]
fn a_revocation_counts_more_than_a_role() {
    let mut profile = with_roles(&["sendToGroup"]);
    let may = |profile: &Profile| [Some("a"), Some("b"), None].map(|group| profile.may(SendToGroup, group));
    assert_eq!(may(&profile), [true; 3]);
    assert!(profile.grants.set(SendToGroup, Some("a"), false));
    assert_eq!(may(&profile), [false, true, false]);
    assert!(profile.grants.set(SendToGroup, None, false) && profile.grants.set(SendToGroup, Some("a"), true));
    assert_eq!(may(&profile), [true, false, false]);
}

#[test]
fn a_token_is_valid_for_one_key_one_place_and_its_time() {
    let (key, path) = (Key::new(b"secret"), "/client/hubs/chat");
    let identity = Identity { user: Some("ann".into()), roles: vec!["r".into()], groups: vec!["g".into()] };
    let text = token::issue(&key, "https://Host:443/client/hubs/Chat?x=1", &identity, 1000, 1);
    let signed = Signed::parse(&text).unwrap();
    assert_eq!(signed.verify(&key, 1359, "host:8080", path).unwrap().identity(), identity);
    assert_eq!(signed.verify(&key, 1360, "host", path), Err(BadToken::Expired));
    assert_eq!(signed.verify(&Key::new(b"other"), 1360, "host", path), Err(BadToken::Signature));
    for (host, path) in [("other", path), ("host", "/client/hubs/other"), ("host", "/api/hubs/chat/:send")] {
        assert_eq!(signed.verify(&key, 1000, host, path), Err(BadToken::Audience));
    }
    assert!(Signed::parse(&format!("{text}=")).unwrap().verify(&key, 1000, "host", path).is_ok(), "with padding");
    // The header says {"alg":"none"}.
    assert!(Signed::parse(&format!("eyJhbGciOiJub25lIn0.{}", text.split_once('.').unwrap().1)).is_err());
}

fn holds(text: &str, user: Option<&str>) -> Result<bool, String> {
    let groups = BTreeMap::from([("a".to_owned(), 0), ("b".to_owned(), 0)]);
    Ok(Filter::try_from(text.to_owned())?.holds(&Subject { connection: "c1", user, groups: &groups }))
}

#[test]
fn filters_choose_connections() {
    for (text, with_user, without) in [
        ("userId eq 'o''neil'", true, false),
        ("userId ne 'x' and connectionId in ('c1', 'c2')", true, true),
        ("userId eq null", false, true),
        ("userId gt 'a'", true, false),
        ("'a' in groups and not('c' in groups)", true, true),
        ("not startswith(userId, 'x')", true, true),
        ("endswith(userId,'il') or length(groups) eq 2", true, true),
        ("false and true or true", true, true),
        ("indexof(userId, 'n') eq 2 and indexof(userId, 'z') eq -1 and contains(userId, 'ne')", true, false),
        ("toupper(substring(userId, 2, 2)) eq 'NE' and substring(userId, 4) le 'il'", true, false),
        ("concat(trim(' A '), tolower('B')) eq 'Ab' and length(connectionId) lt 3", true, true),
    ] {
        assert_eq!((holds(text, Some("o'neil")), holds(text, None)), (Ok(with_user), Ok(without)), "{text}");
    }
    let (deep, long) = (format!("{}true{}", "(".repeat(40), ")".repeat(40)), ["true"; 1001].join(" or "));
    for text in
        ["", "userId", "userId lt 1", "not userId eq 'a'", "name eq 'a'", "userId eq 'a", "trim()", &deep, &long]
    {
        assert!(holds(text, None).is_err(), "{text}");
    }
}

#[test]
fn bad_frames_are_refused() {
    for frame in [
        "[\"ping\"]",
        r#"{"type":"invoke"}"#,
        r#"{"type":"joinGroup","group":" "}"#,
        r#"{"type":"joinGroup","group":"a","ackId":-1}"#,
        r#"{"type":"sendToGroup","group":"a","data":null}"#,
        r#"{"type":"sendToGroup","group":"a","data":1,"dataType":"text"}"#,
        r#"{"type":"sendToGroup","group":"a","data":"!","dataType":"binary"}"#,
        r#"{"type":"sendToGroup","group":"a","data":1,"ttlSeconds":301}"#,
        r#"{"type":"event","event":"a/b","data":1}"#,
        r#"{"type":"event","event":"a","data":1,"metadata":{"a":"\n"}}"#,
    ] {
        assert!(json::read(frame).is_err(), "{frame}");
    }
    let Ok((json::Request::SendToGroup { data, .. }, Some(7))) =
        json::read(r#"{"type":"SENDTOGROUP","group":"a","ackId":7,"data":{"b": 1.0}}"#)
    else {
        panic!("is not read");
    };
    assert_eq!((data.kind, &data.bytes[..]), (Kind::Json, &br#"{"b": 1.0}"#[..]), "as it was written");
}

#[test]
fn unacknowledged_frames_stay_until_the_client_has_them() {
    let mut kept = Unacknowledged::default();
    while !kept.is_full() {
        kept.push(kept.next_sequence().to_string().into());
    }
    kept.acknowledge(998);
    assert_eq!(kept.frames().collect::<Vec<_>>(), ["999", "1000"]);
    kept.acknowledge(u64::MAX);
    assert_eq!((kept.next_sequence(), kept.bytes()), (1001, 0));
}

#[test]
fn events_are_signed_and_no_text_ends_a_header() {
    let keys = [Key::new(b"7aab239577fd4f24bc919802fb629f5f")];
    let source = Source { connection: "0f9c97a2f0bf4706afe87a14e0797b11".into(), ..Source::default() };
    let profile = Profile { user: Some("a\r\nb: ü".into()), ..Profile::default() };
    let headers: BTreeMap<_, _> =
        Event::connected().all_headers(&source, &profile, &keys, "h", 0).into_iter().collect();
    assert_eq!(headers["ce-signature"], "sha256=7767effcb3946f3e1de039df4b986ef02c110b1469d02c0a06f41b3b727ab561");
    assert_eq!((&*headers["ce-userId"], &*headers["ce-time"]), ("a%0d%0ab: %c3%bc", "1970-01-01T00:00:00Z"));
    let allowed = [("webhook-allowed-origin".to_owned(), "a, Host:8080".to_owned())];
    assert!(events::allows(&allowed, "host") && !events::allows(&allowed, "b"));
}

#[test]
fn a_handler_can_take_all_roles_away_but_not_all_groups() {
    let token = Identity { user: Some("ann".into()), roles: vec!["r".into()], groups: vec!["g".into()] };
    assert_eq!(Verdict::read(b"").unwrap().over(token.clone()), token);
    let verdict = Verdict::read(br#"{"roles":[],"groups":[],"userId":null}"#).unwrap();
    assert_eq!(verdict.over(token.clone()), Identity { roles: Vec::new(), ..token });
}

fn call(method: &str, target: &str, content_type: &str, body: &'static str) -> Result<Call, u16> {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let (query, content_type, body) = (&Query::parse(query), Some(content_type), Bytes::from(body));
    rest::Request { method, path, query, content_type, metadata: BTreeMap::new(), body }.call().map_err(|it| it.status)
}

#[test]
fn requests_are_read_or_refused_with_their_status() {
    let Ok(Call::Send { to, .. }) = call("POST", "groups/a%2Fb/:send?excluded=x&excluded=y", "text/plain; a=b", "")
    else {
        panic!("is not read");
    };
    assert_eq!((to.scope, to.excluded.len()), (Scope::Group("a/b".into()), 2));
    for (method, target, content_type, status) in [
        ("POST", ":send", "text/html", 415),
        ("POST", ":send", "application/json", 400),
        ("POST", ":send?filter=userId+eq", "text/plain", 400),
        ("POST", ":send?messageTtlSeconds=301", "text/plain", 400),
        ("GET", "groups/a/connections?maxpagesize=201", "", 400),
        ("PUT", "permissions/sendToGroup/connections/c?targetName=", "", 400),
        ("GET", ":send", "", 404),
    ] {
        assert_eq!(call(method, target, content_type, "{"), Err(status), "{target}");
    }
}

/// Whether a pattern without escapes fits, by trying every way.
fn fits(pattern: &[u8], group: &[u8]) -> bool {
    match (pattern, group) {
        ([b'*', b'*', rest @ ..], _) => (0..=group.len()).any(|at| fits(rest, &group[at..])),
        ([b'*', rest @ ..], _) => (0..=group.len()).any(|at| !group[..at].contains(&b'.') && fits(rest, &group[at..])),
        ([wanted, rest @ ..], [letter, tail @ ..]) => {
            (wanted == letter || *wanted == b'?' && *letter != b'.') && fits(rest, tail)
        }
        _ => pattern.is_empty() && group.is_empty(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, rng_seed: RngSeed::Fixed(15), ..ProptestConfig::default() })]

    #[test]
    fn patterns_fit_as_if_every_way_were_tried(pattern in "[ab.*?]{1,5}", group in "[ab.]{1,6}") {
        let allowed = with_roles(&[&format!("sendToGroups.{pattern}")]).may(SendToGroup, Some(&group));
        prop_assert_eq!(allowed, fits(pattern.as_bytes(), group.as_bytes()));
    }

    #[test]
    fn every_group_has_a_topic_of_its_own(group in "[a$+#/%2\\x00ü]{1,8}") {
        let topic = names::topic_of(&group);
        prop_assert!(!topic.contains(['+', '#', '\0']));
        prop_assert_eq!(names::group_of(&topic), group.as_str());
    }

    #[test]
    fn any_words_are_a_filter_or_an_error(
        text in "( |\\(|\\)|,|'|ü|not|in|eq|lt|or|and|-1|2|null|true|userId|groups|substring\\(|length\\(){0,12}"
    ) {
        prop_assert_eq!(holds(&text, Some("ü")).is_ok(), holds(&text, None).is_ok());
    }

    #[test]
    fn a_frame_is_json_whatever_a_publisher_sends(text in "[\"\\\\{}1,a\\n]{0,6}", kind in 0..3_usize) {
        let data = Checked::new(Some([Kind::Json, Kind::Text, Kind::Binary][kind].content_type()), text.as_bytes());
        let frame = Message { from: Some((&text, Some(&text))), data, metadata: Some(&text), stream: Some(&text) };
        let frame: Value = serde_json::from_str(&frame.write(Some(1))).unwrap();
        prop_assert_eq!((&frame["group"], &frame["fromUserId"], &frame["sequenceId"]), (&json!(text), &json!(text), &json!(1)));
    }

    #[test]
    fn done_requests_are_a_set(ids in prop::collection::vec(0..20_u64, 0..20), shift in prop::sample::select(&[0, u64::MAX - 19][..])) {
        let mut done = Done::default();
        ids.iter().for_each(|id| done.add(id + shift));
        let known: BTreeSet<u64> = (0..20).filter(|id| done.has(id + shift)).collect();
        prop_assert_eq!(known, ids.into_iter().collect());
    }
}

#[test]
fn no_client_id_is_a_token_without_its_signature() {
    use base64::Engine as _;
    let encode = |text: &[u8]| base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(text);
    // The last three are no JSON objects to a strict parser.
    let headers: [&[u8]; 5] = [
        br#"{"alg":"HS256"}"#,
        b" \n{\"alg\":\"HS256\"}",
        br#"["HS256"]"#,
        br#"{"alg":"HS256","x":1e999}"#,
        br#"{"alg":"HS256","x":"\ud800"}"#,
    ];
    for id in headers.iter().flat_map(|header| ["", "=="].map(|padding| format!("{}{padding}.e30", encode(header)))) {
        assert!(Signed::parse(&format!("{id}.AAAA")).is_ok() && token::is_unsigned_token(&id), "{id}");
    }
    assert!(token::is_unsigned_token("\0recovery 7"));
    for id in ["sensor.1", "eyes.left", "10.0.0.1", ".", "eyJhbGciOiJIUzI1NiJ9"] {
        assert!(!token::is_unsigned_token(id), "{id}");
    }
}

#[test]
fn a_host_has_no_path() {
    for good in ["h", "a-b_c.example.:443", "127.0.0.1:80", "[::1]", "[::1]:80", ""] {
        assert!(crate::url::is_authority(good), "{good}");
    }
    for bad in ["h:1/api/hubs/chat/%3Asend?", "h/api?:1", "h#", "u@h", "h:1:2", "[/api?]", "[::1]/a", "h:x]"] {
        assert!(!crate::url::is_authority(bad), "{bad}");
    }
}

#[test]
fn only_a_user_inherits_the_rights_of_a_session() {
    for (user, groups) in [(Some("ann"), &["allowed", "first", "private"][..]), (None, &["allowed", "first"])] {
        let new = Profile { user: user.map(str::to_owned), ..with_roles(&["joinLeaveGroup.allowed"]) };
        let mut earlier = Profile { state: Some("state".into()), session: Some("s".into()), ..new.clone() };
        earlier.groups = ["allowed", "first", "private"].map(|group| (group.to_owned(), 1)).into();
        assert!(earlier.grants.set(JoinLeaveGroup, None, true));
        let now = new.continuing(earlier, &["first".to_owned()]);
        assert_eq!(now.groups.keys().collect::<Vec<_>>(), groups);
        assert_eq!([now.may(JoinLeaveGroup, None), now.state.is_some()], [user.is_some(); 2]);
        assert_eq!(now.addressee(), user.or(Some("s")));
    }
}
