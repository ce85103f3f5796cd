//! Computes slow password hashes on their own threads, which tenants share by the time that they use.
//!
//! A hash cannot be interrupted, and may take over a second. So a spare thread takes the hash of a broker that has no
//! other one waiting or running.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::clock::{Moment, SharedClock};
use rookery_base::ids::BrokerId;
use rookery_base::quota::{FairQueue, Holder};
use rookery_base::threads::Threads;
use rookery_broker::core::AuthRequest;
use tokio::sync::oneshot;

use crate::auth::Denied;

/// The queue counts as a backlog if it has not been empty for so long.
const BACKLOG_AFTER: Duration = Duration::from_secs(3);

/// Clients that wait for the hash of their password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LoginBacklog {
    /// How many they are.
    pub waiting: usize,
    /// The broker that has the most of them.
    pub broker: BrokerId,
}

/// The threads and their queue. The caller bounds how many hashes wait.
pub(super) struct Hashing {
    threads: Threads,
    schedule: Arc<Mutex<Schedule>>,
    clock: SharedClock,
}

struct Schedule {
    /// Without the spare one.
    threads: usize,
    waiting: FairQueue<Job>,
    /// When the queue was last empty.
    waiting_since: Moment,
    /// The broker of each hash that is being computed.
    running: Vec<Holder>,
}

/// Whether a password is right.
type Verdict = Result<(), Denied>;
/// Hashes a password.
type Verify = Box<dyn FnOnce(&[u8]) -> Verdict + Send>;

struct Job {
    broker: Holder,
    /// The client's address group within the broker.
    group: Holder,
    request: Arc<AuthRequest>,
    verify: Verify,
    answer: oneshot::Sender<Verdict>,
}

impl Job {
    fn is_abandoned(&self) -> bool {
        self.answer.is_closed() || self.request.is_abandoned()
    }
}

impl Schedule {
    fn new(threads: usize) -> Self {
        Self { threads, waiting: FairQueue::default(), waiting_since: Moment::default(), running: Vec::new() }
    }

    /// Returns the job if a thread is to start it now.
    fn add(&mut self, now: Moment, job: Job) -> Option<Job> {
        if job.is_abandoned() {
            return None;
        }
        let may_use_spare = !self.running.contains(&job.broker) && self.waiting.len_of(&job.broker) == 0;
        if self.running.len() < self.threads + usize::from(may_use_spare) {
            self.running.push(job.broker);
            return Some(job);
        }
        if self.waiting.is_empty() {
            self.waiting_since = now;
        }
        let group = job.group;
        self.waiting.push(&group, job);
        None
    }

    fn backlog(&self, now: Moment) -> Option<LoginBacklog> {
        let job = self.waiting.item_of_longest().filter(|_| now.since(self.waiting_since) >= BACKLOG_AFTER)?;
        Some(LoginBacklog { waiting: self.waiting.len(), broker: job.broker.broker_id()? })
    }

    /// A thread has finished a job of `broker`. Returns its next job.
    fn next_after(&mut self, broker: Holder) -> Option<Job> {
        if let Some(at) = self.running.iter().position(|it| *it == broker) {
            self.running.swap_remove(at);
        }
        if self.running.len() >= self.threads {
            return None;
        }
        let job = self.waiting.pop(Job::is_abandoned)?;
        self.running.push(job.broker);
        Some(job)
    }
}

impl Hashing {
    pub(super) fn new(threads: usize, clock: SharedClock) -> Self {
        let schedule = Schedule::new(threads);
        Self { threads: Threads::on_demand("passwords", threads + 1), schedule: Arc::new(Mutex::new(schedule)), clock }
    }

    pub(super) fn backlog(&self) -> Option<LoginBacklog> {
        self.schedule.lock().backlog(self.clock.now())
    }

