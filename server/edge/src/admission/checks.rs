//! Checks the credentials that this node has not seen before, on the threads for handshakes. Tenants share these by the time
//! that their checks take. Only a token that comes alone is checked by its worker.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rookery_base::clock::Moment;
use rookery_base::ids::{AccountId, BrokerId};
use rookery_base::quota::{FairQueue, Holder, Limits, Permit, Quota};
use rookery_broker::core::{AuthRequest, ConnKey};
use rookery_broker::{Mail, Mailbox};

use super::Admission;
use crate::auth::{Denied, Verifier};

/// Tasks that check tokens at one time. A check costs about 30 microseconds of CPU time.
const TASKS: usize = 2;
/// Checks that a task makes before it lets others run. Their answers are posted together, which wakes a worker only
/// once.
const BATCH: usize = 16;
/// How long a task waits for more checks when the queue is empty. A check that finds no task running starts one at
/// once.
const WAIT_FOR_MORE: Duration = Duration::from_millis(1);
/// Most KiB of checks in the queue. Further CONNECTs are refused as busy. A usual check counts as one, so a broker's share is
/// about two seconds' work.
const QUEUE_KIB: Limits = Limits { node: 131_072, broker: 65_536, ..Limits::NONE };
/// Clients that name no broker count as one more tenant.
const NO_BROKER: Holder = Holder::account(AccountId(0)).broker(BrokerId(0));
/// A worker checks a token itself if this node has seen no new one for this long. Waking two threads would cost more than
/// the check. So checks take at most about a tenth of one worker's time.
const QUIET: Duration = Duration::from_micros(500);

/// The queue of token checks.
pub(super) struct Checks {
    queue: Mutex<Queue>,
    permits: Quota,
}

#[derive(Default)]
struct Queue {
    waiting: FairQueue<Check>,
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
    /// A server outside the cluster was asked for this check, or its password was hashed.
    pub(super) asked: bool,
    holder: Holder,
    _permit: Permit,
}

/// The memory of a request that waits, KiB.
pub(super) fn kib_of(request: &AuthRequest) -> u64 {
    let AuthRequest { server_name, client_id, user_name, password, certificates, .. } = request;
    let texts = [server_name.as_deref(), Some(client_id), user_name.as_deref()].into_iter().flatten().map(str::len);
    let binary = certificates.iter().flat_map(|chain| chain.iter()).chain(password).map(Bytes::len);
    let bytes: usize = texts.chain(binary).sum();
    1 + bytes as u64 / 1024
}

impl Checks {
    pub(super) fn new(queue_kib: u64) -> Self {
        Self { queue: Mutex::default(), permits: Quota::new(QUEUE_KIB.at_most(queue_kib)) }
    }

    /// A new token has come. Returns whether its worker may check it at once.
    pub(super) fn comes_alone(&self, now: Moment) -> bool {
        let mut queue = self.queue.lock();
        std::mem::replace(&mut queue.busy_until, now + QUIET) <= now && queue.tasks == 0
    }

    /// Takes room in the queue for `request`, if there is enough.
    fn room(&self, holder: Holder, request: &AuthRequest) -> Option<Permit> {
        self.permits.try_take(holder, kib_of(request)).ok()
    }

    /// Adds `check` to the queue. Returns whether the caller must start a task, which runs until [`Checks::ends_task`].
    fn push(&self, check: Check) -> bool {
        let mut queue = self.queue.lock();
        let holder = check.holder;
        queue.waiting.push(&holder, check);
        // Starts a second task only if there is enough work for it.
        let more = queue.tasks < TASKS && queue.waiting.len() > queue.tasks * BATCH;
        queue.tasks += usize::from(more);
        more
    }

    fn is_empty(&self) -> bool {
        self.queue.lock().waiting.is_empty()
    }

    fn next(&self) -> Option<Check> {
        self.queue.lock().waiting.pop(|check| check.request.is_abandoned())
    }

    fn charge(&self, holder: &Holder, time: Duration) {
        self.queue.lock().waiting.charge(holder, time);
    }

    /// Whether no check waits. Then the calling task counts as ended.
    fn ends_task(&self) -> bool {
        let mut queue = self.queue.lock();
        let ends = queue.waiting.is_empty();
        queue.tasks -= usize::from(ends);
        ends
    }
}

impl Admission {
    /// Checks a token in the background and posts the result to the worker. `asked`: a server outside the cluster was
    /// asked or the password was hashed, and the result is known now.
    pub fn check_later(self: Arc<Self>, answer: Arc<Mailbox>, conn: ConnKey, request: AuthRequest, asked: bool) {
        let holder = self.holder_of(&request);
        match self.checks.room(holder, &request) {
            Some(_permit) => self.enqueue(Check { answer, conn, request, caught_up: false, asked, holder, _permit }),
            None => answer.post(Mail::Authenticated { conn, result: Err(self.refuse(&request, &Denied::Busy)) }),
        }
    }

