//! The routes for API tokens and the audit log. They are in the table of `routes.rs`.

use super::fields::{Field, Kind};
use super::results::Answer;
use super::routes::{PAGES, Route, body, query, required};
use crate::api::action::{Action, MAX_AUDIT_PART, Target, account, lifetime, optional, read_audit};
use crate::api::rights::role;

const NEW_TOKEN: &[Field] = &[
    required(body("name", Kind::Text, "What it is for, 1 to 128 bytes.")),
    body(
        "role",
        Kind::Word(&["admin", "user", "viewer"]),
        "What it may do with what it covers; `admin` if it is not given.",
    ),
    body(
        "account",
        Kind::Text,
        "The ID of the only account that it covers. If it is not given: all that yours covers.",
    ),
    body("namespace", Kind::Text, "The name or ID of the only namespace that it covers."),
    body(
        "expiration",
        Kind::Seconds,
        "How long it is valid, seconds; -1 or null: it does not expire. At most as long as your API token, which is also the default.",
    ),
];

pub const LIST_TOKENS: Route = Route {
    method: "GET",
    path: "tokens",
    id: "listTokens",
    doc: "Lists the API tokens by name, without their secrets.",
    fields: PAGES,
    answer: Answer::Tokens,
    action: |_| Ok(Action::ListTokens),
};

pub const CREATE_TOKEN: Route = Route {
    method: "POST",
    path: "tokens",
    id: "createToken",
    doc: "Creates an API token. Only the answer has its secret.",
    fields: NEW_TOKEN,
    answer: Answer::NewToken,
    action: |given| {
        Ok(Action::CreateToken {
            name: given.text("name").to_owned(),
            expiration: lifetime(given.seconds("expiration"))?,
            account: account(given.text("account"))?,
            role: role(given.text("role"))?,
            namespace: optional("namespace", given.text("namespace"))?,
        })
    },
};

pub const REVOKE_TOKEN: Route = Route {
    method: "DELETE",
    path: "tokens/{token}",
    id: "revokeToken",
    doc: "Revokes an API token. After the answer, no node accepts it.",
    fields: &[],
    answer: Answer::TokenRevoked,
    action: |given| Ok(Action::RevokeToken { token: Target::parse("token", given.part("token"))? }),
};

/// Numbers up to this one are the same in every JSON library.
const MAX_NUMBER: u64 = 1 << 53;

const PART_OF_LOG: &[Field] = &[
    query(
        "after",
        Kind::Number { min: 0, max: MAX_NUMBER },
        "Begin after the record with this number: `next` of the last answer.",
    ),
    query("limit", Kind::Number { min: 1, max: MAX_AUDIT_PART as u64 }, "Most records to return."),
];

pub const READ_AUDIT: Route = Route {
    method: "GET",
    path: "audit",
    id: "readAuditLog",
    doc: "Returns records of the audit log, oldest first.",
    fields: PART_OF_LOG,
    answer: Answer::Audit,
    action: |given| {
        Ok(read_audit(given.number("after").unwrap_or_default(), given.number("limit").unwrap_or_default()))
    },
};
