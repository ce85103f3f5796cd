//! The field numbers of the protobuf subprotocols.

use prost::{Message, Oneof};

use crate::data::Metadata;
use crate::streams::{Abort, Fault, Opening, Position};

#[derive(Message)]
pub struct FromClient {
    #[prost(oneof = "Up", tags = "1, 5, 6, 7, 8, 9, 10, 11, 13, 14, 15, 16, 17")]
    pub request: Option<Up>,
}

#[derive(Oneof)]
pub enum Up {
    #[prost(message, tag = "1")]
    Publish(Publish),
    #[prost(message, tag = "5")]
    Event(Event),
    #[prost(message, tag = "6")]
    Join(OfGroup),
    #[prost(message, tag = "7")]
    Leave(OfGroup),
    #[prost(message, tag = "8")]
    Received(Received),
    #[prost(message, tag = "9")]
    Ping(()),
    #[prost(message, tag = "10")]
    Invoke(Invoke),
    #[prost(message, tag = "11")]
    Cancel(Cancel),
    #[prost(message, tag = "13")]
    Fragment(Fragment),
    #[prost(message, tag = "14")]
    End(End),
    #[prost(message, tag = "15")]
    SetState(OfGroup),
    #[prost(message, tag = "16")]
    WatchState(OfGroup),
    #[prost(message, tag = "17")]
    UnwatchState(OfGroup),
}

#[derive(Message)]
pub struct Publish {
    #[prost(string, tag = "1")]
    pub group: String,
    #[prost(uint64, optional, tag = "2")]
    pub ack: Option<u64>,
    #[prost(message, optional, tag = "3")]
    pub payload: Option<Payload>,
    #[prost(bool, tag = "4")]
    pub no_echo: bool,
    #[prost(uint32, tag = "5")]
    pub ttl: u32,
    #[prost(btree_map = "string, string", tag = "6")]
    pub metadata: Metadata,
    #[prost(message, optional, tag = "7")]
    pub stream: Option<Opening>,
}

#[derive(Message)]
pub struct Event {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, optional, tag = "2")]
    pub payload: Option<Payload>,
    #[prost(uint64, optional, tag = "3")]
    pub ack: Option<u64>,
    #[prost(btree_map = "string, string", tag = "4")]
    pub metadata: Metadata,
    #[prost(message, optional, tag = "5")]
    pub stream: Option<Opening>,
}

#[derive(Message)]
pub struct OfGroup {
    #[prost(string, tag = "1")]
    pub group: String,
    #[prost(uint64, optional, tag = "2")]
    pub ack: Option<u64>,
}

#[derive(Message)]
pub struct Received {
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
}

#[derive(Message)]
pub struct Invoke {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub id: String,
    #[prost(message, optional, tag = "3")]
    pub payload: Option<Payload>,
    #[prost(btree_map = "string, string", tag = "4")]
    pub metadata: Metadata,
    #[prost(message, optional, tag = "5")]
    pub stream: Option<Opening>,
}

#[derive(Message)]
pub struct Cancel {
    #[prost(string, tag = "1")]
    pub id: String,
}

#[derive(Message)]
pub struct Fragment {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(uint64, tag = "2")]
    pub number: u64,
    #[prost(message, optional, tag = "3")]
    pub payload: Option<Payload>,
}

#[derive(Message)]
pub struct End {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(message, optional, tag = "2")]
    pub error: Option<Abort>,
}

#[derive(Message)]
pub struct Payload {
    #[prost(oneof = "Content", tags = "1, 2, 3, 4")]
    pub content: Option<Content>,
}

#[derive(Oneof)]
pub enum Content {
    #[prost(string, tag = "1")]
    Text(String),
    #[prost(bytes, tag = "2")]
    Binary(Vec<u8>),
    #[prost(bytes, tag = "3")]
    Any(Vec<u8>),
    #[prost(string, tag = "4")]
    Json(String),
}

#[derive(Message)]
pub struct Any {
    #[prost(string, tag = "1")]
    pub type_url: String,
    #[prost(bytes, tag = "2")]
    pub value: Vec<u8>,
}

#[derive(Oneof)]
pub enum Down {
    #[prost(message, tag = "1")]
    Ack(Ack),
    #[prost(message, tag = "2")]
    Delivery(Delivery),
    #[prost(message, tag = "3")]
    System(System),
    #[prost(message, tag = "4")]
    Pong(()),
    #[prost(message, tag = "5")]
    Response(Response),
    #[prost(message, tag = "6")]
    Progress(Progress),
    #[prost(message, tag = "7")]
    Gap(Gap),
    #[prost(message, tag = "8")]
    Closed(Closed),
}

#[derive(Message)]
pub struct Ack {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(bool, tag = "2")]
    pub success: bool,
    #[prost(message, optional, tag = "3")]
    pub error: Option<Fault>,
}

#[derive(Message)]
pub struct Delivery {
    #[prost(string, tag = "1")]
    pub from: String,
    #[prost(string, optional, tag = "2")]
    pub group: Option<String>,
    #[prost(message, optional, tag = "3")]
    pub payload: Option<Payload>,
    #[prost(uint64, optional, tag = "4")]
    pub sequence: Option<u64>,
    #[prost(btree_map = "string, string", tag = "5")]
    pub metadata: Metadata,
    #[prost(message, optional, tag = "6")]
    pub stream: Option<Position>,
}

#[derive(Message)]
pub struct System {
    #[prost(message, optional, tag = "1")]
    pub hello: Option<Hello>,
    #[prost(message, optional, tag = "2")]
    pub goodbye: Option<Goodbye>,
}

#[derive(Message)]
pub struct Hello {
    #[prost(string, tag = "1")]
    pub connection: String,
    #[prost(string, optional, tag = "2")]
    pub user: Option<String>,
    #[prost(string, optional, tag = "3")]
    pub token: Option<String>,
}

#[derive(Message)]
pub struct Goodbye {
    #[prost(string, tag = "2")]
    pub reason: String,
}

#[derive(Message)]
pub struct Response {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(bool, tag = "2")]
    pub success: bool,
    #[prost(message, optional, tag = "3")]
    pub payload: Option<Payload>,
    #[prost(message, optional, tag = "4")]
    pub error: Option<Fault>,
    #[prost(btree_map = "string, string", tag = "5")]
    pub metadata: Metadata,
}

#[derive(Message)]
pub struct Progress {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(uint64, tag = "2")]
    pub expected: u64,
}

#[derive(Message)]
pub struct Gap {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(string, tag = "3")]
    pub message: String,
    #[prost(uint64, tag = "4")]
    pub expected: u64,
}

#[derive(Message)]
pub struct Closed {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(message, optional, tag = "2")]
    pub error: Option<Fault>,
}
