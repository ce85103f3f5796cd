//! Reads certificate revocation lists (RFC 5280 §5).

use rookery_base::clock::UnixMillis;
use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::oid_registry::{OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER, OID_X509_EXT_ISSUER_DISTRIBUTION_POINT};
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate};

use super::PkiError;
use super::chains::{fingerprint, millis, parse_all};
use super::clients::authorities;

/// Maximum size of a CRL number (RFC 5280 §5.2.3).
const MAX_NUMBER_BYTES: usize = 20;

/// A revocation list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Crl {
    /// The name of its issuer.
    pub issuer: String,
    /// The same in all editions of one list. An issuer may have several lists, for several keys or groups of certificates.
    pub series: u128,
    /// Its CRL number, big-endian and without leading zeros. Empty: it has none.
    pub number: Vec<u8>,
    /// When it was issued.
    pub issued: UnixMillis,
    /// When its issuer means to replace it.
    pub next_update: Option<UnixMillis>,
    /// Whether its signature was checked. Only clients may have the certificate of an intermediate authority.
    pub is_verified: bool,
    /// The [`super::Serial::fingerprint`] of each revoked certificate.
    pub revoked: Vec<u128>,
}

/// Reads one list in DER, or at most `most` in PEM. `trusted` are the certificates of the broker's authority, PEM.
///
/// # Errors
/// There is none, or one is malformed, incomplete, or has the name of a trusted authority but not its signature.
pub fn read_crls(bytes: &[u8], trusted: &str, most: usize) -> Result<Vec<Crl>, PkiError> {
    let ders = authorities(trusted)?;
    let trusted = parse_all(&ders)?;
    if std::str::from_utf8(bytes).is_err() {
        return Ok(vec![read(bytes, &trusted)?]);
    }
    let all: Vec<_> =
        CertificateRevocationListDer::pem_slice_iter(bytes).collect::<Result<_, _>>().map_err(unreadable)?;
    if !(1..=most).contains(&all.len()) {
        return Err(unreadable(format!("it must have 1 to {most} blocks that begin with -----BEGIN X509 CRL-----")));
    }
    all.iter().map(|der| read(der, &trusted)).collect()
}

fn read(der: &[u8], trusted: &[X509Certificate<'_>]) -> Result<Crl, PkiError> {
    let (_, list) = CertificateRevocationList::from_der(der).map_err(unreadable)?;
    let issuer = list.issuer();
    let of_entries = list.iter_revoked_certificates().flat_map(|entry| entry.extensions());
    if list
        .extensions()
        .iter()
        .chain(of_entries)
        .any(|it| it.critical && it.oid != OID_X509_EXT_ISSUER_DISTRIBUTION_POINT)
    {
        return Err(unreadable("it is a delta list or an indirect one; use the full list of each issuer"));
    }
    let mut named = trusted.iter().filter(|it| fingerprint(it.subject(), &[]) == fingerprint(issuer, &[])).peekable();
    let is_verified = named.peek().is_some();
    if is_verified && !named.any(|it| list.verify_signature(it.public_key()).is_ok()) {
        return Err(unreadable(format!("the broker's CA {issuer} has not signed it")));
    }
    let scopes = [OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER, OID_X509_EXT_ISSUER_DISTRIBUTION_POINT];
    let scope = list.extensions().iter().filter(|it| scopes.contains(&it.oid)).flat_map(|it| it.value).copied();
    Ok(Crl {
        issuer: issuer.to_string().chars().take(256).collect(),
        series: fingerprint(issuer, &Vec::from_iter(scope)),
        number: list
            .crl_number()
            .map(|it| it.to_bytes_be())
            .filter(|it| it.len() <= MAX_NUMBER_BYTES)
            .unwrap_or_default(),
        issued: millis(list.last_update()),
        next_update: list.next_update().map(millis),
        is_verified,
        revoked: list.iter_revoked_certificates().map(|it| fingerprint(issuer, &it.serial().to_bytes_be())).collect(),
    })
}

fn unreadable(why: impl std::fmt::Display) -> PkiError {
    PkiError::unreadable("revocation list", why)
}
