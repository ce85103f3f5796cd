//! EdDSA for the crate `jsonwebtoken`: ring signs, and ed25519-dalek verifies. Every other algorithm is refused, so a token
//! cannot trick the check into using one.

use std::cell::Cell;
use std::sync::Once;

use ed25519_dalek::{Signature, VerifyingKey};
use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{ErrorKind, Result};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, EncodingKey};
use ring::signature::Ed25519KeyPair;
use signature::{Error, Signer, Verifier};

struct EdSigner(Ed25519KeyPair);

struct EdVerifier(VerifyingKey);

static PROVIDER: CryptoProvider =
    CryptoProvider { signer_factory: signer, verifier_factory: verifier, key_utils: KeyUtils::new_unimplemented() };

thread_local! {
    /// Decoding a key takes a tenth as long as checking a signature, and clients that come together mostly have the same key.
    static LAST_KEY: Cell<Option<VerifyingKey>> = const { Cell::new(None) };
}

/// Makes this the provider of `jsonwebtoken` in this process. May be called any number of times.
pub(super) fn install() {
    static ONCE: Once = Once::new();
    // Fails only if another provider was installed before. Only this function installs one.
    ONCE.call_once(|| _ = PROVIDER.install_default());
}

fn signer(algorithm: &Algorithm, key: &EncodingKey) -> Result<Box<dyn JwtSigner>> {
    if *algorithm != Algorithm::EdDSA || key.family() != AlgorithmFamily::Ed {
        return Err(ErrorKind::InvalidAlgorithm.into());
    }
    let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(key.as_bytes()).map_err(|_| ErrorKind::InvalidEddsaKey)?;
    Ok(Box::new(EdSigner(pair)))
}

fn verifier(algorithm: &Algorithm, key: &DecodingKey) -> Result<Box<dyn JwtVerifier>> {
    if *algorithm != Algorithm::EdDSA || key.family() != AlgorithmFamily::Ed {
        return Err(ErrorKind::InvalidAlgorithm.into());
    }
    let bytes = key.try_get_as_bytes()?;
    let key = match LAST_KEY.get() {
        Some(last) if last.as_bytes() == bytes => last,
        _ => VerifyingKey::try_from(bytes).map_err(|_| ErrorKind::InvalidEddsaKey)?,
    };
    LAST_KEY.set(Some(key));
    Ok(Box::new(EdVerifier(key)))
}

impl Verifier<Vec<u8>> for EdVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> std::result::Result<(), Error> {
        let signature = Signature::from_slice(signature).map_err(|_| Error::new())?;
        // ed25519-dalek has another version of the crate `signature` than jsonwebtoken.
        ed25519_dalek::Verifier::verify(&self.0, message, &signature).map_err(|_| Error::new())
    }
}

impl JwtVerifier for EdVerifier {
    fn algorithm(&self) -> Algorithm {
        Algorithm::EdDSA
    }
}

impl Signer<Vec<u8>> for EdSigner {
    fn try_sign(&self, message: &[u8]) -> std::result::Result<Vec<u8>, Error> {
        Ok(self.0.sign(message).as_ref().to_vec())
    }
}

impl JwtSigner for EdSigner {
    fn algorithm(&self) -> Algorithm {
        Algorithm::EdDSA
    }
}
