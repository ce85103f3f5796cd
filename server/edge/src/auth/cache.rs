//! Remembers tokens with a valid signature, by their SHA-256. What can change (key, revocation, times) is not
//! remembered. A look-up by hash takes the same time however close a guessed token is to a real one.

use std::collections::HashMap;
use std::sync::Arc;

use rookery_base::clock::UnixMillis;

use super::admits::Verified;

/// Most tokens in each of the two generations.
pub(super) const GENERATION: usize = 16_384;
/// Most bytes in each of the two generations. With usual claims, [`GENERATION`] is reached first.
pub(super) const GENERATION_BYTES: usize = 8 << 20;
/// Roughly how many bytes a token takes besides its texts.
const OVERHEAD: usize = 256;

/// The facts about a token that never change.
#[derive(Debug)]
pub(super) struct Signed {
    pub(super) verified: Verified,
    pub(super) not_before: Option<UnixMillis>,
}

impl Signed {
    /// Roughly how many bytes of memory it takes.
    pub(super) fn bytes(&self) -> usize {
        let Verified { client_id, jti, acl, .. } = &self.verified;
        OVERHEAD + client_id.len() + jti.len() + acl.bytes()
    }
}

/// Two generations of tokens. A full young generation replaces the old generation. A token that is looked up moves to
/// the young one, so tokens in use stay.
#[derive(Debug, Default)]
pub(super) struct Cache {
    young: Generation,
    old: Generation,
}

#[derive(Debug, Default)]
struct Generation {
    tokens: HashMap<[u8; 32], Arc<Signed>>,
    bytes: usize,
}

impl Cache {
    pub(super) fn get(&mut self, hash: &[u8; 32]) -> Option<Arc<Signed>> {
        if let Some(signed) = self.young.tokens.get(hash) {
            return Some(signed.clone());
        }
        let signed = self.old.remove(hash)?;
        self.insert(*hash, signed.clone());
        Some(signed)
    }

    pub(super) fn insert(&mut self, hash: [u8; 32], signed: Arc<Signed>) {
        if !self.young.has_room(&signed) {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(hash, signed);
    }

    #[cfg(test)]
    pub(super) fn size(&self) -> (usize, usize) {
        (self.young.tokens.len() + self.old.tokens.len(), self.young.bytes + self.old.bytes)
    }
}

impl Generation {
    fn has_room(&self, signed: &Signed) -> bool {
        self.tokens.len() < GENERATION && self.bytes + signed.bytes() <= GENERATION_BYTES
    }

    fn insert(&mut self, hash: [u8; 32], signed: Arc<Signed>) {
        self.bytes += signed.bytes();
        if let Some(before) = self.tokens.insert(hash, signed) {
            self.bytes -= before.bytes();
        }
    }

    fn remove(&mut self, hash: &[u8; 32]) -> Option<Arc<Signed>> {
        let signed = self.tokens.remove(hash)?;
        self.bytes -= signed.bytes();
        Some(signed)
    }
}
