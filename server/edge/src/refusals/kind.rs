//! PURE. The kinds of reasons for a refusal, and what an operator can do about each.

use rookery_broker::core::Attempt;
use rookery_broker::mqtt::codec::ReasonCode;

/// A kind of reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Kind {
    /// Its name in answers and metrics.
    pub label: &'static str,
    /// What an operator can do.
    pub advice: &'static str,
}

macro_rules! kinds {
    ($($name:ident $label:literal $advice:literal;)*) => {
        impl Kind {
            $(#[doc = $advice] pub const $name: Self = Self { label: $label, advice: $advice };)*
        }
    };
}

kinds! {
    CONNECTIONS "connections" "Raise the node's setting that the reason names, or spread the clients over more nodes and addresses.";
    PROXY "proxy" "Compare listeners.proxy and listeners.proxy_from with the configuration of the proxy.";
    TLS "tls" "Check the client's port, host name, clock and trusted CA.";
    TLS_OUTDATED "tls_outdated" "A node needs TLS 1.2 or 1.3 with ECDHE, and AES-GCM or ChaCha20. For an older client, terminate TLS at a proxy.";
    WEBSOCKET "websocket" "Use the path /mqtt and the subprotocol mqtt, or a port without WebSocket.";
    TOO_SLOW "too_slow" "Check the client's network, and that it uses the right kind of port.";
    VERSION "version" "Set the client to MQTT 5.0, 3.1.1 or 3.1.";
    PROTOCOL "protocol" "Check the client's port. If that is right, the client breaks a rule of MQTT and needs an update.";
    NO_BROKER "no_broker" "Use the broker's host name or a credential from `rookery broker issue`, or set listeners.default_broker.";
    CREDENTIAL "credential" "Check the client's password, or give it a new one with `rookery broker issue`.";
    USER "user" "Check the name with `rookery user list`, or set the password with `rookery user update`. For clients without a name, see `rookery broker anonymous`.";
    OTHER_OWNER "other_owner" "Use another client ID, end the session with `rookery client kick --session`, or use `rookery broker access --share-sessions`.";
    EXPIRED "expired" "Give the client a new credential, and check the clock of the node.";
    REVOKED "revoked" "Give the client a new credential, or use `rookery broker unrevoke`. A certificate may be in a list of `rookery broker crl`.";
    CERTIFICATE "certificate" "Check the client's certificate against the broker's --client-ca and --auth-type.";
    CLIENT_ID "client_id" "Use the client ID of the credential, or an empty one. Users and `rookery broker issue --any-client-id` allow any.";
    LOGIN "login" "Check the authentication server or the issuer that `rookery broker login` shows.";
    RIGHTS "rights" "Give the client a valid credential that allows the topic: `rookery broker issue --publish FILTER --subscribe FILTER`. Or see `user update`, and `broker access`, `anonymous` or `certificates`.";
    TOPIC "topic" "Correct the topic, or change the broker's limit with `rookery broker update --set`.";
    TOO_LARGE "too_large" "Send less, or use `rookery broker update --set packet_bytes=BYTES`. The limits for a CONNECT and a will are fixed.";
    LIMIT "limit" "Change the broker's limit with `rookery broker update --set`. For memory, raise the node's limits.client_mib, limits.session_mib or limits.retained_mib. For a disk, add space or delete messages.";
    TAKEOVERS "takeovers" "Two clients probably use one client ID. Give each its own.";
    UNAVAILABLE "unavailable" "The client can try again. If this lasts, see the node's log and `rookery cluster status`.";
}

impl Kind {
    /// The kind of a refusal by a worker, which gets only clients with a valid credential.
    pub fn of(attempt: Attempt, code: ReasonCode) -> Self {
        match code {
            ReasonCode::UNSUPPORTED_VERSION => Self::VERSION,
            ReasonCode::MAXIMUM_CONNECT_TIME => Self::TOO_SLOW,
            ReasonCode::NOT_AUTHORIZED if attempt == Attempt::Packet => Self::EXPIRED,
            ReasonCode::NOT_AUTHORIZED => Self::RIGHTS,
            ReasonCode::TOPIC_NAME_INVALID | ReasonCode::TOPIC_FILTER_INVALID => Self::TOPIC,
            ReasonCode::PACKET_TOO_LARGE => Self::TOO_LARGE,
            ReasonCode::CONNECTION_RATE_EXCEEDED => Self::TAKEOVERS,
            ReasonCode::BAD_AUTHENTICATION_METHOD => Self::CREDENTIAL,
            ReasonCode::MALFORMED_PACKET | ReasonCode::PROTOCOL_ERROR | ReasonCode::TOPIC_ALIAS_INVALID => {
                Self::PROTOCOL
            }
            ReasonCode::SERVER_UNAVAILABLE
            | ReasonCode::USE_ANOTHER_SERVER
            | ReasonCode::SERVER_BUSY
            | ReasonCode::IMPLEMENTATION_SPECIFIC
            | ReasonCode::UNSPECIFIED_ERROR => Self::UNAVAILABLE,
            _ => Self::LIMIT,
        }
    }
}
