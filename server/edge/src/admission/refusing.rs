//! Says why a credential is refused: to the client with a reason code, and to administrators in words.

use rookery_broker::core::{Applicant, Attempt, AuthRequest};
use rookery_broker::mqtt::codec::ReasonCode;

use super::Admission;
use crate::auth::{Denied, Reason};
use crate::refusals::{Kind, Refusal};

impl Admission {
    /// Takes note of any refusal. Without a credential, the client's host name tells its broker.
    pub fn note_refusal(&self, mut refusal: Refusal) {
        let who = &mut refusal.who;
        who.broker = who.broker.or_else(|| self.broker_named(who.server_name.as_deref()));
        self.refusals.note(&self.metadata.view(), self.clock.wall(), refusal);
    }

    /// Takes note of a refused credential. Returns the code for the CONNACK.
    pub fn refuse(&self, request: &AuthRequest, denied: &Denied) -> ReasonCode {
        let (state, AuthRequest { server_name, from, is_default, .. }) = (self.metadata.view(), request);
        let known = |text| self.verifier.bearer(&state, text);
        let (broker, owner) = request.password.as_deref().and_then(known).unzip();
        let has_no_broker = broker.or_else(|| self.broker_named(server_name.as_deref())).is_none();
        let (kind, why) = match denied {
            _ if !has_no_broker || !denied.is_foreign() => (kind_of(denied), denied.to_string()),
            _ if *is_default => (Kind::NO_BROKER, "the listener's default broker does not exist".to_owned()),
            Denied::Malformed(_) | Denied::UnknownKey => {
                (Kind::NO_BROKER, format!("the client named no broker; {denied}"))
            }
            _ => (Kind::NO_BROKER, "the client named no broker, and has no credential of the cluster".to_owned()),
        };
        // An unknown user name may be a secret in the wrong place.
        let is_known =
            |name: &&str| self.broker_named(server_name.as_deref()).is_some_and(|it| state.user(it, name).is_some());
        let user = request.user_name.as_deref().filter(is_known);
        let detail = match (owner.filter(|owner| **owner != *request.client_id), server_name) {
            (Some(owner), _) => format!("credential of {owner}"),
            (None, _) if kind == Kind::USER && user.is_some() => format!("user {}", user.unwrap_or_default()),
            (None, Some(name)) => name.to_string(),
            (None, None) => String::new(),
        };
        let who =
            Applicant { from: *from, server_name: server_name.clone(), broker, client: request.client_id.clone() };
        self.note_refusal(Refusal { who, attempt: Attempt::Connect, kind, why, detail, times: 1 });
        match denied.reason() {
            Reason::BadUserNameOrPassword => ReasonCode::BAD_CREDENTIALS,
            Reason::NotAuthorized => ReasonCode::NOT_AUTHORIZED,
            Reason::ClientIdInvalid => ReasonCode::CLIENT_ID_INVALID,
            Reason::Unavailable => ReasonCode::SERVER_UNAVAILABLE,
            Reason::Busy => ReasonCode::SERVER_BUSY,
        }
    }
}

fn kind_of(denied: &Denied) -> Kind {
    match denied {
        Denied::NoBroker | Denied::OtherBroker => Kind::NO_BROKER,
        Denied::Expired | Denied::NotYetValid => Kind::EXPIRED,
        Denied::Revoked => Kind::REVOKED,
        Denied::NoCertificate | Denied::BadCertificate(_) => Kind::CERTIFICATE,
        Denied::User(_) | Denied::Throttled => Kind::USER,
        Denied::OtherClient | Denied::BadClientId(_) | Denied::NoClientId | Denied::ReservedClientId => Kind::CLIENT_ID,
        Denied::UnknownLoginKey
        | Denied::BadClaims(_)
        | Denied::NotAsked
        | Denied::LoginRefused
        | Denied::NoAnswer(_) => Kind::LOGIN,
        Denied::Busy | Denied::NoMemory | Denied::NotHashed | Denied::Behind | Denied::Unknown => Kind::UNAVAILABLE,
        Denied::Missing
        | Denied::TooLong(_)
        | Denied::Malformed(_)
        | Denied::UnknownKey
        | Denied::BadSignature
        | Denied::UnknownPassword
        | Denied::NoScope => Kind::CREDENTIAL,
    }
}
