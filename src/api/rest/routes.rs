//! The table of routes. It decides what the API accepts, and the OpenAPI document is made from it.

mod accounts;
mod clients;
mod hooks;
pub mod hubs;
mod keys;
mod logins;
mod names;
mod pushes;
mod stored;

use rookery_cluster::limits::MAX_CREDENTIALS_PER_CALL;

use super::administration;
use super::codes::{Failure, NO_METHOD, NO_PATH};
use super::fields::{Field, Kind, Place};
use super::given::Given;
use super::results::Answer;
use super::{BASE, MAX_PER_PAGE};
use crate::api::action::{Action, clients, issue, jtis, lifetime, new_name};
use crate::api::client_auth::{AuthChange, auth_change};
use crate::api::error::ApiError;
use crate::api::filters::topic_acl;
use crate::api::limits::{limits, preset};
use crate::auth::Order;

/// A method of a path.
pub struct Route {
    /// The HTTP method.
    pub method: &'static str,
    /// The path behind [`BASE`]. A part in braces stands for any text and is given to the action.
    pub path: &'static str,
    /// The name of the operation in the OpenAPI document.
    pub id: &'static str,
    /// What it does.
    pub doc: &'static str,
    /// What a request may have.
    pub fields: &'static [Field],
    /// What the answer has.
    pub answer: Answer,
    /// The action of a request.
    pub action: fn(&Given) -> Result<Action, ApiError>,
}

impl Route {
    /// Whether its requests change something.
    pub fn writes(&self) -> bool {
        self.method != "GET"
    }

    /// Whether its requests may have the header `if-match`: they change or delete what GET describes.
    pub fn guarded(&self) -> bool {
        self.writes() && self.method != "POST" && (self.answer.has_versions() || self.answer == Answer::Nothing)
    }
}

/// A parameter of the URL.
pub const fn query(name: &'static str, kind: Kind, doc: &'static str) -> Field {
    Field { name, place: Place::Query, kind, required: false, doc }
}

/// A field of the body.
pub const fn body(name: &'static str, kind: Kind, doc: &'static str) -> Field {
    Field { name, place: Place::Body, kind, required: false, doc }
}

/// The same field, which every request must have.
pub const fn required(field: Field) -> Field {
    Field { required: true, ..field }
}

const PRESETS: Kind = Kind::Word(&["standard", "beta"]);

/// The parameters of lists.
pub const PAGES: &[Field] = &[
    query("page", Kind::Number { min: 1, max: u32::MAX as u64 }, "The part of the list to return."),
    query(
        "per_page",
        Kind::Number { min: 1, max: MAX_PER_PAGE },
        "How long a part is. If it is not given, the list is not divided.",
    ),
];

const NEW_NAMESPACE: &[Field] = &[
    required(body("name", Kind::Name, "Unique in the cluster; a part of its brokers' host names.")),
    DESCRIPTION,
    body("preset", PRESETS, "How many brokers it may have: `standard` is 100, `beta` is 3."),
];

const DESCRIPTION: Field = body("description", Kind::Text, "A note on its purpose.");
const EXPIRATION: Field = body(
    "expiration",
    Kind::Seconds,
    "Longest lifetime of credentials issued from now on, seconds; -1 or null: no limit.",
);
const ON_PUBLISH: Field =
    body("on_publish", Kind::Hook, "The hook that published messages go through before subscribers get them.");
const PRESET: Field = body("preset", PRESETS, "Sets all limits to those of this preset.");
const LIMITS: Field = body("limits", Kind::Limits, "Limits that differ from the preset, by name.");

const AUTH_TYPE: Field = body(
    "auth_type",
    Kind::Word(&["TOKEN", "MTLS", "MTLS_AND_TOKEN"]),
    "What clients must show: a token, a certificate, or both for the same client ID.",
);
const CLIENT_ID_FROM: Field = body(
    "client_id_from",
    Kind::Word(&["CN", "SAN_DNS", "SAN_URI", "SAN_EMAIL"]),
    "The part of a certificate that is the client ID.",
);
const CLIENT_CA: Field = body(
    "client_ca",
    Kind::Text,
    "The authority of clients' certificates: `own` for a new one of the broker, or the certificates of another one, PEM. Certificates of the earlier one are no longer valid.",
);

