//! The rights of users and of anonymous clients.

use std::sync::Arc;

use rookery_base::ids::{BrokerId, ClientId};
use rookery_base::topics::{Acl, Variables};
use rookery_broker::core::Principal;
use rookery_metadata::State;
use rookery_shard::worker_api::{ANONYMOUS, Owner};

use super::admits::{ClientIds, Verified};
use super::jwt::sha256;

const OWN_REALM: &str = "own/";
const LOGIN_REALM: &str = "login/";

/// The owner of the sessions that a client with this name makes. Names from an external login are kept apart from those that
/// administrators choose.
pub fn owner(principal: &Principal, name: &str) -> Owner {
    match principal {
        Principal::Anonymous(_) => ANONYMOUS,
        Principal::Login { .. } => fingerprint(LOGIN_REALM, name),
        _ => owner_of_user(name),
    }
}

/// The owner of the sessions of a broker's user.
pub fn owner_of_user(name: &str) -> Owner {
    fingerprint(OWN_REALM, name)
}

/// The owners that a name can stand for, however its client has authenticated.
pub fn owners_named(name: &str) -> [Owner; 2] {
    [OWN_REALM, LOGIN_REALM].map(|realm| fingerprint(realm, name))
}

fn fingerprint(realm: &str, name: &str) -> Owner {
    Owner::MIN
        | sha256([realm, name].concat().as_bytes()).iter().take(8).fold(0, |all, byte| all << 8 | u64::from(*byte))
}

/// The topics of the user whose name is in `values`.
pub fn user_acl(state: &State, broker: BrokerId, values: &Variables<'_>) -> Acl {
    let own = values.name.and_then(|name| state.user(broker, name)?.topics.as_deref());
    let both = own.into_iter().chain(&state.access_rules(broker).user_topics);
    both.map(|rules| rules.acl(values)).reduce(Acl::or).unwrap_or_else(Acl::all)
}

/// A user whose password was right. `certificate` is the name in its certificate, if the broker wants one too.
pub fn user(state: &State, broker: BrokerId, name: &str, client_id: ClientId, certificate: Option<&str>) -> Verified {
    let acl = user_acl(state, broker, &Variables { certificate, ..Variables::named(&client_id, name) }).into_shared();
    let (principal, ids) =
        (Principal::User(state.user_version(broker, name).unwrap_or_default()), ClientIds::ChosenBy(name.into()));
    Verified { broker, client_id, ids, jti: Arc::default(), principal, expires: None, acl }
}

/// An anonymous client, if the broker admits such.
pub fn anonymous(state: &State, broker: BrokerId, client_id: ClientId) -> Option<Verified> {
    let acl = state.access_rules(broker).anonymous.as_ref()?.topics.acl(&Variables::of(&client_id)).into_shared();
    let (principal, ids) =
        (Principal::Anonymous(state.access_versions(broker).anonymous), ClientIds::ChosenBy(Arc::default()));
    Some(Verified { broker, client_id, ids, jti: Arc::default(), principal, expires: None, acl })
}
