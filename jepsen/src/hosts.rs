//! Where clients find the nodes.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use reqwest::Url;
use rookery_check::history::Node;
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio_rustls::TlsConnector;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint};

use crate::admin::Admin;

/// The addresses of one node, as URLs.
pub struct Addresses<'a> {
    pub mqtt: &'a str,
    pub api: &'a str,
    pub rest: Option<&'a str>,
    pub monitor: Option<&'a str>,
}

/// One node, as its clients know it.
pub struct Host {
    pub node: Node,
    pub mqtt: (String, u16),
    pub tls: Option<TlsConnector>,
    pub admin: Admin,
    pub api_token: String,
    pub rest: Option<Url>,
    pub monitor: Option<Url>,
    pub http: reqwest::Client,
}

impl Host {
    /// `ca` has the authorities for all addresses with TLS, in PEM.
    pub fn new(node: Node, at: &Addresses<'_>, api_token: &str, ca: Option<&[u8]>) -> Result<Rc<Self>> {
        let (mqtt, api) = (url(at.mqtt, "mqtt")?, url(at.api, "http")?);
        let [rest, monitor] = [at.rest, at.monitor].map(|address| address.map(|it| url(it, "http")).transpose());
        let (rest, monitor) = (rest?, monitor?);
        let has_tls = |url: &Url| url.scheme().ends_with('s');
        let authorities: Vec<CertificateDer<'static>> = CertificateDer::pem_slice_iter(ca.unwrap_or_default())
            .collect::<Result<_, _>>()
            .context("--ca is not PEM")?;
        if let Some(url) = [&mqtt, &api].into_iter().chain(&rest).chain(&monitor).find(|url| has_tls(url))
            && authorities.is_empty()
        {
            bail!("{url} has TLS: name a PEM file with the authority of its certificate with --ca");
        }
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(authorities);
        let tls = tls_config(roots)?;

        // Without pings, calls would go on using the connection to a machine that has vanished.
        let mut endpoint = Endpoint::from_shared(api.to_string())?
            .connect_timeout(Duration::from_secs(3))
            .http2_keep_alive_interval(Duration::from_secs(2))
            .keep_alive_timeout(Duration::from_secs(10));
        if has_tls(&api) {
            let authority = Certificate::from_pem(ca.unwrap_or_default());
            endpoint = endpoint.tls_config(ClientTlsConfig::new().ca_certificate(authority))?;
        }
        let name = mqtt.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        Ok(Rc::new(Self {
            node,
            mqtt: (name, mqtt.port().unwrap_or(if has_tls(&mqtt) { 8883 } else { 1883 })),
            admin: Admin::new(endpoint.connect_lazy(), api_token)?,
            api_token: api_token.to_owned(),
            rest,
            monitor,
            http: reqwest::Client::builder().no_proxy().tls_backend_preconfigured(tls.clone()).build()?,
            tls: has_tls(&mqtt).then(|| Arc::new(tls).into()),
        }))
    }
}

/// With the order of key exchange groups that most devices have.
#[expect(deprecated, reason = "rustls deprecates ring for its lack of post-quantum key exchange")]
pub fn crypto_provider() -> CryptoProvider {
    let kx_groups = vec![X25519, SECP256R1, SECP384R1];
    CryptoProvider { kx_groups, ..rustls::crypto::ring::default_provider() }
}

/// For a client without a certificate that trusts `roots`.
pub fn tls_config(roots: rustls::RootCertStore) -> Result<rustls::ClientConfig> {
    let builder = rustls::ClientConfig::builder_with_provider(crypto_provider().into());
    Ok(builder.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth())
}

fn url(text: &str, scheme: &str) -> Result<Url> {
    let is_right = |url: &Url| url.has_host() && url.scheme().strip_suffix('s').unwrap_or(url.scheme()) == scheme;
    let url = Url::parse(text.trim()).ok().filter(is_right);
    url.with_context(|| format!("{text:?} is not an address such as {scheme}://HOST:PORT or {scheme}s://HOST:PORT"))
}

/// The nodes that are members of the cluster, whether or not they run.
#[derive(Clone, Default)]
pub struct Hosts(Rc<RefCell<Vec<Rc<Host>>>>);

impl Hosts {
    pub fn all(&self) -> Vec<Rc<Host>> {
        self.0.borrow().clone()
    }

    pub fn nodes(&self) -> Vec<Node> {
        self.0.borrow().iter().map(|host| host.node).collect()
    }

    pub fn get(&self, node: Node) -> Option<Rc<Host>> {
        self.0.borrow().iter().find(|host| host.node == node).cloned()
    }

    /// The host at this place in the list, which repeats without end.
    pub fn at(&self, place: usize) -> Rc<Host> {
        let hosts = self.0.borrow();
        hosts[place % hosts.len()].clone()
    }

    pub fn add(&self, host: Rc<Host>) {
        let mut hosts = self.0.borrow_mut();
        hosts.push(host);
        hosts.sort_by_key(|host| host.node);
    }

    pub fn remove(&self, node: Node) {
        self.0.borrow_mut().retain(|host| host.node != node);
    }
}
