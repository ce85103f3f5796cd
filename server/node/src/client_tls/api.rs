//! Chooses the certificate on the ports of the API.

use std::sync::Arc;

use rookery_config::{ApiConfig, Config, NodeConfig};
use rookery_edge::admission::{NameOf, broker_of_name};
use rookery_net::pki::WithRsa;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::ClientCertificates;

/// Serves the operator's certificates by SNI. At the node's own names, programs expect the cluster's CA.
pub struct ApiCertificates {
    certificates: Arc<ClientCertificates>,
    api: ApiConfig,
    node: NodeConfig,
}

impl ApiCertificates {
    pub fn new(config: &Config, certificates: Arc<ClientCertificates>) -> Arc<Self> {
        Arc::new(Self { certificates, api: config.api.clone(), node: config.node.clone() })
    }

    /// `None` stands for the node's own certificate.
    fn by_name(&self, hello: &ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let names = [hello.server_name()?.trim_end_matches('.').to_ascii_lowercase()];
        let [name] = &names;
        let WithRsa { usual, rsa } = &*self.certificates.resolvers;
        let is_api_name = self.api.names.contains(name);
        if self.api.prefers_operator_certificate || !(is_api_name || self.certificates.node.covers(&names)) {
            let mut files = [usual, rsa].into_iter().filter_map(|resolver| resolver.file_for(name));
            if let Some(file) = files.find(|it| it.key.choose_scheme(hello.signature_schemes()).is_some()) {
                return Some(file);
            }
        }
        let view = self.certificates.authority.metadata.view();
        let is_known = is_api_name
            || *name == self.node.domain
            || self.node.names.contains(name)
            || matches!(broker_of_name(&view, name, &self.node.domain), NameOf::Broker(_));
        if is_known { usual.sign(&names) } else { None }
    }
}

impl ResolvesServerCert for ApiCertificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.by_name(&hello).or_else(|| self.certificates.node.resolver().resolve(hello))
    }
}

impl std::fmt::Debug for ApiCertificates {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ApiCertificates").finish_non_exhaustive()
    }
}
