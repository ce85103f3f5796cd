//! Why something is refused, as MQTT says it.

use std::borrow::Cow;
use std::fmt;

use rookery_broker::mqtt::codec::ReasonCode;
use rookery_broker::mqtt::session::Ending;

/// A refusal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The reason code that an MQTT client would get.
    pub reason: ReasonCode,
    /// For people.
    pub what: Cow<'static, str>,
}

impl Refused {
    /// A refusal with this reason.
    pub fn with(reason: ReasonCode, what: impl Into<Cow<'static, str>>) -> Self {
        Self { reason, what: what.into() }
    }

    /// Whether the same subscription may succeed a little later, at this node or at another one.
    pub fn is_temporary(&self) -> bool {
        matches!(
            self.reason,
            ReasonCode::UNSPECIFIED_ERROR
                | ReasonCode::IMPLEMENTATION_SPECIFIC
                | ReasonCode::SERVER_UNAVAILABLE
                | ReasonCode::SERVER_BUSY
                | ReasonCode::SERVER_SHUTTING_DOWN
                | ReasonCode::KEEP_ALIVE_TIMEOUT
                | ReasonCode::MESSAGE_RATE_TOO_HIGH
                | ReasonCode::QUOTA_EXCEEDED
                | ReasonCode::USE_ANOTHER_SERVER
                | ReasonCode::CONNECTION_RATE_EXCEEDED
        )
    }

    /// A worker has answered with this reason code, and perhaps with a Reason String.
    pub(super) fn by_worker(reason: ReasonCode, text: Option<String>) -> Self {
        Self { reason, what: text.map_or(Cow::Borrowed(reason.name()), Cow::Owned) }
    }

    /// A worker has closed the connection without a reason.
    pub(super) fn closed() -> Self {
        Self::with(ReasonCode::SERVER_UNAVAILABLE, "the node closed the connection to its worker")
    }

    /// The node serves no clients, or has no room for more.
    pub(super) fn busy(what: &'static str) -> Self {
        Self::with(ReasonCode::SERVER_BUSY, what)
    }
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)
    }
}

impl From<Ending> for Refused {
    fn from(ending: Ending) -> Self {
        Self::with(ending.reason, ending.what)
    }
}
