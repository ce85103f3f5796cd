//! The request with which a browser begins a sign-in at the provider.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use ring::digest::{SHA256, digest};
use rookery_base::rng::Rng;
use rookery_metadata::SsoProvider;

use super::form;

/// A sign-in that has begun.
pub struct Authorization {
    /// Where the browser goes.
    pub url: String,
    /// The provider's redirect must repeat it.
    pub state: String,
    /// The secret without which the code of the redirect is useless (RFC 7636).
    pub verifier: String,
}

impl Authorization {
    pub fn new(provider: &SsoProvider, redirect_uri: &str, rng: &dyn Rng) -> Self {
        let state = random_text(rng);
        let verifier = random_text(rng);
        let query = form(&[
            ("response_type", "code"),
            ("client_id", &provider.client_id),
            ("redirect_uri", redirect_uri),
            ("scope", &provider.oauth_scopes),
            ("state", &state),
            ("nonce", &nonce_of(&verifier)),
            ("code_challenge", &hashed(&verifier)),
            ("code_challenge_method", "S256"),
        ]);
        let separator = if provider.authorization_url.contains('?') { '&' } else { '?' };
        Self { url: format!("{}{separator}{query}", provider.authorization_url), state, verifier }
    }
}

/// The nonce of a sign-in. It follows from the verifier, so a stolen code is useless even if the provider ignores PKCE.
pub fn nonce_of(verifier: &str) -> String {
    hashed(&format!("nonce {verifier}"))
}

fn hashed(text: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(digest(&SHA256, text.as_bytes()))
}

fn random_text(rng: &dyn Rng) -> String {
    let mut bytes = [0; 32];
    rng.fill(&mut bytes);
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}
