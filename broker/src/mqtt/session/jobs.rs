//! The jobs that a connection has taken from shared and named queues. It finishes each one, or gives it back and says why.

mod failures;

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use rookery_base::clock::Moment;
use rookery_base::ids::GroupId;
use rookery_base::shrink::Shrink;
use rookery_base::topics::Partition;
use rookery_shard::Failure;
use rookery_shard::worker_api::{ConsumerOrder, Job, JobCredit, JobId, JobTerms};

use self::failures::Answers;
pub use self::failures::{Departure, JobRules};
use super::deliver_queued::with_properties;
use super::internal::POSITION;
use super::message::Kept;
use super::unacknowledged::{Source, Unacknowledged};
use super::{Dropped, Ending, Message, OutBuffer, Session};
use crate::mqtt::codec::{Forwardable, QoS, ReasonCode};
use crate::rare::Empty;

/// The user property that has the partition of a replayed message.
const PARTITION: &str = "rookery-partition";
/// The user property that has the number of a job's delivery, from its second one on.
const DELIVERY: &str = "rookery-delivery";
/// Bytes that one subscription may have taken. The last job may exceed them.
const CREDIT_BYTES: i64 = 256 << 10;

/// An order for the leader of a shard, with the number of its consumer.
pub type JobOrder = (GroupId, u32, ConsumerOrder);

/// A job that the connection has to finish or give back.
#[derive(Clone, Copy, Debug)]
pub struct TakenJob {
    /// The number of its consumer.
    number: u32,
    id: JobId,
    cost: JobCredit,
    /// How often a client has got it before.
    deliveries: u32,
    /// See [`JobTerms`].
    key: u32,
    has_qos: bool,
    rules: JobRules,
}

impl TakenJob {
    /// A job for the consumer `number`.
    pub fn of(number: u32, job: &Job, rules: JobRules) -> Self {
        let JobTerms { key, attempts, has_qos, .. } = job.terms.unwrap_or_default();
        Self {
            number,
            id: job.id,
            cost: JobCredit::of(&job.body),
            deliveries: attempts.deliveries,
            key,
            has_qos,
            rules,
        }
    }

    /// Whether this birth message must be delivered again if `other` is. Without a key, any earlier job may be its will.
    fn follows(&self, other: &Self) -> bool {
        let is_earlier = other.number == self.number && other.id.position < self.id.position;
        is_earlier && (other.key == self.key || self.key == 0)
    }
}

/// A job that the client has yet to acknowledge.
#[derive(Debug)]
pub(super) struct SentJob {
    taken: TakenJob,
    at: Moment,
    /// How many jobs the client had got before it, and how many of those it had answered.
    sent_before: u64,
    answered_before: u64,
    /// Whether it was given back at its timeout. MQTT keeps its packet identifier in use.
    is_overdue: bool,
}

#[derive(Debug, Default)]
pub(super) struct Jobs {
    consumers: BTreeMap<u32, Consuming>,
    /// The consumers of each subscription. One to a named queue has a consumer for each partition.
    numbers: BTreeMap<Arc<str>, Vec<u32>>,
    last: u32,
    /// The consumers that have something for their leaders.
    due: Vec<u32>,
    /// Jobs that are not sent yet.
    arrived: VecDeque<(TakenJob, Kept)>,
    /// Birth messages that were sent after an unacknowledged job. They keep their credit, which bounds them.
    births: Vec<TakenJob>,
    answers: Answers,
    /// Assigned jobs that are not on their way to the session's queue yet, and those that are.
    assigned: VecDeque<(u32, Job)>,
    appending: VecDeque<TakenJob>,
    /// Bytes of `arrived` and `assigned`.
    pub(super) bytes: usize,
}

impl Empty for Jobs {
    const EMPTY: &'static Self = &Self {
        consumers: BTreeMap::new(),
        numbers: BTreeMap::new(),
        last: 0,
        due: Vec::new(),
        arrived: VecDeque::new(),
        births: Vec::new(),
        answers: Answers::NONE,
        assigned: VecDeque::new(),
        appending: VecDeque::new(),
        bytes: 0,
    };
}

/// Where a consumer gets its jobs.
#[derive(Clone, Debug)]
pub struct JobSource {
    /// The filter of the client's subscription.
    pub filter: Arc<str>,
    /// The shard of the queue.
    pub shard: GroupId,
    /// Set for a named queue.
    pub partition: Option<Partition>,
    /// Whether the consumer only reads the queue.
    pub is_replay: bool,
    /// Whether QoS 2 jobs go through the session's own queue.
    pub takes_assignments: bool,
}

