//! Checks the tokens that this node has not seen before. The checks run in their order of arrival, on the threads for
//! handshakes. Only a token that comes alone is checked by its worker.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rookery_base::clock::Moment;
use rookery_broker::core::{AuthRequest, ConnKey};
use rookery_broker::{Mail, Mailbox};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Admission;
use crate::auth::Denied;

/// Tasks that check tokens at one time. A check costs about 30 microseconds of CPU time.
const TASKS: usize = 2;
/// Checks that a task makes before it lets others run. Their answers are posted together, which wakes a worker only
/// once.
const BATCH: usize = 16;
/// How long a task waits for more checks when the queue is empty. A check that finds no task running starts one at
/// once.
const WAIT_FOR_MORE: Duration = Duration::from_millis(1);
/// Most KiB of checks in the queue. Further CONNECTs get 0x89. A usual check counts as one, so this is about two seconds'
/// work. A check stays in the queue even if its client has gone.
const QUEUE_KIB: usize = 65_536;
/// A worker checks a token itself if this node has seen no new one for this long. Waking two threads would cost more than
/// the check. So checks take at most about a tenth of one worker's time.
const QUIET: Duration = Duration::from_micros(500);

/// The queue of token checks.
pub(super) struct Checks {
    queue: Mutex<Queue>,
    permits: Arc<Semaphore>,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Check>,
    tasks: usize,
    /// [`QUIET`] after the last token that this node had not seen before.
    busy_until: Moment,
}

pub(super) struct Check {
    pub(super) answer: Arc<Mailbox>,
    pub(super) conn: ConnKey,
    pub(super) request: AuthRequest,
    /// This node's copy of the metadata was brought up to date for this check.
    pub(super) caught_up: bool,
    /// A server outside the cluster was asked for this check.
    pub(super) asked: bool,
    _permit: OwnedSemaphorePermit,
}

/// The memory of a request that waits, KiB.
pub(super) fn kib_of(request: &AuthRequest) -> u64 {
    let AuthRequest { server_name, client_id, user_name, password, certificates, .. } = request;
    let texts = [server_name.as_deref(), Some(client_id), user_name.as_deref()].into_iter().flatten().map(str::len);
    let binary = certificates.iter().flat_map(|chain| chain.iter()).chain(password).map(Bytes::len);
    let bytes: usize = texts.chain(binary).sum();
    1 + bytes as u64 / 1024
}

impl Default for Checks {
    fn default() -> Self {
        Self { queue: Mutex::default(), permits: Arc::new(Semaphore::new(QUEUE_KIB)) }
    }
}

impl Checks {
    /// A new token has come. Returns whether its worker may check it at once.
    pub(super) fn comes_alone(&self, now: Moment) -> bool {
        let mut queue = self.queue.lock();
        std::mem::replace(&mut queue.busy_until, now + QUIET) <= now && queue.tasks == 0
    }

    /// Takes room in the queue for `request`, if there is enough.
    fn room(&self, request: &AuthRequest) -> Option<OwnedSemaphorePermit> {
        self.permits.clone().try_acquire_many_owned(u32::try_from(kib_of(request)).ok()?).ok()
    }

    /// Adds `check` to the queue. Returns whether the caller must start a task; it ends when [`Checks::next`] returns
    /// nothing.
    fn push(&self, check: Check) -> bool {
        let mut queue = self.queue.lock();
        queue.waiting.push_back(check);
        // Starts a second task only if there is enough work for it.
        let more = queue.tasks < TASKS && queue.waiting.len() > queue.tasks * BATCH;
        queue.tasks += usize::from(more);
        more
    }

    fn is_empty(&self) -> bool {
        self.queue.lock().waiting.is_empty()
    }

    /// The next checks for a task. If there are none, the task counts as ended.
    fn next(&self) -> Vec<Check> {
        let mut queue = self.queue.lock();
        let count = queue.waiting.len().min(BATCH);
        if count == 0 {
            queue.tasks -= 1;
        }
        queue.waiting.drain(..count).collect()
    }
}

impl Admission {
    /// Checks a token in the background and posts the result to the worker. `asked`: a server outside the cluster was
    /// asked, and its answer is known now.
    pub fn check_later(self: Arc<Self>, answer: Arc<Mailbox>, conn: ConnKey, request: AuthRequest, asked: bool) {
        match self.checks.room(&request) {
            Some(_permit) => self.enqueue(Check { answer, conn, request, caught_up: false, asked, _permit }),
            None => answer.post(Mail::Authenticated { conn, result: Err(self.refuse(&request, &Denied::Busy)) }),
        }
    }

