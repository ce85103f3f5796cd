//! Decides which job is to blame when a client does not answer ([why](../../../../../docs/internals/dispatch.md)).

use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::topics::QueueOptions;
use rookery_shard::{Attempts, Failure};

use super::{Jobs, SentJob, TakenJob};
use crate::mqtt::codec::{QoS, ReasonCode};
use crate::mqtt::session::unacknowledged::{Entry, Stage, Unacknowledged};
use crate::mqtt::session::{Ending, Session};

/// How long a job with a narrow window may hold up the client's other jobs. A client may never answer it.
const NARROW_FOR: Duration = Duration::from_secs(1);
/// The same in a queue with `max_deliveries` and no timeout. A slow job becomes a dead letter only if it fails alone.
const NARROW_FOR_DEAD_LETTERS: Duration = Duration::from_secs(60);
/// The longest wait for the client's earlier jobs, before a job with a narrow window is sent regardless.
const LONGEST_WAIT: Duration = Duration::from_secs(10);
/// After a job has held up the others in vain, the connection has no narrow windows for so many times as long.
const WIDE_TIMES: u32 = 10;

const HUNG: Ending = Ending::with(
    ReasonCode::IMPLEMENTATION_SPECIFIC,
    "jobs were not acknowledged within the queue's ack_timeout_s; they go to other consumers",
);

/// How a consumer's connection has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    /// With the client's DISCONNECT.
    Orderly,
    /// The client has vanished, hung or broken the protocol.
    Abrupt,
    /// For a reason of the server.
    ByServer,
}

impl Departure {
    /// After the server has ended the connection.
    pub fn after(ending: Ending) -> Self {
        // A client that restarts takes its own session over.
        let of_client = [ReasonCode::KEEP_ALIVE_TIMEOUT, ReasonCode::SESSION_TAKEN_OVER, ReasonCode::PROTOCOL_ERROR];
        if ending == HUNG || of_client.contains(&ending.reason) { Self::Abrupt } else { Self::ByServer }
    }
}

/// How one job is delivered. This follows from its queue's options and from its earlier failures.
#[derive(Clone, Copy, Debug, Default)]
pub struct JobRules {
    /// See [`QueueOptions`].
    ack_timeout_s: u32,
    pub(super) retries_on_error: bool,
    /// See [`Attempts::window`].
    window: Option<usize>,
    has_max_deliveries: bool,
}

impl JobRules {
    /// For a job with these `attempts`, of a queue with these `options`.
    pub fn new(options: QueueOptions, attempts: Attempts) -> Self {
        Self {
            ack_timeout_s: options.ack_timeout_s,
            retries_on_error: options.retries_on_error,
            window: attempts.window(options.max_deliveries),
            has_max_deliveries: options.max_deliveries > 0,
        }
    }

    /// How long its window holds.
    fn narrow_for(self) -> Duration {
        match self.ack_timeout_s {
            _ if !self.has_max_deliveries => NARROW_FOR,
            0 => NARROW_FOR_DEAD_LETTERS,
            _ => Duration::MAX,
        }
    }
}

/// How the client gets on with its jobs.
#[derive(Debug, Default)]
pub(super) struct Answers {
    sent: u64,
    answered: u64,
    /// The highest [`SentJob::sent_before`] of an answered job. The client has passed over the unanswered ones before it.
    furthest: u64,
    /// Of the jobs that are unanswered and not overdue: how many have a timeout, and how many a window.
    timed: usize,
    narrow: usize,
    /// The oldest of those jobs at the last check, and since when it has been the oldest. Until then it waited in line.
    oldest: Option<(u64, Moment)>,
    /// Since when the next job has waited for its window, and whether it is sent regardless.
    waits_since: Option<Moment>,
    has_waited_enough: bool,
    /// Until then, jobs are sent without their windows.
    wide_until: Option<Moment>,
}

impl Answers {
    pub const NONE: Self = Self {
        sent: 0,
        answered: 0,
        furthest: 0,
        timed: 0,
        narrow: 0,
        oldest: None,
        waits_since: None,
        has_waited_enough: false,
        wide_until: None,
    };

    pub fn on_send(&mut self, mut taken: TakenJob, at: Moment) -> SentJob {
        if self.wide_until.is_some() {
            taken.rules.window = None;
        }
        let job = SentJob { taken, at, sent_before: self.sent, answered_before: self.answered, is_overdue: false };
        self.sent += 1;
        self.timed += usize::from(taken.rules.ack_timeout_s > 0);
        self.narrow += usize::from(taken.rules.window.is_some());
        self.waits_since = None;
        self.has_waited_enough = false;
        job
    }

    pub fn on_answer(&mut self, job: &SentJob) {
        self.answered += 1;
        self.furthest = self.furthest.max(job.sent_before);
        if !job.is_overdue {
            self.forget_rules(job.taken.rules);
        }
    }

    fn forget_rules(&mut self, rules: JobRules) {
        self.timed -= usize::from(rules.ack_timeout_s > 0);
        self.narrow -= usize::from(rules.window.is_some());
    }

    fn is_passed_over(&self, job: &SentJob) -> bool {
        job.sent_before < self.furthest
    }

