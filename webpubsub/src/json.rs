//! The frames of `json.webpubsub.azure.v1` and of its reliable variant.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::data::{Checked, Data, Kind, MAX_TTL, Metadata, check_metadata};
use crate::names::{GROUP_RULE, is_event, is_group};

/// The name of the subprotocol.
pub const PLAIN: &str = "json.webpubsub.azure.v1";
/// The name of the variant that numbers messages, and recovers connections.
pub const RELIABLE: &str = "json.reliable.webpubsub.azure.v1";
/// The answer to a ping.
pub const PONG: &str = r#"{"type":"pong"}"#;

/// What a client asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are the protocol's")]
pub enum Request {
    JoinGroup(String),
    LeaveGroup(String),
    SendToGroup { group: String, data: Data, no_echo: bool, ttl: Option<u32> },
    Event { name: String, data: Data },
    SequenceAck(u64),
    Ping,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Frame<'a> {
    #[serde(rename = "type")]
    kind: String,
    ack_id: Option<u64>,
    group: Option<String>,
    event: Option<String>,
    no_echo: Option<bool>,
    data_type: Option<String>,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
    ttl_seconds: Option<u32>,
    metadata: Option<Metadata>,
    sequence_id: Option<u64>,
    #[serde(borrow)]
    stream: Option<&'a RawValue>,
}

/// Reads a client's frame: the request, and its `ackId`.
///
/// # Errors
/// What is wrong with it, for people.
pub fn read(text: &str) -> Result<(Request, Option<u64>), String> {
    // A list would be read as the fields in their order.
    if !text.trim_start().starts_with('{') {
        return Err("the frame is not a JSON object".to_owned());
    }
    let mut frame: Frame<'_> =
        serde_json::from_str(text).map_err(|error| format!("the frame is not valid: {error}"))?;
    let request = match frame.kind.to_ascii_lowercase().as_str() {
        "joingroup" => Request::JoinGroup(frame.group()?),
        "leavegroup" => Request::LeaveGroup(frame.group()?),
        "sendtogroup" if frame.stream.is_some() => return Err("streams are not supported".to_owned()),
        "sendtogroup" if frame.ttl_seconds > Some(MAX_TTL) => return Err(format!("ttlSeconds is 0 to {MAX_TTL}")),
        "sendtogroup" => Request::SendToGroup {
            group: frame.group()?,
            data: frame.data()?,
            no_echo: frame.no_echo.unwrap_or_default(),
            ttl: frame.ttl_seconds.filter(|seconds| *seconds > 0),
        },
        "event" => {
            let rule = "an event's name is a letter, then up to 127 letters, digits and characters of _.-";
            Request::Event { name: frame.event.take().filter(|name| is_event(name)).ok_or(rule)?, data: frame.data()? }
        }
        "sequenceack" => Request::SequenceAck(frame.sequence_id.ok_or("sequenceId is missing")?),
        "ping" => Request::Ping,
        _ => return Err("the frame's type is not supported".to_owned()),
    };
    Ok((request, frame.ack_id))
}

impl Frame<'_> {
    fn group(&mut self) -> Result<String, &'static str> {
        self.group.take().filter(|group| is_group(group)).ok_or(GROUP_RULE)
    }

    fn data(&mut self) -> Result<Data, &'static str> {
        let kind = self.data_type.as_deref().map_or(Some(Kind::Json), Kind::named);
        let kind = kind.ok_or("dataType is json, text, binary or protobuf")?;
        let written = self.data.ok_or("data is missing")?.get();
        let text = || serde_json::from_str::<String>(written).map_err(|_| "data of this dataType is a string");
        let bytes = match kind {
            Kind::Json => Bytes::copy_from_slice(written.as_bytes()),
            Kind::Text => text()?.into(),
            Kind::Binary | Kind::Protobuf => STANDARD.decode(text()?).map_err(|_| "data is not base64")?.into(),
        };
        let metadata = self.metadata.take().unwrap_or_default();
        check_metadata(&metadata)?;
        Ok(Data { kind, bytes, metadata })
    }
}

/// Why a request was not carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// It was carried out before.
    Duplicate,
    /// The connection may not do it.
    Forbidden,
    /// Any other reason.
    InternalServerError,
}

/// The answer to a request with an `ackId`.
pub fn ack(id: u64, outcome: Result<(), (Failure, &str)>) -> String {
    match outcome {
        Ok(()) => format!(r#"{{"type":"ack","ackId":{id},"success":true}}"#),
        Err((name, message)) => {
            let error = json!({"name": format!("{name:?}"), "message": message});
            format!(r#"{{"type":"ack","ackId":{id},"success":false,"error":{error}}}"#)
        }
    }
}

/// The first frame of a connection. `token` is for the recovery of a reliable one.
pub fn connected(connection: &str, user: Option<&str>, token: Option<&str>) -> String {
    let mut frame = json!({"type": "system", "event": "connected", "connectionId": connection, "userId": user});
    if let Some(token) = token {
        frame["reconnectionToken"] = Value::from(token);
    }
    frame.to_string()
}

/// The last frame of a connection that the server closes.
pub fn disconnected(message: &str) -> String {
    json!({"type": "system", "event": "disconnected", "message": message}).to_string()
}

/// A message for a client.
#[derive(Clone, Copy, Debug)]
pub struct Message<'a> {
    /// Its group, and the user who sent it. `None`: it comes from the server.
    pub from: Option<(&'a str, Option<&'a str>)>,
    /// Its content.
    pub data: Checked<'a>,
    /// Its metadata as a JSON object. Anything else is left out.
    pub metadata: Option<&'a str>,
}

impl Message<'_> {
    /// The frame. A reliable connection has a `sequence`.
    pub fn write(&self, sequence: Option<u64>) -> String {
        let size = match self.data {
            Checked::Json(text) | Checked::Text(text) => text.len(),
            Checked::Binary(bytes) | Checked::Protobuf(bytes) => bytes.len().div_ceil(3) * 4,
        };
        let mut frame = String::with_capacity(size + 160);
        frame.push_str(r#"{"type":"message","from":"#);
        match self.from {
            None => frame.push_str(r#""server""#),
            Some((group, user)) => {
                frame.push_str(r#""group","group":"#);
                quote(&mut frame, group);
                frame.push_str(r#","fromUserId":"#);
                match user {
                    Some(user) => quote(&mut frame, user),
                    None => frame.push_str("null"),
                }
            }
        }
        if let Some(sequence) = sequence {
            frame.extend([r#","sequenceId":"#, &sequence.to_string()]);
        }
        if let Some(metadata) = self.metadata.filter(|text| serde_json::from_str::<Metadata>(text).is_ok()) {
            frame.extend([r#","metadata":"#, metadata]);
        }
        frame.extend([r#","dataType":""#, self.data.kind().name(), r#"","data":"#]);
        match self.data {
            Checked::Json(text) => frame.push_str(text),
            Checked::Text(text) => quote(&mut frame, text),
            Checked::Binary(bytes) | Checked::Protobuf(bytes) => {
                frame.push('"');
                STANDARD.encode_string(bytes, &mut frame);
                frame.push('"');
            }
        }
        frame.push('}');
        frame
    }
}

/// Appends a JSON string. Most need no escapes, and then no memory of their own.
fn quote(frame: &mut String, text: &str) {
    if text.bytes().any(|byte| byte < b' ' || byte == b'"' || byte == b'\\') {
        frame.push_str(&Value::from(text).to_string());
    } else {
        frame.extend(["\"", text, "\""]);
    }
}
