//! Verifies the certificate of an MQTT client against its broker's authority.

use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rcgen::CustomExtension;
use rookery_base::clock::UnixMillis;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{CertificateError, RootCertStore};
use x509_parser::oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA};
use x509_parser::prelude::{ASN1Time, FromDer, GeneralName, ParsedExtension, X509Certificate, X509Name, X509Version};

use super::clients::{NO_END, NamedIn, authorities};
use super::{PkiError, crypto_provider};

/// The extension for a comment, which every TLS library tolerates. A certificate has its topics there.
const COMMENT: &[u64] = &[2, 16, 840, 1, 113_730, 1, 13];
/// Begins such a comment. Base64 follows.
const TOPICS: &str = "rookery-topics:";

/// Which certificates a broker admits.
#[derive(Clone, Copy, Debug)]
pub struct ClientTrust<'a> {
    /// The certificates of its authority, PEM.
    pub authorities: &'a str,
    /// Where a certificate has the client's name.
    pub named_in: NamedIn,
    /// Whether X.509 version 1 is allowed. One of `authorities` must have signed such a certificate directly.
    pub admits_version_1: bool,
}

/// What a client's certificate says, once its chain is verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientCertificate {
    /// Its serial number, then those of the authorities above it.
    pub serials: Vec<Serial>,
    /// When it or one of these authorities ends; `None`: never.
    pub until: Option<UnixMillis>,
    /// The client's name; `None` if the certificate has no such name, or several.
    pub client: Option<String>,
    /// See [`super::NewClient::topics`].
    pub topics: Option<Vec<u8>>,
}

/// A serial number with its issuer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Serial {
    /// Hexadecimal, in lower case, without zeros in front.
    pub number: String,
    /// The issuer's common name.
    pub issuer: String,
    /// What a revocation list has for it.
    pub fingerprint: u128,
}

/// Verifies a client's certificate, which is the first one of `chain` (DER). A current authority must have signed it,
/// directly or through others. It must be valid now, and meant for clients.
///
/// # Errors
/// [`PkiError::Expired`], or what else is wrong with it.
pub fn verify_client<C: AsRef<[u8]>>(
    trust: ClientTrust<'_>,
    chain: &[C],
    now: UnixMillis,
) -> Result<ClientCertificate, PkiError> {
    let ders = authorities(trust.authorities)?;
    let (current, expired): (Vec<_>, Vec<_>) = parse_all(&ders)?.into_iter().partition(|it| now <= end_of(it));
    let shown = parse_all(chain)?;
    let leaf = shown.first().ok_or_else(|| PkiError::unreadable("certificate", "there is none"))?;
    let verify = |roots: &[X509Certificate<'_>]| match leaf.version() {
        X509Version::V1 if trust.admits_version_1 => verify_version_1(leaf, roots, now),
        X509Version::V1 => Err(PkiError::Version1),
        _ => verify_path(chain, roots, now),
    };
    verify(&current).map_err(|error| if verify(&expired).is_ok() { PkiError::AuthorityExpired } else { error })?;
    let all = with_authorities(&shown, &current);
    // An authority that was renewed is there twice.
    let last_end = |it: &X509Certificate<'_>| {
        all.iter().filter(|same| same.subject() == it.subject()).map(|same| end_of(same)).max()
    };
    let until = all.iter().filter_map(|it| last_end(it)).filter(|end| now <= *end).fold(end_of(leaf), UnixMillis::min);
    Ok(ClientCertificate {
        serials: all.iter().map(|it| serial_of(it)).collect(),
        until: Some(until).filter(|until| until.0 < u64::MAX),
        client: client_of(leaf, trust.named_in),
        topics: topics_of(leaf)?,
    })
}

pub(super) fn parse_all<C: AsRef<[u8]>>(ders: &[C]) -> Result<Vec<X509Certificate<'_>>, PkiError> {
    let parsed = ders.iter().map(|der| X509Certificate::from_der(der.as_ref()).map(|(_, it)| it));
    parsed.collect::<Result<_, _>>().map_err(|error| PkiError::unreadable("certificate", error))
}

fn verify_path<C: AsRef<[u8]>>(chain: &[C], roots: &[X509Certificate<'_>], now: UnixMillis) -> Result<(), PkiError> {
    let mut store = RootCertStore::empty();
    roots.iter().try_for_each(|root| store.add(root.as_raw().into()))?;
    let chain = Vec::from_iter(chain.iter().map(|der| CertificateDer::from(der.as_ref())));
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(store), Arc::new(crypto_provider()))
        .build()
        .map_err(|_| PkiError::AuthorityExpired)?;
    let now = UnixTime::since_unix_epoch(Duration::from_millis(now.0));
    verifier.verify_client_cert(&chain[0], &chain[1..], now).map(drop).map_err(|error| match error {
        rustls::Error::InvalidCertificate(CertificateError::Expired | CertificateError::ExpiredContext { .. }) => {
            PkiError::Expired
        }
        other => other.into(),
    })
}