    /// Calls `verify` with the request's password when its turn comes. If the client hangs up or the receiver is dropped
    /// before that, nothing is computed, and no answer is sent.
    pub(super) fn submit(
        &self,
        broker: Holder,
        address_group: u64,
        request: Arc<AuthRequest>,
        verify: impl FnOnce(&[u8]) -> Verdict + Send + 'static,
    ) -> oneshot::Receiver<Verdict> {
        let (answer, receiver) = oneshot::channel();
        let job = Job { broker, group: broker.client(&address_group), request, verify: Box::new(verify), answer };
        let started = self.schedule.lock().add(self.clock.now(), job);
        if let Some(job) = started {
            let schedule = self.schedule.clone();
            let clock = self.clock.clone();
            self.threads.handle().spawn(async move { run(job, &schedule, &clock) });
        }
        receiver
    }
}

fn run(first: Job, schedule: &Mutex<Schedule>, clock: &SharedClock) {
    let mut next = Some(first);
    while let Some(Job { broker, group, request, verify, answer }) = next {
        let began = clock.now();
        let fits = verify(request.password.as_deref().unwrap_or_default());
        let mut schedule = schedule.lock();
        schedule.waiting.charge(&group, clock.now().since(began));
        next = schedule.next_after(broker);
        drop(schedule);
        let _ = answer.send(fits);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use rookery_base::clock::SystemClock;

    use super::*;
    use crate::admission::checks::tests::request;

    const BUSY: Holder = Holder::NODE.broker(BrokerId(1));
    const QUIET: Holder = Holder::NODE.broker(BrokerId(2));

    /// One thread, which computes a hash of [`BUSY`] until the sender is dropped.
    fn occupied() -> (Hashing, mpsc::SyncSender<()>) {
        let hashing = Hashing::new(1, Arc::new(SystemClock));
        let (release, released) = mpsc::sync_channel(0);
        drop(hashing.submit(BUSY, 0, request(1).into(), move |_| released.recv().map_err(|_| Denied::Unknown)));
        (hashing, release)
    }

    async fn answer(receiver: oneshot::Receiver<Verdict>) -> Option<bool> {
        tokio::time::timeout(Duration::from_secs(60), receiver).await.expect("the job ends").ok().map(|it| it.is_ok())
    }

    #[tokio::test]
    async fn r19_a_quiet_broker_waits_for_no_hash_of_a_busy_one() {
        let (hashing, release) = occupied();
        let mut queued = hashing.submit(BUSY, 1, request(1).into(), |_| Err(Denied::Unknown));
        for _ in 0..3 {
            assert_eq!(answer(hashing.submit(QUIET, 0, request(1).into(), |_| Ok(()))).await, Some(true));
        }
        assert!(queued.try_recv().is_err(), "the busy broker does not get the spare thread");
        drop(release);
        assert_eq!(answer(queued).await, Some(false));
    }

    #[test]
    fn a_queue_that_lasts_names_the_broker_with_the_most_clients() {
        let mut schedule = Schedule::new(1);
        let began = Moment(Duration::from_secs(100));
        let _answers = [QUIET, BUSY, BUSY, QUIET, BUSY].map(|broker| {
            let (answer, receiver) = oneshot::channel();
            let (group, verify) = (broker.client(&0), Box::new(|_: &[u8]| Ok(())));
            schedule.add(began, Job { broker, group, request: request(1).into(), verify, answer });
            receiver
        });
        assert_eq!(schedule.backlog(began + BACKLOG_AFTER / 2), None);
        assert_eq!(schedule.backlog(began + BACKLOG_AFTER), Some(LoginBacklog { waiting: 3, broker: BrokerId(1) }));
    }

    #[tokio::test]
    async fn no_hash_is_computed_for_a_client_that_has_left() {
        let (hashing, release) = occupied();
        let connection = Arc::new(());
        let leaving = AuthRequest { presence: Some(connection.clone()), ..request(1) };
        let left = hashing.submit(BUSY, 0, leaving.into(), |_| Ok(()));
        let stayed = hashing.submit(BUSY, 0, request(1).into(), |_| Ok(()));
        drop(connection);
        drop(release);
        assert_eq!(answer(left).await, None);
        assert_eq!(answer(stayed).await, Some(true));
    }
}
