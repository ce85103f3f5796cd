//! Admits clients whose credentials were checked, and checks later whether they may stay.

use std::sync::Arc;

use rookery_broker::core::{Admitted, AuthRequest, Certificate, Settings, UserNameRule};
use rookery_cluster::clock::UnixMillis;
use rookery_cluster::ids::{BrokerId, ClientId};
use rookery_cluster::metadata::{State, is_push_client_id};
use rookery_cluster::rng::SystemRng;
use rookery_cluster::topics::Acl;

use super::settings_of;
use crate::auth::{
    Certified, Denied, IngestKey, Verified, key_still_valid, still_certified, still_valid, visitor_id,
    visitor_still_valid,
};

/// Admits a client with a token, which may also have a certificate.
pub(super) fn admit(state: &State, verified: Verified, certified: Option<Certified>) -> Result<Admitted, Denied> {
    let broker = state.broker(verified.broker).ok_or(Denied::NoBroker)?;
    let ends = certified.as_ref().and_then(|certified| certified.expires);
    Ok(Admitted {
        broker: verified.broker,
        client: unreserved(verified.client_id)?,
        jti: verified.jti,
        kid: verified.kid.0,
        expires: verified.expires.into_iter().chain(ends).min(),
        acl: verified.acl,
        settings: Arc::new(settings_of(state, broker)),
        certificate: certified.map(certificate),
        ingest: None,
    })
}

/// Admits a client without a token.
pub(super) fn admit_certified(state: &State, broker: BrokerId, certified: Certified) -> Result<Admitted, Denied> {
    let record = state.broker(broker).ok_or(Denied::NoBroker)?;
    Ok(Admitted {
        broker,
        client: unreserved(certified.client.clone())?,
        jti: certified.id.clone(),
        kid: "".into(),
        expires: certified.expires,
        acl: Arc::new(Acl::all()),
        settings: Arc::new(settings_of(state, record)),
        certificate: Some(certificate(certified)),
        ingest: None,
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
    if state.proof(key.ingest.broker).has_certificate() {
        return Err(Denied::NoCertificate);
    }
    let assigned = request.client_id.is_empty().then(|| visitor_id(now, &SystemRng));
    let admitted = admit(state, key.client(state, assigned.as_deref().unwrap_or(&request.client_id))?, None)?;
    // The broker's limit is for the part of the ID that the client chooses. Its user name may be anything.
    let settings = Settings {
        max_client_id: key.client_prefix().len()
            + admitted.settings.max_client_id.max(assigned.map_or(0, |id| id.len())),
        user_name: UserNameRule { is_client_id: false, ..admitted.settings.user_name },
        ..Settings::clone(&admitted.settings)
    };
    Ok(Admitted { ingest: Some(key.ingest.id), settings: Arc::new(settings), ..admitted })
}

/// Refuses the client IDs of push subscriptions, so that no client can take over or read their sessions.
fn unreserved(client: ClientId) -> Result<ClientId, Denied> {
    if is_push_client_id(&client) { Err(Denied::ReservedClientId) } else { Ok(client) }
}

fn certificate(certified: Certified) -> Arc<Certificate> {
    let Certified { id, checked, expires, .. } = certified;
    Arc::new(Certificate { id, checked, expires })
}

/// Whether a connected client may stay.
pub fn still_admits(state: &State, admitted: &Admitted, now: UnixMillis) -> Result<(), Denied> {
    let (broker, proof) = (admitted.broker, state.proof(admitted.broker));
    if is_push_client_id(&admitted.client) {
        // It has no credential. It must also connect after its deletion, to end its session.
        return state.broker(broker).map(drop).ok_or(Denied::NoBroker);
    }
    if admitted.ingest.is_some() && state.broker(broker).is_some() {
        key_still_valid(state, broker, &admitted.jti)?;
    }
    let shown = (&*admitted.kid, &*admitted.jti);
    if let Some(valid) = visitor_still_valid(state, broker, shown, admitted.expires, now) {
        return valid;
    }
    if proof.has_certificate() {
        let Certificate { id, checked, expires } =
            admitted.certificate.as_deref().ok_or(Denied::NoCertificate)?.clone();
        let certified = Certified { client: admitted.client.clone(), id, checked, expires };
        still_certified(state, broker, &certified, now)?;
    }
    if !proof.has_token() {
        return Ok(());
    }
    still_valid(state, broker, &admitted.client, &admitted.jti, &admitted.kid, admitted.expires, now)
}
