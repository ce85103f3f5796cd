//! Push subscriptions, as callers see them.

use rookery_cluster::handle::PushProgress;
use rookery_cluster::metadata::Push;

/// A push subscription, and how it goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PushView {
    /// What is stored of it.
    pub push: Push,
    /// `running`, `retrying`, `paused`, `starting` or `unknown`.
    pub state: &'static str,
    /// The name of the node that runs it, or tries to; empty: none is known.
    pub node: String,
    /// What that node says.
    pub progress: PushProgress,
}

impl PushView {
    /// `seen`: a node's name and its report. `all_answered`: whether every live node has said what it runs.
    pub fn new(push: Push, seen: Option<(String, PushProgress)>, all_answered: bool) -> Self {
        let (node, progress) = seen.unwrap_or_default();
        let state = match progress {
            _ if push.paused => "paused",
            PushProgress { subscribed: true, failures: 1.., backlog: 1.., .. } => "retrying",
            PushProgress { subscribed: true, .. } => "running",
            _ if all_answered => "starting",
            _ => "unknown",
        };
        Self { push, state, node, progress }
    }

    /// How long ago the node took its oldest message, milliseconds.
    pub fn lag_ms(&self) -> u64 {
        u64::try_from(self.progress.lag.as_millis()).unwrap_or(u64::MAX)
    }
}
