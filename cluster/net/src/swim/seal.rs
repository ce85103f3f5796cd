//! Encrypts datagrams: key ID (1 byte), nonce (12 random bytes), the content in ChaCha20-Poly1305 (RFC 8439), and its tag
//! (16 bytes).
//!
//! Anybody can send a recorded datagram again. This does no harm: receivers order what datagrams say by incarnations, so
//! old news loses, and no decision depends on a datagram alone.

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use rookery_base::rng::Rng;

/// What sealing adds, bytes.
pub const SEAL_OVERHEAD: usize = 1 + NONCE_LEN + 16;
const HEAD: usize = 1 + NONCE_LEN;

/// Every datagram names its key. So far there is only one.
const KEY_ID: u8 = 1;

/// The cluster's key for datagrams.
pub struct DatagramKey(LessSafeKey);

impl DatagramKey {
    /// Seals and opens with `key`.
    pub fn new(key: &[u8; 32]) -> Self {
        Self(LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, key).expect("the key has the algorithm's length")))
    }

    pub(super) fn seal(&self, content: &[u8], rng: &dyn Rng) -> Option<Vec<u8>> {
        let mut nonce = [0; NONCE_LEN];
        rng.fill(&mut nonce);
        let mut sealed = Vec::with_capacity(SEAL_OVERHEAD + content.len());
        sealed.push(KEY_ID);
        sealed.extend_from_slice(&nonce);
        sealed.extend_from_slice(content);
        let nonce = Nonce::assume_unique_for_key(nonce);
        let tag = self.0.seal_in_place_separate_tag(nonce, Aad::from([KEY_ID]), &mut sealed[HEAD..]).ok()?;
        sealed.extend_from_slice(tag.as_ref());
        Some(sealed)
    }

    /// The content, if it was sealed with this key.
    pub(super) fn open<'a>(&self, sealed: &'a mut [u8]) -> Option<&'a [u8]> {
        let (head, content) = sealed.split_at_mut_checked(HEAD)?;
        if head[0] != KEY_ID {
            return None;
        }
        let nonce = Nonce::try_assume_unique_for_key(&head[1..]).ok()?;
        self.0.open_in_place(nonce, Aad::from([KEY_ID]), content).ok().map(|content| &*content)
    }
}

impl std::fmt::Debug for DatagramKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DatagramKey").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use rookery_base::rng::SystemRng;

    use super::*;

    #[test]
    fn only_the_same_key_opens() {
        let ours = DatagramKey::new(&[2; 32]);
        let sealed = ours.seal(b"news", &SystemRng).unwrap();
        assert_eq!((sealed.len(), sealed[0]), (4 + SEAL_OVERHEAD, 1), "nodes of every release seal with key 1");
        assert_eq!(ours.open(&mut sealed.clone()), Some(&b"news"[..]));
        assert_eq!(DatagramKey::new(&[9; 32]).open(&mut sealed.clone()), None);
    }

    #[test]
    fn a_changed_byte_anywhere_is_noticed() {
        let key = DatagramKey::new(&[1; 32]);
        let sealed = key.seal(b"news", &SystemRng).unwrap();
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert_eq!(key.open(&mut changed), None, "byte {at}");
            assert_eq!(key.open(&mut sealed.clone()[..at]), None, "cut at {at}");
        }
    }
}
