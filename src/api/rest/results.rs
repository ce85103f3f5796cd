//! The objects in answers. Each kind of object has one table of members, from which both the answers and the OpenAPI
//! document are made.

mod clients;
mod hubs;
mod logins;
mod pushes;

use serde_json::{Map, Value, json};

pub use self::hubs::HubAnswer;
use super::json::Json;
use crate::api::keys::KeyView;
use crate::api::limits::preset_limits;
use crate::api::reply::{
    AccountView, AuditView, BrokerView, NamespaceView, Reply, RevocationView, StoredList, StoredView, TokenView,
};
use crate::api::time::rfc3339;

/// A member of an object.
struct Member<T> {
    name: &'static str,
    kind: Kind,
    doc: &'static str,
    get: fn(&T) -> Value,
}

/// The values that a member can have.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Text,
    /// 32 hexadecimal digits.
    Id,
    /// RFC 3339 with microseconds and `Z`.
    Time,
    Number,
    /// A number or null.
    Limit,
    /// Texts by name.
    Texts,
    /// A text or null.
    Optional,
    /// An object with a URL. Left out if there is none.
    Hook,
    /// A list of texts.
    List,
    Flag,
}

impl Kind {
    fn schema(self) -> Value {
        match self {
            Self::Text => json!({"type": "string"}),
            Self::Id => json!({"type": "string", "pattern": "^[0-9a-f]{32}$"}),
            Self::Time => json!({"type": "string", "format": "date-time"}),
            Self::Number => json!({"type": "integer"}),
            Self::Limit => json!({"type": ["integer", "null"]}),
            Self::Texts => json!({"type": "object", "additionalProperties": {"type": "string"}}),
            Self::Optional => json!({"type": ["string", "null"]}),
            Self::List => json!({"type": "array", "items": {"type": "string"}}),
            Self::Flag => json!({"type": "boolean"}),
            Self::Hook => {
                json!({"type": "object", "properties": {"url": {"type": "string"}}, "required": ["url"]})
            }
        }
    }
}

const fn member<T>(name: &'static str, kind: Kind, doc: &'static str, get: fn(&T) -> Value) -> Member<T> {
    Member { name, kind, doc, get }
}

const ACCOUNT: &[Member<AccountView>] = &[
    member("id", Kind::Id, "", |a| a.id.to_string().into()),
    member("name", Kind::Text, "", |a| a.name.as_str().into()),
    member("max_namespaces", Kind::Number, "How many namespaces it may have.", |a| a.max_namespaces.into()),
    member("created_on", Kind::Time, "", |a| rfc3339(a.created_on).into()),
    member("modified_on", Kind::Time, "", |a| rfc3339(a.modified_on).into()),
];

const FORMER_NAMES: &str = "Names that it had before, and that still work.";

const NAMESPACE: &[Member<NamespaceView>] = &[
    member("id", Kind::Id, "", |n| n.id.to_string().into()),
    member("name", Kind::Text, "", |n| n.name.as_str().into()),
    member("description", Kind::Text, "", |n| n.description.as_str().into()),
    member("created_on", Kind::Time, "", |n| rfc3339(n.created_on).into()),
    member("modified_on", Kind::Time, "", |n| rfc3339(n.modified_on).into()),
    member("former_names", Kind::List, FORMER_NAMES, |n| n.former_names.as_slice().into()),
];

