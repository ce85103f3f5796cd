//! Paces the requests of clients, so that no administrator and no other broker waits behind thousands of them (R21).

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rookery_base::clock::SharedClock;
use rookery_base::ids::BrokerId;
use rookery_base::limits::ADMISSION_DELAY;
use rookery_base::quota::{Holder, Limits, Quota};
use tokio::task::yield_now;

/// So many requests of one broker may begin before all other ready tasks have run. All brokers together get twice as many.
const PER_ROUND: u64 = 32;

/// The queue of clients' requests. The runtime serves ready tasks in order, so the wait must happen outside of it.
pub(in crate::api) struct Turns {
    /// A request holds a permit while it lets the other tasks run.
    yielding: Quota,
    requests: AtomicU64,
    /// Whether a request has waited for longer than [`ADMISSION_DELAY`] since [`Turns::take_backlog`].
    was_late: AtomicBool,
    clock: SharedClock,
}

impl Turns {
    pub fn new(clock: SharedClock) -> Self {
        let yielding = Quota::new(Limits { node: 2 * PER_ROUND, ..Limits::NONE });
        Self { yielding, requests: AtomicU64::new(0), was_late: AtomicBool::new(false), clock }
    }

    /// Waits until a request may begin. It holds nothing afterwards, so a slow request delays no other. `broker` is
    /// called only if the request must wait. Requests without a broker share one queue.
    pub async fn wait(&self, broker: impl FnOnce() -> Option<Holder>) {
        // Yielding for every request would slow down a lone client. So only the first request of a round yields. Any
        // request that arrives while another one is yielding must yield too.
        let is_due = self.requests.fetch_add(1, Ordering::Relaxed).is_multiple_of(PER_ROUND);
        if is_due || self.yielding.held(&Holder::NODE) > 0 {
            let holder = broker().unwrap_or_else(|| Holder::NODE.client("unauthenticated"));
            let began = self.clock.now();
            // Boxed, so that the futures of all requests stay small.
            let _permit = Box::pin(self.yielding.take(holder, 1)).await;
            if self.clock.now().since(began) > ADMISSION_DELAY {
                self.was_late.store(true, Ordering::Relaxed);
            }
            yield_now().await;
        }
    }

    /// The broker with the most waiting requests, and their number, if a request was late since the last call.
    pub fn take_backlog(&self) -> Option<(BrokerId, usize)> {
        let was_late = self.was_late.swap(false, Ordering::Relaxed);
        let (holder, waiting) = self.yielding.longest_queue().filter(|_| was_late)?;
        Some((holder.broker_id()?, waiting))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicU32;
    use std::time::Duration;

    use futures_util::FutureExt as _;
    use rookery_base::clock::{Clock, Moment, SystemClock, UnixMillis};
    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn a_lone_client_rarely_waits() {
        let turns = Turns::new(Arc::new(SystemClock));
        assert_eq!((0..10 * PER_ROUND).filter(|_| turns.wait(|| None).now_or_never().is_none()).count(), 10);
    }

    /// Each reading is later than the last one by this time.
    struct Stepping(Duration, AtomicU32);

    impl Clock for Stepping {
        fn now(&self) -> Moment {
            Moment(self.0 * self.1.fetch_add(1, Ordering::Relaxed))
        }

        fn wall(&self) -> UnixMillis {
            UnixMillis(0)
        }
    }

    #[tokio::test]
    async fn the_longest_queue_is_a_backlog_only_while_requests_are_late() {
        for (step, backlog) in [(Duration::ZERO, None), (2 * ADMISSION_DELAY, Some((BrokerId(1), 68)))] {
            let turns = Turns::new(Arc::new(Stepping(step, AtomicU32::new(0))));
            let brokers = [[BrokerId(1); 100].as_slice(), &[BrokerId(2); 50]].concat();
            let wait = |broker| Box::pin(turns.wait(move || Some(Holder::NODE.broker(broker))));
            let mut requests = Vec::from_iter(brokers.into_iter().map(wait));
            assert!(requests.iter_mut().all(|request| request.now_or_never().is_none()));
            assert_eq!([turns.take_backlog(), turns.take_backlog()], [backlog, None]);
        }
    }

    #[tokio::test]
    async fn another_task_runs_between_a_few_requests_of_a_flood() {
        const REQUESTS: u64 = 2000;
        let (turns, begun) = (Arc::new(Turns::new(Arc::new(SystemClock))), Arc::new(AtomicU64::new(0)));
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
                turns.wait(|| None).await;
                begun.fetch_add(1, Ordering::Relaxed)
            });
        }
        let most = other.join_all().await[0].unwrap();
        assert!(most <= 2 * PER_ROUND, "{most}");
    }
}
