//! The requests to event handlers, which are CloudEvents 1.0 in binary mode, and their answers.

mod verdict;

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use percent_encoding::{CONTROLS, utf8_percent_encode};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

pub use self::verdict::{MqttVerdict, Verdict};
use crate::data::{Data, Kind, METADATA_HEADER, is_header_name};
use crate::profile::Profile;
use crate::token::{Claims, Key};
use crate::url::{self, Query};
use crate::{ids, roles};

/// The events that are not a client's own.
pub const SYSTEM_EVENTS: [&str; 5] = ["connect", "connected", "disconnected", "joined", "left"];
/// The pauses before an event is sent again.
pub const RETRIES: [Duration; 3] = [Duration::from_secs(1), Duration::from_secs(3), Duration::from_secs(5)];
/// The header in which an answer replaces the state of the connection.
pub const STATE_HEADER: &str = "ce-connectionstate";
/// The header that tells a handler the host of the hub's endpoint.
pub const ORIGIN_HEADER: &str = "webhook-request-origin";
/// Headers that begin with this are user properties of MQTT.
pub const MQTT_HEADER: &str = "mqtt-";

/// Names and values.
pub type Pairs = Vec<(String, String)>;

/// Whether an event is sent again after an answer with this status.
pub fn is_temporary(status: u16) -> bool {
    status == 408 || status >= 500
}

/// Something that happened to a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Its name.
    pub name: String,
    /// Whether the client sent it. A user event may have the name of a system event.
    pub is_user: bool,
    /// The body.
    pub body: Bytes,
    /// The headers that describe the body.
    pub headers: Pairs,
}

/// The connection that an event is about.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Source {
    /// The name of its hub.
    pub hub: String,
    /// Its ID; for MQTT, the client ID.
    pub connection: String,
    /// Its WebSocket subprotocol.
    pub subprotocol: Option<String>,
    /// For MQTT, an ID of the network connection.
    pub physical: Option<String>,
    /// The header `host` of its client, which shows a replaced endpoint. It may be empty.
    pub host: String,
}

/// What the client has sent before the connect event.
#[derive(Clone, Debug, Default)]
pub struct Handshake {
    /// The claims of its token.
    pub claims: Claims,
    /// The parameters of its URL.
    pub query: Query,
    /// Its headers, with names in lower case.
    pub headers: Pairs,
    /// The subprotocols that it offers.
    pub subprotocols: Vec<String>,
    /// Its certificates (DER). TLS has proved only that it has the key of the first one.
    pub certificates: Vec<Bytes>,
}

impl Handshake {
    /// The header `host`.
    pub fn host(&self) -> String {
        self.headers.iter().find(|(name, _)| name == "host").map(|(_, host)| host.clone()).unwrap_or_default()
    }
}

/// What the connect event says of a CONNECT.
#[derive(Clone, Copy, Debug)]
pub struct MqttConnect<'a> {
    pub version: u8,
    pub clean_start: bool,
    pub user_name: Option<&'a str>,
    pub password: Option<&'a [u8]>,
    pub user_properties: &'a [(String, String)],
}

/// How an MQTT connection has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MqttEnd {
    /// Whether the client has sent DISCONNECT.
    pub by_client: bool,
    /// The reason code and the user properties of the DISCONNECT of either side.
    pub packet: Option<(u8, Pairs)>,
}

fn properties(all: &[(String, String)]) -> Value {
    let listed = all.iter().map(|(name, value)| json!({"name": name, "value": value}));
    if all.is_empty() { Value::Null } else { listed.collect() }
}

fn certificate(der: &[u8]) -> Value {
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, der);
    // A line of PEM has 64 characters.
    let lines: Vec<String> = der.chunks(48).map(|line| STANDARD.encode(line)).collect();
    let content = format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----", lines.join("\n"));
    json!({"thumbprint": hex(hash.as_ref()).to_uppercase(), "content": content})
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

fn grouped<'a>(pairs: &'a [(String, String)], secret: &str) -> BTreeMap<&'a str, Vec<&'a str>> {
    let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (name, value) in pairs.iter().filter(|(name, _)| !name.eq_ignore_ascii_case(secret)) {
        all.entry(name.as_str()).or_default().push(value.as_str());
    }
    all
}

impl Event {
    fn system(name: &str, body: &Value) -> Self {
        let headers = vec![("content-type".to_owned(), "application/json; charset=utf-8".to_owned())];
        Self { name: name.to_owned(), is_user: false, body: body.to_string().into(), headers }
    }

    /// A client asks to be admitted.
    pub fn connect(handshake: &Handshake, mqtt: Option<MqttConnect<'_>>) -> Self {
        let mut body = json!({
            "claims": handshake.claims.all(),
            "query": grouped(&handshake.query.0, "access_token"),
            "headers": grouped(&handshake.headers, "authorization"),
            "subprotocols": handshake.subprotocols,
            "clientCertificates": handshake.certificates.iter().map(|der| certificate(der)).collect::<Value>(),
        });
        if let Some(mqtt) = mqtt {
            body["mqtt"] = json!({
                "protocolVersion": mqtt.version,
                "cleanStart": mqtt.clean_start,
                "username": mqtt.user_name,
                "password": mqtt.password.map(|password| STANDARD.encode(password)),
                "userProperties": properties(mqtt.user_properties),
            });
        }
        Self::system("connect", &body)
    }

    /// A connection or a session has begun.
    pub fn connected() -> Self {
        Self::system("connected", &json!({}))
    }