const BROKER: &[Member<BrokerView>] = &[
    member("id", Kind::Id, "", |b| b.id.to_string().into()),
    member("name", Kind::Text, "", |b| b.name.as_str().into()),
    member("namespace", Kind::Text, "The name of its namespace.", |b| b.namespace.as_str().into()),
    member("description", Kind::Text, "", |b| b.description.as_str().into()),
    member("authType", Kind::Text, "How clients authenticate.", |b| b.auth_type.into()),
    member("auth_type", Kind::Text, "The same as `authType`.", |b| b.auth_type.into()),
    member("created_on", Kind::Time, "", |b| rfc3339(b.created_on).into()),
    member("modified_on", Kind::Time, "", |b| rfc3339(b.modified_on).into()),
    member("expiration", Kind::Limit, "Longest lifetime of new credentials, seconds; null: no limit.", |b| {
        b.expiration.into()
    }),
    member("endpoint", Kind::Text, "Where clients connect.", |b| b.endpoint.as_str().into()),
    member("on_publish", Kind::Hook, "The hook for published messages, if there is one.", |b| {
        b.on_publish.as_ref().map_or(Value::Null, |url| json!({ "url": url }))
    }),
    member("preset", Kind::Text, "The preset of its limits.", |b| b.preset.into()),
    member("limits", Kind::Texts, "The limits that differ from the preset.", own_limits),
    member("client_id_from", Kind::Text, "The part of a certificate that is the client ID.", |b| {
        b.client_id_from.into()
    }),
    member("client_ca", Kind::Optional, "The authority of clients' certificates, PEM.", |b| b.client_ca.clone().into()),
    member("former_names", Kind::List, FORMER_NAMES, |b| b.former_names.as_slice().into()),
    member("on_publish_topics", Kind::List, "Filters of the messages that go to the hook; empty: all messages.", |b| {
        b.on_publish_topics.as_slice().into()
    }),
    member(
        "on_publish_failure",
        Kind::Text,
        "What happens to messages when the hook fails: `drop` or `deliver`.",
        |b| b.on_publish_failure.into(),
    ),
];

const REVOCATION: &[Member<RevocationView>] = &[
    member("jti", Kind::Text, "The ID of the credential or, with a client ID, of the revocation.", |r| {
        r.jti.as_str().into()
    }),
    member("client_id", Kind::Optional, "Set if all credentials of this client were revoked.", |r| {
        r.client_id.clone().into()
    }),
    member("revoked_on", Kind::Time, "", |r| rfc3339(r.revoked_on).into()),
];

const KEY: &[Member<KeyView>] = &[
    member("use", Kind::Text, "", |k| k.jwk.usage.as_str().into()),
    member("kty", Kind::Text, "", |k| k.jwk.kty.as_str().into()),
    member("kid", Kind::Text, "", |k| k.jwk.kid.as_str().into()),
    member("crv", Kind::Text, "", |k| k.jwk.crv.as_str().into()),
    member("alg", Kind::Text, "", |k| k.jwk.alg.as_str().into()),
    member("x", Kind::Text, "", |k| k.jwk.x.as_str().into()),
    member("state", Kind::Text, "`next`, `active` (it signs) or `retired`.", |k| k.state.into()),
    member("created_on", Kind::Time, "", |k| rfc3339(k.created_on).into()),
    member("verifies_until", Kind::Optional, "Until when a retired key verifies; null: until it is removed.", |k| {
        k.verifies_until.map(rfc3339).into()
    }),
];

const STORED: &[Member<StoredView>] = &[
    member("client_id", Kind::Text, "", |s| s.client_id.as_str().into()),
    member("jti", Kind::Text, "The ID of the credential.", |s| s.jti.as_str().into()),
    member("type", Kind::Text, "`PASSWORD`.", |s| s.kind.into()),
    member("expires_on", Kind::Optional, "Null: it does not expire.", |s| s.expires.map(rfc3339).into()),
    member("revoked", Kind::Flag, "30 days after it was revoked, it is deleted.", |s| s.revoked.into()),
];

const TOKEN: &[Member<TokenView>] = &[
    member("id", Kind::Id, "", |t| t.id.to_string().into()),
    member("name", Kind::Text, "", |t| t.name.as_str().into()),
    member("role", Kind::Text, "What it may do: `admin`, `user` or `viewer`.", |t| t.role.name().into()),
    member("account", Kind::Optional, "The ID of the only account that it covers.", |t| {
        t.account.map(|account| account.to_string()).into()
    }),
    member("namespace", Kind::Optional, "The name of the only namespace that it covers.", |t| {
        t.namespace.clone().into()
    }),
    member("created_on", Kind::Time, "", |t| rfc3339(t.created_on).into()),
    member("expires_on", Kind::Optional, "Null: it does not expire.", |t| t.expires.map(rfc3339).into()),
    member("last_used_on", Kind::Optional, "To about ten minutes.", |t| t.last_used.map(rfc3339).into()),
];

