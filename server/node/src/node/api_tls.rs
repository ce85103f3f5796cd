//! The certificates of the API's ports: the node's own, or one for a name in `api.names`.

use std::sync::{Arc, OnceLock};

use rookery_net::pki::{DynamicResolver, KeyKind, NameVerdict, NodeTls};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::lifecycle::authority::Authority;

pub(super) struct ApiCertificates {
    own: Arc<dyn ResolvesServerCert>,
    names: Vec<String>,
    authority: Arc<Authority>,
    /// Made at its first use, because a new node opens its ports before it has the authority's key.
    signer: OnceLock<DynamicResolver>,
}

impl ApiCertificates {
    pub(super) fn new(names: &[String], tls: &NodeTls, authority: Arc<Authority>) -> Arc<Self> {
        Arc::new(Self { own: tls.resolver(), names: names.to_vec(), authority, signer: OnceLock::new() })
    }

    fn signer(&self) -> Option<&DynamicResolver> {
        self.signer.get().or_else(|| {
            let Authority { metadata, clock, rng, .. } = &*self.authority;
            let ca = self.authority.ca(&metadata.view());
            let ca =
                ca.inspect_err(|why| tracing::warn!(why, "cannot sign a certificate for a name in api.names")).ok()?;
            let unsigned = DynamicResolver::new(Box::new(|_| NameVerdict::Issue), Vec::new());
            Some(
                self.signer.get_or_init(|| unsigned.with_signer(ca.into(), KeyKind::Ecdsa, clock.clone(), rng.clone())),
            )
        })
    }
}

impl ResolvesServerCert for ApiCertificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let shared = hello.server_name().filter(|name| self.names.iter().any(|it| it.eq_ignore_ascii_case(name)));
        shared.and_then(|name| self.signer()?.certificate_for(Some(name))).or_else(|| self.own.resolve(hello))
    }
}

impl std::fmt::Debug for ApiCertificates {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ApiCertificates").field("names", &self.names).finish_non_exhaustive()
    }
}