#[derive(Debug)]
struct Consuming {
    source: JobSource,
    /// Whether its subscription has ended. It stays until the client has answered the jobs that it has.
    is_leaving: bool,
    /// How many of its jobs are sent, or on their way to the session's queue.
    open: usize,
    /// What its leader has yet to be told.
    finished: Vec<JobId>,
    returned: Vec<(JobId, Failure)>,
    credit: JobCredit,
    /// The number of the last assignment that went to the session's queue.
    touched: u64,
    /// See [`Session::pin_job`]. By position.
    pinned: BTreeMap<u64, Bytes>,
}

impl Jobs {
    /// Notes for its leader that a job is finished, or why it is given back.
    fn tell(&mut self, job: &TakenJob, failure: Option<Failure>) {
        let Some(consumer) = self.consumers.get_mut(&job.number) else { return };
        if consumer.finished.is_empty() && consumer.returned.is_empty() {
            self.due.push(job.number);
        }
        match failure {
            Some(failure) if !consumer.source.is_replay => consumer.returned.push((job.id, failure)),
            _ => consumer.finished.push(job.id),
        }
        if !consumer.is_leaving {
            consumer.credit.give(job.cost);
        }
    }

    /// A job was sent, or is on its way to the session's queue.
    fn open(&mut self, job: &TakenJob) {
        self.consumers.entry(job.number).and_modify(|consumer| consumer.open += 1);
    }

    /// As [`Jobs::tell`], after [`Jobs::open`].
    fn close(&mut self, job: &TakenJob, failure: Option<Failure>) {
        self.consumers.entry(job.number).and_modify(|consumer| consumer.open -= 1);
        self.tell(job, failure);
        if failure.is_some() && !self.births.is_empty() {
            for birth in Vec::from_iter(self.births.extract_if(.., |birth| birth.follows(job))) {
                self.tell(&birth, Some(Failure::Unsent));
            }
        }
    }

    /// The client has answered a job with PUBACK or PUBREC.
    pub(super) fn on_answer(&mut self, job: &SentJob, reason: ReasonCode) {
        self.answers.on_answer(job);
        let failure = (reason.is_error() && job.taken.rules.retries_on_error).then_some(Failure::Rejected);
        if !job.is_overdue {
            self.close(&job.taken, failure);
        } else if failure.is_none() {
            // It is done after all, so it needs no retry.
            self.tell(&TakenJob { cost: JobCredit::default(), ..job.taken }, None);
        }
    }

    /// A job that was `published` with this QoS is sent with QoS 0.
    fn send_at_most_once(&mut self, job: TakenJob, published: QoS, sent: &Unacknowledged) {
        if job.has_qos && published == QoS::AtMostOnce {
            self.births.push(job);
            self.finish_births(sent);
        } else {
            self.tell(&job, None);
        }
    }

    pub(super) fn shrink(&mut self) {
        self.arrived.shrink();
        self.assigned.shrink();
        self.appending.shrink();
    }

    /// See [`Session::finish_births`].
    pub(super) fn finish_births(&mut self, sent: &Unacknowledged) {
        for birth in mem::take(&mut self.births) {
            if sent.iter().filter_map(|entry| entry.job()).any(|it| !it.is_overdue && birth.follows(&it.taken)) {
                self.births.push(birth);
            } else {
                self.tell(&birth, None);
            }
        }
    }

    /// The consumer takes no more jobs, and gives back those that the client has not got.
    fn leave(&mut self, number: u32) {
        self.consumers.entry(number).and_modify(|consumer| consumer.is_leaving = true);
        for (job, kept) in mem::take(&mut self.arrived) {
            if job.number == number {
                self.bytes -= job.cost.bytes as usize;
                self.tell(&job, Some(Failure::Unsent));
            } else {
                self.arrived.push_back((job, kept));
            }
        }
        // The leader withdraws the assignments that it has not touched.
        for (of, job) in mem::take(&mut self.assigned) {
            if of == number {
                self.bytes -= JobCredit::of(&job.body).bytes as usize;
            } else {
                self.assigned.push_back((of, job));
            }
        }
    }

    /// Adds what a consumer has for its leader. Removes the consumer if it has left and has no job any more.
    fn take_orders(&mut self, number: u32, orders: &mut Vec<JobOrder>) {
        let Some(consumer) = self.consumers.get_mut(&number) else { return };
        let (shard, mut credit) = (consumer.source.shard, mem::take(&mut consumer.credit));
        let (finished, returned) = (mem::take(&mut consumer.finished), mem::take(&mut consumer.returned));
        for job in finished.iter().chain(returned.iter().map(|(job, _)| job)) {
            consumer.pinned.remove(&job.position);
        }
        // The jobs come back before the credit, so that later jobs with their keys wait for them.
        if !returned.is_empty() {
            let credit = if finished.is_empty() { mem::take(&mut credit) } else { JobCredit::default() };
            orders.push((shard, number, ConsumerOrder::Return { jobs: returned, credit }));
        }
        if !finished.is_empty() {
            orders.push((shard, number, ConsumerOrder::Finish { finished, credit }));
        }
        if consumer.is_leaving && consumer.open == 0 {
            orders.push((shard, number, ConsumerOrder::Close { touched: consumer.touched }));
            self.consumers.remove(&number);
        }
    }
}