    fn enqueue(self: Arc<Self>, check: Check) {
        if self.checks.push(check) {
            let handshakes = self.handshakes.clone();
            handshakes.spawn(self.run_checks());
        }
    }

    async fn run_checks(self: Arc<Self>) {
        loop {
            let checks = self.checks.next();
            if checks.is_empty() {
                return;
            }
            let mut answers: Vec<(Arc<Mailbox>, Vec<Mail>)> = Vec::new();
            for check in checks {
                let Some((mailbox, mail)) = self.clone().conclude(check) else { continue };
                match answers.iter_mut().find(|(known, _)| Arc::ptr_eq(known, &mailbox)) {
                    Some((_, all)) => all.push(mail),
                    None => answers.push((mailbox, vec![mail])),
                }
            }
            answers.into_iter().for_each(|(mailbox, mail)| mailbox.post_all(mail));
            match self.checks.is_empty() {
                true => tokio::time::sleep(WAIT_FOR_MORE).await,
                false => tokio::task::yield_now().await,
            }
        }
    }

    /// The answer to one check. `None` if newer metadata or a server outside the cluster may admit the client: then the check
    /// runs again.
    fn conclude(self: Arc<Self>, check: Check) -> Option<(Arc<Mailbox>, Mail)> {
        let result = self.verify(&check.request);
        // The default broker's login server must not get a token of another broker whose key is new.
        let has_token = check.request.password.as_ref().is_some_and(|it| it.starts_with(b"eyJ"));
        let may_leak = check.request.is_default && has_token && matches!(result, Err(Denied::NotAsked));
        if !check.caught_up && (may_leak || result.as_ref().is_err_and(Denied::depends_on_view)) {
            let control = self.control.clone();
            // One short task for each waiting connection.
            control.spawn(async move {
                if !self.catch_up.run().await && may_leak {
                    let result = Err(self.refuse(&check.request, &Denied::Behind));
                    return check.answer.post(Mail::Authenticated { conn: check.conn, result });
                }
                self.enqueue(Check { caught_up: true, ..check });
            });
            return None;
        }
        let check = match &result {
            Err(denied) if !check.asked => self.clone().ask_elsewhere(check, denied)?,
            _ => check,
        };
        let Check { answer, conn, request, .. } = check;
        let result = result.map_err(|denied| self.refuse(&request, &denied));
        Some((answer, Mail::Authenticated { conn, result }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(password_bytes: usize) -> AuthRequest {
        AuthRequest {
            server_name: None,
            is_default: false,
            presence: None,
            client_id: String::new(),
            user_name: None,
            password: Some(vec![0; password_bytes].into()),
            certificates: None,
            from: "127.0.0.1:1".parse().unwrap(),
            is_http: false,
            proxy_certified: None,
        }
    }

    #[test]
    fn r18_workers_check_only_tokens_that_come_alone() {
        let checks = Checks::default();
        let alone =
            [0, 400, 800, 1200, 1700, 3000].map(|micros| checks.comes_alone(Moment(Duration::from_micros(micros))));
        assert_eq!(alone, [true, false, false, false, true, true]);
    }

    #[test]
    fn the_queue_has_room_for_a_storm_but_not_for_many_large_requests() {
        let checks = Checks::default();
        let fit = |request: AuthRequest| std::iter::from_fn(|| checks.room(&request)).collect::<Vec<_>>().len();
        assert_eq!((fit(request(400)), fit(request(65_535))), (65_536, 1024));
    }

    #[test]
    fn checks_come_in_turn_and_a_few_at_a_time() {
        let checks = Checks::default();
        let answer = Arc::new(Mailbox::default());
        let push = |n| {
            let request = request(0);
            let _permit = checks.room(&request).unwrap();
            let conn = ConnKey { index: n, generation: 0 };
            checks.push(Check { answer: answer.clone(), conn, request, caught_up: false, asked: false, _permit })
        };
        let tasks: Vec<u32> = (0..80).filter(|n| push(*n)).collect();
        assert_eq!(tasks, [0, 16], "a second task starts when more checks wait than the first takes at a time");
        let taken: Vec<Vec<u32>> = std::iter::repeat_with(|| checks.next())
            .map(|taken| taken.iter().map(|check| check.conn.index).collect::<Vec<_>>())
            .take_while(|taken| !taken.is_empty())
            .collect();
        assert_eq!(taken.iter().map(Vec::len).collect::<Vec<_>>(), [BATCH; 5]);
        assert!(taken.concat().into_iter().eq(0..80));
        assert_eq!(checks.permits.available_permits(), QUEUE_KIB);
        assert!(!push(0), "one of the two tasks still runs and finds it");
        assert_eq!((checks.next().len(), checks.next().len()), (1, 0));
        assert!(push(0));
    }
}
