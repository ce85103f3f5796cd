//! The compact form of JSON Web Tokens (RFC 7515 §7.1): three parts in base64url, with dots between them. PURE.
//!
//! It knows no algorithm and no claim. A caller picks a key, checks the signature with that key's algorithm, and only
//! then reads the claims.
//!
//! It serves the tokens of other issuers and of hubs. The crate `jsonwebtoken`, which writes and checks the cluster's own
//! credentials, refuses some of them: those with the algorithm `Ed25519`, with a number as `kid`, or with padding. The
//! fuzz target `jwt_parts` compares the two.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Why a text is not a token.
#[derive(Debug, thiserror::Error)]
pub enum Malformed {
    /// It has fewer than three parts.
    #[error("it is not a JSON Web Token")]
    Parts,
    /// A part cannot be decoded.
    #[error("a part is not base64url")]
    Base64,
    /// The header or the claims are not the JSON that the caller reads.
    #[error("a part is not a JSON object")]
    Json(serde_json::Error),
}

/// A token whose signature is not checked.
#[derive(Clone, Copy, Debug)]
pub struct Token<'a> {
    /// What the signature covers: the first two parts, as they were written.
    pub signed: &'a str,
    /// Its algorithm, and the ID of its key.
    pub header: Part<'a>,
    /// Everything between the first dot and the last.
    pub claims: Part<'a>,
    /// The signature of `signed`.
    pub signature: Part<'a>,
}

/// A part of a token, in base64url.
#[derive(Clone, Copy, Debug)]
pub struct Part<'a>(pub &'a str);

impl<'a> Token<'a> {
    /// Splits a token, and decodes nothing.
    ///
    /// # Errors
    /// [`Malformed::Parts`].
    pub fn split(text: &'a str) -> Result<Self, Malformed> {
        let (signed, signature) = text.rsplit_once('.').ok_or(Malformed::Parts)?;
        let (header, claims) = signed.split_once('.').ok_or(Malformed::Parts)?;
        Ok(Self { signed, header: Part(header), claims: Part(claims), signature: Part(signature) })
    }
}

impl Part<'_> {
    /// The part without `=` at its end, which the standard forbids.
    #[must_use]
    pub fn unpadded(self) -> Self {
        Self(self.0.trim_end_matches('='))
    }

    /// Its bytes.
    ///
    /// # Errors
    /// [`Malformed::Base64`].
    pub fn bytes(self) -> Result<Vec<u8>, Malformed> {
        URL_SAFE_NO_PAD.decode(self.0).map_err(|_| Malformed::Base64)
    }

    /// Its JSON.
    ///
    /// # Errors
    /// It is not base64url, or not a `T`.
    pub fn json<T: DeserializeOwned>(self) -> Result<T, Malformed> {
        serde_json::from_slice(&self.bytes()?).map_err(Malformed::Json)
    }
}

/// A token with the signature that `sign` makes.
///
/// # Panics
/// The header or the claims have a map whose keys are not texts.
pub fn write<S: AsRef<[u8]>>(header: &impl Serialize, claims: &impl Serialize, sign: impl FnOnce(&str) -> S) -> String {
    let part = |json: serde_json::Result<Vec<u8>>| URL_SAFE_NO_PAD.encode(json.expect("it can be written as JSON"));
    let signed = format!("{}.{}", part(serde_json::to_vec(header)), part(serde_json::to_vec(claims)));
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(sign(&signed)))
}
