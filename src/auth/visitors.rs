//! The connections with which a node serves HTTP requests. Each has a client ID of its own, so that it takes nobody's
//! place, and the rights of the credential or API token that the request showed. It ends when that is no longer valid.

use rookery_cluster::clock::UnixMillis;
use rookery_cluster::ids::{BrokerId, TokenId};
use rookery_cluster::metadata::State;
use rookery_cluster::rng::Rng;
use ulid::Ulid;

use super::admits::{Denied, still_valid};
use super::hubs::{HUB, still_in_hub};
use super::jwt::sha256;

/// The beginning of the key ID of such a connection, if the request showed a client's credential. The credential's own
/// key ID and its client ID follow.
const CREDENTIAL: &str = "http credential ";
/// The same for an API token. Its ID follows.
const API_TOKEN: &str = "http token ";

/// The key ID of a connection with the rights of a client's credential. No key has such an ID.
pub fn credential_kid(kid: &str, client: &str) -> String {
    if kid.starts_with(API_TOKEN) || kid.starts_with(HUB) {
        kid.to_owned()
    } else {
        format!("{CREDENTIAL}{kid} {client}")
    }
}

/// The key ID of a connection with the rights of an API token.
pub fn api_token_kid(id: TokenId) -> String {
    format!("{API_TOKEN}{id}")
}

/// Whether what the request showed is still valid. `None` if `kid` belongs to another kind of connection.
pub fn visitor_still_valid(
    state: &State,
    broker: BrokerId,
    (kid, jti): (&str, &str),
    expires: Option<UnixMillis>,
    now: UnixMillis,
) -> Option<Result<(), Denied>> {
    if let Some(key) = kid.strip_prefix(HUB) {
        return Some(still_in_hub(state, broker, key));
    }
    if let Some(shown) = kid.strip_prefix(CREDENTIAL) {
        let (kid, client) = shown.split_once(' ')?;
        if state.proof(broker).has_certificate() {
            return Some(Err(Denied::NoCertificate));
        }
        return Some(still_valid(state, broker, client, jti, kid, expires, now));
    }
    let id: TokenId = kid.strip_prefix(API_TOKEN)?.parse().ok()?;
    Some(match (state.broker(broker), state.token(id)) {
        (None, _) => Err(Denied::NoBroker),
        (_, None) => Err(Denied::Revoked),
        _ if expires.is_some_and(|expires| now >= expires) => Err(Denied::Expired),
        _ => Ok(()),
    })
}

/// A new client ID.
pub fn visitor_id(now: UnixMillis, rng: &dyn Rng) -> String {
    Ulid::from_parts(now.0, rng.u128()).to_string()
}

/// The client ID that always belongs to these texts, in the form of [`visitor_id`], which every broker allows.
pub fn lasting_visitor_id(texts: &[&str]) -> String {
    let all: Vec<u8> = texts.iter().flat_map(|text| sha256(text.as_bytes())).collect();
    Ulid(sha256(&all).iter().take(16).fold(0, |id, byte| id << 8 | u128::from(*byte))).to_string()
}

#[cfg(test)]
mod tests {
    use rookery_cluster::ids::is_generated_client_id;

    use super::*;

    #[test]
    fn a_lasting_id_belongs_to_its_texts_alone() {
        let id = lasting_visitor_id(&["a", "bc"]);
        assert!(is_generated_client_id(&id), "{id}");
        assert_eq!(id, lasting_visitor_id(&["a", "bc"]));
        assert!(id != lasting_visitor_id(&["ab", "c"]) && id != lasting_visitor_id(&["a", "bc", ""]));
    }

    #[test]
    fn rights_end_with_what_was_shown() {
        let (state, now) = (State::default(), UnixMillis(1));
        let check = |kid: &str| visitor_still_valid(&state, BrokerId(1), (kid, "jti"), None, now);
        assert_eq!(check("stored"), None);
        assert_eq!(check(&credential_kid("stored", "a client")), Some(Err(Denied::NoBroker)));
        let token = api_token_kid(TokenId(7));
        assert_eq!(check(&token), Some(Err(Denied::NoBroker)));
        assert_eq!(credential_kid(&token, "any"), token);
    }
}
