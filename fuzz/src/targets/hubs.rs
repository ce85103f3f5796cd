//! What a hub reads: frames of clients, filters, access tokens, REST requests, and answers of connect handlers.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use rookery_base::topics::validate_topic;
use rookery_webpubsub::data::{Checked, Data, MAX_TTL, Metadata};
use rookery_webpubsub::events::{Event, Source, Verdict};
use rookery_webpubsub::filter::{Filter, Subject};
use rookery_webpubsub::frames::MAX_ID_BYTES;
use rookery_webpubsub::json::{self, Message, Request};
use rookery_webpubsub::names::{ESCAPED_GROUPS, MAX_GROUP_CHARS, group_of, topic_of};
use rookery_webpubsub::profile::{Profile, Scope};
use rookery_webpubsub::protobuf;
use rookery_webpubsub::rest::{self, Call, MAX_PAGE};
use rookery_webpubsub::roles::{Grants, Permission, Roles};
use rookery_webpubsub::streams::{Action, Position};
use rookery_webpubsub::token::{self, BadToken, Identity, Key, Signed};
use rookery_webpubsub::url::{Query, encoded};
use serde_json::{Value, json};

use super::{Accepted, ensure, fields, texts};

/// The time at which tokens are checked, seconds.
const NOW: u64 = 1_700_000_000;
const HOST: &str = "hub.example";
const PATH: &str = "/client/hubs/chat";

/// A frame of a JSON client. Each group has a separate topic, subscribers get the same data, and events have valid
/// headers.
pub fn frame(input: &[u8]) -> Accepted {
    let Ok((request, _)) = json::read(&String::from_utf8_lossy(input)) else { return Ok(false) };
    check_request(request)
}

/// A frame of a protobuf client. The same holds as for a JSON client.
pub fn protobuf_frame(input: &[u8]) -> Accepted {
    let Ok((request, _)) = protobuf::read(input) else { return Ok(false) };
    check_request(request)
}

