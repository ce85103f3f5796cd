//! The client's messages of SCRAM (RFC 5802). As in Kafka's own client, passwords are not normalized. PURE.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::{digest, hmac, pbkdf2};

/// The iteration counts that Kafka allows. Fewer would expose the password, and more would cost the node's CPU time.
const ITERATIONS: RangeInclusive<u32> = 4096..=16_384;

pub(super) struct Hash(hmac::Algorithm, pbkdf2::Algorithm);

pub(super) static SHA_256: Hash = Hash(hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256);
pub(super) static SHA_512: Hash = Hash(hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512);

pub(super) struct Scram<'a> {
    pub hash: &'a Hash,
    pub user: &'a str,
    pub password: &'a str,
    pub nonce: &'a str,
}

/// Checks that the server knows the password too.
pub(super) struct Verifier {
    server_key: hmac::Key,
    transcript: String,
}

impl Scram<'_> {
    pub(super) fn first_message(&self) -> String {
        format!("n,,{}", self.first_bare())
    }

    fn first_bare(&self) -> String {
        format!("n={},r={}", self.user.replace('=', "=3D").replace(',', "=2C"), self.nonce)
    }

    pub(super) fn final_message(&self, challenge: &str) -> Result<(String, Verifier), String> {
        let (nonce, salt, iterations) = parse_challenge(challenge).ok_or("its SCRAM challenge is malformed")?;
        if !nonce.starts_with(self.nonce) {
            return Err("its SCRAM challenge has the wrong nonce".to_owned());
        }
        if !ITERATIONS.contains(&iterations.get()) {
            let (min, max) = ITERATIONS.into_inner();
            return Err(format!("it asks for {iterations} SCRAM iterations; {min} to {max} are supported"));
        }
        let Hash(mac, derivation) = *self.hash;
        let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(mac, key), text.as_bytes());
        let mut salted = vec![0; mac.digest_algorithm().output_len()];
        pbkdf2::derive(derivation, iterations, &salt, self.password.as_bytes(), &mut salted);

        let without_proof = format!("c=biws,r={nonce}");
        let transcript = format!("{},{challenge},{without_proof}", self.first_bare());
        let client_key = sign(&salted, "Client Key");
        let signature = sign(digest::digest(mac.digest_algorithm(), client_key.as_ref()).as_ref(), &transcript);
        let proof: Vec<u8> = client_key.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect();
        let server_key = hmac::Key::new(mac, sign(&salted, "Server Key").as_ref());
        Ok((format!("{without_proof},p={}", STANDARD.encode(proof)), Verifier { server_key, transcript }))
    }
}

fn parse_challenge(challenge: &str) -> Option<(&str, Vec<u8>, NonZeroU32)> {
    let mut fields = challenge.split(',');
    let nonce = fields.next()?.strip_prefix("r=")?;
    let salt = STANDARD.decode(fields.next()?.strip_prefix("s=")?).ok()?;
    Some((nonce, salt, fields.next()?.strip_prefix("i=")?.parse().ok()?))
}

impl Verifier {
    pub(super) fn verify(&self, response: &str) -> Result<(), String> {
        let field = response.split(',').next().unwrap_or_default();
        if let Some(error) = field.strip_prefix("e=") {
            return Err(error.to_owned());
        }
        let signature = field.strip_prefix("v=").and_then(|text| STANDARD.decode(text).ok()).unwrap_or_default();
        hmac::verify(&self.server_key, self.transcript.as_bytes(), &signature)
            .map_err(|_| "the server did not prove that it knows the password".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    static SCRAM: Scram<'_> = Scram { hash: &SHA_256, user: "user", password: "pencil", nonce: "rOprNGfwEbeRWgbNEkqO" };
    const CHALLENGE: &str = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";

    #[test]
    fn the_example_of_rfc_7677_works() {
        let (message, verifier) = SCRAM.final_message(CHALLENGE).unwrap();
        assert!(message.ends_with(",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="), "{message}");
        assert_eq!(verifier.verify("v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="), Ok(()));
        assert!(verifier.verify("v=7rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=").is_err());
        assert!(verifier.verify("").is_err());
    }

    #[test]
    fn a_weak_costly_or_replayed_challenge_is_refused() {
        for (from, to) in [("4096", "1"), ("4096", "16385"), ("r=rO", "r=xx"), ("r=", "m=x,r=")] {
            assert!(SCRAM.final_message(&CHALLENGE.replace(from, to)).is_err(), "{to}");
        }
    }
}
