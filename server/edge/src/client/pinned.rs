//! Trusts a server whose own certificate was given as a CA. `openssl req -x509` marks a self-signed certificate as a CA,
//! and WebPKI never accepts such a certificate from a server.

use std::sync::Arc;

use rookery_net::pki::validity_of;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use super::ClientError;

#[derive(Debug)]
pub(super) struct Pinned {
    given: Vec<CertificateDer<'static>>,
    chains: Arc<WebPkiServerVerifier>,
}

impl Pinned {
    /// `roots` has the certificates of `pem`.
    pub(super) fn new(
        pem: &str,
        roots: Arc<RootCertStore>,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, ClientError> {
        let chains = WebPkiServerVerifier::builder_with_provider(roots, provider).build();
        let refuse = |problem| ClientError::Trust { what: "the given certificates".to_owned(), problem };
        let given = CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect();
        Ok(Self { given, chains: chains.map_err(|why| refuse(why.to_string()))? })
    }
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.given.iter().all(|it| it != end_entity) {
            return self.chains.verify_server_cert(end_entity, intermediates, name, ocsp_response, now);
        }
        // The name is not checked: the server has the key of a trusted CA, and could give itself any name.
        let validity = validity_of(end_entity).map_err(|_| CertificateError::BadEncoding)?;
        match now.as_secs().saturating_mul(1000) {
            now if now < validity.from.0 => Err(CertificateError::NotValidYet.into()),
            now if now > validity.until.0 => Err(CertificateError::Expired.into()),
            _ => Ok(ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}
