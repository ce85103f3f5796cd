//! The last request and the last error of each broker's hook, and of each hub's event handlers.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::BrokerId;
use rookery_metadata::State;
use rookery_shard::worker_api::{HookActivity, cut};

/// Which of a broker's web servers was called.
#[derive(Clone, Copy)]
pub enum Callee {
    OnPublish,
    HubHandler,
}

/// What this node remembers of its requests. A deleted broker's entry goes when another broker gets one.
#[derive(Default)]
pub struct Activity(Mutex<BTreeMap<BrokerId, [HookActivity; 2]>>);

impl Activity {
    /// `ended` is the time now, and how long the request took.
    pub fn note(
        &self,
        state: &State,
        (broker, callee): (BrokerId, Callee),
        ended: (UnixMillis, Duration),
        error: Option<&str>,
    ) {
        let mut all = self.0.lock();
        if !all.contains_key(&broker) {
            all.retain(|broker, _| state.broker(*broker).is_some());
        }
        let activity = &mut all.entry(broker).or_default()[callee as usize];
        activity.last = Some(ended);
        if let Some(error) = error {
            activity.error = Some((ended.0, cut(error)));
        }
    }

    /// In the order of [`Callee`].
    pub fn of(&self, broker: BrokerId) -> [HookActivity; 2] {
        self.0.lock().get(&broker).cloned().unwrap_or_default()
    }
}