impl Session {
    /// Whether it has consumers for this subscription, and if so, whether they take assignments.
    pub fn consumes(&self, filter: &str) -> Option<bool> {
        Some(self.job_source(*self.jobs.numbers.get(filter)?.first()?)?.takes_assignments)
    }

    /// Where a consumer gets its jobs. `None` once its subscription has ended.
    pub fn job_source(&self, number: u32) -> Option<&JobSource> {
        self.jobs.consumers.get(&number).filter(|consumer| !consumer.is_leaving).map(|consumer| &consumer.source)
    }

    /// The same for all consumers.
    pub fn job_sources(&self) -> impl Iterator<Item = &JobSource> {
        self.jobs.consumers.values().filter(|consumer| !consumer.is_leaving).map(|consumer| &consumer.source)
    }

    /// Whether it has any consumer, even one whose subscription has ended.
    pub fn has_consumers(&self) -> bool {
        !self.jobs.consumers.is_empty()
    }

    /// Adds a consumer, one of `count` for its subscription. Returns its number and its credit.
    pub fn begin_consuming(&mut self, source: JobSource, count: usize) -> (u32, JobCredit) {
        let jobs = self.jobs.made();
        jobs.last = jobs.last.wrapping_add(1);
        jobs.numbers.entry(source.filter.clone()).or_default().push(jobs.last);
        let consumer = Consuming {
            source,
            is_leaving: false,
            open: 0,
            finished: Vec::new(),
            returned: Vec::new(),
            credit: JobCredit::default(),
            touched: 0,
            pinned: BTreeMap::new(),
        };
        jobs.consumers.insert(jobs.last, consumer);
        let messages = self.window.size().div_ceil(count) as i64;
        (jobs.last, JobCredit { messages, bytes: CREDIT_BYTES / count as i64 })
    }

    /// A subscription has ended, and the connection goes on. The client keeps the jobs that it has got, until it answers
    /// them or its connection ends (MQTT-3.10.4-3).
    pub fn end_consuming(&mut self, filter: &str) -> Vec<JobOrder> {
        let mut orders = Vec::new();
        let Some(jobs) = self.jobs.existing() else { return orders };
        for number in jobs.numbers.remove(filter).unwrap_or_default() {
            jobs.leave(number);
            orders.extend(jobs.consumers.get(&number).map(|it| (it.source.shard, number, ConsumerOrder::Leave)));
            jobs.take_orders(number, &mut orders);
        }
        orders
    }

    /// The connection has ended. Returns the last orders of all consumers.
    pub fn end_all_consuming(&mut self, departure: Departure) -> Vec<JobOrder> {
        let mut orders = Vec::new();
        let Some(jobs) = self.jobs.existing() else { return orders };
        jobs.give_back_sent(&self.window.unacknowledged, departure);
        // A session that has unsubscribed would never get these assignments again. They are queued whatever happens here.
        for job in mem::take(&mut jobs.appending) {
            if jobs.consumers.get(&job.number).is_some_and(|consumer| consumer.is_leaving) {
                jobs.tell(&job, None);
            }
        }
        for number in Vec::from_iter(jobs.consumers.keys().copied()) {
            // `Close` gives back whatever else the consumer has.
            jobs.consumers.entry(number).and_modify(|consumer| {
                consumer.is_leaving = true;
                consumer.open = 0;
                consumer.credit = JobCredit::default();
            });
            jobs.take_orders(number, &mut orders);
        }
        self.jobs.take();
        orders
    }

