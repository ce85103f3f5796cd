//! Handles what shards send: messages for the connections that read their queues, answers to reports, and what has become
//! of messages that no client got.

use std::collections::BTreeSet;

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, GroupId, Nonce};
use rookery_base::topics::Partition;
use rookery_shard::worker_api::{Consumer, Fate, Job, QueueReport, QueueReports, ReportedMessages, Stretch};
use rookery_shard::{Delivery, QueuedMessage};

use super::dropped::Missed;
use super::keys::TenantIndex;
use super::tenants::is_shared;
use super::{ConnKey, Core, DropReason, Dropped, Effect};
use crate::mqtt::codec::ReasonCode;
use crate::mqtt::session::{Dequeued, Ending, FedTerms, LARGE_BYTES, Message, Reading};

/// `None` if the message was not dropped.
fn reason(fate: Fate) -> Option<DropReason> {
    Some(match fate {
        Fate::Queued => return None,
        Fate::QueueFull => DropReason::Subscriber(Dropped::QueueFull),
        Fate::Displaced => DropReason::Displaced,
        Fate::BrokerFull => DropReason::QueuesFull,
        Fate::Expired => DropReason::Subscriber(Dropped::Expired),
        Fate::SessionEnded => DropReason::Subscriber(Dropped::SessionEnded),
        Fate::NoMember => DropReason::NoShareMember,
        Fate::MemberEnded => DropReason::ShareUnfinished,
        Fate::Removed => DropReason::Removed,
    })
}

const NO_MEMORY: Ending =
    Ending::with(ReasonCode::SERVER_BUSY, "the broker has no memory for the next message now; it stays in the queue");

