//! The HTTP clients for S3.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use rookery_config::OutboundConfig;
use rookery_edge::outbound::{Request, Response, SystemNames, Transfers};
use rookery_ingest::store::{Variables, Web, WebAnswer, WebRequest};

/// How long a request to a store may make no progress.
const NO_PROGRESS: Duration = Duration::from_secs(60);
/// The variable with further authorities for the certificates of stores.
const CA_BUNDLE: &str = "AWS_CA_BUNDLE";

/// For buckets that tenants chose: it follows `outbound.allow`.
pub(super) fn of_tenants(config: &OutboundConfig, variables: &Variables) -> Result<Arc<dyn Web>, String> {
    let bundle = variables.get(CA_BUNDLE).map(|file| (CA_BUNDLE, file.as_ref()));
    Ok(Arc::new(OutboundWeb(Transfers::start(config, Arc::new(SystemNames::default()), bundle)?)))
}

/// For buckets with the node's own credentials. Only operators choose them, and a role's credentials come from
/// addresses that are not public.
pub fn of_operators(config: &OutboundConfig, variables: &Variables) -> Result<Arc<dyn Web>, String> {
    let allow = ["0.0.0.0/0", "::/0"].iter().filter_map(|all| all.parse().ok()).collect();
    of_tenants(&OutboundConfig { allow, ..config.clone() }, variables)
}

/// Sends requests under the rules for outgoing connections.
struct OutboundWeb(Transfers);

impl Web for OutboundWeb {
    fn send(
        &self,
        WebRequest { method, url, headers, body, most }: WebRequest,
    ) -> BoxFuture<'_, Result<WebAnswer, String>> {
        Box::pin(async move {
            let request = Request { url, method, headers, body, timeout: NO_PROGRESS, most, holder: None };
            let Response { status, headers, body } =
                self.0.transfer(request).await.map_err(|error| error.to_string())?;
            Ok(WebAnswer { status, headers, body })
        })
    }
}
