//! Client IDs that the node assigns. Every broker allows their form.

use rookery_base::clock::UnixMillis;
use rookery_base::ids::ClientId;
use rookery_base::rng::Rng;
use rookery_metadata::MAX_CLIENT_ID_BYTES;
use ulid::Ulid;

use super::admits::Denied;
use super::jwt::sha256;

/// A new client ID.
pub fn new_client_id(now: UnixMillis, rng: &dyn Rng) -> String {
    Ulid::from_parts(now.0, rng.u128()).to_string()
}

/// The ID of a client that may choose one with this prefix. If it has sent none, it gets a new one.
///
/// # Errors
/// It has chosen one that it cannot have.
pub fn chosen_client_id(sent: &str, prefix: &str, now: UnixMillis, rng: &dyn Rng) -> Result<ClientId, Denied> {
    match sent {
        "" => Ok([prefix, &new_client_id(now, rng)].concat().into()),
        _ if !sent.starts_with(prefix) => Err(Denied::BadClientId(format!("it must begin with {prefix:?}"))),
        _ if sent.len() > usize::from(MAX_CLIENT_ID_BYTES) || sent.chars().any(char::is_control) => {
            Err(Denied::BadClientId("it is too long or has control characters".to_owned()))
        }
        _ => Ok(sent.into()),
    }
}

/// The client ID that always belongs to these texts.
pub fn derived_client_id(texts: &[&str]) -> String {
    let all: Vec<u8> = texts.iter().flat_map(|text| sha256(text.as_bytes())).collect();
    Ulid(sha256(&all).iter().take(16).fold(0, |id, byte| id << 8 | u128::from(*byte))).to_string()
}

#[cfg(test)]
mod tests {
    use rookery_base::ids::is_generated_client_id;

    use super::*;

    #[test]
    fn a_derived_id_belongs_to_its_texts_alone() {
        let id = derived_client_id(&["a", "bc"]);
        assert!(is_generated_client_id(&id), "{id}");
        assert_eq!(id, derived_client_id(&["a", "bc"]));
        assert!(id != derived_client_id(&["ab", "c"]) && id != derived_client_id(&["a", "bc", ""]));
    }
}
