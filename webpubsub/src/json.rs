//! The frames of `json.webpubsub.azure.v1` and of its reliable variant.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::data::{Checked, Data, Kind, Metadata, check_metadata};
use crate::frames::{self, NO_EVENT_STREAMS, NO_GROUP_STATE, Reply};
pub use crate::frames::{Failure, Message, Request};
use crate::streams::{Abort, Action, Fault, GAP, Opening, Position, Terms};

/// The name of the subprotocol.
pub const PLAIN: &str = "json.webpubsub.azure.v1";
/// The name of the variant that numbers messages, and recovers connections.
pub const RELIABLE: &str = "json.reliable.webpubsub.azure.v1";
/// The answer to a ping.
pub const PONG: &str = r#"{"type":"pong"}"#;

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
    stream_id: Option<&'a RawValue>,
    stream_sequence_id: Option<&'a RawValue>,
    error: Option<&'a RawValue>,
    invocation_id: Option<&'a RawValue>,
    target: Option<&'a RawValue>,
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
        "sendtogroup" => frame.send_to_group()?,
        "event" => frame.event(None)?,
        "invoke" => frame.event(Some(id(frame.invocation_id)?))?,
        "cancelinvocation" => Request::CancelInvocation(id(frame.invocation_id)?),
        "streamdata" => Request::Stream(id(frame.stream_id)?, frame.fragment()?),
        "streamend" => {
            Request::Stream(id(frame.stream_id)?, Action::End(member::<Abort>(frame.error)?.map(Fault::from)))
        }
        "setgroupstate" | "subscribegroupstate" | "unsubscribegroupstate" => {
            Request::Unsupported { why: NO_GROUP_STATE, invocation: None, stream: None }
        }
        "sequenceack" => Request::SequenceAck(frame.sequence_id.ok_or("sequenceId is missing")?),
        "ping" => Request::Ping,
        _ => return Err("the frame's type is not supported".to_owned()),
    };
    Ok((request, frame.ack_id))
}

/// Reads a member that only some types of frames have. In the other frames, it may have any value.
fn member<'a, T: Deserialize<'a>>(written: Option<&'a RawValue>) -> Result<Option<T>, String> {
    let read = written.map(|written| serde_json::from_str(written.get()));
    read.transpose().map_err(|error| format!("the frame is not valid: {error}"))
}

fn id(written: Option<&RawValue>) -> Result<String, String> {
    frames::id(member(written)?.unwrap_or_default())
}

impl Frame<'_> {
    fn group(&mut self) -> Result<String, &'static str> {
        frames::group(self.group.take().unwrap_or_default())
    }

    fn send_to_group(&mut self) -> Result<Request, String> {
        let (group, no_echo) = (self.group()?, self.no_echo.unwrap_or_default());
        let ttl = frames::ttl(self.ttl_seconds.unwrap_or_default())?;
        Ok(match member(self.stream)? {
            None => Request::SendToGroup { group, data: self.data()?, no_echo, ttl },
            Some(_) if self.data.is_some() => return Err("the start of a stream has no data".to_owned()),
            Some(Opening { stream_id, idle_timeout_ms }) => {
                Request::Stream(frames::id(stream_id)?, Action::Start(Terms { group, no_echo, ttl, idle_timeout_ms }))
            }
        })
    }

    fn event(&mut self, invocation: Option<String>) -> Result<Request, String> {
        if let Ok(Some(Opening { stream_id, .. })) = member(self.stream) {
            return Ok(Request::Unsupported {
                why: NO_EVENT_STREAMS,
                invocation,
                stream: Some(frames::id(stream_id)?),
            });
        }
        if invocation.is_some() && member::<String>(self.target)?.is_some_and(|it| !it.eq_ignore_ascii_case("event")) {
            return Ok(Request::Unsupported { why: "only events can be invoked", invocation, stream: None });
        }
        let name = frames::event(self.event.take().unwrap_or_default())?;
        let Some(id) = invocation else { return Ok(Request::Event { name, data: self.data()? }) };
        let data = if self.data.is_some() { self.data()? } else { Data { metadata: self.metadata()?, ..Data::EMPTY } };
        Ok(Request::Invoke { id, name, data })
    }

    fn fragment(&mut self) -> Result<Action, String> {
        match member(self.stream_sequence_id)? {
            None if self.data.is_none() => Ok(Action::KeepAlive),
            None | Some(0) => Err("streamSequenceId is a number from 1".to_owned()),
            Some(number) => Ok(Action::Data(number, self.data()?)),
        }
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
        Ok(Data { kind, bytes, metadata: self.metadata()? })
    }

    fn metadata(&mut self) -> Result<Metadata, &'static str> {
        let metadata = self.metadata.take().unwrap_or_default();
        check_metadata(&metadata).map(|()| metadata)
    }
}

