//! On-publish hooks on a node.

use std::sync::{Arc, OnceLock};

use rookery_base::threads::Threads;
use rookery_broker::Mailbox;
use rookery_broker::core::HookMessage;
use rookery_telemetry::Page;

use super::{HookStats, Hooks, Parts};
use crate::context::Context;

/// Threads that write and sign requests to hooks, and read the answers.
const THREADS: usize = 2;

/// Asks hooks for this node's workers. The driver starts with the first message.
pub struct HooksFeature {
    parts: Parts,
    driver: OnceLock<Hooks>,
    threads: Threads,
}

impl HooksFeature {
    pub fn new(context: &Context) -> Self {
        let parts = Parts {
            state: context.metadata.watch(),
            sealer: context.sealer.clone(),
            clock: context.clock.clone(),
            domain: context.config.node.domain.clone(),
            web: context.outbound.clone(),
            stats: Arc::default(),
            activity: context.activity.clone(),
        };
        Self { parts, driver: OnceLock::new(), threads: Threads::on_demand("hooks", THREADS) }
    }

    /// See [`rookery_broker::Services::ask_hook`].
    pub fn ask(&self, answer: Arc<Mailbox>, messages: Vec<HookMessage>) {
        self.driver.get_or_init(|| Hooks::start(self.parts.clone(), &self.threads.handle())).ask(answer, messages);
    }

    pub fn metrics(&self, page: &mut Page) {
        metrics(&self.parts.stats, page);
    }
}

fn metrics(stats: &HookStats, page: &mut Page) {
    page.gauge("rookery_hook_messages_waiting", "Messages that wait for an on-publish hook.", stats.waiting());
    page.counters(
        "rookery_hook_messages_total",
        "Messages for on-publish hooks, by outcome.",
        stats.messages().map(|(result, n)| ([("result", result.to_owned())], n)),
    );
    page.counters(
        "rookery_hook_requests_total",
        "Requests to on-publish hooks, by outcome.",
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
        metrics(&HookStats::default(), &mut page);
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
