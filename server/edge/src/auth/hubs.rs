//! The access keys of hubs, and whether a connection that one of them admitted may stay.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rookery_base::ids::BrokerId;
use rookery_base::rng::Rng;
use rookery_metadata::{AccessKey, State};

use super::admits::Denied;
use super::sealing::{Sealer, Unsealable, key_of};

pub(super) fn purpose(broker: BrokerId) -> Vec<u8> {
    format!("rookery/hub-key/{broker}").into_bytes()
}

/// A new access key for the hub of `broker`. It has the `text` of another key, or a random one.
pub fn new_access_key(sealer: &Sealer, broker: BrokerId, text: Option<String>, rng: &dyn Rng) -> AccessKey {
    let text = text.unwrap_or_else(|| {
        let mut secret = [0; 32];
        rng.fill(&mut secret);
        URL_SAFE_NO_PAD.encode(secret)
    });
    AccessKey { id: rng.u64(), sealed: sealer.seal(&purpose(broker), text.as_bytes(), rng).into() }
}

/// The text of an access key.
///
/// # Errors
/// `sealer` cannot decrypt it.
pub fn access_key(sealer: &Sealer, broker: BrokerId, key: &AccessKey) -> Result<String, Unsealable> {
    String::from_utf8(sealer.unseal(&purpose(broker), &key.sealed)?).map_err(|_| Unsealable)
}

/// The same key, encrypted with `to`.
///
/// # Errors
/// `from` cannot decrypt it.
fn reseal_access_key(
    broker: BrokerId,
    key: &AccessKey,
    from: &Sealer,
    to: &Sealer,
    rng: &dyn Rng,
) -> Result<AccessKey, Unsealable> {
    Ok(AccessKey { id: key.id, ..new_access_key(to, broker, Some(access_key(from, broker, key)?), rng) })
}

/// At most `most` access keys that another key than the first one of `sealer` encrypts, encrypted with the first one.
///
/// # Errors
/// `sealer` cannot decrypt one.
pub fn outdated_access_keys(
    state: &State,
    sealer: &Sealer,
    most: usize,
    rng: &dyn Rng,
) -> Result<Vec<(BrokerId, AccessKey)>, Unsealable> {
    let newest = sealer.key_ids().first().copied();
    let keys = state.hubs().flat_map(|hub| hub.keys.iter().map(|key| (hub.broker, key)));
    let outdated = keys.filter(|(_, key)| key_of(&key.sealed) != newest).take(most);
    outdated.map(|(broker, key)| Ok((broker, reseal_access_key(broker, key, sealer, sealer, rng)?))).collect()
}

/// Whether a connection may stay that the access key with this ID has admitted; `None`: it is anonymous.
///
/// # Errors
/// The hub or the key is gone, or the broker wants certificates.
pub fn still_in_hub(state: &State, broker: BrokerId, key: Option<u64>) -> Result<(), Denied> {
    let hub = state.hub(broker).ok_or(Denied::NoBroker)?;
    if state.auth_type(broker).has_certificate() {
        return Err(Denied::NoCertificate);
    }
    let stays = key.map_or(hub.anonymous, |id| hub.keys.iter().any(|key| key.id == id));
    if stays { Ok(()) } else { Err(Denied::UnknownKey) }
}
