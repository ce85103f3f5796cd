//! The requests of the REST API, read into what they ask for.

use bytes::Bytes;
use serde::Deserialize;
use serde_json::json;

use crate::data::{Checked, Data, Kind, MAX_TTL, Metadata, check_metadata};
use crate::filter::Filter;
use crate::ids::resolve;
use crate::names::{GROUP_RULE, is_group};
use crate::profile::{Scope, Selection};
use crate::roles::Permission;
use crate::token::{Identity, MINUTES};
use crate::url::{Query, decoded};

/// Most connections in one answer.
pub const MAX_PAGE: usize = 200;
/// Most groups in one request.
const MAX_GROUPS: usize = 1000;
/// The reason of a closed connection if the caller gives none.
const CLOSED: &str = "Closed by REST API.";

/// What a request asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// Send `data`, which lives for `ttl` seconds.
    Send { to: Selection, data: Data, ttl: Option<u32> },
    /// Close connections, and tell them the `reason`.
    Close { which: Selection, reason: String },
    /// Whether the scope has a connection.
    Exists(Scope),
    /// List `most` connections of a group with IDs `after` this one. `top`: how many in all pages from here on.
    List { group: String, after: String, most: usize, top: Option<usize> },
    /// Add connections to groups.
    Join { which: Selection, groups: Vec<String> },
    /// Remove connections from groups; `None`: from all. `status` is that of the answer.
    Leave { which: Selection, groups: Option<Vec<String>>, status: u16 },
    /// Grant or revoke a permission for `group`, or for all groups. Without `allow`, only ask.
    Permit { connection: String, permission: Permission, group: Option<String>, allow: Option<bool> },
    /// Make a client's token.
    Token { identity: Identity, minutes: u32, mqtt: bool },
}

/// The answer to a request that is not carried out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The HTTP status.
    pub status: u16,
    /// For people.
    pub message: String,
}

impl Problem {
    /// A problem with this status.
    pub fn new(status: u16, message: impl ToString) -> Self {
        Self { status, message: message.to_string() }
    }

    /// The header `x-ms-error-code`.
    pub fn code(&self) -> &'static str {
        match self.status {
            401 => "Error.Unauthorized",
            403 => "Error.Forbidden",
            404 => "Error.NotFound",
            405 => "Error.MethodNotAllowed",
            413 => "Error.PayloadTooLarge",
            415 => "Error.UnsupportedMediaType",
            429 => "Error.TooManyRequests",
            503 => "Error.ServiceUnavailable",
            500.. => "Error.InternalServerError",
            _ => "Error.BadRequest",
        }
    }

    /// The body.
    pub fn body(&self) -> String {
        json!({"code": self.code(), "message": self.message}).to_string()
    }
}

fn bad(message: impl ToString) -> Problem {
    Problem::new(400, message)
}

/// A request to a hub.
#[derive(Debug)]
pub struct Request<'a> {
    /// The HTTP method.
    pub method: &'a str,
    /// The path behind `/api/hubs/{hub}/`, as it was sent.
    pub path: &'a str,
    /// The parameters.
    pub query: &'a Query,
    /// The header `content-type`.
    pub content_type: Option<&'a str>,
    /// The metadata in its headers.
    pub metadata: Metadata,
    /// The body.
    pub body: Bytes,
}

