//! Opens the byte stream that the options describe: TCP, then TLS, then a WebSocket, as the URL says.

use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;

use rookery_net::Stream;
use rookery_net::pki::crypto_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::tungstenite::http::{HeaderValue, Request};

use super::ClientError;
use super::options::{Options, ServerUrl, Trust};
use super::pinned::Pinned;
use super::text::read_text;
use super::ws::WsStream;

/// Files in which systems keep trusted certificate authorities, in the order in which they are tried.
const SYSTEM_BUNDLES: &[&str] = &[
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

pub(super) async fn dial(options: &Options) -> Result<Pin<Box<dyn Stream>>, ClientError> {
    let url = &options.url;
    let tcp = tcp(&options.dial.clone().unwrap_or_else(|| url.authority())).await?;
    let identity = options.identity.as_ref().map(|(chain, key)| (chain.as_str(), key.as_str()));
    let config = url.scheme.is_tls().then(|| tls_config(&options.trust, identity)).transpose()?;
    upgrade(tcp, url, config).await
}

/// Adds TLS, and a WebSocket if `url` asks for one.
///
/// # Errors
/// A handshake failed.
pub async fn upgrade(
    tcp: TcpStream,
    url: &ServerUrl,
    config: Option<ClientConfig>,
) -> Result<Pin<Box<dyn Stream>>, ClientError> {
    let stream: Pin<Box<dyn Stream>> = match config {
        Some(config) => tls(tcp, url, config).await?,
        None => Box::pin(tcp),
    };
    if url.scheme.is_websocket() { websocket(stream, url).await } else { Ok(stream) }
}

/// The settings for TLS. `identity`: the client's certificates and its private key, as PEM. Reads files.
///
/// # Errors
/// A certificate or the key cannot be used.
pub fn tls_config(trust: &Trust, identity: Option<(&str, &str)>) -> Result<ClientConfig, ClientError> {
    let roots = Arc::new(roots(trust)?);
    let mut config = with_roots(roots.clone(), identity)?;
    if let Trust::CaPem(pem) = trust {
        let verifier = Pinned::new(pem, roots, config.crypto_provider().clone())?;
        config.dangerous().set_certificate_verifier(Arc::new(verifier));
    }
    Ok(config)
}

/// Checks a client's certificates and its private key, as PEM.
///
/// # Errors
/// They cannot be used.
pub fn check_identity(chain: &str, key: &str) -> Result<(), ClientError> {
    with_roots(Arc::new(RootCertStore::empty()), Some((chain, key))).map(drop)
}

fn with_roots(roots: Arc<RootCertStore>, identity: Option<(&str, &str)>) -> Result<ClientConfig, ClientError> {
    let provider = Arc::new(crypto_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
        .with_root_certificates(roots);
    let Some((chain, key)) = identity else { return Ok(config.with_no_client_auth()) };
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain.as_bytes()).collect();
    let chain = chain.ok().filter(|it| !it.is_empty()).ok_or(ClientError::Identity("it is no certificate in PEM"))?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes());
    let key = key.map_err(|_| ClientError::Identity("its key is no private key in PEM, or has a passphrase"))?;
    let key = config.crypto_provider().key_provider.load_private_key(key);
    let identity =
        CertifiedKey::new(chain, key.map_err(|_| ClientError::Identity("the kind of its key is not supported"))?);
    // rustls cannot compare the keys of an X.509 v1 certificate, which servers do take.
    match identity.keys_match() {
        Err(rustls::Error::InconsistentKeys(_)) => Err(ClientError::Identity("its key does not belong to it")),
        _ => Ok(config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))),
    }
}

async fn tcp(to: &str) -> Result<TcpStream, ClientError> {
    let failed = |error| ClientError::Connect { to: to.to_owned(), error };
    let tcp = TcpStream::connect(&loopback_name(to)).await.map_err(failed)?;
    tcp.set_nodelay(true).map_err(failed)?;
    Ok(tcp)
}

