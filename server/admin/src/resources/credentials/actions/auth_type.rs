//! Which credentials a broker wants of its clients. That is changed together with the broker.

use std::sync::Arc;

use rookery_base::ids::{BrokerId, LogIndex};
use rookery_edge::auth::new_authority;
use rookery_edge::revocation_lists::{Source, changes, read_lists};
use rookery_metadata::{
    AuthType, ClientAuthPatch, ClientAuthority, ClientIdIn, CommandBody, RevocationList, State, TrustCommand,
};
use rookery_net::pki::check_authorities;

use crate::api::audit::About;
use crate::api::parse::{name_of, word};
use crate::api::{ApiError, ApiResult, Caller, Writer, broker_by_id};

/// What clients must show, by the names that callers use.
pub const AUTH_TYPES: &[(&str, AuthType)] = &[
    ("TOKEN", AuthType::Token),
    ("MTLS", AuthType::Certificate),
    ("MTLS_AND_TOKEN", AuthType::Both),
    ("MTLS_OR_TOKEN", AuthType::Either),
];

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
    pub auth_type: Option<AuthType>,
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
    /// These certificates, PEM, and the revocation lists that came with them.
    Uploaded(String, Vec<RevocationList>),
}

impl AuthChange {
    /// Parses changes. An empty text changes nothing.
    pub fn parse(auth_type: &str, client_id_from: &str, client_ca: &str) -> ApiResult<Self> {
        Ok(Self {
            auth_type: word("auth_type", auth_type, AUTH_TYPES)?,
            client_id: word("client_id_from", client_id_from, CLIENT_ID_FROM)?,
            authority: match client_ca.trim() {
                "" => None,
                own if own.eq_ignore_ascii_case(OWN) => Some(NewAuthority::Own),
                pem => {
                    let checked = check_authorities(pem);
                    let checked = checked.map_err(|error| ApiError::invalid(format!("client_ca: {error}")))?;
                    let lists = pem.contains("-----BEGIN X509 CRL").then(|| read_lists(pem.as_bytes(), "", &checked));
                    let lists = lists.transpose().map_err(|why| ApiError::invalid(format!("client_ca: {why}")))?;
                    Some(NewAuthority::Uploaded(checked, lists.unwrap_or_default()))
                }
            },
        })
    }

    /// Adds what it changes to an audit record.
    pub fn audit(&self, about: About) -> About {
        about
            .setting("auth_type", self.auth_type.map(|wanted| name_of(wanted, AUTH_TYPES)))
            .setting("client_id_from", self.client_id.map(|part| name_of(part, CLIENT_ID_FROM)))
            .secret("client_ca", self.authority.is_some())
    }

    /// Makes the change, after the broker's other settings were changed at `index`. The action waits until every node
    /// respects it (P2).
    pub async fn write(self, caller: &Writer, broker: BrokerId, index: LogIndex) -> ApiResult<LogIndex> {
        if self == Self::default() {
            return Ok(index);
        }
        let now = caller.after(index).await?;
        let authority = match self.authority {
            None => None,
            Some(NewAuthority::Own) => Some(own_authority(&now, broker)?),
            Some(NewAuthority::Uploaded(certificates, lists)) => {
                let commands = changes(&now.state, broker, &lists, Source::WithAuthority, caller.clock.wall());
                // First, so that no revoked certificate is admitted meanwhile.
                for command in commands.map_err(ApiError::precondition)? {
                    caller.write_more(None, command).await?;
                }
                Some(ClientAuthority { certificates, ..ClientAuthority::default() })
            }
        };
        let lacks = self.auth_type.is_some_and(AuthType::has_certificate) && authority.is_none();
        let first_authority = lacks.then(|| own_authority(&now, broker)).transpose()?;
        let patch =
            ClientAuthPatch { auth_type: self.auth_type, client_id: self.client_id, authority, first_authority };
        caller.write_more(Some("client auth"), CommandBody::Trust(TrustCommand::SetClientAuth { broker, patch })).await
    }
}

/// A state in which the broker has an authority for certificates. Creates the broker's own authority if there is none.
pub(super) async fn with_authority(caller: &Writer, broker: BrokerId) -> ApiResult<Arc<State>> {
    if caller.state.client_auth(broker).is_some_and(|auth| auth.authority.is_some()) {
        return Ok(caller.state.clone());
    }
    let patch = ClientAuthPatch { first_authority: Some(own_authority(caller, broker)?), ..ClientAuthPatch::default() };
    let index = caller.write_more(None, CommandBody::Trust(TrustCommand::SetClientAuth { broker, patch })).await?;
    Ok(caller.after(index).await?.state)
}

fn own_authority(caller: &Caller, id: BrokerId) -> ApiResult<ClientAuthority> {
    let ((_, broker), sealer) = (broker_by_id(&caller.state, id)?, caller.sealer_for(&caller.state));
    let made = new_authority(&sealer, id, broker.name.as_str(), caller.clock.wall(), caller.rng.as_ref());
    made.map_err(|error| ApiError::internal(error.to_string()))
}