impl Core {
    /// Messages have come for the connection `nonce`.
    pub(super) fn on_fed(&mut self, now: Moment, nonce: Nonce, stretch: &Stretch, out: &mut Vec<Effect>) {
        // The client may be gone by now.
        let Some(key) = self.clients.by_claim(nonce) else { return };
        if !self.admit_stretch(key, stretch, out) {
            return;
        }
        let Some((client, output)) = self.clients.connected(key) else { return };
        let (index, acl) = (client.tenant(), client.admitted().acl.clone());
        let tenant = &mut self.tenants[index];
        let mut payload_bytes = 0;
        let terms = |message: &mut Message<'_>, delivery: Delivery| {
            payload_bytes += message.payload.len() as u64;
            self.room.hold(tenant.broker(), message);
            let topic = message.topic;
            let mut all_ids =
                || tenant.matches(topic).receivers.iter().find(|it| it.conn == key).map(|it| it.ids.clone());
            let ids = if delivery.has_more_ids { all_ids() } else { None };
            FedTerms { is_allowed: acl.may_receive(topic), ids }
        };
        let (time, is_traced) = (self.feeds.time(), self.traces.are_on());
        let reading =
            Reading { now, time, age: client.settings().queue_age, reads_retained: client.reads_retained(), is_traced };
        let damaged = client.session_mut().take_fed(reading, stretch, terms);
        let pumped = client.session_mut().pump(now, output);
        let delivered = stretch.messages.len() as u64 - damaged;
        self.stats.publishes_delivered += delivered;
        self.tenants[index].count_delivered(delivered, payload_bytes);
        if damaged > 0 {
            self.count_dropped(index, DropReason::Corrupt, damaged);
        }
        if self.traces.are_on() {
            let read =
                stretch.messages.iter().filter_map(|(_, body)| Dequeued::of(&QueuedMessage::decode(body)?, None));
            for Dequeued { message, marks, .. } in read {
                self.note_delivery(index, key, (message.topic, marks.traced.unwrap_or(0)), "sent", "from its queue");
            }
        }
        self.after_feeding(key, pumped, out);
    }

    /// Messages of shared queues have come.
    pub(super) fn on_jobs(&mut self, now: Moment, jobs: &[(Consumer, Job)], out: &mut Vec<Effect>) {
        let mut keys = BTreeSet::new();
        for (Consumer { nonce, number }, job) in jobs {
            // The client may be gone by now.
            let Some(key) = self.clients.by_claim(*nonce) else { continue };
            if !self.admit_job(key, *number, job) {
                self.note_last_refusal(key, NO_MEMORY);
                self.end(key, NO_MEMORY, out);
                continue;
            }
            self.take_job(now, key, *number, job);
            keys.insert(key);
        }
        for key in keys {
            let Some((client, output)) = self.clients.connected(key) else { continue };
            let pumped = client.session_mut().pump(now, output);
            self.after_feeding(key, pumped, out);
        }
    }

    /// The shard has answered a report of the connection `nonce`.
    pub(super) fn on_progressed(&mut self, now: Moment, nonce: Nonce, stored: bool, out: &mut Vec<Effect>) {
        let Some(key) = self.clients.by_claim(nonce) else { return };
        let Some((client, output)) = self.clients.connected(key) else { return };
        let pumped = match stored {
            true => client.session_mut().on_progress_stored(now, output),
            false => {
                Err(Ending::with(ReasonCode::SERVER_UNAVAILABLE, "the session's acknowledgements cannot be stored"))
            }
        };
        self.after_feeding(key, pumped, out);
    }

    /// Gives back the jobs whose timeout has passed, and ends the connection if missing acknowledgements stop it.
    pub(super) fn check_deadlines(&mut self, now: Moment, key: ConnKey, out: &mut Vec<Effect>) {
        let is_read = self.clients.readable(key, self.interest_complete).is_some() && now >= self.lenient_until;
        let Some((client, output)) = self.clients.connected(key) else { return };
        let checked = client.session_mut().check_deadlines(now, is_read, output);
        if let Err(why) = checked {
            self.note_last_refusal(key, why);
        }
        self.after_feeding(key, checked, out);
    }

    /// Whether the node has memory for a job, which cannot be put back. Large messages always count in the pool. Small
    /// and assigned ones count there while their consumer is behind, because nothing else bounds the sum of all credit.
    fn admit_job(&mut self, key: ConnKey, number: u32, job: &Job) -> bool {
        let must_pin = (job.body.len() <= LARGE_BYTES || job.assignment.is_some()) && self.is_behind(key);
        let Some(client) = self.clients.active(key) else { return true };
        if !must_pin {
            return self.room.fits_queued(client.broker(), &job.body);
        }
        let Some(body) = self.room.count(client.broker(), &job.body) else { return false };
        client.session_mut().pin_job(number, job.id, body);
        true
    }

    fn after_feeding(&mut self, key: ConnKey, pumped: Result<(), Ending>, out: &mut Vec<Effect>) {
        if let Err(ending) = pumped {
            return self.end(key, ending, out);
        }
        self.drop_unsent(key);
        self.clients.mark_dirty(key);
        self.continue_reads(key);
        self.note_feed(key);
    }

    /// Counts, reports and traces messages of a shard that this node leads.
    pub(super) fn on_reports(
        &mut self,
        (shard, broker): (GroupId, BrokerId),
        all: &QueueReports,
        out: &mut Vec<Effect>,
    ) {
        let tenant = self.tenants.of(broker);
        for (why, count) in all.counts.iter().filter_map(|(fate, count)| Some((reason(*fate)?, *count))) {
            self.count_dropped(tenant, why, count);
        }
        let (wants_dropped, mut stored) = (self.tenants[tenant].wants_dropped(), Vec::new());
        self.stats.drops_unreported += if wants_dropped { all.omitted } else { 0 };
        for report in all.reports.iter().filter(|_| wants_dropped || self.traces.are_on()).collect::<Vec<_>>() {
            match &report.messages {
                ReportedMessages::Body(body) => self.report_queued(tenant, report, body),
                ReportedMessages::Stored(..) => stored.push(report.clone()),
            }
        }
        out.extend((!stored.is_empty()).then_some(Effect::ReadDropped { shard, broker, reports: stored }));
        self.tenants.drop_idle(tenant);
    }

    fn report_queued(&mut self, tenant: TenantIndex, QueueReport { owner, fate, .. }: &QueueReport, body: &[u8]) {
        let Some(Dequeued { message, marks, .. }) = QueuedMessage::decode(body).and_then(|it| Dequeued::of(&it, None))
        else {
            return;
        };
        let why = reason(*fate).map(DropReason::label);
        if self.traces.are_on() {
            let (step, detail) = why.map_or(("queued", "in its shard"), |why| ("dropped", why));
            self.note_step(tenant, &Partition::shown(owner), (message.topic, marks.traced.unwrap_or(0)), step, detail);
        }
        let missed = if is_shared(owner) { Missed::BySome } else { Missed::By(owner) };
        why.into_iter().for_each(|why| self.report_drop(tenant, why, missed, &message));
    }
}
