//! The frames of `protobuf.webpubsub.azure.v1` and of its reliable variant.

mod wire;

use bytes::Bytes;
use prost::Message as _;

use self::wire::{Content, Down, Payload, Up};
use crate::data::{Checked, Data, Kind, Metadata, check_metadata};
use crate::frames::{self, Message, NO_EVENT_STREAMS, NO_GROUP_STATE, Reply, Request};
use crate::streams::{Action, Fault, GAP, Opening, Position, Terms};

/// The name of the subprotocol.
pub const PLAIN: &str = "protobuf.webpubsub.azure.v1";
/// The name of the variant that numbers messages, and recovers connections.
pub const RELIABLE: &str = "protobuf.reliable.webpubsub.azure.v1";

/// Reads a client's frame: the request, and its `ackId`. The request shares no memory with the frame.
///
/// # Errors
/// What is wrong with it, for people.
pub fn read(frame: &[u8]) -> Result<(Request, Option<u64>), String> {
    let frame = wire::FromClient::decode(frame).map_err(|error| format!("the frame is not valid: {error}"))?;
    Ok(match frame.request.ok_or("the frame's type is not supported")? {
        Up::Join(it) => (Request::JoinGroup(frames::group(it.group)?), it.ack),
        Up::Leave(it) => (Request::LeaveGroup(frames::group(it.group)?), it.ack),
        Up::Publish(it) => {
            let (group, no_echo, ttl) = (frames::group(it.group)?, it.no_echo, frames::ttl(it.ttl)?);
            let request = match it.stream {
                None => Request::SendToGroup { group, data: data(it.payload, it.metadata)?, no_echo, ttl },
                Some(_) if it.payload.is_some() => return Err("the start of a stream has no data".to_owned()),
                Some(Opening { stream_id, idle_timeout_ms }) => Request::Stream(
                    frames::id(stream_id)?,
                    Action::Start(Terms { group, no_echo, ttl, idle_timeout_ms }),
                ),
            };
            (request, it.ack)
        }
        Up::Event(wire::Event { stream: Some(stream), ack, .. }) => (event_stream(None, stream)?, ack),
        Up::Event(it) => {
            (Request::Event { name: frames::event(it.name)?, data: data(it.payload, it.metadata)? }, it.ack)
        }
        Up::Invoke(wire::Invoke { stream: Some(stream), id, .. }) => {
            (event_stream(Some(frames::id(id)?), stream)?, None)
        }
        Up::Invoke(it) => {
            let data = data(it.payload.or_else(|| Some(payload(Checked::Text("")))), it.metadata)?;
            (Request::Invoke { id: frames::id(it.id)?, name: frames::event(it.name)?, data }, None)
        }
        Up::Cancel(it) => (Request::CancelInvocation(frames::id(it.id)?), None),
        Up::Fragment(it) => {
            let action = match (it.number, it.payload) {
                (0, None) => Action::KeepAlive,
                (0, Some(_)) => return Err("stream_sequence_id is a number from 1".to_owned()),
                (number, payload) => Action::Data(number, data(payload, Metadata::new())?),
            };
            (Request::Stream(frames::id(it.id)?, action), None)
        }
        Up::End(it) => (Request::Stream(frames::id(it.id)?, Action::End(it.error.map(Fault::from))), None),
        Up::Received(it) => (Request::SequenceAck(it.sequence), None),
        Up::Ping(()) => (Request::Ping, None),
        Up::SetState(it) | Up::WatchState(it) | Up::UnwatchState(it) => {
            (Request::Unsupported { why: NO_GROUP_STATE, invocation: None, stream: None }, it.ack)
        }
    })
}

fn event_stream(invocation: Option<String>, stream: Opening) -> Result<Request, String> {
    Ok(Request::Unsupported { why: NO_EVENT_STREAMS, invocation, stream: Some(frames::id(stream.stream_id)?) })
}

