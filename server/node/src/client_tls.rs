//! Certificates for clients and browsers: the operator's, or those that the cluster's CA signs on demand.

mod api;
mod expiry;

use std::sync::Arc;

use parking_lot::Mutex;
use rookery_base::blocking::spawn_blocking;
use rookery_base::clock::UnixMillis;
use rookery_config::Config;
use rookery_edge::admission::{NameOf, broker_of_name};
use rookery_edge::listeners::pem::Setting;
use rookery_edge::listeners::reload::{CertificateFiles, Change, LOOK_EVERY};
use rookery_edge::listeners::tls::ClientTls;
use rookery_net::pki::{
    ClusterCa, CurrentCa, DynamicResolver, KeyKind, NameVerdict, NodeTls, PkiError, WithRsa, is_certifiable,
};
use rookery_query::certificates::CertificateWarning;
use rookery_telemetry::Page;
use tokio::signal::unix::{Signal, SignalKind, signal};

pub use self::api::ApiCertificates;
use self::expiry::{Expiry, Kind, StoredExpiries};
use crate::lifecycle::authority::Authority;
use crate::lifecycle::bootstrap;

/// Maximum number of expiring certificates, and of refused files, that a node reports for the status.
const MAX_WARNINGS: usize = 10;

/// The certificates of all ports for clients.
pub struct ClientCertificates {
    /// For the MQTT listeners.
    pub tls: Arc<ClientTls>,
    /// `node.names` and `api.names`, in lower case and without a final dot.
    pub names: Vec<String>,
    resolvers: Arc<WithRsa>,
    node: Arc<NodeTls>,
    authority: Arc<Authority>,
    /// `None` if the operator has configured no files.
    files: Mutex<Option<FileStatus>>,
    stored: Mutex<StoredExpiries>,
}

#[derive(Default)]
struct FileStatus {
    expiries: Vec<Expiry>,
    problems: Vec<String>,
    taken: u64,
    refused: u64,
}

impl ClientCertificates {
    /// Serves certificates from the cluster's CA, until [`ClientCertificates::serve_files`] adds the operator's.
    ///
    /// # Errors
    /// The crypto library failed.
    pub fn new(config: &Config, node: Arc<NodeTls>, authority: Arc<Authority>) -> Result<Arc<Self>, PkiError> {
        let [usual, rsa] = [KeyKind::Ecdsa, KeyKind::Rsa].map(|kind| Arc::new(resolver(config, &authority, kind)));
        let resolvers = Arc::new(WithRsa { usual, rsa });
        let metadata = authority.metadata.clone();
        let domain = config.node.domain.clone();
        let asks = move |name: &str| {
            let view = metadata.view();
            let NameOf::Broker(id) = broker_of_name(&view, name, &domain) else { return false };
            view.auth_type(id).has_certificate() || view.hub(id).is_some_and(|hub| hub.client_certificates)
        };
        let tls = ClientTls::new(resolvers.clone(), authority.clock.clone(), Box::new(asks))?;
        let names = config.node.names.iter().chain(&config.api.names);
        let names = names.map(|name| name.trim_end_matches('.').to_ascii_lowercase()).collect();
        Ok(Arc::new(Self { tls, names, resolvers, node, authority, files: Mutex::default(), stored: Mutex::default() }))
    }

    /// Uses `files` from now on. The returned future checks them for changes, and at once on SIGHUP.
    pub fn serve_files(self: Arc<Self>, mut files: CertificateFiles) -> impl Future<Output = ()> {
        let mut checked = self.authority.clock.wall();
        self.install(&files, &[], checked);
        for warning in self.warnings().iter().filter(|warning| warning.is_local) {
            tracing::warn!("{}", warning.text);
        }
        let hang_ups = signal(SignalKind::hangup()).inspect_err(|error| {
            tracing::warn!(%error, "cannot listen for SIGHUP; certificate files are still checked every 2 seconds");
        });
        let mut hang_ups = hang_ups.ok();
        async move {
            loop {
                let asked = tokio::time::timeout(LOOK_EVERY, next_signal(&mut hang_ups)).await.is_ok();
                let this = self.clone();
                let now = self.authority.clock.wall();
                let before = std::mem::replace(&mut checked, now);
                // The disk may be slow, and the control plane must not wait for it (R18).
                let refreshed = spawn_blocking(move || {
                    let changes = files.refresh(asked, now);
                    let validity_changed =
                        files.in_use().any(|(.., it)| it.validity.contains(before) != it.validity.contains(now));
                    if validity_changed || !changes.is_empty() {
                        this.install(&files, &changes, now);
                    }
                    this.files.lock().get_or_insert_default().problems = files.problems().cloned().collect();
                    files
                });
                let Ok(refreshed) = refreshed.await else { return };
                files = refreshed;
            }
        }
    }