const AUDIT: &[Member<AuditView>] = &[
    member("number", Kind::Number, "", |r| r.number.into()),
    member("at", Kind::Time, "", |r| rfc3339(r.at).into()),
    member("who", Kind::Text, "The name of the API token.", |r| r.deed.origin.name.as_str().into()),
    member("token", Kind::Optional, "The ID of the API token.", |r| {
        r.deed.origin.token.map(|id| id.to_string()).into()
    }),
    member("address", Kind::Optional, "", |r| r.deed.origin.address.map(|address| address.to_string()).into()),
    member("door", Kind::Text, "How they reached the cluster.", |r| r.deed.origin.protocol.name().into()),
    member("action", Kind::Text, "", |r| r.deed.action.as_str().into()),
    member("subject", Kind::Text, "The name of what it is about.", |r| r.deed.subject.as_str().into()),
    member("details", Kind::Text, "", |r| r.deed.details.as_str().into()),
    member("outcome", Kind::Text, "`done` or `refused`.", |r| r.outcome.into()),
    member("reason", Kind::Text, "Why it was refused.", |r| r.reason.as_str().into()),
    member("created", Kind::Optional, "The ID of what was created.", |r| r.created.clone().into()),
];

fn own_limits(broker: &BrokerView) -> Value {
    let preset = preset_limits(broker.preset).unwrap_or_default();
    let own = broker.limits.iter().filter(|(name, text)| preset.get(*name) != Some(*text));
    own.map(|(name, text)| ((*name).to_owned(), Value::from(text.as_str()))).collect::<Map<_, _>>().into()
}

fn object<T>(members: &[Member<T>], of: &T) -> Json {
    let all = members.iter().map(|member| (member, (member.get)(of)));
    let shown = all.filter(|(member, value)| member.kind != Kind::Hook || !value.is_null());
    Json::Object(shown.map(|(member, value)| (member.name.to_owned(), Json::Value(value))).collect())
}

fn list<T>(members: &[Member<T>], all: &[T]) -> Json {
    Json::List(all.iter().map(|one| object(members, one)).collect())
}

fn described<T>(members: &[Member<T>]) -> Value {
    let schema = |member: &Member<T>| {
        let mut schema = member.kind.schema();
        if !member.doc.is_empty() {
            schema["description"] = member.doc.into();
        }
        (member.name.to_owned(), schema)
    };
    let required = members.iter().filter(|member| member.kind != Kind::Hook).map(|member| member.name);
    json!({
        "type": "object",
        "properties": members.iter().map(schema).collect::<Map<_, _>>(),
        "required": required.collect::<Vec<_>>(),
    })
}

/// What the answers of a route have as `result`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    Account,
    Accounts,
    /// The accounts, in the form that `wrangler` reads.
    Memberships,
    Namespace,
    Namespaces,
    Broker,
    Brokers,
    /// Tokens by client ID.
    Credentials,
    Revocations,
    Revoked,
    Unrevoked,
    Keys,
    /// Null.
    Nothing,
    Clients,
    Client,
    /// What was ended.
    Kicked,
    Trace,
    Stored,
    StoredDeleted,
    Tokens,
    /// An API token with its secret.
    NewToken,
    TokenRevoked,
    Audit,
    Login,
    Push,
    Pushes,
    /// Null. Unlike with `Nothing`, the request cannot depend on an `etag`.
    Deleted,
    Hub(HubAnswer),
}

impl Answer {
    /// Whether the answer has an `etag`. Only a namespace and a broker have one: callers can change those under a condition.
    pub fn has_versions(self) -> bool {
        matches!(self, Self::Namespace | Self::Broker)
    }