/// Names under `localhost` mean this machine (RFC 6761 §6.3), even if the resolver does not know them.
pub fn loopback_name(to: &str) -> String {
    match to.rsplit_once(':') {
        Some((host, port)) if host.ends_with(".localhost") => format!("localhost:{port}"),
        _ => to.to_owned(),
    }
}

async fn tls(tcp: TcpStream, url: &ServerUrl, config: ClientConfig) -> Result<Pin<Box<dyn Stream>>, ClientError> {
    let failed = |error| ClientError::Tls { name: url.host.clone(), error };
    let name = ServerName::try_from(url.host.clone())
        .map_err(|error| failed(io::Error::new(io::ErrorKind::InvalidInput, error)))?;
    let stream = TlsConnector::from(Arc::new(config)).connect(name, tcp).await.map_err(failed)?;
    Ok(Box::pin(stream))
}

/// The system's trusted CAs and those in the file that `SSL_CERT_FILE` names: the files' names, and their PEM.
///
/// # Errors
/// Neither file exists, or one cannot be read.
pub fn system_authorities() -> Result<(String, Vec<u8>), ClientError> {
    let refuse = |what: &str, problem: String| ClientError::Trust { what: what.to_owned(), problem };
    let system = SYSTEM_BUNDLES.iter().copied().find(|path| Path::new(path).exists());
    // Other programs share the variable, so a missing file is no error.
    let named = std::env::var("SSL_CERT_FILE").ok().filter(|path| Path::new(path).is_file());
    let paths: Vec<&str> = system.into_iter().chain(named.as_deref()).collect();
    if paths.is_empty() {
        return Err(refuse("the system's CAs", "this system has none: name a file with --ca".into()));
    }
    let mut pem = Vec::new();
    for path in &paths {
        pem.extend(std::fs::read(path).map_err(|error| refuse(path, error.to_string()))?);
        pem.push(b'\n');
    }
    Ok((paths.join(" and "), pem))
}

fn roots(trust: &Trust) -> Result<RootCertStore, ClientError> {
    let refuse = |what: &str, problem: String| ClientError::Trust { what: what.to_owned(), problem };
    let (what, pem) = match trust {
        Trust::CaFile(path) => {
            let what = path.display().to_string();
            let pem = read_text(path).map_err(|problem| refuse(&what, problem))?;
            (what, pem.into_bytes())
        }
        Trust::CaPem(text) => ("the given certificates".to_owned(), text.clone().into_bytes()),
        Trust::System => system_authorities()?,
        Trust::SystemAnd(path) => {
            let mut all = roots(&Trust::CaFile(path.clone()))?;
            all.extend(roots(&Trust::System).into_iter().flat_map(|system| system.roots));
            return Ok(all);
        }
    };
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(&pem) {
        let certificate = certificate.map_err(|error| refuse(&what, error.to_string()))?;
        let added = roots.add(certificate);
        // A system's file may contain certificates that rustls does not support. In a file that the user names, every
        // certificate must be valid.
        if *trust != Trust::System {
            added.map_err(|error| refuse(&what, error.to_string()))?;
        }
    }
    if roots.is_empty() { Err(refuse(&what, "the file has no certificate".into())) } else { Ok(roots) }
}

async fn websocket(stream: Pin<Box<dyn Stream>>, url: &ServerUrl) -> Result<Pin<Box<dyn Stream>>, ClientError> {
    let request = websocket_request(url)?;
    let (socket, _) = tokio_tungstenite::client_async(request, stream)
        .await
        .map_err(|error| ClientError::WebSocket(error.to_string()))?;
    Ok(Box::pin(WsStream::new(socket)))
}

/// The request that opens a WebSocket for MQTT.
///
/// # Errors
/// The URL cannot stand in a request.
pub fn websocket_request(url: &ServerUrl) -> Result<Request<()>, ClientError> {
    let scheme = if url.scheme.is_tls() { "wss" } else { "ws" };
    let mut request = format!("{scheme}://{}{}", url.authority(), url.path)
        .into_client_request()
        .map_err(|error| ClientError::WebSocket(error.to_string()))?;
    request.headers_mut().insert("Sec-WebSocket-Protocol", HeaderValue::from_static("mqtt"));
    Ok(request)
}