/// A frame of most types.
pub fn protobuf_seeds() -> Vec<Vec<u8>> {
    let field = |number: u8, content: &[u8]| [&[number << 3 | 2, content.len() as u8], content].concat();
    let frame = |number, rest: &[&[u8]]| field(number, &[field(1, b"kitchen.lights"), rest.concat()].concat());
    let (pair, text) = ([field(1, b"trace"), field(2, b"t1")].concat(), field(1, b"say \"hi\" to all who are there"));
    vec![
        frame(1, &[&field(3, &text), &[0x28, 60], &field(6, &pair)]),
        frame(1, &[&field(3, &field(4, br#"{"on":[1,"x"]}"#))]),
        frame(1, &[&field(7, &text)]),
        frame(5, &[&field(2, &field(3, &pair)), &field(4, &pair)]),
        frame(6, &[&[0x10, 1]]),
        frame(10, &[&field(2, b"1"), &field(3, &field(2, &[0; 64]))]),
        frame(13, &[&[0x10, 1], &field(3, &field(2, &[0; 64]))]),
        frame(14, &[&field(2, &pair)]),
    ]
}

fn check_request(request: Request) -> Accepted {
    if let Request::Invoke { id, .. } | Request::Stream(id, _) = &request {
        ensure((1..=MAX_ID_BYTES).contains(&id.len()), || format!("the ID is {id:?}"))?;
    }
    match request {
        Request::JoinGroup(group) | Request::LeaveGroup(group) => check_group(&group)?,
        Request::SendToGroup { group, data, ttl, .. } => {
            check_group(&group)?;
            check_ttl(ttl)?;
            check_data(&group, &data)?;
        }
        Request::Event { name, data } | Request::Invoke { name, data, .. } => {
            let event = Event::user(name, data);
            let headers = event.all_headers(&Source::default(), &Profile::default(), &[], HOST, NOW);
            let is_header = |(name, value): &(String, String)| {
                name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b':')
                    && value.bytes().all(|byte| (b' '..=b'~').contains(&byte))
            };
            ensure(headers.iter().all(is_header), || format!("these are not headers: {headers:?}"))?;
        }
        Request::Stream(_, Action::Start(terms)) => check_group(&terms.group).and(check_ttl(terms.ttl))?,
        Request::Stream(_, Action::Data(_, data)) => check_data("g", &data)?,
        Request::Stream(stream_id, Action::End(error)) => {
            let last = Position { stream_id, stream_sequence_id: 1, end_of_stream: true, error };
            let text = last.write();
            let is_property = text.len() <= u16::MAX.into() && !text.contains('\0');
            ensure(is_property && Position::read(&text) == Some(last), || format!("a stream ends with {text}"))?;
        }
        Request::Stream(_, Action::KeepAlive) | Request::CancelInvocation(_) | Request::Unsupported { .. } => {}
        Request::SequenceAck(_) | Request::Ping => {}
    }
    Ok(true)
}

/// A frame of each type.
pub fn frame_seeds() -> Vec<Vec<u8>> {
    texts(&[
        &[r#"{"type":"joinGroup","group":"lobby","ackId":1}"#],
        &[r#"{"type":"leaveGroup","group":"$a/+/b%23"}"#],
        &[r#"{"type":"sendToGroup","group":"a/b","data":{"on":[1,"x"]},"noEcho":true,"ttlSeconds":300}"#],
        &[r#"{"type":"sendToGroup","group":"g","dataType":"text","data":"say \"hi\"","metadata":{"trace":"t1"}}"#],
        &[r#"{"type":"sendToGroup","group":"g","dataType":"binary","data":"AAEC"}"#],
        &[r#"{"type":"event","event":"order","dataType":"protobuf","data":"CAE=","metadata":{"shop":"north"}}"#],
        &[r#"{"type":"sequenceAck","sequenceId":7}"#],
        &[r#"{"type":"invoke","invocationId":"1","target":"event","event":"order","data":[1,"x"]}"#],
        &[r#"{"type":"sendToGroup","group":"g","stream":{"streamId":"s","idleTimeoutMs":1000}}"#],
        &[r#"{"type":"streamData","streamId":"s","streamSequenceId":1,"data":"a word"}"#],
        &[r#"{"type":"streamEnd","streamId":"s","error":{"message":"given up","userErrorCode":"E1"}}"#],
    ])
}

fn check_group(group: &str) -> Result<(), String> {
    let topic = topic_of(group);
    let is_own = !topic.starts_with('$') || topic.starts_with(ESCAPED_GROUPS);
    let is_good = validate_topic(&topic).is_ok() && is_own && group_of(&topic) == group;
    ensure(is_good && group.chars().count() <= MAX_GROUP_CHARS, || format!("the group {group:?} is {topic:?}"))
}

fn check_ttl(ttl: Option<u32>) -> Result<(), String> {
    ensure(ttl.is_none_or(|ttl| (1..=MAX_TTL).contains(&ttl)), || format!("it lives for {ttl:?}"))
}

/// The frame for a subscriber has the members of a request, so the same parser reads it back.
fn check_data(group: &str, data: &Data) -> Result<(), String> {
    let (checked, metadata) =
        (Checked::new(Some(data.kind.content_type()), &data.bytes), json!(data.metadata).to_string());
    let frame = Message { from: Some((group, Some(group))), data: checked, metadata: Some(&metadata), stream: None }
        .write(Some(1));
    let Ok((Request::SendToGroup { group: named, data: got, .. }, _)) =
        json::read(&frame.replacen("message", "sendToGroup", 1))
    else {
        // A client can get a null, but it cannot send one.
        return ensure(data.bytes.trim_ascii() == b"null", || format!("{data:?} became {frame}"));
    };
    let bytes = if let Checked::Json(text) = checked { text.trim_ascii().as_bytes() } else { &data.bytes[..] };
    let same = (named.as_str(), got.kind, &got.bytes[..], &got.metadata) == (group, data.kind, bytes, &data.metadata);
    ensure(same, || format!("{data:?} became {frame}"))
}

/// A filter. It selects the same connections as the filters that logic says are equal to it.
pub fn filter(input: &[u8]) -> Accepted {
    let text = String::from_utf8_lossy(input);
    let Ok(filter) = Filter::try_from(text.to_string()) else { return Ok(false) };
    let laws = [
        (format!("({text}) eq true"), None),
        (format!("not (not ({text}))"), None),
        (format!("false or {text}"), None),
        (format!("not (not ({text}) or false)"), None),
        (format!("({text}) and not ({text})"), Some(false)),
        (format!("{text} or true"), Some(true)),
    ];
    let (groups, none) = (BTreeMap::from([("lobby".to_owned(), 0), ("a".to_owned(), 1)]), BTreeMap::new());
    let subjects = [
        Subject { connection: "c1", user: Some("ann"), groups: &groups },
        Subject { connection: " İß ", user: Some(""), groups: &none },
        Subject { connection: "c2", user: None, groups: &none },
    ];
    for (law, always) in laws {
        let same = match Filter::try_from(law.clone()) {
            Ok(equal) => subjects.iter().all(|it| equal.holds(it) == always.unwrap_or(filter.holds(it))),
            // It has more levels and terms than the input.
            Err(why) => why.contains("it has more than"),
        };
        ensure(same, || format!("{law} breaks its law"))?;
    }
    Ok(true)
}

/// Filters with every operator and function.
pub fn filter_seeds() -> Vec<Vec<u8>> {
    texts(&[
        &["userId eq 'ann' and not ('lobby' in groups) or connectionId ne 'it''s'"],
        &["userId in ('ann', 'bob', null) or length(groups) ge 2"],
        &["startswith(tolower(userId), 'a') and endswith(toupper(connectionId), '1')"],
        &["contains(concat(userId, trim(connectionId)), 'nc') or indexof(userId, 'n') gt 0"],
        &["substring(connectionId, 1, 2) le substring(userId, 1) or length(userId) lt 4"],
    ])
}

/// The header and the claims of a token, which the target signs. Only that key admits it, only for this hub and in
/// time, and no client can get its signature from an event.
pub fn token(input: &[u8]) -> Accepted {
    let (key, [header, claims]) = (Key::new(b"key"), fields(input));
    let signed = format!("{}.{}", URL_SAFE_NO_PAD.encode(&*header), URL_SAFE_NO_PAD.encode(&*claims));
    let text = format!("{signed}.{}", URL_SAFE_NO_PAD.encode(key.sign(&signed)));
    let Ok(parsed) = Signed::parse(&text) else { return Ok(false) };
    ensure(token::is_unsigned_token(&signed), || format!("{signed} can be a client's ID"))?;
    let other = parsed.verify(&Key::new(b"other"), NOW, HOST, PATH);
    ensure(other == Err(BadToken::Signature), || format!("another key gives {other:?}"))?;
    let Ok(admitted) = parsed.verify(&key, NOW, HOST, PATH) else { return Ok(false) };

    let claims: Value = serde_json::from_str(&claims).map_err(|error| error.to_string())?;
    let in_time =
        claims["exp"].as_f64() > Some(NOW as f64 - 300.0) && claims["nbf"].as_f64() <= Some(NOW as f64 + 300.0);
    let is_for_us = claims["aud"].to_string().to_ascii_lowercase().contains(HOST);
    ensure(in_time && is_for_us && header.contains("HS256"), || format!("admitted: {header} {claims}"))?;

    let identity = admitted.identity();
    let may_send = Roles::new(&identity.roles).allow(&Grants::default(), Permission::SendToGroup, Some("room.a"));
    let has_role = identity.roles.iter().any(|role| role.starts_with("webpubsub.sendToGroup"));
    ensure(has_role || !may_send, || format!("{identity:?} may send"))?;
    let again = token::issue(&key, &format!("https://{HOST}{PATH}"), &identity, NOW, 1);
    let read = Signed::parse(&again).and_then(|again| again.verify(&key, NOW, HOST, PATH)).map(|it| it.identity());
    ensure(again.len() > token::MAX_TOKEN_BYTES || read.as_ref() == Ok(&identity), || {
        format!("{identity:?}: {read:?}")
    })?;
    Ok(true)
}

/// Valid tokens.
pub fn token_seeds() -> Vec<Vec<u8>> {
    texts(&[
        &[
            r#"{"alg":"HS256","typ":"JWT"}"#,
            r#"{"aud":"https://hub.example/client/hubs/chat","exp":1700003600,"sub":"ann","group":"lobby",
                "role":["webpubsub.sendToGroups.ro?m.*","webpubsub.joinLeaveGroup.lobby"],"webpubsub.group":["a","b"]}"#,
        ],
        &[
            r#"{"alg":"HS256"}"#,
            r#"{"aud":["other","wss://HUB.example:443/client/hubs/Chat/?x=1"],"exp":1700000000.5,"nbf":1700000100,
                "sub":7,"role":"webpubsub.joinLeaveGroups.**"}"#,
        ],
    ])
}

/// The method, path, query, content type and body of a REST request. What it asks for is within the limits.
pub fn request(input: &[u8]) -> Accepted {
    let [method, path, query, content_type, body] = fields(input);
    let query = Query::parse(&query);
    let pairs: Vec<_> = query.0.iter().map(|(name, value)| format!("{}={}", encoded(name), encoded(value))).collect();
    ensure(Query::parse(&pairs.join("&")) == query, || format!("{query:?} changes when it is written"))?;
    let (content_type, metadata, body) = (Some(&*content_type), Metadata::new(), Bytes::from(body.into_owned()));
    let call = match (rest::Request { method: &method, path: &path, query: &query, content_type, metadata, body })
        .call()
    {
        Ok(call) => call,
        Err(problem) => return ensure([400, 404, 415].contains(&problem.status), || problem.body()).map(|()| false),
    };
    let only_reads = matches!(call, Call::Exists(_) | Call::List { .. } | Call::Permit { allow: None, .. });
    ensure(only_reads == ["GET", "HEAD"].contains(&&*method), || format!("{method} asks for {call:?}"))?;
    let groups = match call {
        Call::Send { to, data, ttl } => {
            check_ttl(ttl)?;
            check_data("g", &data)?;
            if let Scope::Group(group) = to.scope { vec![group] } else { Vec::new() }
        }
        Call::List { group, most, top, .. } => {
            ensure((1..=MAX_PAGE.min(top.unwrap_or(MAX_PAGE))).contains(&most), || format!("a page of {most}"))?;
            vec![group]
        }
        Call::Join { groups, .. } | Call::Token { identity: Identity { groups, .. }, .. } => groups,
        Call::Leave { groups, .. } => groups.unwrap_or_default(),
        Call::Permit { group, .. } => group.into_iter().collect(),
        Call::Close { .. } | Call::Exists(_) => Vec::new(),
    };
    groups.iter().try_for_each(|group| check_group(group)).map(|()| true)
}

/// A request of each kind.
pub fn request_seeds() -> Vec<Vec<u8>> {
    texts(&[
        &["POST", "groups/a%2Fb/:send", "messageTtlSeconds=9&excluded=c1", "application/json", r#" {"on":[1,"x"]}"#],
        &["POST", ":send", "filter=userId+eq+%27ann%27", "text/plain; charset=utf-8", "hello"],
        &["POST", "users/ann/:closeConnections", "reason=bye"],
        &["GET", "groups/lobby/connections", "maxpagesize=20&top=7&continuationToken=c1"],
        &["HEAD", "connections/c1"],
        &["PUT", "users/ann/groups/lobby"],
        &["DELETE", "groups/lobby/connections/c1"],
        &["POST", ":addToGroups", "", "", r#"{"groups":["a","b"],"filter":"userId ne null"}"#],
        &["PUT", "permissions/sendToGroup/connections/c1", "targetName=lobby"],
        &["POST", ":generateToken", "userId=ann&role=r&group=g&minutesToExpire=5&clientType=MQTT"],
    ])
}

/// The answer of a connect handler. The client gets the user, roles and groups that it names, or else the token's.
pub fn answer(input: &[u8]) -> Accepted {
    let Ok(verdict) = Verdict::read(input) else { return Ok(false) };
    // A member that nobody reads may have what a `Value` cannot hold.
    let Ok(answer) = serde_json::from_slice::<Value>(input) else { return Ok(false) };
    let got = verdict.over(Identity { user: Some("u".into()), roles: vec!["r".into()], groups: vec!["g".into()] });
    let member = |name: &str| Some(answer.as_object()?.iter().find(|(known, _)| known.eq_ignore_ascii_case(name))?.1);
    let named = |name: &str, or: Value| member(name).filter(|value| !value.is_null()).cloned().unwrap_or(or);
    let groups = Some(named("groups", json!([]))).filter(|groups| *groups != json!([])).unwrap_or(json!(["g"]));
    let wanted = json!([named("userId", json!("u")), named("roles", json!(["r"])), groups]);
    let same = json!([got.user.as_deref().unwrap_or_default(), got.roles, got.groups]) == wanted;
    ensure(same && got.user.as_deref() != Some(""), || format!("{answer} gives {got:?}")).map(|()| true)
}

/// Answers for both kinds of clients.
pub fn answer_seeds() -> Vec<Vec<u8>> {
    texts(&[
        &[r#"{"userId":"ann","groups":["a","b"],"roles":["webpubsub.sendToGroup"],"subprotocol":"chat"}"#],
        &[r#"{"Roles":[],"mqtt":{"code":135,"reason":"no","userProperties":[{"name":"a","value":"b"}]}}"#],
    ])
}
