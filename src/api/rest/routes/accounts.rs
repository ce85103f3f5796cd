//! The routes of accounts.

use super::{PAGES, PRESETS, Route, body, required};
use crate::api::action::{AccountAction, Action};
use crate::api::rest::fields::Kind;
use crate::api::rest::results::Answer;

pub const LIST: Route = Route {
    method: "GET",
    path: "accounts",
    id: "listAccounts",
    doc: "Lists the accounts that the API token covers.",
    fields: PAGES,
    answer: Answer::Accounts,
    action: |_| Ok(Action::ListAccounts),
};

pub const MEMBERSHIPS: Route = Route {
    method: "GET",
    path: "memberships",
    id: "listMemberships",
    doc: "Lists the same accounts in the form that `wrangler` reads.",
    fields: PAGES,
    answer: Answer::Memberships,
    action: |_| Ok(Action::ListAccounts),
};

pub const CREATE: Route = Route {
    method: "POST",
    path: "accounts",
    id: "createAccount",
    doc: "Creates an account without namespaces and API tokens.",
    fields: &[
        required(body("name", Kind::Text, "A name for people, 1 to 128 bytes.")),
        body("preset", PRESETS, "How many namespaces it may have: `standard` (the default) is 100, `beta` is 3."),
        body(
            "max_namespaces",
            Kind::Number { min: 0, max: u32::MAX as u64 },
            "The number of namespaces, instead of a preset.",
        ),
    ],
    answer: Answer::Account,
    action: |given| {
        let most = given.number("max_namespaces").and_then(|most| most.try_into().ok());
        AccountAction::create(given.text("name"), given.text("preset"), most).map(Action::Account)
    },
};

/// Its path has no `{account}`: with that, the call could not use the rights for the whole cluster.
pub const DELETE: Route = Route {
    method: "DELETE",
    path: "accounts/{account_id}",
    id: "deleteAccount",
    doc: "Deletes an account that has no namespaces, and its API tokens.",
    fields: &[],
    answer: Answer::Deleted,
    action: |given| AccountAction::delete(given.part("account_id")).map(Action::Account),
};
