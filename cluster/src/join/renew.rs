//! Renewal of the node's certificate (R20).

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rookery_base::blocking::spawn_blocking;
use rookery_base::clock::SharedClock;
use rookery_base::consensus::BoxFuture;
use rookery_net::pki::{KeyAndRequest, NodeTls};

use super::{JoinError, NodeFiles};

/// The certificate is checked this often. When a renewal is due, the old one is valid for another month.
const CHECK_EVERY: Duration = Duration::from_secs(3600);

/// Gets a signing request (PEM) signed for this node, and returns the certificate (PEM).
pub type AskForCertificate = Arc<dyn Fn(String) -> BoxFuture<'static, Result<String, JoinError>> + Send + Sync>;

/// Replaces the certificate, in memory and in the data directory, when two thirds of its lifetime have passed. If the
/// certificate lacks one of `hosts`, because the node has a new address, it is replaced at once. The key stays, so that
/// only one file changes. Runs until aborted; logs failures and tries again.
pub async fn keep_renewed(
    tls: Arc<NodeTls>,
    data: PathBuf,
    key_pem: String,
    hosts: Vec<String>,
    ask: AskForCertificate,
    clock: SharedClock,
) {
    loop {
        if tls.renewal_due(clock.wall()) || !tls.covers(&hosts) {
            match renew(&tls, data.clone(), &key_pem, &ask).await {
                Ok(()) => tracing::info!("renewed this node's certificate"),
                Err(error) => tracing::warn!(%error, "could not renew this node's certificate, trying again later"),
            }
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

async fn renew(tls: &NodeTls, data: PathBuf, key_pem: &str, ask: &AskForCertificate) -> Result<(), JoinError> {
    let request_pem = KeyAndRequest::for_key(key_pem)?.request_pem;
    let cert_pem = ask(request_pem).await?;
    // Checks that the certificate fits this node and its key, before the old file is replaced.
    tls.replace(&cert_pem, key_pem)?;
    let stored = spawn_blocking(move || NodeFiles::store_certificate(&data, &cert_pem)).await;
    stored.map_err(std::io::Error::other)?.map_err(JoinError::Files)
}
