//! What an application's server does: it signs tokens, knows its clients, and calls the REST API.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::future::join_all;
use reqwest::{Method, StatusCode};
use ring::hmac;
use rookery_check::history::hubs::{Action, NOT_FOUND, Order, Permission, Target};
use rookery_check::history::{Reply, Request};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::cluster::WEBSOCKET_PORT;
use crate::hosts::Host;
use crate::workloads::{Env, Phase};

pub const HUB: &str = "hubs";
pub const GROUPS: [&str; 4] = ["red", "green", "blue", "grey"];
/// A node gives up on other nodes after 10 seconds.
const CALL_TIMEOUT: Duration = Duration::from_secs(12);
const HEALTH_EVERY: Duration = Duration::from_secs(1);
/// The year 2100, so that no wrong clock makes a token expire.
const EXPIRY: u64 = 4_102_444_800;

/// What callers know of a connection.
#[derive(Clone)]
pub struct Known {
    pub id: String,
    pub user: String,
    /// Callers close only visitors.
    pub is_visitor: bool,
}

/// The latest connection of each client, by its place.
pub type Directory = RefCell<BTreeMap<usize, Known>>;

pub struct Service {
    pub env: Rc<Env>,
    key: hmac::Key,
    pub residents: Directory,
    pub visitors: Directory,
    pub idlers: Directory,
    /// The client IDs that may have an MQTT session which nobody uses.
    pub leftovers: RefCell<Vec<String>>,
    /// The connection that began to recover last.
    pub recovering: watch::Sender<Option<Known>>,
    answering: RefCell<Vec<Rc<Host>>>,
}

/// The address of a node's WebSocket listener.
pub fn address(host: &Host) -> String {
    format!("{}:{WEBSOCKET_PORT}", host.mqtt.0)
}

/// The name of a permission. Clients try each in a group of the same name, so their requests bring nobody a message.
pub fn name(permission: Permission) -> &'static str {
    match permission {
        Permission::Send => "sendToGroup",
        Permission::Join => "joinLeaveGroup",
    }
}

impl Service {
    pub fn new(env: Rc<Env>, key: &str) -> Self {
        let (residents, visitors, idlers, leftovers, recovering, answering) = Default::default();
        let key = hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes());
        Self { env, key, residents, visitors, idlers, leftovers, recovering, answering }
    }

    pub fn token(&self, url: &str, mut claims: Value) -> String {
        (claims["aud"], claims["exp"]) = (url.into(), EXPIRY.into());
        let parts = [json!({"alg": "HS256", "typ": "JWT"}), claims];
        let signed = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(hmac::sign(&self.key, signed.as_bytes())))
    }

    /// Does a load balancer's health checks. Without them, all callers would soon wait for one paused node.
    pub async fn watch_nodes(&self) {
        let ask = async |host: Rc<Host>| {
            let request = host.http.head(format!("http://{}/api/health", address(&host)));
            request.timeout(HEALTH_EVERY).send().await.is_ok().then_some(host)
        };
        loop {
            let answering = join_all(self.env.hosts.all().into_iter().map(ask)).await;
            self.answering.replace(answering.into_iter().flatten().collect());
            sleep(HEALTH_EVERY).await;
        }
    }

    /// A node that has answered lately, even if with an error.
    pub fn any_host(&self) -> Rc<Host> {
        let answering = self.answering.borrow();
        if answering.is_empty() { self.env.any_host() } else { self.env.dice.choose(&answering) }
    }

    /// Closes a connection, now or at the end of the run.
    pub async fn end(&self, id: String) {
        if self.call(Order::new(Target::Connection(id.clone()), Action::Close)).await != Reply::Done {
            self.leftovers.borrow_mut().push(id);
        }
    }

    pub async fn end_leftovers(&self) {
        self.env.reach(Phase::Drain).await;
        loop {
            join_all(self.leftovers.take().into_iter().map(|id| self.end(id))).await;
            sleep(Duration::from_millis(500)).await;
        }
    }

    /// Makes a call at any node, and records it.
    pub async fn call(&self, order: Order) -> Reply {
        let (host, (method, path, success)) = (self.any_host(), route(&order));
        let url = format!("http://{}/api/hubs/{HUB}{path}?api-version=2024-12-01{}", address(&host), query(&order));
        let mut request = host.http.request(method, &url).bearer_auth(self.token(&url, json!({})));
        if let Action::Send { message, .. } = order.action {
            request = request.header("content-type", "text/plain").body(message.to_string());
        }
        let answer = async {
            match request.timeout(CALL_TIMEOUT).send().await {
                Ok(it) if it.status() == success => Reply::Done,
                Ok(it) if it.status() == StatusCode::NOT_FOUND => Reply::Refused(NOT_FOUND.to_owned()),
                Ok(it) => Reply::Unknown(format!("{} {}", it.status(), it.text().await.unwrap_or_default())),
                Err(error) if error.is_connect() => Reply::Refused("no connection".to_owned()),
                Err(error) => Reply::Unknown(error.without_url().to_string()),
            }
        };
        self.env.call(&host, Request::Hub(Box::new(order)), answer).await.1
    }
}

/// The method, the path, and the status of a success.
fn route(order: &Order) -> (Method, String, StatusCode) {
    let to = match &order.to {
        Target::Hub => String::new(),
        Target::Group(group) => format!("/groups/{group}"),
        Target::User(user) => format!("/users/{user}"),
        Target::Connection(id) => format!("/connections/{id}"),
    };
    let (path, is_put) = match (&order.action, &order.to) {
        (Action::Send { .. }, _) => return (Method::POST, to + "/:send", StatusCode::ACCEPTED),
        (Action::Close, Target::Connection(_)) => (to, false),
        (Action::Close, _) => return (Method::POST, to + "/:closeConnections", StatusCode::NO_CONTENT),
        (Action::Group { group, is_member }, Target::User(_)) => (format!("{to}/groups/{group}"), *is_member),
        (Action::Group { group, is_member }, _) => (format!("/groups/{group}{to}"), *is_member),
        (&Action::Permit { permission, is_allowed }, _) => {
            (format!("/permissions/{}{to}", name(permission)), is_allowed)
        }
    };
    if is_put { (Method::PUT, path, StatusCode::OK) } else { (Method::DELETE, path, StatusCode::NO_CONTENT) }
}

fn query(order: &Order) -> String {
    let term = |target: &Target| match target {
        Target::Hub => "true".to_owned(),
        Target::Group(group) => format!("'{group}' in groups"),
        Target::User(user) => format!("userId eq '{user}'"),
        Target::Connection(id) => format!("connectionId eq '{id}'"),
    };
    let (mut query, mut terms) = (String::new(), order.only.iter().map(term).collect::<Vec<_>>());
    match &order.except {
        Some(Target::Connection(id)) => query += &format!("&excluded={id}"),
        other => terms.extend(other.iter().map(|target| format!("not ({})", term(target)))),
    }
    if !terms.is_empty() {
        query += &format!("&filter={}", terms.join(" and ").replace(' ', "%20").replace('\'', "%27"));
    }
    if let Action::Permit { permission, .. } = order.action {
        query += &format!("&targetName={}", name(permission));
    }
    query
}
