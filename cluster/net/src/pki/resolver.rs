//! Certificates of listeners for clients. They come from files, or the cluster's authority signs one for the host name
//! that the client asks for. (A wildcard certificate cannot cover `broker.namespace.domain`.)

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use rcgen::KeyPair;
use rookery_base::clock::{SharedClock, UnixMillis};
use rookery_base::rng::SharedRng;
use rsa::pkcs8::EncodePrivateKey as _;
use rustls::SignatureScheme;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::names::{dns_names, validity_of};
use super::tls::certified_key;
use super::{ClusterCa, PkiError};

/// Certificates that are cached. Each takes about 2 kB, and signing a new one costs one signature.
const CACHE: usize = 1024;

/// How to answer a client that asks for a host name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameVerdict {
    /// It belongs to a broker. Sign a certificate for it, if this node has the authority.
    Issue,
    /// It is outside the configured domain. Use the default certificate, as if the client had sent no name.
    Default,
    /// It is inside the configured domain, but belongs to no broker. Refuse the handshake.
    Refuse,
}

/// The kind of key in the certificates that a node signs for itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyKind {
    /// ECDSA with P-256.
    Ecdsa,
    /// RSA with 2048 bits.
    Rsa,
}

impl KeyKind {
    fn generate(self) -> Result<KeyPair, rcgen::Error> {
        if self == Self::Ecdsa {
            return KeyPair::generate();
        }
        let key = rsa::PrivateKey::new(&mut rand::rand_core::UnwrapErr(rand::rngs::SysRng), 2048).ok();
        let der = key.and_then(|key| key.to_pkcs8_der().ok()).ok_or(rcgen::Error::KeyGenerationUnavailable)?;
        KeyPair::try_from(der.as_bytes())
    }
}

/// Gives an RSA certificate to the clients that cannot use the usual one.
#[derive(Debug)]
pub struct WithRsa {
    /// For all clients that can use it.
    pub usual: Arc<DynamicResolver>,
    /// For the others.
    pub rsa: Arc<DynamicResolver>,
}

impl ResolvesServerCert for WithRsa {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // rustls has removed the schemes that none of the client's cipher suites can use.
        let (name, schemes) = (hello.server_name(), hello.signature_schemes());
        let usual = self.usual.certificate_for(name)?;
        let knows_rsa =
            [SignatureScheme::RSA_PKCS1_SHA256, SignatureScheme::RSA_PSS_SHA256].iter().any(|it| schemes.contains(it));
        if knows_rsa && usual.key.choose_scheme(schemes).is_none() {
            return self.rsa.certificate_for(name).or(Some(usual));
        }
        Some(usual)
    }
}

type Judge = Box<dyn Fn(&str) -> NameVerdict + Send + Sync>;

/// Chooses the certificate for each TLS handshake with a client.
pub struct DynamicResolver {
    files: RwLock<Vec<FromFile>>,
    signer: Option<Signer>,
    judge: Judge,
    default_names: Vec<String>,
}

/// A certificate from a file, with its names.
type FromFile = (Vec<String>, Arc<CertifiedKey>);

struct Signer {
    ca: Arc<ClusterCa>,
    kind: KeyKind,
    /// All names share one key, because the same process serves them anyway. It is made when a client first needs it.
    key: OnceLock<Result<KeyPair, rcgen::Error>>,
    clock: SharedClock,
    rng: SharedRng,
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    by_name: BTreeMap<String, (Arc<CertifiedKey>, UnixMillis)>,
    order: VecDeque<String>,
}

impl DynamicResolver {
    /// `judge` decides about each host name. `default_names` are the names in the certificate for clients that send no
    /// host name. Without files and without a signer, every handshake fails.
    pub fn new(judge: Judge, default_names: Vec<String>) -> Self {
        Self { files: RwLock::default(), signer: None, judge, default_names }
    }

    /// Adds a certificate chain with its key, PEM. It is used for its own names, which may be wildcards. The first one
    /// is also the default.
    pub fn with_files(mut self, chain_pem: &str, key_pem: &str) -> Result<Self, PkiError> {
        self.files.get_mut().push(from_file(chain_pem, key_pem)?);
        Ok(self)
    }

    /// Replaces all certificates from files by this one. Open connections keep the old ones.
    ///
    /// # Errors
    /// The files are malformed, do not belong together, or have expired by `now`. Then the old certificates stay in
    /// use.
    pub fn replace_files(&self, chain_pem: &str, key_pem: &str, now: UnixMillis) -> Result<(), PkiError> {
        let replacement = from_file(chain_pem, key_pem)?;
        let until = replacement.1.cert.first().map(|leaf| validity_of(leaf)).transpose()?.map(|v| v.until);
        if until.is_some_and(|until| until < now) {
            return Err(PkiError::Expired);
        }
        *self.files.write() = vec![replacement];
        Ok(())
    }

