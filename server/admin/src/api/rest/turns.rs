//! Paces clients' HTTP requests, so that a flood from one broker does not hold up administrators or other brokers (R21).

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::clock::{Moment, SharedClock};
use rookery_base::ids::BrokerId;
use rookery_base::quota::RoundRobin;
use tokio::sync::oneshot;
use tokio::task::yield_now;

/// This many requests may begin before all other ready tasks have run.
const PER_ROUND: usize = 16;
/// Cancelled requests are removed when the queue has doubled since the last cleanup, and is at least this long.
const LEAST_PRUNED: usize = 1024;

/// Where a request waits. The lanes take turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Requests without a valid credential.
    Unauthenticated,
    /// A broker's new requests.
    Requests(BrokerId),
    /// Its batches that are partly parsed. They hold memory, so they do not wait behind new requests.
    Batches(BrokerId),
}

impl Lane {
    fn broker(self) -> Option<BrokerId> {
        match self {
            Self::Unauthenticated => None,
            Self::Requests(broker) | Self::Batches(broker) => Some(broker),
        }
    }
}

/// The queue of clients' requests. The runtime serves ready tasks in order, so the wait must happen outside of it.
pub(in crate::api) struct Turns {
    queue: Mutex<Queue>,
    clock: SharedClock,
}

#[derive(Default)]
struct Queue {
    requests: usize,
    /// The requests of this round. They let the other tasks run before they begin.
    yielding: usize,
    /// With the lane and the arrival of each.
    waiting: RoundRobin<Lane, (Lane, Moment, oneshot::Sender<()>)>,
    pruned_len: usize,
    /// The number of each broker's requests in [`Turns::count_wait`].
    waiting_elsewhere: BTreeMap<BrokerId, usize>,
    /// The longest wait of a broker's request since [`Turns::take_backlog`].
    longest_wait: Duration,
}

impl Queue {
    /// Yielding for every request would slow down a lone client. So a request yields in only two cases: it is the
    /// first of a round, or another request is yielding already.
    fn must_yield(&mut self) -> bool {
        let is_due = self.requests.is_multiple_of(PER_ROUND);
        self.requests = self.requests.wrapping_add(1);
        is_due || self.yielding > 0
    }

    /// `None` if the request is in this round. Otherwise the receiver resolves when it is in a later one.
    fn enter(&mut self, now: Moment, lane: Lane) -> Option<oneshot::Receiver<()>> {
        if self.yielding < PER_ROUND {
            self.yielding += 1;
            return None;
        }
        if self.waiting.len() >= LEAST_PRUNED.max(2 * self.pruned_len) {
            self.waiting.retain(|(_, _, grant)| !grant.is_closed());
            self.pruned_len = self.waiting.len();
        }
        let (grant, granted) = oneshot::channel();
        self.waiting.push(lane, (lane, now, grant));
        Some(granted)
    }

    /// Passes a place in the round on to the next lane.
    fn leave(&mut self, now: Moment) {
        while let Some((lane, arrived, grant)) = self.waiting.pop() {
            if lane.broker().is_some() {
                self.note_wait(now.since(arrived));
            }
            if grant.send(()).is_ok() {
                return;
            }
        }
        self.yielding -= 1;
    }

    fn note_wait(&mut self, waited: Duration) {
        self.longest_wait = self.longest_wait.max(waited);
    }

    /// The length of each queue, with its broker.
    fn lengths(&self) -> impl Iterator<Item = (Option<BrokerId>, usize)> {
        let elsewhere = self.waiting_elsewhere.iter().map(|(broker, len)| (Some(*broker), *len));
        self.waiting.lengths().map(|(lane, len)| (lane.broker(), len)).chain(elsewhere)
    }
}

/// A request's place in the queue or in the round. It leaves when this is dropped.
struct Place<'a> {
    turns: &'a Turns,
    /// `None` once it is in the round.
    granted: Option<oneshot::Receiver<()>>,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let is_in_round = self.granted.as_mut().is_none_or(|granted| {
            granted.close();
            granted.try_recv().is_ok()
        });
        if is_in_round {
            let now = self.turns.clock.now();
            self.turns.queue.lock().leave(now);
        }
    }
}

/// Counts a request in [`Queue::waiting_elsewhere`] until this is dropped.
struct Elsewhere<'a> {
    turns: &'a Turns,
    broker: BrokerId,
    arrived: Moment,
}

impl Drop for Elsewhere<'_> {
    fn drop(&mut self) {
        let waited = self.turns.clock.now().since(self.arrived);
        let mut queue = self.turns.queue.lock();
        queue.note_wait(waited);
        if let Some(count) = queue.waiting_elsewhere.remove(&self.broker).filter(|count| *count > 1) {
            queue.waiting_elsewhere.insert(self.broker, count - 1);
        }
    }
}

impl Turns {
    pub fn new(clock: SharedClock) -> Self {
        Self { queue: Mutex::default(), clock }
    }

