//! The public keys of other issuers.

use std::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256, RSA_PSS_2048_8192_SHA256,
    RsaPublicKeyComponents, UnparsedPublicKey,
};
use rookery_metadata::{LoginAlgorithm, LoginKey, MAX_LOGIN_KEYS};
use serde_json::Value;

/// Length of the modulus of an RSA key, bytes: 2048 to 4096 bits. With larger numbers, a check takes too long.
const RSA_BYTES: RangeInclusive<usize> = 256..=512;
/// Length of its exponent, bytes. The usual one is 65537.
const EXPONENT_BYTES: RangeInclusive<usize> = 1..=3;

/// The name of an algorithm in tokens (RFC 7518 §3.1, RFC 8037 §3.1).
pub fn algorithm_name(algorithm: LoginAlgorithm) -> &'static str {
    match algorithm {
        LoginAlgorithm::EdDsa => "EdDSA",
        LoginAlgorithm::Es256 => "ES256",
        LoginAlgorithm::Es384 => "ES384",
        LoginAlgorithm::Rs256 | LoginAlgorithm::Rsa => "RS256",
        LoginAlgorithm::Ps256 => "PS256",
    }
}

/// Whether tokens and key sets call the algorithm so. Some issuers name the curve instead of EdDSA.
pub(super) fn has_name(algorithm: LoginAlgorithm, name: &str) -> bool {
    name == algorithm_name(algorithm)
        || matches!((algorithm, name), (LoginAlgorithm::EdDsa, "Ed25519") | (LoginAlgorithm::Rsa, "PS256"))
}

/// The keys of a JSON Web Key Set (RFC 7517 §5) that can verify tokens here; maybe none. A single key is good too.
///
/// # Errors
/// What is wrong with the set.
pub fn login_keys(set: &str) -> Result<Vec<LoginKey>, String> {
    let set: Value = serde_json::from_str(set).map_err(|error| format!("it is not JSON: {error}"))?;
    let all = match set.get("keys") {
        Some(Value::Array(keys)) => keys.as_slice(),
        None if set.get("kty").is_some() => std::slice::from_ref(&set),
        _ => return Err("it is not a JSON Web Key Set: it has no list `keys`".to_owned()),
    };
    let keys: Vec<LoginKey> = all.iter().filter_map(key).collect();
    match keys.len() {
        ..=MAX_LOGIN_KEYS => Ok(keys),
        many => Err(format!("it has {many} keys, and at most {MAX_LOGIN_KEYS} are possible")),
    }
}

/// `None` if the key is for another purpose or algorithm.
fn key(jwk: &Value) -> Option<LoginKey> {
    let text = |name: &str| jwk.get(name).and_then(Value::as_str);
    let bytes = |name: &str| URL_SAFE_NO_PAD.decode(text(name)?.trim_end_matches('=')).ok();
    let coordinate = |name: &str, length| bytes(name).filter(|bytes| bytes.len() == length);
    let point = |length| Some([vec![4], coordinate("x", length)?, coordinate("y", length)?].concat());
    let number = |name: &str, length: RangeInclusive<usize>| {
        let number: Vec<u8> = bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect();
        length.contains(&number.len()).then_some(number)
    };
    let (algorithm, public, exponent) = match (text("kty")?, text("crv")) {
        ("OKP", Some("Ed25519")) => (LoginAlgorithm::EdDsa, coordinate("x", 32)?, Vec::new()),
        ("EC", Some("P-256")) => (LoginAlgorithm::Es256, point(32)?, Vec::new()),
        ("EC", Some("P-384")) => (LoginAlgorithm::Es384, point(48)?, Vec::new()),
        ("RSA", _) => {
            let algorithm = match text("alg") {
                None => LoginAlgorithm::Rsa,
                Some("PS256") => LoginAlgorithm::Ps256,
                Some(_) => LoginAlgorithm::Rs256,
            };
            (algorithm, number("n", RSA_BYTES)?, number("e", EXPONENT_BYTES)?)
        }
        _ => return None,
    };
    // Some issuers publish the operations of the private key.
    let verifies = |operations: &Vec<Value>| operations.iter().any(|it| it == "verify" || it == "sign");
    let for_signatures = text("use").is_none_or(|usage| usage == "sig")
        && jwk.get("key_ops").and_then(Value::as_array).is_none_or(verifies);
    let same = text("alg").is_none_or(|name| has_name(algorithm, name));
    let id = text("kid").unwrap_or_default().to_owned();
    (for_signatures && same).then(|| LoginKey { id, algorithm, public: public.into(), exponent: exponent.into() })
}

/// Whether `signature` is that of `message`. `name` is the algorithm that the token names.
pub(super) fn verifies(key: &LoginKey, name: &str, message: &[u8], signature: &[u8]) -> bool {
    let checked = match key.algorithm {
        LoginAlgorithm::EdDsa => UnparsedPublicKey::new(&ED25519, &key.public).verify(message, signature),
        LoginAlgorithm::Es256 => {
            UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, &key.public).verify(message, signature)
        }
        LoginAlgorithm::Es384 => {
            UnparsedPublicKey::new(&ECDSA_P384_SHA384_FIXED, &key.public).verify(message, signature)
        }
        LoginAlgorithm::Rs256 | LoginAlgorithm::Ps256 | LoginAlgorithm::Rsa => {
            let padding = if name == "PS256" { &RSA_PSS_2048_8192_SHA256 } else { &RSA_PKCS1_2048_8192_SHA256 };
            RsaPublicKeyComponents { n: &key.public, e: &key.exponent }.verify(padding, message, signature)
        }
    };
    checked.is_ok()
}