const NEW_BROKER: &[Field] = &[
    required(body("name", Kind::Name, "Unique in its namespace; the first part of the host name.")),
    DESCRIPTION,
    EXPIRATION,
    ON_PUBLISH,
    PRESET,
    LIMITS,
    AUTH_TYPE,
    CLIENT_ID_FROM,
    CLIENT_CA,
    hooks::TOPICS,
    hooks::FAILURE,
];

const NAME: Field =
    body("name", Kind::Name, "A new name. Host names with the old one go on working until that is given up.");

const BROKER_CHANGES: &[Field] = &[
    DESCRIPTION,
    EXPIRATION,
    ON_PUBLISH,
    PRESET,
    LIMITS,
    AUTH_TYPE,
    CLIENT_ID_FROM,
    CLIENT_CA,
    NAME,
    hooks::TOPICS,
    hooks::FAILURE,
];

const CREDENTIALS: &[Field] = &[
    query(
        "number",
        Kind::Number { min: 1, max: MAX_CREDENTIALS_PER_CALL as u64 },
        "How many, with generated client IDs.",
    ),
    query(
        "type",
        Kind::Word(&["TOKEN", "PASSWORD", "MTLS"]),
        "`TOKEN`. `PASSWORD`: a random password of 26 characters, for devices that cannot hold a token. `MTLS`: a certificate. If it is not given: a token, unless the broker wants none.",
    ),
    query(
        "csr",
        Kind::Text,
        "For a certificate: a signing request, PEM, whose key it is for. Without it, a key is made.",
    ),
    query("clientid", Kind::Texts, "A client ID to issue a credential for; may be repeated."),
    query(
        "expiration",
        Kind::Seconds,
        "Lifetime in seconds. A shorter limit of the broker wins. -1: no limit, whatever the broker's is.",
    ),
    query(
        "topicAcl",
        Kind::Filter,
        "The topic filter that they allow for publishing and subscribing; `#` if it is not given.",
    ),
    query(
        "publish",
        Kind::Filters,
        "A topic filter that they allow for publishing, instead of `topicAcl`; may be repeated.",
    ),
    query("subscribe", Kind::Filters, "The same for subscribing."),
];

const JTIS: &[Field] = &[required(query(
    "jti",
    Kind::Texts,
    "A credential: its ID, the token itself, or a client ID, which means all credentials that this client got until now; may be repeated.",
))];

