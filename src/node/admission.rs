//! Admits clients whose credentials were checked, and checks later whether they may stay.

use std::sync::Arc;

use rookery_broker::core::{Admitted, Certificate};
use rookery_cluster::clock::UnixMillis;
use rookery_cluster::ids::{BrokerId, ClientId};
use rookery_cluster::metadata::{State, is_push_client_id};
use rookery_cluster::topics::Acl;

use super::limits::settings_of;
use crate::auth::{Certified, Denied, Verified, key_still_valid, still_certified, still_valid, visitor_still_valid};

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

/// Refuses the client IDs of push subscriptions, so that no client can take over or read their sessions.
fn unreserved(client: ClientId) -> Result<ClientId, Denied> {
    if is_push_client_id(&client) { Err(Denied::ReservedClientId) } else { Ok(client) }
}

fn certificate(certified: Certified) -> Arc<Certificate> {
    let Certified { id, checked, expires, .. } = certified;
    Arc::new(Certificate { id, checked, expires })
}

/// Whether a connected client may stay.
pub(super) fn still_admits(state: &State, admitted: &Admitted, now: UnixMillis) -> Result<(), Denied> {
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