    /// Signs certificates on demand with `ca`, for names that the files do not cover.
    #[must_use]
    pub fn with_signer(self, ca: Arc<ClusterCa>, kind: KeyKind, clock: SharedClock, rng: SharedRng) -> Self {
        Self { signer: Some(Signer { ca, kind, key: OnceLock::new(), clock, rng, cache: Mutex::default() }), ..self }
    }

    /// The certificate for the host name `name`, which may be absent. `None` refuses the handshake.
    pub fn certificate_for(&self, name: Option<&str>) -> Option<Arc<CertifiedKey>> {
        let name = name.map(str::to_ascii_lowercase);
        let verdict = name.as_deref().map_or(NameVerdict::Default, |n| (self.judge)(n));
        if verdict == NameVerdict::Refuse {
            return None;
        }
        let files = self.files.read();
        if let Some((_, found)) = name.as_deref().and_then(|n| files.iter().find(|(names, _)| covers(names, n))) {
            return Some(found.clone());
        }
        match (name, verdict) {
            (Some(name), NameVerdict::Issue) if self.signer.is_some() => self.sign(&[name]),
            _ => files.first().map(|(_, key)| key.clone()).or_else(|| self.sign(&self.default_names)),
        }
    }

    /// Whether a certificate from a file has an RSA key.
    pub fn has_rsa_file(&self) -> bool {
        self.files.read().iter().any(|(_, it)| it.key.algorithm() == rustls::SignatureAlgorithm::RSA)
    }

    fn sign(&self, names: &[String]) -> Option<Arc<CertifiedKey>> {
        let signed = self.signer.as_ref()?.certificate(names);
        signed
            .inspect_err(|error| tracing::warn!(%error, ?names, "cannot make a certificate for a client's connection"))
            .ok()
    }
}

fn from_file(chain_pem: &str, key_pem: &str) -> Result<FromFile, PkiError> {
    let chain: Vec<CertificateDer<'static>> = CertificateDer::pem_slice_iter(chain_pem.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|e| PkiError::unreadable("certificate", e))?;
    let leaf = chain.first().ok_or_else(|| PkiError::unreadable("certificate", "the file has none"))?;
    let names = dns_names(leaf)?.iter().map(|name| name.to_ascii_lowercase()).collect();
    Ok((names, certified_key(chain, key_pem)?))
}

impl Signer {
    fn certificate(&self, names: &[String]) -> Result<Arc<CertifiedKey>, PkiError> {
        let (now, first) = (self.clock.wall(), names.first().cloned().unwrap_or_default());
        if let Some(cached) = self.cache.lock().get(&first, now) {
            return Ok(cached);
        }
        let key = self.key.get_or_init(|| self.kind.generate()).as_ref().map_err(Clone::clone)?;
        let leaf = self.ca.sign_server_key(names, key, now, self.rng.as_ref())?;
        let until = validity_of(leaf.der())?.until;
        let made = certified_key(vec![leaf.der().clone(), self.ca.der().clone()], &key.serialize_pem())?;
        self.cache.lock().put(first, made.clone(), until);
        Ok(made)
    }
}

impl Cache {
    fn get(&self, name: &str, now: UnixMillis) -> Option<Arc<CertifiedKey>> {
        // Not in its last day: it must not expire during a handshake.
        self.by_name.get(name).filter(|(_, until)| now.0 + 86_400_000 < until.0).map(|(key, _)| key.clone())
    }

    fn put(&mut self, name: String, key: Arc<CertifiedKey>, until: UnixMillis) {
        if self.by_name.insert(name.clone(), (key, until)).is_none() {
            self.order.push_back(name);
        }
        if self.order.len() > CACHE
            && let Some(oldest) = self.order.pop_front()
        {
            self.by_name.remove(&oldest);
        }
    }
}

/// Whether one of `names` equals `host`, or is a wildcard for its first label (RFC 6125, 6.4.3).
fn covers(names: &[String], host: &str) -> bool {
    let parent = host.split_once('.').map(|(_, parent)| parent);
    names.iter().any(|name| name == host || name.strip_prefix("*.").is_some_and(|rest| Some(rest) == parent))
}

impl ResolvesServerCert for DynamicResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.certificate_for(hello.server_name())
    }
}

impl fmt::Debug for DynamicResolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DynamicResolver").field("files", &self.files.read().len()).finish_non_exhaustive()
    }
}
