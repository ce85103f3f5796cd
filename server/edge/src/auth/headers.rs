//! Encrypts the values of a tenant's own HTTP headers.

use rookery_base::ids::BrokerId;
use rookery_base::rng::Rng;
use rookery_metadata::SecretHeaders;

use super::{Sealer, Unsealable};

/// Names and values. No value has a line end.
pub type Headers = Vec<(String, String)>;

pub(super) fn purpose(broker: BrokerId) -> Vec<u8> {
    format!("rookery/headers/{broker}").into_bytes()
}

/// The stored form.
pub fn seal_headers(broker: BrokerId, headers: Headers, sealer: &Sealer, rng: &dyn Rng) -> SecretHeaders {
    let (names, values): (_, Vec<_>) = headers.into_iter().unzip();
    SecretHeaders { names, sealed: sealer.seal(&purpose(broker), values.join("\n").as_bytes(), rng).into() }
}

/// Reverses [`seal_headers`].
///
/// # Errors
/// `sealer` lacks the key.
pub fn unseal_headers(
    broker: BrokerId,
    stored: Option<&SecretHeaders>,
    sealer: &Sealer,
) -> Result<Headers, Unsealable> {
    let Some(SecretHeaders { names, sealed }) = stored else { return Ok(Vec::new()) };
    let values = String::from_utf8(sealer.unseal(&purpose(broker), sealed)?).map_err(|_| Unsealable)?;
    Ok(names.iter().cloned().zip(values.split('\n').map(str::to_owned)).collect())
}
