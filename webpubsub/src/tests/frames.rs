use super::*;
use crate::frames::{Failure, Reply};
use crate::protobuf;

/// A field of bytes with a number below 16 and fewer than 128 bytes, encoded without prost.
fn field(number: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    [vec![number << 3 | 2, content.len() as u8], content].concat()
}

fn text(number: u8, text: &str) -> Vec<u8> {
    field(number, &[text.as_bytes()])
}

fn int(number: u8, value: u8) -> [u8; 2] {
    [number << 3, value]
}

#[test]
fn both_encodings_have_the_same_requests() {
    let (a, one, pair) = (&text(1, "a"), &text(4, "1"), &[text(1, "k"), text(2, "v")].concat());
    for (binary, members) in [
        (field(6, &[a, &int(2, 0)]), r#""joinGroup","group":"a","ackId":0"#),
        (field(7, &[a]), r#""leaveGroup","group":"a""#),
        (
            field(1, &[a, &int(2, 7), &field(3, &[one]), &int(4, 1), &int(5, 9), &field(6, &[pair])]),
            r#""sendToGroup","group":"a","ackId":7,"data":1,"noEcho":true,"ttlSeconds":9,"metadata":{"k":"v"}"#,
        ),
        (field(5, &[a, &field(2, &[a]), &int(3, 7)]), r#""event","event":"a","dataType":"text","data":"a","ackId":7"#),
        (field(8, &[&int(1, 7)]), r#""sequenceAck","sequenceId":7"#),
        (field(9, &[]), r#""ping""#),
        (field(10, &[a, &text(2, "i")]), r#""invoke","target":"event","event":"a","invocationId":"i""#),
        (field(11, &[a]), r#""cancelInvocation","invocationId":"a""#),
        (
            field(1, &[a, &field(7, &[a, &int(2, 5)])]),
            r#""sendToGroup","group":"a","stream":{"streamId":"a","idleTimeoutMs":5}"#,
        ),
        (field(5, &[a, &field(5, &[a])]), r#""event","event":"a","stream":{"streamId":"a"}"#),
        (field(13, &[a]), r#""streamData","streamId":"a""#),
        (
            field(13, &[a, &int(2, 1), &field(3, &[one])]),
            r#""streamData","streamId":"a","streamSequenceId":1,"data":1"#,
        ),
        (
            field(14, &[a, &field(2, &[pair])]),
            r#""streamEnd","streamId":"a","error":{"message":"k","userErrorCode":"v"}"#,
        ),
        (field(15, &[a, &int(2, 7)]), r#""setGroupState","group":"a","ackId":7"#),
    ] {
        assert_eq!(protobuf::read(&binary).unwrap(), json::read(&format!(r#"{{"type":{members}}}"#)).unwrap());
    }
    let send = |content: Vec<u8>| field(1, &[a, &field(3, &[&content])]);
    for bad in [vec![], vec![255], field(6, &[]), field(11, &[]), send(vec![]), send(text(4, "{")), send(text(3, "x"))]
    {
        assert!(protobuf::read(&bad).is_err(), "{bad:?}");
    }
}

#[test]
fn replies_have_the_field_numbers_of_the_protocol() {
    let (a, failed, fault) =
        (&text(1, "a"), Err((Failure::Forbidden, "no")), &[text(1, "Forbidden"), text(2, "no")].concat());
    for (reply, wanted) in [
        (Reply::Ack(7, failed), field(1, &[&int(1, 7), &field(3, &[fault])])),
        (
            Reply::Connected { connection: "a", user: Some("u"), token: Some("t") },
            field(3, &[&field(1, &[a, &text(2, "u"), &text(3, "t")])]),
        ),
        (Reply::Disconnected("a"), field(3, &[&field(2, &[&text(2, "a")])])),
        (Reply::Pong, field(4, &[])),
        (
            Reply::InvokeResponse { id: "a", outcome: Ok(Some(Checked::Text("a"))), metadata: None },
            field(5, &[a, &int(2, 1), &field(3, &[a])]),
        ),
        (
            Reply::InvokeResponse { id: "a", outcome: Ok(Some(Checked::Json("1"))), metadata: None },
            field(5, &[a, &int(2, 1), &field(3, &[&text(1, "1")])]),
        ),
        (Reply::StreamAck { id: "a", expected: 2 }, field(6, &[a, &int(2, 2)])),
        (Reply::StreamClosed("a", failed), field(8, &[a, &field(2, &[fault])])),
    ] {
        assert_eq!(protobuf::reply(reply), wanted, "{reply:?}");
        assert!(serde_json::from_str::<Value>(&json::reply(reply)).is_ok(), "{reply:?}");
    }
}

#[test]
fn protobuf_data_that_is_no_any_arrives_as_binary() {
    let (a, stream) = (&text(1, "a")[..], Some(r#"{"streamId":"a","streamSequenceId":2}"#));
    for (bytes, number) in [(a, 3), (b"x", 2)] {
        let message = Message { from: Some(("g", None)), data: Checked::Protobuf(bytes), metadata: None, stream };
        let (data, position) = (field(3, &[&field(number, &[bytes])]), field(6, &[a, &int(2, 2)]));
        let wanted = field(2, &[&text(1, "group"), &text(2, "g"), &data, &int(4, 7), &position]);
        assert_eq!(protobuf::message(&message, Some(7)), wanted);
    }
}