/// All routes.
pub const ROUTES: &[Route] = &[
    accounts::LIST,
    accounts::MEMBERSHIPS,
    accounts::CREATE,
    accounts::DELETE,
    Route {
        method: "GET",
        path: "accounts/{account}/pubsub/namespaces",
        id: "listNamespaces",
        doc: "Lists the namespaces of an account by name.",
        fields: PAGES,
        answer: Answer::Namespaces,
        action: |_| Ok(Action::ListNamespaces { account: None }),
    },
    Route {
        method: "POST",
        path: "accounts/{account}/pubsub/namespaces",
        id: "createNamespace",
        doc: "Creates a namespace.",
        fields: NEW_NAMESPACE,
        answer: Answer::Namespace,
        action: |given| {
            let (name, preset) = (new_name(given.text("name"))?, preset(given.text("preset"))?.unwrap_or_default());
            Ok(Action::CreateNamespace {
                name,
                description: given.text("description").to_owned(),
                account: None,
                preset,
            })
        },
    },
    Route {
        method: "GET",
        path: "accounts/{account}/pubsub/namespaces/{namespace}",
        id: "describeNamespace",
        doc: "Describes a namespace.",
        fields: &[],
        answer: Answer::Namespace,
        action: |given| Ok(Action::DescribeNamespace { namespace: given.namespace()? }),
    },
    Route {
        method: "DELETE",
        path: "accounts/{account}/pubsub/namespaces/{namespace}",
        id: "deleteNamespace",
        doc: "Deletes a namespace that has no brokers.",
        fields: &[],
        answer: Answer::Nothing,
        action: |given| Ok(Action::DeleteNamespace { namespace: given.namespace()? }),
    },
    Route {
        method: "GET",
        path: "accounts/{account}/pubsub/namespaces/{namespace}/brokers",
        id: "listBrokers",
        doc: "Lists the brokers of a namespace by name.",
        fields: PAGES,
        answer: Answer::Brokers,
        action: |given| Ok(Action::ListBrokers { namespace: given.namespace()? }),
    },
    Route {
        method: "POST",
        path: "accounts/{account}/pubsub/namespaces/{namespace}/brokers",
        id: "createBroker",
        doc: "Creates a broker, which gets its own host name and signing keys.",
        fields: NEW_BROKER,
        answer: Answer::Broker,
        action: |given| {
            Ok(Action::CreateBroker {
                namespace: given.namespace()?,
                name: new_name(given.text("name"))?,
                description: given.text("description").to_owned(),
                expiration: lifetime(given.seconds("expiration"))?,
                on_publish: given.optional("on_publish"),
                preset: preset(given.text("preset"))?.unwrap_or_default(),
                limits: limits(&given.limits("limits"))?,
                auth: auth_of(given)?,
                hook: hooks::of(given)?,
            })
        },
    },
    Route {
        method: "GET",
        path: "accounts/{account}/pubsub/namespaces/{namespace}/brokers/{broker}",
        id: "describeBroker",
        doc: "Describes a broker.",
        fields: &[],
        answer: Answer::Broker,
        action: |given| Ok(Action::DescribeBroker { broker: given.broker()? }),
    },
    Route {
        method: "PATCH",
        path: "accounts/{account}/pubsub/namespaces/{namespace}/brokers/{broker}",
        id: "updateBroker",
        doc: "Changes a broker. Fields that the body does not have stay as they are.",
        fields: BROKER_CHANGES,
        answer: Answer::Broker,
        action: |given| {
            Ok(Action::UpdateBroker {
                broker: given.broker()?,
                description: given.optional("description"),
                expiration: lifetime(given.seconds("expiration"))?,
                on_publish: given.optional("on_publish"),
                preset: preset(given.text("preset"))?,
                limits: limits(&given.limits("limits"))?,
                auth: auth_of(given)?,
                name: given.optional("name").map(|name| new_name(&name)).transpose()?,
                hook: hooks::of(given)?,
            })
        },
    },
    Route {
        method: "DELETE",
        path: "accounts/{account}/pubsub/namespaces/{namespace}/brokers/{broker}",
        id: "deleteBroker",
        doc: "Deletes a broker. Its clients are disconnected on every node before the answer.",
        fields: &[],
        answer: Answer::Nothing,
        action: |given| Ok(Action::DeleteBroker { broker: given.broker()? }),
    },
    Route {
        method: "GET",
        path: "accounts/{account}/pubsub/namespaces/{namespace}/brokers/{broker}/credentials",
        id: "issueCredentials",
        doc: "Issues credentials for clients. Tokens are stored nowhere, and of passwords only hashes. With the header `Idempotency-Key`, the same request gets the same passwords again.",
        fields: CREDENTIALS,
        answer: Answer::Credentials,
        action: |given| {
            let number = given.number("number").and_then(|n| u32::try_from(n).ok()).unwrap_or_default();
            let order = Order {
                clients: clients(number, given.texts("clientid"))?,
                acl: topic_acl(given.text("topicAcl").to_owned(), given.texts("publish"), given.texts("subscribe"))?,
                lifetime: lifetime(given.seconds("expiration"))?,
            };
            issue(given.text("type"), given.text("csr"), given.broker()?, order)
        },
    },
    Route {
        method: "GET",
        path: "accounts/{account}/pubsub/namespaces/{namespace}/brokers/{broker}/revocations",
        id: "listRevocations",
        doc: "Lists the revoked credentials.",
        fields: PAGES,
        answer: Answer::Revocations,
        action: |given| Ok(Action::ShowRevocations { broker: given.broker()? }),
    },
    Route {
        method: "POST",
        path: "accounts/{account}/pubsub/namespaces/{namespace}/brokers/{broker}/revocations",
        id: "revokeCredentials",
        doc: "Revokes credentials. After the answer, no node admits them, and connections that use them are being closed.",
        fields: JTIS,
        answer: Answer::Revoked,
        action: |given| Ok(Action::Revoke { broker: given.broker()?, jtis: named("jti", jtis(given.texts("jti")))? }),
    },
    Route {
        method: "DELETE",
        path: "accounts/{account}/pubsub/namespaces/{namespace}/brokers/{broker}/revocations",
        id: "unrevokeCredentials",
        doc: "Withdraws revocations.",
        fields: JTIS,
        answer: Answer::Unrevoked,
        action: |given| Ok(Action::Unrevoke { broker: given.broker()?, jtis: named("jti", jtis(given.texts("jti")))? }),
    },
    Route {
        method: "GET",
        path: "accounts/{account}/pubsub/namespaces/{namespace}/brokers/{broker}/publickeys",
        id: "listPublicKeys",
        doc: "Returns the keys that verify the broker's credentials, as a JSON Web Key Set.",
        fields: &[],
        answer: Answer::Keys,
        action: |given| Ok(Action::PublicKeys { broker: given.broker()? }),
    },
    keys::ROTATE,
    keys::REMOVE,
    stored::LIST,
    stored::DELETE,
    clients::LIST_ALL,
    clients::LIST,
    clients::DESCRIBE,
    clients::KICK,
    clients::TRACE,
    names::RENAME_NAMESPACE,
    names::FREE_NAMESPACE_NAME,
    names::FREE_BROKER_NAME,
    administration::LIST_TOKENS,
    administration::CREATE_TOKEN,
    administration::REVOKE_TOKEN,
    administration::READ_AUDIT,
    logins::DESCRIBE,
    logins::SET,
    logins::REMOVE,
    pushes::LIST,
    pushes::CREATE,
    pushes::DESCRIBE,
    pushes::UPDATE,
    pushes::PAUSE,
    pushes::RESUME,
    pushes::DELETE,
];

