//! Between nodes, certificates are valid at any time.
//!
//! A certificate only proves which node calls. Whether that node still belongs to the cluster is checked in the
//! metadata, at each connection and request. An expiry date would add no safety: every node holds the authority's key
//! and could sign a new certificate for itself. But it would lock out nodes that were switched off for long, or whose
//! clock is wrong.

use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::names::{node_of, validity_of};
use super::roots::SharedRoots;

/// A time at which `certificate` is valid. The verifier gets it as the current time.
pub(super) fn moment_of(certificate: &CertificateDer<'_>) -> Result<UnixTime, Error> {
    let validity = validity_of(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(UnixTime::since_unix_epoch(Duration::from_millis(validity.from.0)))
}

/// The name of the node to which `certificate` belongs.
pub(super) fn name_in(certificate: &CertificateDer<'_>) -> Result<ServerName<'static>, Error> {
    let name = node_of(certificate).ok().flatten().and_then(|name| ServerName::try_from(name.to_string()).ok());
    Ok(name.ok_or(CertificateError::ApplicationVerificationFailure)?)
}

/// Verifies the certificates of nodes that this node calls.
#[derive(Debug)]
pub(super) struct Called {
    pub(super) roots: SharedRoots,
    /// Whether any node of the cluster may answer.
    pub(super) any: bool,
}

impl ServerCertVerifier for Called {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let own = if self.any { name_in(end_entity)? } else { name.to_owned() };
        self.roots.read().servers.verify_server_cert(
            end_entity,
            intermediates,
            &own,
            ocsp_response,
            moment_of(end_entity)?,
        )
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.roots.read().servers.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.roots.read().servers.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.roots.read().servers.supported_verify_schemes()
    }
}

/// Verifies the certificates of nodes that call this node.
#[derive(Debug)]
pub(super) struct Calling(pub(super) SharedRoots);

impl ClientCertVerifier for Calling {
    fn offer_client_auth(&self) -> bool {
        self.0.read().clients.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.0.read().clients.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // A node has only one certificate to choose from.
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.0.read().clients.verify_client_cert(end_entity, intermediates, moment_of(end_entity)?)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.read().clients.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.read().clients.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.read().clients.supported_verify_schemes()
    }
}
