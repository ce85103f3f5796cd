//! The kinds of resources that have definitions.

mod access;
mod brokers;
mod hubs;
mod ingests;
mod links;
mod logins;
mod push;
mod queues;
mod tenants;
mod users;

use std::collections::HashMap;

use rookery_edge::auth::unseal_headers;
use rookery_metadata::SecretHeaders;
use serde_json::Value;

use super::Settings;
use super::resource::{Place, Resource};
use crate::api::ApiResult;
use crate::resources::keys::actions::sealing::unreadable;

/// In the order in which they are applied. A kind follows all that it can refer to, and users follow the ACLs that
/// restrict them.
pub const ALL: &[&dyn Resource] = &[
    &tenants::Accounts,
    &tenants::Namespaces,
    &hubs::Hubs,
    &brokers::Brokers,
    &access::Rules,
    &access::RevocationLists,
    &logins::Logins,
    &users::Users,
    &queues::Queues,
    &ingests::Ingests,
    &ingests::Views,
    &push::Subscriptions,
    &links::Links,
    &brokers::Domains,
];

/// A setting that is a text; empty if it is not given.
fn text<'a>(settings: &'a Settings, name: &str) -> &'a str {
    settings.get(name).and_then(Value::as_str).unwrap_or_default()
}

/// A setting of [`super::Kind::Limits`]; empty if it is not given.
fn texts_by_name(settings: &Settings, name: &str) -> HashMap<String, String> {
    settings.get(name).and_then(|it| serde_json::from_value(it.clone()).ok()).unwrap_or_default()
}

/// Stored headers as requests give them.
fn header_lines(at: Place<'_>, stored: Option<&SecretHeaders>) -> ApiResult<Value> {
    let headers = unseal_headers(at.broker()?.id, stored, &at.caller.sealer).map_err(|_| unreadable())?;
    Ok(headers.into_iter().map(|(name, value)| format!("{name}: {value}")).collect())
}
