//! Certificates for clients: the configured one, or one that the cluster's authority signs for each broker's name on
//! demand. Watches the files of the configured one.

use std::sync::Arc;

use rookery_base::clock::SharedClock;
use rookery_base::rng::SharedRng;
use rookery_config::{Config, TlsFiles};
use rookery_edge::admission::{NameOf, broker_of_name};
use rookery_edge::listeners::pem::explain;
use rookery_edge::listeners::reload::{LOOK_EVERY, Pem, Reload, ReloadStats};
use rookery_edge::listeners::tls::ClientTls;
use rookery_metadata::Metadata;
use rookery_net::pki::{DynamicResolver, KeyKind, NameVerdict, WithRsa};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;

use crate::lifecycle::authority::Authority;
use crate::lifecycle::{NodeError, bootstrap};

/// The certificates for clients, and the watch over their files.
pub struct ClientCertificates {
    pub tls: Arc<ClientTls>,
    clock: SharedClock,
    watched: Vec<Watched>,
}

/// Configured files, and who serves them.
type Watched = (Reload, TlsFiles, Arc<DynamicResolver>);

impl ClientCertificates {
    /// Reads the configured files, if there are any.
    ///
    /// # Errors
    /// They cannot be read, or are not a certificate with its private key.
    pub fn load(
        config: &Config,
        metadata: &Metadata,
        authority: &Authority,
        clock: &SharedClock,
        rng: &SharedRng,
    ) -> Result<Self, NodeError> {
        let mut names = vec!["localhost".to_owned(), "127.0.0.1".to_owned(), "::1".to_owned()];
        names.extend(bootstrap::hosts(config));
        let ca = authority.ca(&metadata.view()).map(Arc::new).inspect_err(|why| {
            tracing::warn!(
                why,
                "this node cannot sign certificates for the host names of brokers: clients get one without them"
            );
        });
        let (mut watched, stats) = (Vec::new(), Arc::<ReloadStats>::default());
        let mut resolver = |kind, files: &Option<TlsFiles>| {
            let mut resolver = DynamicResolver::new(judge(metadata.clone(), config.node.domain.clone()), names.clone());
            if let Ok(ca) = &ca {
                resolver = resolver.with_signer(ca.clone(), kind, clock.clone(), rng.clone());
            }
            let Some(files) = files else { return Ok(Arc::new(resolver)) };
            let (reload, pem) = Reload::begin(Arc::new(files.clone())).map_err(|error| error.to_string())?;
            let resolver =
                Arc::new(resolver.with_files(&pem.cert, &pem.key).map_err(|error| explain(files, &pem, &error))?);
            if kind == KeyKind::Rsa && !resolver.has_rsa_file() {
                return Err(format!("{} is not an RSA key (listeners.tls_rsa_key)", files.key.display()));
            }
            watched.push((reload.counting_in(stats.clone()), files.clone(), resolver.clone()));
            Ok(resolver)
        };
        let usual = resolver(KeyKind::Ecdsa, &config.listeners.tls).map_err(NodeError::Certificate)?;
        let rsa = resolver(KeyKind::Rsa, &config.listeners.tls_rsa).map_err(NodeError::Certificate)?;
        let (known, domain) = (metadata.clone(), config.node.domain.clone());
        let asks = move |name: &str| {
            let view = known.view();
            let NameOf::Broker(id) = broker_of_name(&view, name, &domain) else { return false };
            view.auth_type(id).has_certificate() || view.hub(id).is_some_and(|hub| hub.client_certificates)
        };
        let tls = ClientTls::new(Arc::new(WithRsa { usual, rsa }), clock.clone(), Box::new(asks))?;
        Ok(Self { tls, clock: clock.clone(), watched })
    }

    /// Counts of changed files that were loaded or refused.
    pub fn stats(&self) -> Option<Arc<ReloadStats>> {
        self.watched.first().map(|(reload, ..)| reload.stats())
    }

    /// Checks the files for changes as long as this future is polled, and at once on SIGHUP.
    pub async fn keep(self) {
        let (tls, clock) = (&self.tls, &self.clock);
        let watch = |(reload, files, resolver): Watched| async move {
            let take = |pem: &Pem| -> Result<(), String> {
                let taken = resolver.replace_files(&pem.cert, &pem.key, clock.wall()).and_then(|()| tls.renew());
                taken.map_err(|error| explain(&files, pem, &error))
            };
            let asked = Arc::new(Notify::new());
            tokio::join!(reload.run(LOOK_EVERY, asked.clone(), take), hang_ups(&asked));
        };
        futures_util::future::join_all(self.watched.into_iter().map(watch)).await;
    }
}

async fn hang_ups(asked: &Notify) {
    match signal(SignalKind::hangup()) {
        Ok(mut signals) => {
            while signals.recv().await.is_some() {
                asked.notify_one();
            }
        }
        Err(error) => {
            tracing::warn!(%error, "cannot listen for SIGHUP; certificate files are still checked every 2 seconds")
        }
    }
}

fn judge(metadata: Metadata, domain: String) -> Box<dyn Fn(&str) -> NameVerdict + Send + Sync> {
    Box::new(move |name| match broker_of_name(&metadata.view(), name, &domain) {
        NameOf::Broker(_) => NameVerdict::Issue,
        NameOf::Nobody => NameVerdict::Refuse,
        NameOf::Other => NameVerdict::Default,
    })
}
