//! Admits clients whose credentials were checked, and checks later whether they may stay.

use std::sync::Arc;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, ClientId, is_link_client_id, is_push_client_id};
use rookery_base::limits::USUAL_PACKET_BYTES;
use rookery_base::rng::SystemRng;
use rookery_base::topics::{Acl, Variables};
use rookery_broker::core::{Admitted, AuthRequest, Certificate, Principal, Settings, UserNameRule};
use rookery_broker::mqtt::codec::ReasonCode;
use rookery_broker::mqtt::session::Ending;
use rookery_metadata::{AuthType, State};
use rookery_shard::worker_api::Ownership;

use super::settings_of;
use crate::auth::{
    Certified, ClientIds, Denied, IngestKey, Verified, certified, certified_by_proxy, chosen_client_id,
    is_client_revoked, key_still_valid, new_client_id, owner, still_certified, still_in_hub, still_valid, user_acl,
};

/// Whether the broker judges this client by a certificate alone.
pub(super) fn certificate_decides(state: &State, broker: BrokerId, request: &AuthRequest) -> bool {
    match state.auth_type(broker) {
        AuthType::Token | AuthType::Both => false,
        AuthType::Certificate => true,
        AuthType::Either => {
            request.certificates.is_some()
                || request.proxy_certified.is_some() && state.access_rules(broker).trusts_proxy
        }
    }
}

/// Checks the certificate that a client has shown to this node, or to a proxy.
pub(super) fn shown(
    state: &State,
    broker: BrokerId,
    request: &AuthRequest,
    now: UnixMillis,
) -> Result<Certified, Denied> {
    match &request.proxy_certified {
        Some(name) => certified_by_proxy(state, broker, name, now),
        None => certified(state, broker, request.certificates.as_deref(), now),
    }
}

/// The client ID of a user or an anonymous client with this name.
pub(super) fn client_id_of_user(
    state: &State,
    broker: BrokerId,
    name: &str,
    request: &AuthRequest,
    now: UnixMillis,
) -> Result<ClientId, Denied> {
    let replaces = state.broker(broker).is_some_and(|it| it.settings.limits.username_replaces_client_id);
    if replaces && name.is_empty() {
        return Err(Denied::User("the client sent no user name, which this broker takes as the client ID"));
    }
    let wanted = if replaces { name } else { &request.client_id };
    chosen_client_id(wanted, "", now, &SystemRng)
}

/// Admits a client whose token or password is good, if its client ID and its certificate are good too.
pub(super) fn admit_verified(
    state: &State,
    verified: Verified,
    request: &AuthRequest,
    now: UnixMillis,
) -> Result<Admitted, Denied> {
    let mut verified = verified.for_client(|prefix, name| match request.client_id.as_str() {
        // Each request would otherwise be another client, with limits and sessions of its own.
        "" if request.is_http => chosen_client_id(&[prefix, name].concat(), prefix, now, &SystemRng),
        sent => chosen_client_id(sent, prefix, now, &SystemRng),
    })?;
    let is_user = matches!(verified.principal, Principal::User(_) | Principal::Anonymous(_));
    if !is_user {
        check_client_id(request, &verified.client_id)?;
    }
    let certified = match state.auth_type(verified.broker) {
        AuthType::Token | AuthType::Either => return admit(state, verified, None),
        // It has a token, and connected without the broker's host name.
        AuthType::Certificate => return Err(Denied::NoCertificate),
        AuthType::Both => shown(state, verified.broker, request, now)?,
    };
    let name = &certified.certificate.name;
    // A fleet of users often shares one certificate.
    if !is_user && ![&verified.client_id, verified.name()].contains(&name) {
        return Err(Denied::OtherClient);
    }
    let values = Variables { certificate: Some(name), ..Variables::named(&verified.client_id, verified.name()) };
    verified.acl = certified.narrow(state, verified.broker, Some(Acl::clone(&verified.acl)), &values).into_shared();
    admit(state, verified, Some(certified.certificate))
}

/// Admits a client by its certificate alone.
pub(super) fn admit_certified(
    state: &State,
    broker: BrokerId,
    request: &AuthRequest,
    now: UnixMillis,
) -> Result<Admitted, Denied> {
    let certified = shown(state, broker, request, now)?;
    let (name, is_user) = (&certified.certificate.name, state.access_rules(broker).certificates_are_users);
    let (client_id, ids) = if is_user {
        (client_id_of_user(state, broker, name, request, now)?, ClientIds::ChosenBy(name.clone()))
    } else {
        check_client_id(request, name)?;
        (name.clone(), ClientIds::One)
    };
    if state.is_user_deleted(broker, name) {
        return Err(Denied::User("the certificate names a user that was deleted"));
    }
    // Otherwise a certificate with any name would have all topics.
    let has_filters = state.access_rules(broker).user_topics.is_some() || certified.has_bounds(state, broker);
    if is_user && !has_filters && state.user(broker, name).is_none() {
        return Err(Denied::User("the certificate names no user of the broker, and no topics are set for others"));
    }
    let values = Variables { certificate: Some(name), ..Variables::named(&client_id, name) };
    let acl = certified.narrow(state, broker, is_user.then(|| user_acl(state, broker, &values)), &values).into_shared();
    let (jti, principal) = (certified.certificate.id.clone(), Principal::Certificate);
    admit(state, Verified { broker, client_id, ids, jti, principal, expires: None, acl }, Some(certified.certificate))
}