    /// Waits until a request may begin. It holds nothing afterwards, so a slow request delays no other. `lane` is
    /// called only if the request must wait.
    pub async fn wait(&self, lane: impl FnOnce() -> Lane) {
        if !self.queue.lock().must_yield() {
            return;
        }
        let (now, lane) = (self.clock.now(), lane());
        let mut place = Place { turns: self, granted: self.queue.lock().enter(now, lane) };
        if let Some(granted) = &mut place.granted {
            // The queue drops no sender whose receiver is open.
            let _ = granted.await;
            place.granted = None;
        }
        yield_now().await;
    }

    /// Counts a request in its broker's backlog while it waits in another queue.
    pub async fn count_wait<T>(&self, broker: BrokerId, wait: impl Future<Output = T>) -> T {
        *self.queue.lock().waiting_elsewhere.entry(broker).or_default() += 1;
        let _counted = Elsewhere { turns: self, broker, arrived: self.clock.now() };
        wait.await
    }

    /// If a broker's request has waited for longer than `late_after` since the last call: the broker with the longest
    /// queue, and the number of all waiting requests.
    pub fn take_backlog(&self, late_after: Duration) -> Option<(BrokerId, usize)> {
        let mut queue = self.queue.lock();
        let was_late = std::mem::take(&mut queue.longest_wait) > late_after;
        let (_, broker) = queue.lengths().filter_map(|(broker, len)| Some((len, broker?))).max()?;
        was_late.then(|| (broker, queue.lengths().map(|(_, len)| len).sum()))
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

    use futures_util::FutureExt as _;
    use rookery_base::clock::{Clock, SystemClock, UnixMillis};
    use rookery_base::limits::ADMISSION_DELAY;
    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn a_lone_client_rarely_waits() {
        let turns = Turns::new(Arc::new(SystemClock));
        assert_eq!(
            (0..10 * PER_ROUND).filter(|_| turns.wait(|| Lane::Unauthenticated).now_or_never().is_none()).count(),
            10
        );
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

    /// Begins so many requests in each lane.
    fn waiting(turns: &Turns, lanes: [(Lane, usize); 3]) -> Vec<Pin<Box<impl Future<Output = ()>>>> {
        let lanes = lanes.into_iter().flat_map(|(lane, count)| std::iter::repeat_n(lane, count));
        let mut requests = Vec::from_iter(lanes.map(|lane| Box::pin(turns.wait(move || lane))));
        assert!(requests.iter_mut().all(|request| request.now_or_never().is_none()));
        requests
    }

    const FLOODS: [(Lane, usize); 3] =
        [(Lane::Unauthenticated, 200), (Lane::Requests(BrokerId(1)), 100), (Lane::Requests(BrokerId(2)), 50)];

    #[tokio::test]
    async fn the_broker_with_the_longest_queue_is_named_only_while_requests_are_late() {
        for (step, backlog) in [(Duration::ZERO, None), (2 * ADMISSION_DELAY, Some((BrokerId(1), 332)))] {
            let turns = Turns::new(Arc::new(Stepping(step, AtomicU32::new(0))));
            let mut requests = waiting(&turns, FLOODS);
            requests.drain(..2);
            assert_eq!([(); 2].map(|()| turns.take_backlog(ADMISSION_DELAY)), [backlog, None]);
        }
    }

    #[test]
    fn requests_that_wait_elsewhere_are_a_backlog_beyond_the_given_delay() {
        let turns = Turns::new(Arc::new(Stepping(ADMISSION_DELAY, AtomicU32::new(0))));
        let waits = [1, 2, 2, 2, 2].map(|it| Box::pin(turns.count_wait(BrokerId(it), std::future::pending::<()>())));
        let mut waits = Vec::from(waits);
        assert!(waits.iter_mut().all(|wait| wait.now_or_never().is_none()));
        for (late_after, backlog) in [(Duration::from_secs(60), None), (ADMISSION_DELAY, Some((BrokerId(2), 3)))] {
            waits.pop();
            assert_eq!(turns.take_backlog(late_after), backlog);
        }
        drop(waits);
        assert!(turns.queue.lock().waiting_elsewhere.is_empty());
    }

    #[tokio::test]
    async fn requests_that_are_given_up_leave_nothing_behind() {
        let turns = Turns::new(Arc::new(SystemClock));
        let requests = waiting(&turns, FLOODS);
        (0..10 * LEAST_PRUNED).for_each(|_| assert!(turns.wait(|| Lane::Unauthenticated).now_or_never().is_none()));
        assert!(turns.queue.lock().waiting.len() <= LEAST_PRUNED);
        drop(requests);
        let queue = turns.queue.lock();
        assert_eq!((queue.yielding, queue.waiting.len()), (0, 0));
    }

    #[tokio::test]
    async fn another_task_runs_between_a_few_requests_of_a_flood() {
        const REQUESTS: usize = 2000;
        let (turns, begun) = (Arc::new(Turns::new(Arc::new(SystemClock))), Arc::new(AtomicUsize::new(0)));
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
                turns.wait(|| Lane::Unauthenticated).await;
                begun.fetch_add(1, Ordering::Relaxed)
            });
        }
        let most = other.join_all().await[0].unwrap();
        assert!(most <= 2 * PER_ROUND, "{most}");
    }
}
