//! Connects on-publish hooks with this node: selects the messages, starts the driver, and shows its metrics.

use std::io;
use std::sync::{Arc, OnceLock};

use rookery_broker::core::{HookMessage, HookTopics, Verdict};
use rookery_broker::{Mail, Mailbox};
use rookery_cluster::metadata::{Broker, HookRules, Level, State};

use super::services::NodeServices;
use super::threads::Threads;
use crate::auth::Sealer;
use crate::hooks::{HookStats, Hooks, Parts};
use crate::telemetry::Page;

/// Asks hooks for this node's workers.
#[derive(Default)]
pub struct NodeHooks {
    stats: Arc<HookStats>,
    /// The driver, and its threads. Set before the workers start.
    running: OnceLock<(Hooks, Threads)>,
}

impl NodeHooks {
    /// Starts the driver. `sealer` decrypts the keys that sign requests.
    ///
    /// # Errors
    /// The system starts no thread.
    pub fn start(&self, services: &NodeServices, sealer: &Sealer) -> io::Result<()> {
        let threads = Threads::hooks()?;
        let parts = Parts {
            state: services.metadata.watch(),
            sealer: sealer.clone(),
            clock: services.clock.clone(),
            domain: services.domain.clone(),
            web: services.outbound.clone(),
            stats: self.stats.clone(),
        };
        let hooks = Hooks::start(parts, &threads.handle());
        let _ = self.running.set((hooks, threads));
        Ok(())
    }

    /// See [`rookery_broker::Services::ask_hook`].
    pub fn ask(&self, answer: Arc<Mailbox>, messages: Vec<HookMessage>) {
        match self.running.get() {
            Some((hooks, _)) => hooks.ask(answer, messages),
            None => {
                answer.post(Mail::Hooked(messages.into_iter().map(|message| (message.token, Verdict::Fail)).collect()));
            }
        }
    }

    /// What became of messages and requests.
    pub fn stats(&self) -> Arc<HookStats> {
        self.stats.clone()
    }
}

/// Which messages go to the broker's hook. `None`: it has none, or a node of the cluster does not ask hooks yet.
pub fn topics(state: &State, broker: &Broker) -> Option<Arc<HookTopics>> {
    let asks = broker.settings.on_publish.is_some() && state.level() >= Level::SEVENTH;
    asks.then(|| {
        let HookRules { topics: filters, deliver_on_failure } = state.hook_rules(broker.id);
        Arc::new(HookTopics { filters, deliver_on_failure })
    })
}

/// The metrics of all hooks.
pub fn metrics(stats: &HookStats, page: &mut Page) {
    page.gauge("rookery_hook_messages_waiting", "Messages that wait for an on-publish hook.", stats.waiting());
    page.counters(
        "rookery_hook_messages_total",
        "Messages about which on-publish hooks were to be asked, by what became of them.",
        stats.messages().map(|(result, n)| ([("result", result.to_owned())], n)),
    );
    page.counters(
        "rookery_hook_requests_total",
        "Requests to on-publish hooks, by how they ended.",
        stats.requests().map(|(outcome, n)| ([("outcome", outcome.to_owned())], n)),
    );
    page.histogram(
        "rookery_hook_request_seconds",
        "How long requests to on-publish hooks took.",
        &stats.buckets(),
        stats.requests().map(|(_, n)| n).sum(),
        stats.took(),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_result_is_reported_from_the_start() {
        let mut page = Page::default();
        metrics(&NodeHooks::default().stats(), &mut page);
        let page = page.into_text();
        for line in [
            "rookery_hook_messages_total{result=\"not_returned\"} 0",
            "rookery_hook_requests_total{outcome=\"timeout\"} 0",
            "rookery_hook_request_seconds_bucket{le=\"+Inf\"} 0",
        ] {
            assert!(page.lines().any(|known| known == line), "{line} in {page}");
        }
    }
}