fn check_client_id(request: &AuthRequest, allowed: &str) -> Result<(), Denied> {
    if request.client_id.is_empty() || request.client_id == allowed { Ok(()) } else { Err(Denied::OtherClient) }
}

fn admit(state: &State, verified: Verified, certificate: Option<Certificate>) -> Result<Admitted, Denied> {
    let Verified { broker, client_id, ids, jti, principal, expires, mut acl } = verified;
    let (record, rules) = (state.broker(broker).ok_or(Denied::NoBroker)?, state.access_rules(broker));
    if rules.drops_forbidden
        && matches!(principal, Principal::User(_) | Principal::Anonymous(_) | Principal::Certificate)
    {
        acl = Arc::new(Arc::unwrap_or_clone(acl).dropping());
    }
    let is_chosen = match &ids {
        ClientIds::ChosenBy(name) => *name != client_id,
        ClientIds::Unproven => true,
        ClientIds::One | ClientIds::WithPrefix(_) => false,
    };
    let subject = if let ClientIds::ChosenBy(name) = ids { Some(name) } else { None };
    if subject.is_some() && is_client_revoked(state, broker, &client_id, &jti) {
        return Err(Denied::Revoked);
    }
    Ok(Admitted {
        broker,
        client: unreserved(client_id)?,
        ownership: Ownership {
            owner: subject.as_ref().map(|name| owner(&principal, name)),
            is_chosen,
            is_shared: rules.shares_sessions,
        },
        jti,
        subject,
        principal,
        expires: expires.into_iter().chain(certificate.as_ref().and_then(|it| it.expires)).min(),
        acl,
        settings: Arc::new(settings_of(state, record)),
        certificate: certificate.map(Arc::new),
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
    if state.auth_type(key.ingest.broker).needs_certificate() {
        return Err(Denied::NoCertificate);
    }
    let assigned = request.client_id.is_empty().then(|| new_client_id(now, &SystemRng));
    let admitted = admit(state, key.client(state, assigned.as_deref().unwrap_or(&request.client_id))?, None)?;
    // The broker's limit is for the part of the ID that the client chooses. Its user name may be anything.
    let settings = Settings {
        max_client_id: key.client_prefix().len()
            + admitted.settings.max_client_id.max(assigned.map_or(0, |id| id.len())),
        max_packet: admitted.settings.max_packet.min(USUAL_PACKET_BYTES),
        user_name: UserNameRule { is_client_id: false, ..admitted.settings.user_name },
        ..Settings::clone(&admitted.settings)
    };
    Ok(Admitted { settings: Arc::new(settings), ..admitted })
}

/// Refuses the client IDs of push subscriptions and links, so that no client can take over or read their sessions.
fn unreserved(client: ClientId) -> Result<ClientId, Denied> {
    if is_push_client_id(&client) || is_link_client_id(&client) { Err(Denied::ReservedClientId) } else { Ok(client) }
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
        Principal::Token(_)
        | Principal::Password
        | Principal::Certificate
        | Principal::Login { .. }
        | Principal::User(_)
        | Principal::Anonymous(_) => {}
    }
    if admitted.ownership.owner.is_some() && is_client_revoked(state, broker, &admitted.client, &admitted.jti) {
        return Err(Denied::Revoked);
    }
    if auth_type.needs_certificate() || auth_type.has_certificate() && admitted.certificate.is_some() {
        still_certified(state, broker, admitted.certificate.as_deref().ok_or(Denied::NoCertificate)?, now)?;
    }
    if !auth_type.has_token() || auth_type == AuthType::Either && admitted.principal == Principal::Certificate {
        return Ok(());
    }
    let client = admitted.subject.as_ref().unwrap_or(&admitted.client);
    still_valid(state, broker, client, &admitted.jti, &admitted.principal, admitted.expires, now)
}

/// What a client and the log are told when [`still_admits`] fails.
pub fn ending_for(denied: &Denied, principal: &Principal) -> Ending {
    let what = match (denied, principal) {
        (Denied::NoBroker, _) => return Ending::with(ReasonCode::ADMINISTRATIVE_ACTION, "the broker was deleted"),
        (Denied::UnknownKey, Principal::User(_)) => {
            "the user's permissions or password have changed, or the user was deleted"
        }
        (Denied::UnknownKey, Principal::Anonymous(_)) => "the permissions of anonymous clients have changed",
        (Denied::UnknownKey, Principal::Login { .. }) => {
            "the rules or keys of the broker's external authentication have changed"
        }
        _ => "the credential is no longer valid",
    };
    Ending::with(ReasonCode::NOT_AUTHORIZED, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_permissions_are_not_reported_as_an_invalid_credential() {
        let user = Principal::User(1);
        assert!(ending_for(&Denied::UnknownKey, &user).what.contains("permissions"));
        assert_eq!(ending_for(&Denied::Revoked, &user).what, "the credential is no longer valid");
    }
}
