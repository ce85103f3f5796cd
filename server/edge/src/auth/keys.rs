//! Brokers' signing keys: creates them, signs with them, and shows the public keys as a JWK set.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use ed25519_dalek::Signer;
use ed25519_dalek::pkcs8::EncodePrivateKey;
use jsonwebtoken::EncodingKey;
use rookery_base::rng::Rng;
use rookery_metadata::{Broker, Key, Kid, NewKey, State};
use serde::{Deserialize, Serialize};

use super::sealing::{Sealer, Unsealable, key_of};

/// A public key as a JSON Web Key (RFC 8037 §2), with its members in the order of Cloudflare's documentation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Jwk {
    /// `sig`.
    #[serde(rename = "use")]
    pub usage: String,
    /// `OKP`.
    pub kty: String,
    /// The key ID: the thumbprint of the key.
    pub kid: String,
    /// `Ed25519`.
    pub crv: String,
    /// `EdDSA`.
    pub alg: String,
    /// The public key, base64url without padding.
    pub x: String,
}

/// A JSON Web Key Set (RFC 7517 §5).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JwkSet {
    /// The keys.
    pub keys: Vec<Jwk>,
}

/// A decrypted private key. It signs clients' tokens and hook requests.
pub struct SigningKey {
    /// Its key ID.
    pub kid: Kid,
    key: ed25519_dalek::SigningKey,
}

impl SigningKey {
    /// The Ed25519 signature of `message`.
    pub fn sign(&self, message: &[u8]) -> [u8; 64] {
        self.key.sign(message).to_bytes()
    }

    pub(super) fn encoding_key(&self) -> Option<EncodingKey> {
        let der = self.key.to_pkcs8_der().ok()?;
        Some(EncodingKey::from_ed_der(der.as_bytes()))
    }
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SigningKey").field("kid", &self.kid).finish_non_exhaustive()
    }
}

/// RFC 7638 SHA-256 thumbprint of an Ed25519 public key, base64url without padding.
pub fn thumbprint(public: &[u8; 32]) -> String {
    let x = URL_SAFE_NO_PAD.encode(public);
    let canonical = format!(r#"{{"crv":"Ed25519","kty":"OKP","x":"{x}"}}"#);
    URL_SAFE_NO_PAD.encode(ring::digest::digest(&ring::digest::SHA256, canonical.as_bytes()))
}

/// Creates a key pair for a metadata command, with the private key encrypted.
pub fn generate_key(sealer: &Sealer, rng: &dyn Rng) -> NewKey {
    let mut seed = [0; 32];
    rng.fill(&mut seed);
    let public = ed25519_dalek::SigningKey::from_bytes(&seed).verifying_key().to_bytes();
    let kid = Kid::from(thumbprint(&public).as_str());
    let sealed = sealer.seal(kid.as_str().as_bytes(), &seed, rng).into();
    NewKey { kid, public, sealed }
}

/// Encrypts a broker's private keys with `to`; until now they are encrypted with `from`.
///
/// # Errors
/// `from` cannot decrypt a key.
pub fn reseal(broker: &mut Broker, from: &Sealer, to: &Sealer, rng: &dyn Rng) -> Result<(), Unsealable> {
    broker.keys.iter_mut().try_for_each(|key| {
        key.sealed = resealed(key, from, to, rng)?;
        Ok(())
    })
}

fn resealed(key: &Key, from: &Sealer, to: &Sealer, rng: &dyn Rng) -> Result<Bytes, Unsealable> {
    let purpose = key.kid.as_str().as_bytes();
    from.unseal(purpose, &key.sealed).map(|seed| to.seal(purpose, &seed, rng).into())
}

/// The private keys of all brokers that another key than the first one of `sealer` encrypts, `most` of them at most.
/// They are encrypted with the first one now.
///
/// # Errors
/// `sealer` cannot decrypt a key.
pub fn outdated(state: &State, sealer: &Sealer, most: usize, rng: &dyn Rng) -> Result<Vec<(Kid, Bytes)>, Unsealable> {
    let newest = sealer.key_ids().first().copied();
    let keys = state.brokers().flat_map(|broker| &broker.keys).filter(|key| key_of(&key.sealed) != newest);
    keys.take(most).map(|key| Ok((key.kid.clone(), resealed(key, sealer, sealer, rng)?))).collect()
}

/// Decrypts a private key.
pub fn signing_key(sealer: &Sealer, key: &Key) -> Result<SigningKey, Unsealable> {
    let seed = sealer.unseal(key.kid.as_str().as_bytes(), &key.sealed)?;
    let seed: [u8; 32] = seed.try_into().map_err(|_| Unsealable)?;
    let secret = ed25519_dalek::SigningKey::from_bytes(&seed);
    if secret.verifying_key().to_bytes() != key.public {
        return Err(Unsealable);
    }
    Ok(SigningKey { kid: key.kid.clone(), key: secret })
}

/// The public keys that verify a broker's tokens and hook requests, retired keys included.
pub fn jwk_set(broker: &Broker) -> JwkSet {
    JwkSet { keys: broker.keys.iter().map(jwk).collect() }
}

fn jwk(key: &Key) -> Jwk {
    Jwk {
        usage: "sig".into(),
        kty: "OKP".into(),
        kid: key.kid.as_str().into(),
        crv: "Ed25519".into(),
        alg: "EdDSA".into(),
        x: URL_SAFE_NO_PAD.encode(key.public),
    }
}