    /// Takes a job. [`Session::pump`] sends it. `hold` gets it with its final properties. Returns false if it is too large
    /// for the client, and was given back.
    pub fn take_job(
        &mut self,
        now: Moment,
        job: TakenJob,
        message: Message<'_>,
        (qos, retain): (QoS, bool),
        ids: &[u32],
        hold: impl FnOnce(&mut Message<'_>),
    ) -> bool {
        let replayed = self.job_source(job.number).filter(|it| it.is_replay).and_then(|it| it.partition);
        let properties = match replayed {
            Some(of) => {
                Some(with_properties(&message, &[(PARTITION, of.topics.number.into()), (POSITION, job.id.position)]))
            }
            None if job.deliveries > 0 => Some(with_properties(&message, &[(DELIVERY, u64::from(job.deliveries) + 1)])),
            None => None,
        };
        let mut message = message;
        message.properties = properties.as_deref().map_or(message.properties, Forwardable::stored);
        hold(&mut message);
        let kept = message.keep(now, qos, retain, ids);
        if self.outgrown(&kept) {
            self.jobs.made().tell(&job, Some(Failure::Declined));
            // Nobody else reads for this replay.
            if replayed.is_some() {
                self.drop_kept(Dropped::TooLarge, kept);
            }
            return false;
        }
        let jobs = self.jobs.made();
        jobs.bytes += job.cost.bytes as usize;
        jobs.arrived.push_back((job, kept));
        true
    }

    /// Whether the client's Maximum Packet Size allows a message.
    pub fn takes_packet(&self, now: Moment, mut message: Message<'_>, ids: &[u32]) -> bool {
        self.window.max_packet() == usize::MAX || !self.outgrown(&message.keep(now, QoS::ExactlyOnce, false, ids))
    }

    /// Keeps `body` until the leader is told that the job is finished or given back.
    pub fn pin_job(&mut self, number: u32, job: JobId, body: Bytes) {
        if let Some(consumer) = self.jobs.made().consumers.get_mut(&number) {
            consumer.pinned.insert(job.position, body);
        }
    }

    /// A job that was not sent is dropped. The caller counts that.
    pub fn drop_job(&mut self, job: TakenJob) {
        self.jobs.made().tell(&job, None);
    }

    /// Gives back a job that was not sent.
    pub fn give_back(&mut self, job: TakenJob, failure: Failure) {
        self.jobs.made().tell(&job, Some(failure));
    }

    /// Takes a job that is assigned to this session.
    pub fn take_assigned(&mut self, number: u32, job: Job) {
        let jobs = self.jobs.made();
        jobs.bytes += JobCredit::of(&job.body).bytes as usize;
        jobs.assigned.push_back((number, job));
    }

    /// Whether the next assigned job may go into the session's queue. A slow client does not hoard them there. But one
    /// that may be there already must not be given back, so it does not wait.
    pub fn has_room_for_assigned(&self) -> bool {
        let Some((_, next)) = self.jobs.assigned.front() else { return false };
        next.terms.is_some_and(|terms| terms.may_have_begun) || self.feed().is_some_and(|feed| feed.waiting().0 == 0)
    }

    /// The next assigned job. Call [`Session::assigned_is_queued`] for each, in order.
    pub fn next_assigned(&mut self) -> Option<(u32, Job)> {
        let jobs = self.jobs.existing()?;
        let (number, job) = jobs.assigned.pop_front()?;
        let taken = TakenJob::of(number, &job, JobRules::default());
        jobs.bytes -= taken.cost.bytes as usize;
        jobs.open(&taken);
        jobs.appending.push_back(taken);
        jobs.consumers.entry(number).and_modify(|it| it.touched = it.touched.max(job.assignment.unwrap_or(0)));
        Some((number, job))
    }

    /// The session's shard has the oldest assigned job that was on its way. `is_last`: the newest one needs no commit.
    pub fn assigned_is_queued(&mut self, is_last: bool) {
        let Some(jobs) = self.jobs.existing() else { return };
        if let Some(job) = if is_last { jobs.appending.pop_back() } else { jobs.appending.pop_front() } {
            jobs.close(&job, None);
        }
    }

    /// Whether [`Session::take_job_orders`] has something, or assigned jobs may go on.
    pub fn are_jobs_due(&self) -> bool {
        !self.jobs.due.is_empty() || self.has_room_for_assigned()
    }

    /// Says what was finished or given back since the last call.
    pub fn take_job_orders(&mut self) -> Vec<JobOrder> {
        let mut orders = Vec::new();
        let Some(jobs) = self.jobs.existing() else { return orders };
        for number in mem::take(&mut jobs.due) {
            jobs.take_orders(number, &mut orders);
        }
        orders
    }

    pub(super) fn pump_jobs(&mut self, now: Moment, out: &mut OutBuffer) -> Result<(), Ending> {
        while !self.jobs.arrived.is_empty()
            && self.window.idle()
            && self.window.open(out)
            && self.jobs.has_room_for_next(&self.window.unacknowledged)
            && let Some((job, kept)) = self.jobs.made().arrived.pop_front()
        {
            let jobs = self.jobs.made();
            jobs.bytes -= job.cost.bytes as usize;
            let Ok(left) = kept.expiry_left(now) else {
                self.drop_job(job);
                self.drop_kept(Dropped::Expired, kept);
                continue;
            };
            let id = if kept.qos == QoS::AtMostOnce {
                jobs.send_at_most_once(job, kept.message.qos, &self.window.unacknowledged);
                None
            } else {
                jobs.open(&job);
                let sent = jobs.answers.on_send(job, now);
                Some(self.window.begin(kept.qos, Source::Job(Box::new(sent))))
            };
            self.write_kept(out, &kept, id, left, false)?;
        }
        Ok(())
    }
}
