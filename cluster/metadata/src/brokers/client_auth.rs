//! How the clients of a broker authenticate, if it is not only with tokens.

use std::sync::Arc;

use bytes::Bytes;
use rookery_base::ids::{BrokerId, LogIndex};
use serde::{Deserialize, Serialize};

use crate::apply::{Answer, Cx};
use crate::brokers;
use crate::outcome::{Outcome, Refused};
use crate::state::State;

/// Longest certificates of an authority, bytes of PEM.
pub const MAX_AUTHORITY_BYTES: usize = 16 << 10;
/// Largest encrypted private key of an authority, bytes.
const MAX_SEALED_BYTES: usize = 1024;

/// What a client must show.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AuthType {
    /// A token.
    #[default]
    Token,
    /// A certificate of the broker's authority.
    Certificate,
    /// Both, for the same client ID.
    Both,
    /// One of the two. If the client shows a certificate, that decides.
    Either,
}

impl AuthType {
    /// Whether clients are asked for a certificate.
    pub fn has_certificate(self) -> bool {
        self != Self::Token
    }

    /// Whether a client without a certificate is refused.
    pub fn needs_certificate(self) -> bool {
        matches!(self, Self::Certificate | Self::Both)
    }

    /// Whether tokens count.
    pub fn has_token(self) -> bool {
        self != Self::Certificate
    }
}

/// The part of a certificate that is the client ID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ClientIdIn {
    /// The common name of the subject.
    #[default]
    CommonName,
    /// The DNS name in the subject alternative names.
    Dns,
    /// The URI there.
    Uri,
    /// The e-mail address there.
    Email,
}

/// Who signs the certificates of a broker's clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientAuthority {
    /// Its certificates, PEM.
    pub certificates: String,
    /// Its private key, encrypted with a key that is not in this state. Empty: the broker's owner has it.
    pub sealed_key: Bytes,
}

impl ClientAuthority {
    /// Whether a certificate of `old` is not among its own. Line breaks do not matter.
    fn lacks_any_of(&self, old: &Self) -> bool {
        let joined = |pem: &str| pem.split_ascii_whitespace().collect::<String>();
        let own = joined(&self.certificates);
        joined(&old.certificates).split_inclusive("-----ENDCERTIFICATE-----").any(|one| !own.contains(one))
    }
}

/// How clients authenticate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientAuth {
    /// What they must show.
    pub auth_type: AuthType,
    /// Where their certificates have the client ID.
    pub client_id: ClientIdIn,
    /// Who signs their certificates, if anybody does.
    pub authority: Option<ClientAuthority>,
    /// Log index of the last change that makes earlier checks of certificates void: `client_id` changed, or `authority`
    /// lost a certificate. An authority of the broker's own has one certificate, so a new one has a new `since`.
    pub since: LogIndex,
}

impl ClientAuth {
    pub(super) fn check(&self) -> Result<(), Refused> {
        if self.auth_type.has_certificate() && self.authority.is_none() {
            return Err(Refused::precondition("the broker has no authority that signs certificates for its clients"));
        }
        let too_long = |it: &ClientAuthority| {
            it.certificates.len() > MAX_AUTHORITY_BYTES || it.sealed_key.len() > MAX_SEALED_BYTES
        };
        if self.authority.as_ref().is_some_and(too_long) {
            return Err(Refused::invalid(format!(
                "an authority's certificates have at most {MAX_AUTHORITY_BYTES} bytes"
            )));
        }
        Ok(())
    }
}

/// Changes of [`ClientAuth`]. What is `None` stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientAuthPatch {
    /// See [`ClientAuth::auth_type`].
    pub auth_type: Option<AuthType>,
    /// See [`ClientAuth::client_id`].
    pub client_id: Option<ClientIdIn>,
    /// Replaces the authority. Certificates of the old one stay valid only if the new one contains it.
    pub authority: Option<ClientAuthority>,
    /// Becomes the authority if there is none.
    pub first_authority: Option<ClientAuthority>,
}

impl State {
    /// How the clients of a broker authenticate; `None`: with tokens, and nothing else was ever set.
    pub fn client_auth(&self, broker: BrokerId) -> Option<&Arc<ClientAuth>> {
        self.broker(broker)?.settings.client_auth.as_ref()
    }

    /// What the clients of a broker must show.
    pub fn auth_type(&self, broker: BrokerId) -> AuthType {
        self.client_auth(broker).map_or(AuthType::Token, |auth| auth.auth_type)
    }
}

pub(crate) fn set(state: &mut State, cx: Cx, broker: BrokerId, patch: &ClientAuthPatch) -> Answer {
    let mut record = brokers::existing(state, broker)?.as_ref().clone();
    let before = state.client_auth(broker).map(|auth| auth.as_ref().clone()).unwrap_or_default();
    let authority = patch.authority.clone().or_else(|| before.authority.clone());
    let mut auth = ClientAuth {
        auth_type: patch.auth_type.unwrap_or(before.auth_type),
        client_id: patch.client_id.unwrap_or(before.client_id),
        authority: authority.or_else(|| patch.first_authority.clone()),
        since: before.since,
    };
    auth.check()?;
    if auth != before {
        let lost = |old: &ClientAuthority| auth.authority.as_ref().is_none_or(|new| new.lacks_any_of(old));
        let void = auth.client_id != before.client_id || before.authority.as_ref().is_some_and(lost);
        if void {
            auth.since = cx.index;
        }
        let restricts = void || auth.auth_type != before.auth_type;
        record.settings.client_auth = Some(Arc::new(auth));
        brokers::store(state, cx, record, restricts);
    }
    Ok(Outcome::Done)
}
