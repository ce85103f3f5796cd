//! Applies changes of filters to the node's [`Table`], in the order in which they come.
//!
//! The caller, which may be a worker, applies a few changes itself. Longer work goes to another thread, and later changes
//! wait behind it. Workers go on with the version that they have.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::blocking::spawn_blocking;
use crate::handle::InterestChange;
use crate::interest::Table;

/// Most changes that the caller applies itself.
const FEW: usize = 128;

type Job = Box<dyn FnOnce(&mut Table) + Send>;

/// Cheap to clone. No call blocks.
#[derive(Clone)]
pub struct FilterTable {
    state: Arc<Mutex<State>>,
    runtime: Handle,
}

struct State {
    /// `None` while another thread has it.
    table: Option<Table>,
    /// Each source has only a few lists that the workers have not confirmed.
    waiting: VecDeque<Job>,
}

impl FilterTable {
    /// An empty table. `seed` is a secret.
    pub fn new(seed: u64, runtime: Handle) -> Self {
        Self { state: Arc::new(Mutex::new(State { table: Some(Table::new(seed)), waiting: VecDeque::new() })), runtime }
    }

    /// Calls `post` with the result of [`Table::apply`], now or later. `count`: the number of changes; `None` if one of
    /// them clears a holder.
    pub fn apply(
        &self,
        changes: impl IntoIterator<Item = InterestChange> + Send + 'static,
        count: Option<usize>,
        post: impl FnOnce(Arc<[InterestChange]>) + Send + 'static,
    ) {
        let (mut state, job) = (self.state.lock(), move |table: &mut Table| post(table.apply(changes)));
        if let Some(table) = state.table.as_mut().filter(|_| count.is_some_and(|count| count <= FEW)) {
            return job(table);
        }
        state.waiting.push_back(Box::new(job));
        if let Some(table) = state.table.take() {
            let (state, _entered) = (self.state.clone(), self.runtime.enter());
            spawn_blocking(move || run_waiting(&state, table));
        }
    }
}

fn run_waiting(state: &Mutex<State>, mut table: Table) {
    let mut locked = state.lock();
    while let Some(job) = locked.waiting.pop_front() {
        parking_lot::MutexGuard::unlocked(&mut locked, || job(&mut table));
    }
    locked.table = Some(table);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn long_work_does_not_hold_up_the_caller_and_nothing_overtakes_it() {
        let (table, (post, mut posted)) = (FilterTable::new(1, Handle::current()), tokio::sync::mpsc::channel(3));
        for count in [FEW, FEW + 1, 1] {
            let post = post.clone();
            table.apply([], Some(count), move |_| post.try_send(count).unwrap());
        }
        assert_eq!((posted.try_recv(), posted.is_empty()), (Ok(FEW), true));
        assert_eq!([posted.recv().await, posted.recv().await], [Some(FEW + 1), Some(1)]);
    }
}