    fn install(&self, files: &CertificateFiles, changes: &[Change], now: UnixMillis) {
        let of = |wanted| files.in_use().filter(move |(setting, ..)| *setting == wanted).map(|(.., it)| it);
        let mut others: Vec<_> = of(Setting::Directory).collect();
        self.resolvers.usual.set_files(of(Setting::Default).next(), &others, now);
        others.retain(|it| it.is_rsa());
        self.resolvers.rsa.set_files(of(Setting::Rsa).next(), &others, now);
        if changes.iter().any(|change| !matches!(change, Change::Refused(_)))
            && let Err(error) = self.tls.renew()
        {
            tracing::warn!(%error, "clients can still resume TLS sessions of the replaced certificate");
        }
        let mut status = self.files.lock();
        let status = status.get_or_insert_default();
        status.problems = files.problems().cloned().collect();
        status.expiries = files
            .in_use()
            .filter(|(.., it)| self.resolvers.usual.serves(it) || self.resolvers.rsa.serves(it))
            .map(|(_, path, it)| Expiry { kind: Kind::File, name: path.display().to_string(), validity: it.validity })
            .collect();
        for change in changes {
            match change {
                Change::Taken(file) => {
                    status.taken += 1;
                    tracing::info!(file = %file.display(), "the changed certificate is in use");
                }
                Change::Removed(file) => tracing::info!(file = %file.display(), "a certificate was removed"),
                Change::Refused(error) => {
                    status.refused += 1;
                    tracing::error!(
                        error,
                        "the changed certificate files are invalid; the old certificate stays in use"
                    );
                }
            }
        }
    }

    /// The operator's and the cluster's certificates come before those of tenants, and then the earliest first.
    fn expiries(&self) -> Vec<Expiry> {
        let mut all = self.stored.lock().list(&self.authority.metadata.view());
        all.extend(self.files.lock().iter().flat_map(|files| files.expiries.clone()));
        all.extend(self.node.validity().map(|validity| Expiry {
            kind: Kind::Node,
            name: "pki/node.crt".into(),
            validity,
        }));
        all.sort_by_key(|it| (it.kind, it.validity.until, it.name.clone()));
        // Two settings may name one file.
        all.dedup();
        all
    }

    pub fn warnings(&self) -> Vec<CertificateWarning> {
        let now = self.authority.clock.wall();
        let mut warnings: Vec<_> = self.expiries().iter().filter_map(|it| it.warning(now)).take(MAX_WARNINGS).collect();
        for problem in self.files.lock().iter().flat_map(|files| &files.problems).take(MAX_WARNINGS) {
            warnings.push(CertificateWarning {
                text: format!("certificate files are not in use: {problem}"),
                is_local: true,
            });
        }
        // The node may have got the name later, or was down when the domain was added.
        let view = self.authority.metadata.view();
        for name in self.names.iter().filter(|name| view.broker_of_domain(name).is_some()).take(MAX_WARNINGS) {
            let text =
                format!("{name} is in node.names or api.names, but as a custom domain it reaches only one broker");
            warnings.push(CertificateWarning { text, is_local: true });
        }
        warnings
    }

    pub fn metrics(&self, page: &mut Page) {
        expiry::metrics(&self.expiries(), self.authority.clock.wall(), page);
        if let Some(files) = &*self.files.lock() {
            page.counters(
                "rookery_certificate_reloads_total",
                "Changed certificate files that were loaded (taken) or refused.",
                [("taken", files.taken), ("refused", files.refused)]
                    .map(|(result, n)| ([("result", result.to_owned())], n)),
            );
        }
    }
}

async fn next_signal(signals: &mut Option<Signal>) -> Option<()> {
    match signals {
        Some(signals) => signals.recv().await,
        None => std::future::pending().await,
    }
}

fn resolver(config: &Config, authority: &Arc<Authority>, kind: KeyKind) -> DynamicResolver {
    let node = config.node.clone();
    let mut names = Vec::from(["localhost", "127.0.0.1", "::1", &node.domain].map(str::to_owned));
    names.extend(bootstrap::hosts(config));
    names.extend(node.names.clone());
    names.retain(|name| is_certifiable(name));
    let metadata = authority.metadata.clone();
    let judge = move |name: &str| match broker_of_name(&metadata.view(), name, &node.domain) {
        NameOf::Broker(_) => NameVerdict::Issue,
        NameOf::Nobody => NameVerdict::Refuse,
        NameOf::Other if node.names.iter().any(|it| it == name) => NameVerdict::Issue,
        NameOf::Other => NameVerdict::Default,
    };
    let ca = current_ca(authority.clone());
    DynamicResolver::new(Box::new(judge), names).with_signer(ca, kind, authority.clock.clone(), authority.rng.clone())
}

/// Decrypts the CA's key at its first use, and again after a rotation. A new node opens the API before it has the key.
fn current_ca(authority: Arc<Authority>) -> CurrentCa {
    let cached = Mutex::new(None::<Arc<ClusterCa>>);
    Arc::new(move || {
        let view = authority.metadata.view();
        let pem = &view.cluster()?.ca_pem;
        let mut cached = cached.lock();
        if cached.as_ref().is_none_or(|ca| ca.cert_pem() != pem) {
            match authority.ca(&view) {
                Ok(ca) => *cached = Some(Arc::new(ca)),
                Err(why) => {
                    tracing::warn!(why, "this node cannot sign certificates for the host names that clients use")
                }
            }
        }
        cached.clone()
    })
}