/// The changes of how clients authenticate.
fn auth_of(given: &Given) -> Result<AuthChange, ApiError> {
    auth_change(given.text("auth_type"), given.text("client_id_from"), given.text("client_ca"))
}

/// Names the field in an error whose message does not.
fn named<T>(field: &str, read: Result<T, ApiError>) -> Result<T, ApiError> {
    read.map_err(|error| ApiError { message: format!("{field}: {}", error.message), ..error })
}

/// The parts of a path that have names, as the URL has them.
pub type Parts<'a> = Vec<(&'static str, &'a str)>;

/// The route of a request.
///
/// # Errors
/// The path is unknown, or it does not have this method.
pub fn find<'a>(method: &str, path: &'a str) -> Result<(&'static Route, Parts<'a>), Failure> {
    let fitting: Vec<_> = hubs::with(ROUTES).filter_map(|route| Some((route, parts(route.path, path)?))).collect();
    let allow: Vec<_> = fitting.iter().map(|(route, _)| route.method).collect();
    match fitting.into_iter().find(|(route, _)| route.method == method) {
        Some(found) => Ok(found),
        None if allow.is_empty() => Err(Failure::new(NO_PATH, format!("there is no path {BASE}/{path}"))),
        None => {
            let allow = allow.join(", ");
            let message = format!("the method must be {}, not {method}", allow.replace(", ", " or "));
            Err(Failure { allow: Some(allow), ..Failure::new(NO_METHOD, message) })
        }
    }
}

/// The named parts of `path`, if it has the form of `route`.
fn parts<'a>(route: &'static str, path: &'a str) -> Option<Parts<'a>> {
    let (mut names, mut texts, mut found) = (route.split('/'), path.split('/'), Parts::new());
    loop {
        match (names.next(), texts.next()) {
            (Some(name), Some(text)) => match name.strip_prefix('{').and_then(|name| name.strip_suffix('}')) {
                Some(name) => found.push((name, text)),
                None if name == text => {}
                None => return None,
            },
            (None, None) => return Some(found),
            _ => return None,
        }
    }
}
