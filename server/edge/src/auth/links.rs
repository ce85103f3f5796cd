//! The secrets with which a link connects to a server.

use bytes::Bytes;
use rookery_base::ids::LinkId;
use rookery_base::rng::Rng;

use super::{Sealer, Unsealable};

/// An empty text means that there is none.
pub struct LinkSecrets {
    /// The password.
    pub password: String,
    /// The private key of the link's certificate, as PEM. It has no NUL character.
    pub key: String,
}

fn purpose(link: LinkId) -> Vec<u8> {
    format!("rookery/link/{link}").into_bytes()
}

impl LinkSecrets {
    /// Encrypts them for this link.
    pub fn seal(&self, link: LinkId, sealer: &Sealer, rng: &dyn Rng) -> Bytes {
        sealer.seal(&purpose(link), format!("{}\0{}", self.key, self.password).as_bytes(), rng).into()
    }

    /// Decrypts them.
    ///
    /// # Errors
    /// `sealer` lacks the key, or they belong to another link.
    pub fn unseal(link: LinkId, sealed: &[u8], sealer: &Sealer) -> Result<Self, Unsealable> {
        let text = String::from_utf8(sealer.unseal(&purpose(link), sealed)?).map_err(|_| Unsealable)?;
        let (key, password) = text.split_once('\0').ok_or(Unsealable)?;
        Ok(Self { password: password.to_owned(), key: key.to_owned() })
    }
}