/// The answer to a request with an `ackId`.
pub fn ack(id: u64, outcome: Result<(), (Failure, &str)>) -> String {
    match outcome {
        Ok(()) => format!(r#"{{"type":"ack","ackId":{id},"success":true}}"#),
        Err((name, message)) => {
            let error = json!({"name": name.name(), "message": message});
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

/// The frame of a reply.
pub fn reply(reply: Reply<'_>) -> String {
    let frame = match reply {
        Reply::Connected { connection, user, token } => return connected(connection, user, token),
        Reply::Disconnected(message) => return disconnected(message),
        Reply::Pong => return PONG.to_owned(),
        Reply::Ack(id, outcome) => return ack(id, outcome),
        Reply::InvokeResponse { id, outcome: Ok(data), metadata } => {
            let mut frame = r#"{"type":"invokeResponse","success":true,"invocationId":"#.to_owned();
            quote(&mut frame, id);
            return with_content(frame, metadata, data);
        }
        Reply::InvokeResponse { id, outcome: Err(error), .. } => {
            json!({"type": "invokeResponse", "invocationId": id, "success": false, "error": Fault::from(error)})
        }
        Reply::StreamAck { id, expected } => {
            json!({"type": "streamAck", "streamId": id, "expectedSequenceId": expected})
        }
        Reply::StreamNack { id, expected } => json!({
            "type": "streamNack", "streamId": id, "expectedSequenceId": expected, "name": GAP.0, "message": GAP.1,
        }),
        Reply::StreamClosed(id, Ok(())) => json!({"type": "streamClosed", "streamId": id}),
        Reply::StreamClosed(id, Err(error)) => {
            json!({"type": "streamClosed", "streamId": id, "error": Fault::from(error)})
        }
    };
    frame.to_string()
}

impl Message<'_> {
    /// The JSON frame. A reliable connection has a `sequence`.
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
        if let Some(position) = self.stream.and_then(Position::read) {
            frame.extend([r#","stream":"#, &position.write()]);
        }
        with_content(frame, self.metadata, Some(self.data))
    }
}

/// Appends the last members of a frame, and closes it.
fn with_content(mut frame: String, metadata: Option<&str>, data: Option<Checked<'_>>) -> String {
    if let Some(metadata) = metadata.filter(|text| serde_json::from_str::<Metadata>(text).is_ok()) {
        frame.extend([r#","metadata":"#, metadata]);
    }
    if let Some(data) = data {
        frame.extend([r#","dataType":""#, data.kind().name(), r#"","data":"#]);
        match data {
            Checked::Json(text) => frame.push_str(text),
            Checked::Text(text) => quote(&mut frame, text),
            Checked::Binary(bytes) | Checked::Protobuf(bytes) => {
                frame.push('"');
                STANDARD.encode_string(bytes, &mut frame);
                frame.push('"');
            }
        }
    }
    frame.push('}');
    frame
}

/// Appends a JSON string. Most need no escapes, and then no memory of their own.
fn quote(frame: &mut String, text: &str) {
    if text.bytes().any(|byte| byte < b' ' || byte == b'"' || byte == b'\\') {
        frame.push_str(&Value::from(text).to_string());
    } else {
        frame.extend(["\"", text, "\""]);
    }
}