fn data(payload: Option<Payload>, metadata: Metadata) -> Result<Data, &'static str> {
    let (kind, bytes): (_, Bytes) = match payload.and_then(|payload| payload.content) {
        Some(Content::Text(text)) => (Kind::Text, text.into()),
        Some(Content::Json(text)) => (Kind::Json, text.into()),
        Some(Content::Binary(bytes)) => (Kind::Binary, bytes.into()),
        Some(Content::Any(bytes)) if is_any(&bytes) => (Kind::Protobuf, bytes.into()),
        Some(Content::Any(_)) => return Err("protobuf_data is not a google.protobuf.Any"),
        None if metadata.is_empty() => return Err("data is missing"),
        None => (Kind::Text, Bytes::new()),
    };
    if kind == Kind::Json && Checked::new(Some(kind.content_type()), &bytes).kind() != kind {
        return Err("json_data is not JSON");
    }
    check_metadata(&metadata)?;
    Ok(Data { kind, bytes, metadata })
}

fn is_any(bytes: &[u8]) -> bool {
    wire::Any::decode(bytes).is_ok()
}

fn payload(data: Checked<'_>) -> Payload {
    let content = match data {
        // Most published schemas lack `json_data`, so clients that are generated from them would get no data.
        Checked::Text(text) | Checked::Json(text) => Content::Text(text.into()),
        // Other bytes in this field would make the whole frame unreadable.
        Checked::Protobuf(bytes) if is_any(bytes) => Content::Any(bytes.into()),
        Checked::Protobuf(bytes) | Checked::Binary(bytes) => Content::Binary(bytes.into()),
    };
    Payload { content: Some(content) }
}

fn metadata(text: Option<&str>) -> Metadata {
    text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

fn write(frame: Down) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(frame.encoded_len());
    frame.encode(&mut bytes);
    bytes
}

/// The frame of a message. A reliable connection has a `sequence`. The protocol has no field for the sender's user.
pub fn message(message: &Message<'_>, sequence: Option<u64>) -> Vec<u8> {
    write(Down::Delivery(wire::Delivery {
        from: if message.from.is_some() { "group" } else { "server" }.to_owned(),
        group: message.from.map(|(group, _)| group.to_owned()),
        payload: Some(payload(message.data)),
        sequence,
        metadata: metadata(message.metadata),
        stream: message.stream.and_then(Position::read),
    }))
}

/// The frame of a reply.
pub fn reply(reply: Reply<'_>) -> Vec<u8> {
    write(match reply {
        Reply::Connected { connection, user, token } => {
            let hello =
                wire::Hello { connection: connection.into(), user: user.map(Into::into), token: token.map(Into::into) };
            Down::System(wire::System { hello: Some(hello), goodbye: None })
        }
        Reply::Disconnected(reason) => {
            Down::System(wire::System { hello: None, goodbye: Some(wire::Goodbye { reason: reason.into() }) })
        }
        Reply::Pong => Down::Pong(()),
        Reply::Ack(id, outcome) => {
            Down::Ack(wire::Ack { id, success: outcome.is_ok(), error: outcome.err().map(Fault::from) })
        }
        Reply::InvokeResponse { id, outcome, metadata: text } => Down::Response(wire::Response {
            id: id.into(),
            success: outcome.is_ok(),
            payload: outcome.ok().flatten().map(payload),
            error: outcome.err().map(Fault::from),
            metadata: metadata(text),
        }),
        Reply::StreamAck { id, expected } => Down::Progress(wire::Progress { id: id.into(), expected }),
        Reply::StreamNack { id, expected } => {
            Down::Gap(wire::Gap { id: id.into(), name: GAP.0.into(), message: GAP.1.into(), expected })
        }
        Reply::StreamClosed(id, outcome) => {
            Down::Closed(wire::Closed { id: id.into(), error: outcome.err().map(Fault::from) })
        }
    })
}