    /// It has ended.
    pub fn disconnected(reason: &str, mqtt: Option<&MqttEnd>) -> Self {
        let mut body = json!({ "reason": reason });
        if let Some(MqttEnd { by_client, packet }) = mqtt {
            let packet = packet.as_ref().map(|(code, all)| json!({"code": code, "userProperties": properties(all)}));
            body["mqtt"] = json!({"initiatedByClient": by_client, "disconnectPacket": packet});
        }
        Self::system("disconnected", &body)
    }

    /// The connection has joined a group.
    pub fn joined(group: &str) -> Self {
        Self::system("joined", &json!({ "group": group }))
    }

    /// The connection has left a group.
    pub fn left(group: &str) -> Self {
        Self::system("left", &json!({ "group": group }))
    }

    fn is_of_group(&self) -> bool {
        !self.is_user && matches!(&*self.name, "joined" | "left")
    }

    /// An event of a JSON client or a simple one.
    pub fn user(name: String, data: Data) -> Self {
        let metadata = data.metadata.into_iter().map(|(name, value)| (format!("{METADATA_HEADER}{name}"), value));
        let headers = metadata.chain([("content-type".to_owned(), data.kind.content_type().to_owned())]).collect();
        Self { name, is_user: true, body: data.bytes, headers }
    }

    /// An event of an MQTT client. User properties whose names no header can have are left out.
    pub fn of_mqtt(name: String, content_type: Option<&str>, user_properties: Pairs, body: Bytes) -> Self {
        let kept = user_properties.into_iter().filter(|(name, _)| is_header_name(name));
        let content_type = content_type.unwrap_or(Kind::Binary.content_type()).to_owned();
        let headers = kept.map(|(name, value)| (format!("{MQTT_HEADER}{name}"), value));
        Self {
            name,
            is_user: true,
            body,
            headers: headers.chain([("content-type".to_owned(), content_type)]).collect(),
        }
    }

    /// Whether a handler with these lists wants it. User events may have the patterns of roles, in any letter case.
    /// A lone `*` selects all events of its list, except those of groups.
    pub fn is_among(&self, user_events: &[String], system_events: &[String]) -> bool {
        let wanted = if self.is_user { user_events } else { system_events };
        wanted.iter().any(|name| match name.as_str() {
            "*" => !self.is_of_group(),
            pattern if self.is_user && pattern.contains(['*', '?']) => {
                roles::matches(&pattern.to_ascii_lowercase(), &self.name.to_ascii_lowercase())
            }
            name => name.eq_ignore_ascii_case(&self.name),
        })
    }

    /// All headers of its request. `origin` is the hub's host, `now` is in seconds.
    pub fn all_headers(&self, source: &Source, profile: &Profile, keys: &[Key], origin: &str, now: u64) -> Pairs {
        let Source { hub, connection, subprotocol, physical, .. } = source;
        // Handlers check the signature against the header, so the signature covers this form too.
        let connection = &ids::for_header(connection);
        let family = if self.is_user {
            "user"
        } else if self.is_of_group() {
            "gp"
        } else {
            "sys"
        };
        let time = OffsetDateTime::from_unix_timestamp(now as i64).ok().and_then(|time| time.format(&Rfc3339).ok());
        let path = physical.iter().fold(format!("/hubs/{hub}/client/{connection}"), |path, id| format!("{path}/{id}"));
        let own = [
            ("ce-specversion", Some("1.0".to_owned())),
            ("ce-type", Some(format!("azure.webpubsub.{family}.{}", self.name))),
            ("ce-source", Some(path)),
            ("ce-id", Some(profile.events.to_string())),
            ("ce-time", time),
            ("ce-hub", Some(hub.clone())),
            ("ce-eventName", Some(self.name.clone())),
            ("ce-connectionId", Some(connection.clone())),
            ("ce-userId", profile.user.as_deref().map(ids::for_header)),
            ("ce-subprotocol", subprotocol.clone()),
            (STATE_HEADER, profile.state.clone().filter(|state| !state.is_empty())),
            ("ce-physicalConnectionId", physical.clone()),
            ("ce-sessionId", profile.session.clone()),
            ("ce-signature", Some(signature(keys, connection))),
        ];
        let own = own.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
        let all = validation_headers(origin).into_iter().chain(own).chain(self.headers.iter().cloned());
        // As CloudEvents has it for what is not printable ASCII. So a client's text cannot end its header.
        all.map(|(name, value)| (name, utf8_percent_encode(&value, CONTROLS).to_string())).collect()
    }
}

/// The header `ce-signature`.
pub fn signature(keys: &[Key], connection: &str) -> String {
    keys.iter().map(|key| format!("sha256={}", hex(key.sign(connection).as_ref()))).collect::<Vec<_>>().join(",")
}

/// The headers of the request that asks whether a handler wants events from `origin`.
pub fn validation_headers(origin: &str) -> Pairs {
    [(ORIGIN_HEADER, origin), ("ce-awpsversion", "1.0")].map(|(name, value)| (name.into(), value.into())).into()
}

/// Whether the answer to that request allows `origin`. Names of headers are in lower case.
pub fn allows(headers: &[(String, String)], origin: &str) -> bool {
    let lines = headers.iter().filter(|(name, _)| name == "webhook-allowed-origin");
    let mut allowed = lines.flat_map(|(_, line)| line.split(',')).map(str::trim);
    allowed.any(|allowed| allowed == "*" || url::host_of(allowed).eq_ignore_ascii_case(origin))
}

/// The URL of a handler for an event.
pub fn handler_url(template: &str, hub: &str, event: &str) -> String {
    template.replace("{hub}", &url::encoded(hub)).replace("{event}", &url::encoded(event))
}