    /// The tenant that pays for a check: the broker of the host name, of the token, or the listener's default.
    fn holder_of(&self, request: &AuthRequest) -> Holder {
        let state = self.metadata.view();
        let named = || self.broker_named(request.server_name.as_deref());
        let claimed = || Verifier::claimed_broker(&state, request.password.as_deref()?);
        let broker = if request.is_default { claimed().or_else(named) } else { named().or_else(claimed) };
        broker.map_or(NO_BROKER, |broker| state.holder(broker))
    }

    fn enqueue(self: Arc<Self>, check: Check) {
        if self.checks.push(check) {
            let handshakes = self.handshakes.clone();
            handshakes.spawn(self.run_checks());
        }
    }

    async fn run_checks(self: Arc<Self>) {
        while !self.checks.ends_task() {
            let mut answers: Vec<(Arc<Mailbox>, Vec<Mail>)> = Vec::new();
            for check in std::iter::from_fn(|| self.checks.next()).take(BATCH) {
                let holder = check.holder;
                let began = self.clock.now();
                let concluded = self.clone().conclude(check);
                self.checks.charge(&holder, self.clock.now().since(began));
                let Some((mailbox, mail)) = concluded else { continue };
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
        let result = self.verify(&check.request, check.asked);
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
            // Another node may have upgraded the user's hash while this one checked the old hash.
            Err(denied) if !check.asked || *denied == Denied::NotHashed => self.clone().ask_elsewhere(check, denied)?,
            _ => check,
        };
        let Check { answer, conn, request, .. } = check;
        let result = result.map_err(|denied| self.refuse(&request, &denied));
        Some((answer, Mail::Authenticated { conn, result }))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::admission) fn request(password_bytes: usize) -> AuthRequest {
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
        let checks = Checks::new(u64::MAX);
        let alone =
            [0, 400, 800, 1200, 1700, 3000].map(|micros| checks.comes_alone(Moment(Duration::from_micros(micros))));
        assert_eq!(alone, [true, false, false, false, true, true]);
    }

    #[test]
    fn the_queue_has_room_for_a_storm_but_not_for_many_large_requests() {
        let checks = Checks::new(u64::MAX);
        let fit =
            |request: AuthRequest| std::iter::from_fn(|| checks.room(NO_BROKER, &request)).collect::<Vec<_>>().len();
        assert_eq!((fit(request(400)), fit(request(65_535))), (65_536, 1024));
    }

    #[test]
    fn a_small_node_has_a_shorter_queue() {
        let checks = Checks::new(1000);
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| checks.room(NO_BROKER, &request(400)))).len(), 500);
    }

    fn push(checks: &Checks, holder: Holder, index: u32) -> bool {
        let request = request(0);
        let _permit = checks.room(holder, &request).unwrap();
        let conn = ConnKey { index, generation: 0 };
        checks.push(Check { answer: Arc::default(), conn, request, caught_up: false, asked: false, holder, _permit })
    }

    fn taken(checks: &Checks) -> impl Iterator<Item = u32> {
        std::iter::from_fn(|| checks.next()).map(|check| check.conn.index)
    }

    #[test]
    fn checks_come_in_turn_and_start_tasks_as_needed() {
        let checks = Checks::new(u64::MAX);
        let tasks: Vec<u32> = (0..80).filter(|n| push(&checks, NO_BROKER, *n)).collect();
        assert_eq!(tasks, [0, 16], "a second task starts when more checks wait than the first takes at a time");
        assert!(taken(&checks).eq(0..80) && checks.ends_task());
        assert_eq!(checks.permits.held(&Holder::NODE), 0);
        assert!(!push(&checks, NO_BROKER, 0), "one of the two tasks still runs and finds it");
        assert!(!checks.ends_task());
        assert!(taken(&checks).eq([0]) && checks.ends_task());
        assert!(push(&checks, NO_BROKER, 0));
    }

    #[test]
    fn r19_a_tenant_with_a_full_queue_leaves_room_and_time_for_others() {
        let checks = Checks::new(u64::MAX);
        (0..100).for_each(|n| _ = push(&checks, NO_BROKER, n));
        let _rest = checks.permits.try_take(NO_BROKER, QUEUE_KIB.broker - 100).unwrap();
        assert!(checks.room(NO_BROKER, &request(0)).is_none());
        checks.charge(&NO_BROKER, Duration::from_millis(1));
        (100..103).for_each(|n| _ = push(&checks, Holder::account(AccountId(1)).broker(BrokerId(1)), n));
        assert!(taken(&checks).take(4).eq([100, 101, 102, 0]));
    }
}
