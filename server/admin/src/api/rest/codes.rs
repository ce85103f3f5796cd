//! The codes of errors. A code never changes its meaning.

use crate::api::error::{ApiError, ApiErrorKind};

/// A kind of failure, as callers see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Code {
    /// `code` in the envelope.
    pub number: u32,
    /// The HTTP status.
    pub status: u16,
    /// What it means, for the reference page.
    pub meaning: &'static str,
}

const fn code(number: u32, status: u16, meaning: &'static str) -> Code {
    Code { number, status, meaning }
}

pub const INVALID: Code = code(1000, 400, "a parameter or a field of the body is wrong; the message names it");
pub const NOT_JSON: Code = code(1001, 400, "the body is not a JSON object");
pub const TOO_LARGE: Code = code(1002, 413, "the body is too large");
pub const TOO_SLOW: Code = code(1003, 408, "the body did not arrive in time");
const NOT_FOUND: Code =
    code(1010, 404, "the message names something that does not exist, or that the API token does not cover");
const EXISTS: Code = code(1011, 400, "the name is taken");
const PRECONDITION: Code =
    code(1012, 409, "the current state does not allow the request, such as deleting a namespace with brokers");
const LIMIT: Code = code(1013, 409, "a limit is reached");
pub const CHANGED: Code = code(1014, 412, "the resource has changed since the `etag` in `if-match`");
pub const UNAVAILABLE: Code = code(2000, 503, "nothing was changed; try again");
const NO_MAJORITY: Code = code(2001, 503, "no quorum, so nothing was changed; start the nodes that the message names");
const UNKNOWN: Code = code(2002, 504, "the outcome is unknown; retry with the same `Idempotency-Key`");
const NOT_EVERYWHERE: Code = code(2003, 504, "the change is committed, but some nodes have not confirmed it");
const INTERNAL: Code = code(2004, 500, "internal error");
pub const NO_MESSAGE: Code = code(3000, 400, "the broker does not accept this message or subscription");
pub const TOPIC: Code =
    code(3001, 403, "the credential does not allow the topic, or the broker's hook dropped the message");
pub const TOO_FAST: Code = code(3002, 429, "a rate limit or quota is exceeded; retry later");
pub const MAYBE_PUBLISHED: Code = code(3003, 504, "the message may have been published, or not");
pub const NOBODY: Code = code(3004, 404, "nobody subscribes to the topic, so no client can respond");
pub const NO_ANSWER: Code = code(3005, 504, "the message was published, and no client responded in time");
pub const NO_PATH: Code = code(7000, 404, "there is no such path");
pub const NO_METHOD: Code = code(7001, 405, "the path has other methods, which the header `allow` lists");
const UNAUTHENTICATED: Code = code(10_000, 403, "the API token is not valid");
const FORBIDDEN: Code = code(10_001, 403, "the API token does not allow this");
pub const NO_TOKEN: Code = code(10_002, 401, "the request has no API token");
pub const TOO_MANY: Code =
    code(10_003, 429, "too many wrong API tokens came from your address; a valid token is still accepted");
pub const CREDENTIAL: Code = code(10_004, 403, "the client's credential is not valid for this broker and client ID");

/// All codes, by number.
pub const CODES: &[Code] = &[
    INVALID,
    NOT_JSON,
    TOO_LARGE,
    TOO_SLOW,
    NOT_FOUND,
    EXISTS,
    PRECONDITION,
    LIMIT,
    CHANGED,
    UNAVAILABLE,
    NO_MAJORITY,
    UNKNOWN,
    NOT_EVERYWHERE,
    INTERNAL,
    NO_MESSAGE,
    TOPIC,
    TOO_FAST,
    MAYBE_PUBLISHED,
    NOBODY,
    NO_ANSWER,
    NO_PATH,
    NO_METHOD,
    UNAUTHENTICATED,
    FORBIDDEN,
    NO_TOKEN,
    TOO_MANY,
    CREDENTIAL,
];

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The kind of failure.
    pub code: Code,
    /// For people.
    pub message: String,
    /// The methods that the path has, after [`NO_METHOD`].
    pub allow: Option<String>,
}

impl Failure {
    /// Any failure but [`NO_METHOD`].
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), allow: None }
    }
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        let code = match error.kind {
            ApiErrorKind::Invalid => INVALID,
            ApiErrorKind::Unauthenticated => UNAUTHENTICATED,
            ApiErrorKind::Forbidden => FORBIDDEN,
            ApiErrorKind::NotFound => NOT_FOUND,
            ApiErrorKind::AlreadyExists => EXISTS,
            ApiErrorKind::Precondition => PRECONDITION,
            ApiErrorKind::LimitReached => LIMIT,
            ApiErrorKind::Changed => CHANGED,
            ApiErrorKind::Unavailable => UNAVAILABLE,
            ApiErrorKind::NoMajority => NO_MAJORITY,
            ApiErrorKind::Unknown => UNKNOWN,
            ApiErrorKind::NotEverywhere => NOT_EVERYWHERE,
            ApiErrorKind::Internal => INTERNAL,
            ApiErrorKind::TooMany => TOO_MANY,
            ApiErrorKind::WrongMethod => {
                return Self { allow: Some("GET".to_owned()), ..Self::new(NO_METHOD, error.message) };
            }
        };
        Self::new(code, error.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reference_page_lists_every_code() {
        let page = include_str!("../../../../../docs/reference/rest.md");
        let rows: Vec<String> =
            CODES.iter().map(|code| format!("| {} | {} | {} |", code.number, code.status, code.meaning)).collect();
        assert!(page.contains(&rows.join("\n")), "docs/reference/rest.md must have these rows:\n{}", rows.join("\n"));
        assert!(CODES.is_sorted_by(|a, b| a.number < b.number));
    }
}