impl Request<'_> {
    /// What it asks for.
    ///
    /// # Errors
    /// The path, a parameter or the body is not valid.
    pub fn call(self) -> Result<Call, Problem> {
        // The path is split first: `%2F` is a slash inside a name.
        let parts: Vec<_> = self.path.trim_end_matches('/').split('/').map(decoded).collect();
        let parts: Vec<&str> = parts.iter().map(AsRef::as_ref).collect();
        let (scope, rest) = match parts[..] {
            ["groups", name, ref rest @ ..] => (Scope::Group(group(name)?), rest),
            ["users", name, ref rest @ ..] => (Scope::User(resolve(name)), rest),
            ["connections", id, ref rest @ ..] => (Scope::Connection(resolve(id)), rest),
            ref rest => (Scope::Hub, rest),
        };
        let one = |id: &str| Selection::of(Scope::Connection(resolve(id)));
        let leave = |which, groups| Call::Leave { which, groups, status: 204 };
        Ok(match (self.method, scope, rest) {
            ("POST", scope, [":send"]) => {
                let ttl = self.number("messageTtlSeconds", 0, MAX_TTL)?.filter(|seconds| *seconds > 0);
                Call::Send { to: self.selection(scope)?, data: self.data()?, ttl }
            }
            ("POST", scope, [":closeConnections"]) | ("DELETE", scope @ Scope::Connection(_), []) => {
                let reason = self.query.get("reason").unwrap_or(CLOSED).to_owned();
                Call::Close { which: self.selection(scope)?, reason }
            }
            ("HEAD", scope, []) => Call::Exists(scope),
            ("GET", Scope::Group(group), ["connections"]) => self.list(group)?,
            ("PUT", Scope::Group(group), ["connections", id]) => Call::Join { which: one(id), groups: vec![group] },
            ("DELETE", Scope::Group(group), ["connections", id]) => leave(one(id), Some(vec![group])),
            ("PUT", scope @ Scope::User(_), ["groups", name]) => {
                Call::Join { which: Selection::of(scope), groups: vec![group(name)?] }
            }
            ("DELETE", scope @ Scope::User(_), ["groups", name]) => {
                leave(Selection::of(scope), Some(vec![group(name)?]))
            }
            ("DELETE", scope @ (Scope::User(_) | Scope::Connection(_)), ["groups"]) => {
                leave(Selection::of(scope), None)
            }
            ("POST", Scope::Hub, [":addToGroups"]) => {
                self.groups().map(|(which, groups)| Call::Join { which, groups })?
            }
            ("POST", Scope::Hub, [":removeFromGroups"]) => {
                self.groups().map(|(which, groups)| Call::Leave { which, groups: Some(groups), status: 200 })?
            }
            ("PUT" | "DELETE" | "HEAD", Scope::Hub, ["permissions", name, "connections", id]) => Call::Permit {
                connection: resolve(id),
                permission: Permission::named(name)
                    .ok_or_else(|| bad("a permission is sendToGroup or joinLeaveGroup"))?,
                // An empty name must not stand for all groups.
                group: self.query.all("targetName").next().map(group).transpose()?,
                allow: (self.method != "HEAD").then_some(self.method == "PUT"),
            },
            ("POST", Scope::Hub, [":generateToken"]) => self.token()?,
            _ => return Err(Problem::new(404, "the REST API has no such method and path")),
        })
    }

    fn number(&self, name: &'static str, least: u32, most: u32) -> Result<Option<u32>, Problem> {
        let read = |text: &str| text.parse().ok().filter(|number| (least..=most).contains(number));
        let wrong = || bad(format!("{name} is a number from {least} to {most}"));
        self.query.get(name).map(|text| read(text).ok_or_else(wrong)).transpose()
    }

    fn selection(&self, scope: Scope) -> Result<Selection, Problem> {
        let excluded = self.query.all("excluded").map(resolve).collect();
        Ok(Selection { scope, excluded, filter: filter(self.query.get("filter"))? })
    }

    fn data(self) -> Result<Data, Problem> {
        let unsupported = "the content type is application/json, text/plain or application/octet-stream";
        let kind = self.content_type.and_then(Kind::of).ok_or_else(|| Problem::new(415, unsupported))?;
        if Checked::new(self.content_type, &self.body).kind() != kind {
            return Err(bad(format!("the body is not {} in UTF-8", kind.content_type())));
        }
        check_metadata(&self.metadata).map_err(bad)?;
        Ok(Data { kind, bytes: self.body, metadata: self.metadata })
    }

    fn list(&self, group: String) -> Result<Call, Problem> {
        let page = self.number("maxpagesize", 1, MAX_PAGE as u32)?.map_or(MAX_PAGE, |most| most as usize);
        let top = self.number("top", 1, i32::MAX.unsigned_abs())?.map(|top| top as usize);
        let after = self.query.get("continuationToken").unwrap_or_default().to_owned();
        Ok(Call::List { group, after, most: top.map_or(page, |top| top.min(page)), top })
    }

    fn groups(&self) -> Result<(Selection, Vec<String>), Problem> {
        #[derive(Deserialize)]
        struct Body {
            groups: Vec<String>,
            filter: Option<String>,
        }
        let body: Body =
            serde_json::from_slice(&self.body).map_err(|why| bad(format!("the body is not valid: {why}")))?;
        if !(1..=MAX_GROUPS).contains(&body.groups.len()) {
            return Err(bad(format!("groups has 1 to {MAX_GROUPS} names")));
        }
        let filter = filter(body.filter.as_deref().filter(|text| !text.is_empty()))?;
        let groups = body.groups.iter().map(|name| group(name)).collect::<Result<_, _>>()?;
        Ok((Selection { filter, ..Selection::default() }, groups))
    }

    fn token(&self) -> Result<Call, Problem> {
        let identity = Identity {
            user: self.query.get("userId").map(str::to_owned),
            roles: self.query.all("role").map(str::to_owned).collect(),
            groups: self.query.all("group").map(group).collect::<Result<_, _>>()?,
        };
        let mqtt = is_mqtt(self.query.get("clientType").unwrap_or_default());
        let mqtt = mqtt.ok_or_else(|| bad("clientType is Default or MQTT; Socket.IO is not supported"))?;
        Ok(Call::Token { identity, minutes: self.number("minutesToExpire", 1, u32::MAX)?.unwrap_or(MINUTES), mqtt })
    }
}

/// Whether a client protocol is MQTT or the default one. `None`: it is neither.
pub fn is_mqtt(protocol: &str) -> Option<bool> {
    match protocol.to_ascii_lowercase().as_str() {
        "" | "default" => Some(false),
        "mqtt" => Some(true),
        _ => None,
    }
}

fn group(name: &str) -> Result<String, Problem> {
    is_group(name).then(|| name.to_owned()).ok_or_else(|| bad(GROUP_RULE))
}

fn filter(text: Option<&str>) -> Result<Option<Filter>, Problem> {
    text.map(|text| Filter::try_from(text.to_owned()).map_err(bad)).transpose()
}
