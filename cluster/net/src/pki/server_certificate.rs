//! A certificate that the operator provides.

use std::sync::Arc;

use rustls::SignatureAlgorithm;
use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use x509_parser::x509::X509Version;

use super::PkiError;
use super::names::{Validity, dns_names, parse, validity_of};
use super::tls::certified_key;

/// A certificate chain with its private key.
#[derive(Clone, Debug)]
pub struct ServerCertificate {
    /// The DNS names of the first certificate, in lower case. They may be wildcards.
    pub names: Vec<String>,
    /// The validity of the first certificate.
    pub validity: Validity,
    pub(super) key: Arc<CertifiedKey>,
}

impl ServerCertificate {
    /// Reads a chain and its key. The certificate may have expired.
    ///
    /// # Errors
    /// One of them is malformed or unsupported, or they do not belong together.
    pub fn from_pem(chain_pem: &str, key_pem: &str) -> Result<Self, PkiError> {
        let chain: Vec<CertificateDer<'static>> = CertificateDer::pem_slice_iter(chain_pem.as_bytes())
            .collect::<Result<_, _>>()
            .map_err(|e| PkiError::unreadable("certificate", e))?;
        let leaf = chain.first().ok_or_else(|| PkiError::unreadable("certificate", "the file has none"))?;
        let version = parse(leaf)?.version();
        if version != X509Version::V3 {
            return Err(PkiError::OldVersion(version.0.saturating_add(1)));
        }
        let names = dns_names(leaf)?.iter().map(|name| name.to_ascii_lowercase()).collect();
        Ok(Self { names, validity: validity_of(leaf)?, key: certified_key(chain, key_pem)? })
    }

    /// Whether clients accept it for `host`, a DNS name or an IP address.
    pub fn covers(&self, host: &str) -> bool {
        let Some(Ok(certificate)) = self.key.cert.first().map(ParsedCertificate::try_from) else { return false };
        ServerName::try_from(host).is_ok_and(|name| verify_server_name(&certificate, &name).is_ok())
    }

    pub fn is_rsa(&self) -> bool {
        self.key.key.algorithm() == SignatureAlgorithm::RSA
    }
}
