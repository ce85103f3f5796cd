//! The client's side of OpenID Connect, with which administrators sign in: the authorization code flow with PKCE.
//!
//! A node remembers nothing between the steps of a sign-in, so each step may reach another node. The browser or the
//! command line keeps the state and the verifier.

mod authorization;
mod id_token;
mod provider;

pub use authorization::{Authorization, nonce_of};
use bytes::Bytes;
pub use id_token::{BadIdToken, IdToken};
pub use provider::{Code, Issued, ProviderError, discover, redeem, user_info};
use rookery_base::rng::Rng;

use crate::auth::{Sealer, Unsealable};

/// The purpose for which the client secret is encrypted.
pub const SECRET_PURPOSE: &[u8] = b"rookery/sso";

/// Decrypts the client secret with `from`, and encrypts it with `to`.
///
/// # Errors
/// `from` lacks the key.
pub fn reseal_secret(sealed: &[u8], from: &Sealer, to: &Sealer, rng: &dyn Rng) -> Result<Bytes, Unsealable> {
    Ok(to.seal(SECRET_PURPOSE, &from.unseal(SECRET_PURPOSE, sealed)?, rng).into())
}

fn form(pairs: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
}
