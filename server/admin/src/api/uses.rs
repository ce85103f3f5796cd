//! When API tokens were last used. The cluster stores it coarsely: a token that is in use all the time costs one write in
//! [`STEP_MS`], and an idle cluster writes nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::TokenId;
use rookery_metadata::{Level, State};
use tokio::sync::Notify;

/// A use is written if the stored one is this much older: ten minutes.
const STEP_MS: u64 = 600_000;
/// How long uses are gathered, so that one command has many.
const GATHER: Duration = Duration::from_secs(2);
/// Most uses in one command: 25 KiB of them.
const TOGETHER: usize = 1000;

/// Uses that the cluster does not know yet. It has valid tokens only, so their number is bounded.
#[derive(Default)]
pub(super) struct Uses {
    noted: Mutex<BTreeMap<TokenId, UnixMillis>>,
    some: Notify,
}

impl Uses {
    /// Notes that a token is used now.
    pub(super) fn note(&self, state: &State, token: TokenId, now: UnixMillis) {
        let known = state.last_used(token).is_some_and(|at| now.0 < at.0.saturating_add(STEP_MS));
        if !known && state.level() >= Level::ACCESS_CONTROL {
            self.noted.lock().insert(token, now);
            self.some.notify_one();
        }
    }

    /// Waits until there is something to write, and a little longer.
    pub(super) async fn gathered(&self) {
        self.some.notified().await;
        tokio::time::sleep(GATHER).await;
    }

    /// What to write, in parts that fit into a command each.
    pub(super) fn take(&self) -> Vec<Vec<(TokenId, UnixMillis)>> {
        let all: Vec<_> = std::mem::take(&mut *self.noted.lock()).into_iter().collect();
        all.chunks(TOGETHER).map(<[_]>::to_vec).collect()
    }
}
