//! Tells a rejected row from an outage. PURE.

use std::error::Error as _;

use tokio_postgres::Error;
use tokio_postgres::error::{DbError, Severity, SqlState};

use super::Table;
use crate::{Outage, printable};

pub(super) enum Failure {
    /// The server refused a statement.
    Statement(Box<DbError>),
    /// The connection has ended. A new one may work.
    Closed(Outage),
    Other(Outage),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match (error.as_db_error(), error.source()) {
            (Some(error), _) if error.parsed_severity() == Some(Severity::Error) => {
                Self::Statement(Box::new(error.clone()))
            }
            (Some(error), _) => Self::Closed(Outage(describe(error))),
            (None, Some(cause)) => Self::Closed(Outage::new(format!("PostgreSQL: {error}: {cause}"))),
            (None, None) => Self::Closed(Outage::new(format!("PostgreSQL: {error}"))),
        }
    }
}

impl From<Failure> for Outage {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Statement(error) => Self(describe(&error)),
            Failure::Closed(outage) | Failure::Other(outage) => outage,
        }
    }
}

pub(super) fn describe(error: &DbError) -> String {
    printable(format!("PostgreSQL error {}: {}", error.code().code(), error.message()))
}

/// Whether the content of a row caused the error.
pub(super) fn is_rejection(error: &DbError, table: &Table) -> bool {
    match *error.code() {
        SqlState::SEQUENCE_GENERATOR_LIMIT_EXCEEDED => false,
        // Types such as tsvector and hstore report bad input so. An error in a statement has a position, and one in a
        // trigger has a context.
        SqlState::SYNTAX_ERROR | SqlState::INTERNAL_ERROR => error.position().is_none() && error.where_().is_none(),
        // No partition fits. With a view, a device's wrong clock can cause that, and must not block other devices.
        SqlState::CHECK_VIOLATION if error.constraint().is_none() => table.view.is_some(),
        // A value is too large for an index. The same code also reports a full table, and transaction ID wraparound.
        SqlState::PROGRAM_LIMIT_EXCEEDED => error.constraint().is_some() || error.file() == Some("indextuple.c"),
        // JSON is nested too deeply.
        SqlState::STATEMENT_TOO_COMPLEX => true,
        SqlState::RAISE_EXCEPTION => true,
        // The classes of data exceptions and of constraint violations.
        _ => matches!(error.code().code().get(..2), Some("22" | "23")),
    }
}
