//! Paces the requests of clients, so that an administrator's request does not wait behind thousands of them (R21).

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Semaphore;
use tokio::task::yield_now;

/// So many requests of clients may begin before all other ready tasks have run.
const PER_ROUND: usize = 32;

/// The queue of clients' requests. The runtime serves ready tasks in order, so the wait must happen outside of it.
pub(super) struct Turns {
    /// A request holds a permit while it lets the other tasks run.
    yielding: Semaphore,
    requests: AtomicUsize,
}

impl Turns {
    pub fn new() -> Self {
        Self { yielding: Semaphore::new(PER_ROUND), requests: AtomicUsize::new(0) }
    }

    /// Waits until a request may begin. It holds nothing afterwards, so a slow request delays no other.
    pub async fn wait(&self) {
        // Yielding for every request would slow down a lone client. So only the first request of a round yields. Any
        // request that arrives while another one is yielding must yield too.
        let is_due = self.requests.fetch_add(1, Ordering::Relaxed).is_multiple_of(PER_ROUND);
        if is_due || self.yielding.available_permits() < PER_ROUND {
            let _permit = self.yielding.acquire().await;
            yield_now().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt as _;
    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn a_lone_client_rarely_waits() {
        let turns = Turns::new();
        assert_eq!((0..10 * PER_ROUND).filter(|_| turns.wait().now_or_never().is_none()).count(), 10);
    }

    #[tokio::test]
    async fn another_task_runs_between_a_few_requests_of_a_flood() {
        const REQUESTS: usize = 2000;
        let (turns, begun) = (Arc::new(Turns::new()), Arc::new(AtomicUsize::new(0)));
        let (mut other, mut requests, seen) = (JoinSet::new(), JoinSet::new(), begun.clone());
        other.spawn(async move {
            let mut counts = vec![0];
            while counts.last() < Some(&REQUESTS) {
                yield_now().await;
                counts.push(seen.load(Ordering::Relaxed));
            }
            counts.array_windows().map(|[before, after]| after - before).max()
        });
        for _ in 0..REQUESTS {
            let (turns, begun) = (turns.clone(), begun.clone());
            requests.spawn(async move {
                turns.wait().await;
                begun.fetch_add(1, Ordering::Relaxed)
            });
        }
        let most = other.join_all().await[0].unwrap();
        assert!(most <= 2 * PER_ROUND, "{most}");
    }
}