    /// The result; `None` if the reply has another kind.
    pub fn show(self, reply: Reply) -> Option<Json> {
        Some(match (self, reply) {
            (Self::Account, Reply::Account(one)) => object(ACCOUNT, &one),
            (Self::Accounts, Reply::Accounts(all)) => list(ACCOUNT, &all.rows),
            (Self::Memberships, Reply::Accounts(all)) => Json::List(all.rows.iter().map(membership).collect()),
            (Self::Namespace, Reply::Namespace(one)) => object(NAMESPACE, &one),
            (Self::Namespaces, Reply::Namespaces(all)) => list(NAMESPACE, &all.rows),
            (Self::Broker, Reply::Broker(one)) => object(BROKER, &one),
            (Self::Brokers, Reply::Brokers(all)) => list(BROKER, &all.rows),
            (Self::Credentials, Reply::Issued(all)) => {
                Json::Object(all.into_iter().map(|one| (one.client_id, Json::Value(one.token.into()))).collect())
            }
            (Self::Revocations, Reply::Revocations(all)) => list(REVOCATION, &all.rows),
            (Self::Revoked, Reply::Revoked { clients, older }) => {
                Json::Value(json!({"client_ids": clients, "older_ids": older}))
            }
            (Self::Unrevoked, Reply::Unrevoked(missing)) => Json::Value(json!({ "not_revoked": missing })),
            (Self::Keys, Reply::Keys(keys)) => Json::Object(vec![("keys".to_owned(), list(KEY, &keys))]),
            (Self::Nothing | Self::Deleted, Reply::Done) => Json::Value(Value::Null),
            (Self::Clients, Reply::Clients(part)) => clients::listed(&part),
            (Self::Trace, Reply::Trace(view)) => clients::traced(&view),
            (Self::Client, Reply::Client(one)) => clients::described(&one),
            (Self::Kicked, Reply::Kicked { disconnected, session_ended }) => {
                Json::Value(json!({"disconnected": disconnected, "session_ended": session_ended}))
            }
            (Self::Stored, Reply::Stored(StoredList { credentials, next, total })) => Json::Object(vec![
                ("credentials".to_owned(), list(STORED, &credentials)),
                ("next".to_owned(), Json::Value(next.into())),
                ("total".to_owned(), Json::Value(total.into())),
            ]),
            (Self::StoredDeleted, Reply::StoredDeleted(missing)) => Json::Value(json!({ "not_found": missing })),
            (Self::Tokens, Reply::Tokens(all, _)) => list(TOKEN, &all.rows),
            (Self::NewToken, Reply::NewToken(one, secret)) => object(TOKEN, &one).with("token", secret.into()),
            (Self::TokenRevoked, Reply::TokenRevoked(warning)) => Json::Value(json!({ "warning": warning })),
            (Self::Audit, Reply::Audit(page)) => Json::Object(vec![("records".to_owned(), list(AUDIT, &page.records))])
                .with("next", page.next.into())
                .with("dropped", page.dropped.into()),
            (Self::Login, Reply::Login(view)) => object(logins::LOGIN, &view),
            (Self::Push, Reply::Push(one)) => object(pushes::PUSH, &one),
            (Self::Pushes, Reply::Pushes(all)) => list(pushes::PUSH, &all.rows),
            (Self::Hub(_), reply) => hubs::show(reply)?,
            _ => return None,
        })
    }

