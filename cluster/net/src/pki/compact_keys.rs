//! TLS 1.3 cipher suites whose keys take little memory while a connection is idle.
//!
//! ring expands a key to more than 500 bytes, and rustls keeps one for each direction. Expanding takes much less time than a
//! write to a socket. So these suites keep an expanded key only while the records are large.

#[cfg(test)]
mod tests;

use std::sync::LazyLock;

use ring::aead::{self, Aad, Algorithm, LessSafeKey, UnboundKey};
use ring::error::Unspecified;
use rustls::crypto::cipher::{
    AeadKey, InboundOpaqueMessage, InboundPlainMessage, Iv, MessageDecrypter, MessageEncrypter, Nonce,
    OutboundOpaqueMessage, OutboundPlainMessage, PrefixedPayload, Tls13AeadAlgorithm, UnsupportedOperationError,
    make_tls13_aad,
};
use rustls::crypto::{CipherSuiteCommon, CryptoProvider};
use rustls::{CipherSuite, ConnectionTrafficSecrets, ContentType, Error, ProtocolVersion, Tls13CipherSuite};

use super::crypto_provider;

/// After a record of so many bytes, the key stays expanded for the next one.
const LARGE_RECORD_BYTES: usize = 1 << 10;

static CIPHERS: [(CipherSuite, Cipher); 3] = [
    (CipherSuite::TLS13_AES_128_GCM_SHA256, Cipher(&aead::AES_128_GCM)),
    (CipherSuite::TLS13_AES_256_GCM_SHA384, Cipher(&aead::AES_256_GCM)),
    (CipherSuite::TLS13_CHACHA20_POLY1305_SHA256, Cipher(&aead::CHACHA20_POLY1305)),
];

/// The hashes, the key schedule and the limits are those of rustls.
static SUITES: LazyLock<Vec<Tls13CipherSuite>> = LazyLock::new(|| {
    let compact = |usual: &Tls13CipherSuite| {
        let (_, aead_alg) = CIPHERS.iter().find(|(name, _)| *name == usual.common.suite)?;
        Some(Tls13CipherSuite { common: CipherSuiteCommon { ..usual.common }, aead_alg, ..*usual })
    };
    crypto_provider().cipher_suites.iter().filter_map(|suite| compact(suite.tls13()?)).collect()
});

/// [`crypto_provider`] with these suites.
pub(super) fn provider() -> CryptoProvider {
    let mut provider = crypto_provider();
    for usual in &mut provider.cipher_suites {
        *usual = SUITES.iter().find(|compact| compact.common.suite == usual.suite()).map_or(*usual, Into::into);
    }
    provider
}

struct Cipher(&'static Algorithm);

impl Tls13AeadAlgorithm for Cipher {
    fn encrypter(&self, key: AeadKey, iv: Iv) -> Box<dyn MessageEncrypter> {
        Box::new(TrafficKey { algorithm: self.0, key, iv, expanded: None })
    }

    fn decrypter(&self, key: AeadKey, iv: Iv) -> Box<dyn MessageDecrypter> {
        Box::new(TrafficKey { algorithm: self.0, key, iv, expanded: None })
    }

    fn key_len(&self) -> usize {
        self.0.key_len()
    }

    fn extract_keys(&self, _: AeadKey, _: Iv) -> Result<ConnectionTrafficSecrets, UnsupportedOperationError> {
        Err(UnsupportedOperationError)
    }
}

/// Protects the records of one direction (RFC 8446 §5.2). rustls numbers them.
struct TrafficKey {
    algorithm: &'static Algorithm,
    key: AeadKey,
    iv: Iv,
    expanded: Option<Box<LessSafeKey>>,
}

impl TrafficKey {
    /// Calls `cipher` for the record with this sequence number, which has `length` bytes after its header.
    fn apply<T>(
        &mut self,
        (sequence, length): (u64, usize),
        cipher: impl FnOnce(&LessSafeKey, aead::Nonce, Aad<[u8; 5]>) -> Result<T, Unspecified>,
    ) -> Result<T, Unspecified> {
        let nonce = aead::Nonce::assume_unique_for_key(Nonce::new(&self.iv, sequence).0);
        let (header, is_large) = (Aad::from(make_tls13_aad(length)), length >= LARGE_RECORD_BYTES);
        let expand = || UnboundKey::new(self.algorithm, self.key.as_ref()).map(LessSafeKey::new);
        match (self.expanded.take(), is_large) {
            (Some(key), true) => cipher(self.expanded.insert(key), nonce, header),
            (None, true) => cipher(self.expanded.insert(Box::new(expand()?)), nonce, header),
            (Some(key), false) => cipher(&key, nonce, header),
            (None, false) => cipher(&expand()?, nonce, header),
        }
    }
}

impl MessageEncrypter for TrafficKey {
    fn encrypt(&mut self, plain: OutboundPlainMessage<'_>, sequence: u64) -> Result<OutboundOpaqueMessage, Error> {
        let length = self.encrypted_payload_len(plain.payload.len());
        let mut body = PrefixedPayload::with_capacity(length);
        body.extend_from_chunks(&plain.payload);
        body.extend_from_slice(&[plain.typ.into()]);
        match self
            .apply((sequence, length), |key, nonce, header| key.seal_in_place_append_tag(nonce, header, &mut body))
        {
            // The header has this type and version, whatever the record contains.
            Ok(()) => Ok(OutboundOpaqueMessage::new(ContentType::ApplicationData, ProtocolVersion::TLSv1_2, body)),
            Err(Unspecified) => Err(Error::EncryptError),
        }
    }

    fn encrypted_payload_len(&self, plain_bytes: usize) -> usize {
        const TYPE_BYTES: usize = 1;
        plain_bytes + TYPE_BYTES + self.algorithm.tag_len()
    }
}

impl MessageDecrypter for TrafficKey {
    fn decrypt<'a>(
        &mut self,
        mut record: InboundOpaqueMessage<'a>,
        sequence: u64,
    ) -> Result<InboundPlainMessage<'a>, Error> {
        let body = &mut record.payload;
        let plain_bytes =
            self.apply((sequence, body.len()), |key, nonce, header| Ok(key.open_in_place(nonce, header, body)?.len()));
        body.truncate(plain_bytes.map_err(|Unspecified| Error::DecryptError)?);
        record.into_tls13_unpadded_message()
    }
}
