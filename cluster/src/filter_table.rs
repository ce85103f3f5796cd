//! Applies changes of filters to the node's `InterestTable`, in the order in which they come.
//!
//! The caller, which may be a worker, applies a few changes itself. Longer work goes to another thread, and later changes
//! wait behind it. Workers go on with the version that they have.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_base::blocking::spawn_blocking;
use rookery_shard::worker_api::{ClusterEvent, InterestChange, SharedWorkerPort};
use tokio::runtime::Handle;

use rookery_shard::worker_api::InterestTable;

/// Most changes that the caller applies itself.
const FEW: usize = 128;

type Job = Box<dyn FnOnce(&mut InterestTable) + Send>;

/// Cheap to clone. No call blocks.
#[derive(Clone)]
pub struct FilterTable {
    state: Arc<Mutex<State>>,
    runtime: Handle,
}

struct State {
    /// `None` while another thread has it.
    table: Option<InterestTable>,
    /// Each source has only a few lists that the workers have not confirmed.
    waiting: VecDeque<Job>,
}

impl FilterTable {
    /// An empty table. `seed` is a secret.
    pub fn new(seed: u64, runtime: Handle) -> Self {
        Self {
            state: Arc::new(Mutex::new(State { table: Some(InterestTable::new(seed)), waiting: VecDeque::new() })),
            runtime,
        }
    }

    /// Posts the result of [`InterestTable::apply`] to `workers` as an `event`, now or later. `count`: the number of changes; `None`
    /// if one of them clears a holder.
    ///
    /// Returns the positions of the workers that have got the changes in their sleep instead. The caller must confirm for them.
    #[must_use]
    pub fn apply(
        &self,
        changes: impl IntoIterator<Item = InterestChange> + Send + 'static,
        count: Option<usize>,
        workers: Vec<SharedWorkerPort>,
        event: impl Fn(Arc<[InterestChange]>) -> ClusterEvent + Send + 'static,
    ) -> Vec<usize> {
        let mut state = self.state.lock();
        if let Some(table) = state.table.as_mut().filter(|_| count.is_some_and(|count| count <= FEW)) {
            let (changes, mut asleep) = (table.apply(changes), Vec::new());
            for (position, worker) in workers.iter().enumerate() {
                match worker.apply_asleep(&changes) {
                    true => asleep.push(position),
                    false => worker.post(event(changes.clone())),
                }
            }
            return asleep;
        }
        state.waiting.push_back(Box::new(move |table| {
            let changes = table.apply(changes);
            workers.iter().for_each(|worker| worker.post(event(changes.clone())));
        }));
        if let Some(table) = state.table.take() {
            let (state, _entered) = (self.state.clone(), self.runtime.enter());
            spawn_blocking(move || run_waiting(&state, table));
        }
        Vec::new()
    }
}

fn run_waiting(state: &Mutex<State>, mut table: InterestTable) {
    let mut locked = state.lock();
    while let Some(job) = locked.waiting.pop_front() {
        parking_lot::MutexGuard::unlocked(&mut locked, || job(&mut table));
    }
    locked.table = Some(table);
}

#[cfg(test)]
mod tests {
    use rookery_shard::worker_api::WorkerPort;
    use tokio::sync::mpsc;

    use super::*;

    struct Port {
        tokens: mpsc::Sender<usize>,
        sleeps: bool,
    }

    impl WorkerPort for Port {
        fn post(&self, event: ClusterEvent) {
            let ClusterEvent::Interest { token, .. } = event else { unreachable!() };
            self.tokens.try_send(token as usize).unwrap();
        }

        fn apply_asleep(&self, _: &[InterestChange]) -> bool {
            self.sleeps
        }
    }

    /// Applies a short list, a long one and a short one. Returns what each call says, and the sizes of the posted lists.
    fn apply_three(sleeps: bool) -> ([Vec<usize>; 3], mpsc::Receiver<usize>) {
        let (table, (tokens, posted)) = (FilterTable::new(1, Handle::current()), mpsc::channel(3));
        let port: SharedWorkerPort = Arc::new(Port { tokens, sleeps });
        let asleep = [FEW, FEW + 1, 1].map(|count| {
            let event = move |changes| ClusterEvent::Interest { token: count as u64, changes };
            table.apply([], Some(count), vec![port.clone()], event)
        });
        (asleep, posted)
    }

    #[tokio::test]
    async fn long_work_does_not_hold_up_the_caller_and_nothing_overtakes_it() {
        let (asleep, mut posted) = apply_three(false);
        assert!(asleep.iter().all(Vec::is_empty));
        assert_eq!((posted.try_recv(), posted.is_empty()), (Ok(FEW), true));
        assert_eq!([posted.recv().await, posted.recv().await], [Some(FEW + 1), Some(1)]);
    }

    #[tokio::test]
    async fn a_sleeping_worker_is_woken_only_for_long_work_and_what_waits_behind_it() {
        let (asleep, mut posted) = apply_three(true);
        assert_eq!(asleep, [vec![0], vec![], vec![]]);
        assert_eq!([posted.recv().await, posted.recv().await], [Some(FEW + 1), Some(1)]);
    }
}