    /// The JSON schema of the result.
    pub fn schema(self) -> Value {
        let one = |name: &str| json!({"$ref": format!("#/components/schemas/{name}")});
        let many = |name: &str| json!({"type": "array", "items": one(name)});
        let texts = |doc: &str| json!({"type": "array", "items": {"type": "string"}, "description": doc});
        match self {
            Self::Account => one("Account"),
            Self::Accounts => many("Account"),
            Self::Memberships => many("Membership"),
            Self::Namespace => one("Namespace"),
            Self::Namespaces => many("Namespace"),
            Self::Broker => one("Broker"),
            Self::Brokers => many("Broker"),
            Self::Credentials => json!({
                "type": "object",
                "description": "The token of each client, by client ID. Clients send it as password. For certificates: the certificate and its private key, PEM. Secret.",
                "description": "The token or password of each client, by client ID. Clients send it as password. Secret.",
                "additionalProperties": {"type": "string"},
            }),
            Self::Revocations => many("Revocation"),
            Self::Revoked => json!({
                "type": "object",
                "properties": {
                    "client_ids": texts("Those that were taken for client IDs: all credentials that these clients got are revoked."),
                    "older_ids": texts("Those that only an earlier release can have issued."),
                },
                "required": ["client_ids", "older_ids"],
            }),
            Self::Unrevoked => json!({
                "type": "object",
                "properties": {"not_revoked": texts("Those that were not revoked.")},
                "required": ["not_revoked"],
            }),
            Self::Keys => json!({"type": "object", "properties": {"keys": many("Key")}, "required": ["keys"]}),
            Self::Nothing | Self::Deleted => json!({"type": "null"}),
            Self::Clients => clients::list_schema(),
            Self::Trace => clients::trace_schema(),
            Self::Client => clients::description_schema(),
            Self::Kicked => clients::kicked_schema(),
            Self::Stored => json!({
                "type": "object",
                "properties": {
                    "credentials": many("StoredCredential"),
                    "next": {"type": "string", "description": "`after` for the next part; empty after the last one."},
                    "total": {"type": "integer", "description": "How many stored credentials the broker has."},
                },
                "required": ["credentials", "next", "total"],
            }),
            Self::StoredDeleted => json!({
                "type": "object",
                "properties": {"not_found": texts("Those that the cluster does not store.")},
                "required": ["not_found"],
            }),
            Self::Tokens => many("Token"),
            Self::NewToken => json!({
                "allOf": [one("Token")],
                "properties": {"token": {"type": "string", "description": "The text to send as `Bearer`. Secret."}},
                "required": ["token"],
            }),
            Self::TokenRevoked => json!({
                "type": "object",
                "properties": {"warning": {
                    "type": ["string", "null"],
                    "description": "Set if the last API token that can administer the whole cluster expires soon.",
                }},
                "required": ["warning"],
            }),
            Self::Audit => json!({
                "type": "object",
                "properties": {
                    "records": many("AuditRecord"),
                    "next": {"type": "integer", "description": "`after` for the records that follow."},
                    "dropped": {"type": "integer", "description": "How many records before these are no longer kept."},
                },
                "required": ["records", "next", "dropped"],
            }),
            Self::Login => one("Login"),
            Self::Push => one("PushSubscription"),
            Self::Pushes => many("PushSubscription"),
            Self::Hub(answer) => answer.schema(),
        }
    }
}

fn membership(account: &AccountView) -> Json {
    let id = account.id.to_string();
    Json::Value(json!({"id": id, "status": "accepted", "account": {"id": id, "name": account.name}}))
}

/// The schemas of the objects, by name.
pub fn components() -> Value {
    json!({
        "Account": described(ACCOUNT),
        "Membership": {
            "type": "object",
            "properties": {
                "id": Kind::Id.schema(),
                "status": Kind::Text.schema(),
                "account": {
                    "type": "object",
                    "properties": {"id": Kind::Id.schema(), "name": Kind::Text.schema()},
                    "required": ["id", "name"],
                },
            },
            "required": ["id", "status", "account"],
        },
        "Namespace": described(NAMESPACE),
        "Broker": described(BROKER),
        "Revocation": described(REVOCATION),
        "Key": described(KEY),
        "Client": described(clients::CLIENT),
        "ClientSubscription": described(clients::SUBSCRIPTION),
        "ClientConnect": described(clients::CONNECT),
        "MessageStep": described(clients::STEP),
        "StoredCredential": described(STORED),
        "Token": described(TOKEN),
        "AuditRecord": described(AUDIT),
        "Login": described(logins::LOGIN),
        "PushSubscription": described(pushes::PUSH),
    })
}
