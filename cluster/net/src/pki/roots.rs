//! The CAs that a node trusts for other nodes. There are two during a rotation.

use std::sync::Arc;

use parking_lot::RwLock;
use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::pki_types::CertificateDer;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;

use super::clients::authorities;
use super::names::parse;
use super::{PkiError, crypto_provider};

/// All TLS configurations of a node share this, so a change applies to each later handshake.
pub(super) type SharedRoots = Arc<RwLock<Roots>>;

#[derive(Debug)]
pub(super) struct Roots {
    pub certificates: Vec<CertificateDer<'static>>,
    pub servers: Arc<WebPkiServerVerifier>,
    pub clients: Arc<dyn ClientCertVerifier>,
}

impl Roots {
    pub fn from_pem(bundle: &str) -> Result<Self, PkiError> {
        let certificates = authorities(bundle)?;
        let mut store = RootCertStore::empty();
        for certificate in &certificates {
            store.add(certificate.clone())?;
        }
        let store = Arc::new(store);
        let provider = Arc::new(crypto_provider());
        let servers = WebPkiServerVerifier::builder_with_provider(store.clone(), provider.clone()).build();
        let clients = WebPkiClientVerifier::builder_with_provider(store, provider).allow_unauthenticated().build();
        let unreadable = |error| PkiError::unreadable("certificate of a CA", error);
        Ok(Self { certificates, servers: servers.map_err(unreadable)?, clients: clients.map_err(unreadable)? })
    }

    /// The CA that `leaf` names as its issuer.
    pub fn issuer_of(&self, leaf: &[u8]) -> Result<CertificateDer<'static>, PkiError> {
        let leaf = parse(leaf)?;
        let is_issuer = |ca: &[u8]| parse(ca).is_ok_and(|ca| ca.subject().as_raw() == leaf.issuer().as_raw());
        self.certificates.iter().find(|ca| is_issuer(ca)).cloned().ok_or(PkiError::UnknownIssuer)
    }
}