    /// Why an unanswered job is given back at the end of its connection. It is the `place`th of `count`, from 0.
    fn failure(&self, job: &SentJob, place: usize, count: usize, departure: Departure) -> Failure {
        let was_in_line = self.answered > job.answered_before && !self.is_passed_over(job);
        match departure {
            Departure::ByServer => Failure::Abandoned,
            Departure::Orderly if was_in_line => Failure::Abandoned,
            Departure::Abrupt if was_in_line && place > 0 => Failure::Abandoned,
            _ if count == 1 => Failure::Crashed,
            _ => Failure::Interrupted { is_suspect: place == 0 || self.is_passed_over(job) },
        }
    }
}

/// The jobs that the client has, and that no other consumer may get yet.
fn held(sent: &Unacknowledged) -> impl Iterator<Item = &SentJob> {
    sent.iter().filter_map(Entry::job).filter(|job| !job.is_overdue)
}

impl Jobs {
    pub(in crate::mqtt::session) fn has_deadlines(&self) -> bool {
        let Answers { timed, narrow, wide_until, .. } = self.answers;
        timed > 0 || narrow > 0 || wide_until.is_some() || self.window_of_next().is_some()
    }

    fn window_of_next(&self) -> Option<usize> {
        let (next, _) = self.arrived.front()?;
        if self.answers.wide_until.is_some() { None } else { next.rules.window }
    }

    /// Whether the windows of the next job and of those at the client allow one more.
    pub(super) fn has_room_for_next(&self, sent: &Unacknowledged) -> bool {
        if self.answers.narrow == 0 && self.window_of_next().is_none() {
            return true;
        }
        let next = if self.answers.has_waited_enough { None } else { self.window_of_next() };
        let narrowest = held(sent).filter_map(|job| job.taken.rules.window).chain(next).min();
        narrowest.is_none_or(|window| held(sent).count() < window)
    }

    /// The connection has ended. QoS 2 jobs count as finished, because no other member may get them (MQTT-4.8.2-5).
    pub(super) fn give_back_sent(&mut self, sent: &Unacknowledged, departure: Departure) {
        let count = held(sent).count();
        let entries = sent.iter().filter_map(|entry| Some((entry.stage, entry.job().filter(|job| !job.is_overdue)?)));
        for (place, (stage, job)) in entries.enumerate() {
            let may_repeat = stage != Stage::Sent(QoS::ExactlyOnce);
            let failure = may_repeat.then(|| self.answers.failure(job, place, count, departure));
            self.tell(&job.taken, failure);
        }
    }

    /// Ends the narrow windows that have held up other jobs for too long.
    fn widen_windows(&mut self, now: Moment, sent: &mut Unacknowledged) {
        self.answers.wide_until.take_if(|until| now >= *until);
        for job in sent.iter_mut().filter_map(Entry::job_mut).filter(|job| !job.is_overdue) {
            let narrow_for = job.taken.rules.narrow_for();
            if now.since(job.at) >= narrow_for && job.taken.rules.window.take().is_some() {
                self.answers.narrow -= 1;
                self.answers.wide_until = Some(now + narrow_for * WIDE_TIMES);
            }
        }
        if let Some((next, _)) = self.arrived.front()
            && next.rules.window.is_some()
        {
            let waited = now.since(*self.answers.waits_since.get_or_insert(now));
            self.answers.has_waited_enough = waited >= next.rules.narrow_for().min(LONGEST_WAIT);
        }
    }

    /// Gives back the jobs whose timeout has passed. Returns whether there were any.
    ///
    /// # Errors
    /// The client has stopped, so no single job is to blame.
    fn time_out(&mut self, now: Moment, is_read: bool, sent: &mut Unacknowledged) -> Result<bool, Ending> {
        let Some(oldest) = held(sent).next().map(|job| job.sent_before) else { return Ok(false) };
        let since = match self.answers.oldest {
            Some((known, since)) if known == oldest && is_read => since,
            _ => now,
        };
        let first = sent.iter().find_map(Entry::job).map(|job| job.taken.id);
        let has_one_job = sent.iter().filter_map(Entry::job).all(|job| Some(job.taken.id) == first);
        let mut has_timed_out = false;
        for job in sent.iter_mut().filter_map(Entry::job_mut).filter(|job| !job.is_overdue) {
            let timeout = Duration::from_secs(job.taken.rules.ack_timeout_s.into());
            if timeout.is_zero() || now.since(since.max(job.at)) < timeout {
                continue;
            }
            if !has_one_job && !self.answers.is_passed_over(job) {
                return Err(HUNG);
            }
            job.is_overdue = true;
            has_timed_out = true;
            self.answers.forget_rules(job.taken.rules);
            self.close(&job.taken, Some(Failure::Rejected));
        }
        self.answers.oldest = held(sent).next().map(|job| (job.sent_before, since));
        Ok(has_timed_out)
    }
}

impl Session {
    /// See [`Session::check_deadlines`].
    pub(in crate::mqtt::session) fn check_jobs(&mut self, now: Moment, is_read: bool) -> Result<(), Ending> {
        let Some(jobs) = self.jobs.existing() else { return Ok(()) };
        let (size, sent) = (self.window.size(), &mut self.window.unacknowledged);
        jobs.widen_windows(now, sent);
        let has_timed_out = jobs.time_out(now, is_read, sent)?;
        // Only a new connection frees the packet identifiers of overdue jobs.
        if has_timed_out && sent.iter().filter_map(Entry::job).filter(|job| job.is_overdue).count() >= size {
            return Err(HUNG);
        }
        Ok(())
    }
}