/// rustls refuses such a certificate. It has no extensions, so only its signature and its times can be checked.
fn verify_version_1(
    leaf: &X509Certificate<'_>,
    roots: &[X509Certificate<'_>],
    now: UnixMillis,
) -> Result<(), PkiError> {
    let refuse = |why| Err(rustls::Error::InvalidCertificate(why).into());
    if [OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA].contains(&leaf.signature_algorithm.algorithm) {
        return Err(rustls::Error::General("the certificate is signed with SHA-1".to_owned()).into());
    }
    if !roots.iter().any(|root| root.subject() == leaf.issuer() && has_signed(root, leaf)) {
        return refuse(CertificateError::UnknownIssuer);
    }
    if now < millis(leaf.validity().not_before) {
        return refuse(CertificateError::NotValidYet);
    }
    if now > end_of(leaf) { Err(PkiError::Expired) } else { Ok(()) }
}

fn has_signed(issuer: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    certificate.verify_signature(Some(issuer.public_key())).is_ok()
}

/// All that the client has shown, and the `trusted` certificates above them. So whichever path was verified is among them.
fn with_authorities<'a>(
    shown: &'a [X509Certificate<'a>],
    trusted: &'a [X509Certificate<'a>],
) -> Vec<&'a X509Certificate<'a>> {
    let (mut all, mut next) = (Vec::from_iter(shown), 0);
    while let Some(&child) = all.get(next) {
        let named = Vec::from_iter(trusted.iter().filter(|it| it.subject() == child.issuer()));
        for parent in &named {
            if all.iter().all(|it| it.as_raw() != parent.as_raw()) && (named.len() == 1 || has_signed(parent, child)) {
                all.push(parent);
            }
        }
        next += 1;
    }
    all
}

fn end_of(certificate: &X509Certificate<'_>) -> UnixMillis {
    let end = certificate.validity().not_after;
    if end.to_datetime().year() < NO_END { millis(end) } else { UnixMillis(u64::MAX) }
}

pub(super) fn millis(time: ASN1Time) -> UnixMillis {
    UnixMillis(u64::try_from(time.timestamp()).unwrap_or_default() * 1000)
}

fn serial_of(certificate: &X509Certificate<'_>) -> Serial {
    let issuer = certificate.issuer();
    let digits: String = certificate.raw_serial().iter().map(|byte| format!("{byte:02x}")).collect();
    Serial {
        number: digits.trim_start_matches('0').to_owned(),
        issuer: issuer.iter_common_name().find_map(|name| name.as_str().ok()).unwrap_or_default().to_owned(),
        fingerprint: fingerprint(issuer, &certificate.serial.to_bytes_be()),
    }
}

/// A hash of an issuer's name and of something that it has chosen. The string types in the name do not matter.
pub(super) fn fingerprint(issuer: &X509Name<'_>, chosen: &[u8]) -> u128 {
    let mut hash = ring::digest::Context::new(&ring::digest::SHA256);
    let name = issuer.iter_attributes().flat_map(|it| [it.attr_type().as_bytes(), it.as_slice()]);
    for part in name.chain([chosen]) {
        hash.update(&(part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    hash.finish().as_ref().iter().take(16).fold(0, |all, byte| all << 8 | u128::from(*byte))
}

/// The extension with a certificate's topics, which must be shorter than 32 KiB.
pub(super) fn topics_extension(topics: &[u8]) -> CustomExtension {
    const IA5_STRING: u8 = 0x16;
    let text = format!("{TOPICS}{}", BASE64_STANDARD.encode(topics));
    let head = match (text.len() as u16).to_be_bytes() {
        [0, short @ ..0x80] => vec![IA5_STRING, short],
        [0, low] => vec![IA5_STRING, 0x81, low],
        [high, low] => vec![IA5_STRING, 0x82, high, low],
    };
    CustomExtension::from_oid_content(COMMENT, [head, text.into_bytes()].concat())
}

fn topics_of(certificate: &X509Certificate<'_>) -> Result<Option<Vec<u8>>, PkiError> {
    let text = certificate.extensions().iter().find_map(|it| match it.parsed_extension() {
        ParsedExtension::NsCertComment(comment) => comment.strip_prefix(TOPICS),
        _ => None,
    });
    text.map(|text| BASE64_STANDARD.decode(text)).transpose().map_err(|why| PkiError::unreadable("list of topics", why))
}

/// The subject of a certificate (DER), such as `CN=dev-7, O=Example`. `None` if it cannot be read.
pub fn subject_of(certificate: &[u8]) -> Option<String> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    Some(parsed.subject().to_string())
}

fn client_of(certificate: &X509Certificate<'_>, named_in: NamedIn) -> Option<String> {
    let mut found: Vec<&str> = Vec::new();
    if named_in == NamedIn::CommonName {
        found.extend(certificate.subject().iter_common_name().filter_map(|name| name.as_str().ok()));
    } else if let Ok(Some(others)) = certificate.subject_alternative_name() {
        found.extend(others.value.general_names.iter().filter_map(|name| match (named_in, name) {
            (NamedIn::Dns, GeneralName::DNSName(name))
            | (NamedIn::Uri, GeneralName::URI(name))
            | (NamedIn::Email, GeneralName::RFC822Name(name)) => Some(*name),
            _ => None,
        }));
    }
    match found[..] {
        [one] => Some(one.to_owned()),
        _ => None,
    }
}
