//! Why an action failed, in the same terms for every protocol.

use rookery_base::consensus::ProposeError;
use rookery_edge::auth::IssueError;
use rookery_metadata::{Refused, RefusedKind};

/// The outcome of an action.
pub type ApiResult<T> = Result<T, ApiError>;

/// What went wrong.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// Who has to act, and whether anything was changed.
    pub kind: ApiErrorKind,
    /// For people.
    pub message: String,
}

/// Kinds of failure. Nothing was changed, except perhaps after [`ApiErrorKind::Unknown`] and
/// [`ApiErrorKind::NotEverywhere`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ApiErrorKind {
    /// The request is wrong.
    Invalid,
    /// There is no API token, or it is not valid.
    Unauthenticated,
    /// The API token does not allow this.
    Forbidden,
    /// Something in the request does not exist, or this caller may not see it.
    NotFound,
    /// The name is in use.
    AlreadyExists,
    /// The present state does not allow it.
    Precondition,
    /// It was changed since the caller read it.
    Changed,
    /// A limit is reached.
    LimitReached,
    /// The cluster cannot read or write now; try again later.
    Unavailable,
    /// The cluster has no majority. Trying again does not help until somebody starts a node.
    NoMajority,
    /// It may have been done. Try again with the same request ID.
    Unknown,
    /// It is done and stays done, but some nodes may not respect it yet.
    NotEverywhere,
    /// This node has a fault.
    Internal,
    /// Too many wrong API tokens came from the caller's address. Valid ones are still accepted.
    TooMany,
    /// The request has the HTTP method HEAD, but would change something.
    WrongMethod,
}

impl ApiError {
    pub(crate) fn new(kind: ApiErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ApiErrorKind::Invalid, message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(ApiErrorKind::NotFound, message)
    }

    pub(crate) fn forbidden(message: impl Into<String>) -> Self {
        Self::new(ApiErrorKind::Forbidden, message)
    }

    pub(crate) fn precondition(message: impl Into<String>) -> Self {
        Self::new(ApiErrorKind::Precondition, message)
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(ApiErrorKind::Unavailable, message)
    }

    pub(crate) fn internal(message: impl Into<String>) -> Self {
        Self::new(ApiErrorKind::Internal, message)
    }

    /// A panic has ended the call.
    pub(crate) fn broke_off() -> Self {
        Self::internal("bug: the call broke off, and may or may not have taken effect")
    }

    /// Names the field that the error is about.
    pub(crate) fn in_field(self, field: &str) -> Self {
        Self { message: format!("{field}: {}", self.message), ..self }
    }
}

impl From<Refused> for ApiError {
    fn from(refused: Refused) -> Self {
        let kind = match refused.kind {
            RefusedKind::NotFound => ApiErrorKind::NotFound,
            RefusedKind::AlreadyExists => ApiErrorKind::AlreadyExists,
            RefusedKind::Precondition => ApiErrorKind::Precondition,
            RefusedKind::Changed => ApiErrorKind::Changed,
            RefusedKind::LimitReached => ApiErrorKind::LimitReached,
            RefusedKind::Invalid => ApiErrorKind::Invalid,
        };
        Self::new(kind, refused.message)
    }
}

impl From<ProposeError> for ApiError {
    fn from(error: ProposeError) -> Self {
        let kind = match &error {
            ProposeError::Unavailable => ApiErrorKind::Unavailable,
            ProposeError::Unknown => ApiErrorKind::Unknown,
            ProposeError::TooLarge => ApiErrorKind::Invalid,
            ProposeError::Stopped(_) => ApiErrorKind::Unavailable,
        };
        match error {
            ProposeError::Unavailable => {
                Self::new(kind, "the cluster has no leader at the moment; nothing was changed")
            }
            error => Self::new(kind, error.to_string()),
        }
    }
}

impl From<IssueError> for ApiError {
    fn from(error: IssueError) -> Self {
        let kind = match &error {
            IssueError::NoBroker => ApiErrorKind::NotFound,
            IssueError::Count
            | IssueError::ClientId(..)
            | IssueError::Twice(_)
            | IssueError::Acl(_)
            | IssueError::TooLong(_)
            | IssueError::Requests
            | IssueError::CommonName(_)
            | IssueError::Certificate(_) => ApiErrorKind::Invalid,
            IssueError::Authority => ApiErrorKind::Precondition,
            IssueError::Sealed | IssueError::Signing(_) => ApiErrorKind::Internal,
        };
        Self::new(kind, error.to_string())
    }
}
