//! How the clients of a broker authenticate, as callers see and change it.

use rookery_cluster::metadata::{AuthType, ClientIdIn};
use rookery_cluster::pki::check_authorities;

use super::error::ApiError;

/// What clients must show, by the names that callers use.
pub const AUTH_TYPES: &[(&str, AuthType)] =
    &[("TOKEN", AuthType::Token), ("MTLS", AuthType::Certificate), ("MTLS_AND_TOKEN", AuthType::Both)];

/// The parts of a certificate that can be the client ID, by the names that callers use.
pub const CLIENT_ID_FROM: &[(&str, ClientIdIn)] = &[
    ("CN", ClientIdIn::CommonName),
    ("SAN_DNS", ClientIdIn::Dns),
    ("SAN_URI", ClientIdIn::Uri),
    ("SAN_EMAIL", ClientIdIn::Email),
];

/// What callers write for a new authority of the broker's own.
const OWN: &str = "own";

/// Changes of how clients authenticate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthChange {
    /// What they must show.
    pub proof: Option<AuthType>,
    /// Where their certificates have the client ID.
    pub client_id: Option<ClientIdIn>,
    /// Who signs their certificates.
    pub authority: Option<NewAuthority>,
}

/// A new authority for the certificates of clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NewAuthority {
    /// The broker's own one, with a new key.
    Own,
    /// These certificates, PEM.
    Uploaded(String),
}

impl AuthChange {
    /// Whether nothing is to be changed.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Parses changes. An empty text changes nothing.
pub(super) fn auth_change(auth_type: &str, client_id_from: &str, client_ca: &str) -> Result<AuthChange, ApiError> {
    Ok(AuthChange {
        proof: word("auth_type", auth_type, AUTH_TYPES)?,
        client_id: word("client_id_from", client_id_from, CLIENT_ID_FROM)?,
        authority: match client_ca.trim() {
            "" => None,
            own if own.eq_ignore_ascii_case(OWN) => Some(NewAuthority::Own),
            pem if pem.contains("-----BEGIN X509 CRL-----") => {
                return Err(ApiError::invalid(
                    "client_ca: it has a certificate revocation list, which nodes do not check: leave the list out, and \
                     revoke each certificate with `rookery broker revoke BROKER serial:NUMBER`",
                ));
            }
            pem => {
                let checked = check_authorities(pem);
                let checked = checked.map_err(|error| ApiError::invalid(format!("client_ca: {error}")))?;
                Some(NewAuthority::Uploaded(checked))
            }
        },
    })
}

/// Parses a name in a table such as [`AUTH_TYPES`]; `None` if it is empty.
pub(super) fn word<T: Copy>(what: &str, text: &str, known: &[(&str, T)]) -> Result<Option<T>, ApiError> {
    let text = text.trim();
    if text.is_empty() {
        return Ok(None);
    }
    let found = known.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
    let names = || known.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
    found.map(|(_, it)| Some(*it)).ok_or_else(|| ApiError::invalid(format!("{what} must be one of {}", names())))
}

/// The name of `it` in a table of this module.
pub(super) fn name_of<T: PartialEq>(it: T, known: &[(&'static str, T)]) -> &'static str {
    known.iter().find(|(_, other)| *other == it).map_or("", |(name, _)| name)
}

/// The kind of credential that a caller asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Wanted {
    /// The kind that is enough for the broker: a certificate if it wants no token.
    #[default]
    Enough,
    /// A token.
    Token,
    /// A certificate, for the key of this signing request (PEM) if there is one.
    Certificate(Option<String>),
}

/// Parses the kind of credential. An empty text stands for no choice.
pub(super) fn wanted(kind: &str, request: &str) -> Result<Wanted, ApiError> {
    let request = Some(request.trim().to_owned()).filter(|request| !request.is_empty());
    match (kind.trim().to_ascii_uppercase().as_str(), request) {
        ("", None) => Ok(Wanted::Enough),
        ("TOKEN", None) => Ok(Wanted::Token),
        ("" | "MTLS", request) => Ok(Wanted::Certificate(request)),
        ("TOKEN" | "PASSWORD", Some(_)) => {
            Err(ApiError::invalid("a signing request is for a certificate: the type must be MTLS"))
        }
        _ => Err(ApiError::invalid("type must be TOKEN, PASSWORD or MTLS")),
    }
}
