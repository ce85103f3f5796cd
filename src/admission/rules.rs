//! Admits clients whose credentials were checked, and checks later whether they may stay.

use std::sync::Arc;

use rookery_broker::core::{Admitted, AuthRequest, Certificate, Principal, Settings, UserNameRule};
use rookery_cluster::clock::UnixMillis;
use rookery_cluster::ids::{BrokerId, ClientId, is_link_client_id};
use rookery_cluster::metadata::{State, is_push_client_id};
use rookery_cluster::rng::SystemRng;

use super::settings_of;
use crate::auth::{
    Certified, Denied, IngestKey, Verified, key_still_valid, new_client_id, still_certified, still_in_hub, still_valid,
};

/// Admits a client with a token, which may also have a certificate.
pub(super) fn admit(state: &State, verified: Verified, certified: Option<Certified>) -> Result<Admitted, Denied> {
    let broker = state.broker(verified.broker).ok_or(Denied::NoBroker)?;
    let ends = certified.as_ref().and_then(|certified| certified.expires);
    Ok(Admitted {
        broker: verified.broker,
        client: unreserved(verified.client_id)?,
        jti: verified.jti,
        subject: None,
        principal: verified.principal,
        expires: verified.expires.into_iter().chain(ends).min(),
        acl: verified.acl,
        settings: Arc::new(settings_of(state, broker)),
        certificate: certified.map(certificate),
    })
}

/// Admits a client without a token.
pub(super) fn admit_certified(state: &State, broker: BrokerId, certified: Certified) -> Result<Admitted, Denied> {
    let record = state.broker(broker).ok_or(Denied::NoBroker)?;
    let (client, settings) = (unreserved(certified.client.clone())?, Arc::new(settings_of(state, record)));
    Ok(Admitted {
        jti: certified.id.clone(),
        expires: certified.expires,
        certificate: Some(certificate(certified)),
        ..Admitted::new(broker, client, Principal::Certificate, settings)
    })
}

/// Admits a client that shows the key of an ingest. `expected` is the broker of the host name.
pub(super) fn admit_key(
    state: &State,
    expected: Option<BrokerId>,
    (request, key): (&AuthRequest, &str),
    now: UnixMillis,
) -> Result<Admitted, Denied> {
    let key = IngestKey::check(state, key)?;
    if expected.is_some_and(|expected| expected != key.ingest.broker) {
        return Err(Denied::OtherBroker);
    }
    if state.auth_type(key.ingest.broker).has_certificate() {
        return Err(Denied::NoCertificate);
    }
    let assigned = request.client_id.is_empty().then(|| new_client_id(now, &SystemRng));
    let admitted = admit(state, key.client(state, assigned.as_deref().unwrap_or(&request.client_id))?, None)?;
    // The broker's limit is for the part of the ID that the client chooses. Its user name may be anything.
    let settings = Settings {
        max_client_id: key.client_prefix().len()
            + admitted.settings.max_client_id.max(assigned.map_or(0, |id| id.len())),
        user_name: UserNameRule { is_client_id: false, ..admitted.settings.user_name },
        ..Settings::clone(&admitted.settings)
    };
    Ok(Admitted { settings: Arc::new(settings), ..admitted })
}

/// Refuses the client IDs of push subscriptions and links, so that no client can take over or read their sessions.
fn unreserved(client: ClientId) -> Result<ClientId, Denied> {
    if is_push_client_id(&client) || is_link_client_id(&client) { Err(Denied::ReservedClientId) } else { Ok(client) }
}

fn certificate(certified: Certified) -> Arc<Certificate> {
    let Certified { id, checked, expires, .. } = certified;
    Arc::new(Certificate { id, checked, expires })
}

/// Whether a connected client may stay.
pub fn still_admits(state: &State, admitted: &Admitted, now: UnixMillis) -> Result<(), Denied> {
    let (broker, auth_type) = (admitted.broker, state.auth_type(admitted.broker));
    state.broker(broker).ok_or(Denied::NoBroker)?;
    match admitted.principal {
        // It must also connect after its deletion, to end its session.
        Principal::Push | Principal::Link => return Ok(()),
        Principal::Absent => return Err(Denied::Missing),
        Principal::Hub(key) => return still_in_hub(state, broker, key),
        Principal::ApiToken(id) => {
            state.token(id).ok_or(Denied::Revoked)?;
            return if admitted.expires.is_some_and(|expires| now >= expires) { Err(Denied::Expired) } else { Ok(()) };
        }
        Principal::Ingest(_) => key_still_valid(state, broker, &admitted.jti)?,
        Principal::Token(_) | Principal::Password | Principal::Certificate | Principal::Login { .. } => {}
    }
    if auth_type.has_certificate() {
        let Certificate { id, checked, expires } =
            admitted.certificate.as_deref().ok_or(Denied::NoCertificate)?.clone();
        let certified = Certified { client: admitted.client.clone(), id, checked, expires };
        still_certified(state, broker, &certified, now)?;
    }
    if !auth_type.has_token() {
        return Ok(());
    }
    let client = admitted.subject.as_ref().unwrap_or(&admitted.client);
    still_valid(state, broker, client, &admitted.jti, &admitted.principal, admitted.expires, now)
}
