//! Applies an [`Append`]: puts its messages into the queues that they match. The order of the log decides between a
//! publish and a SUBSCRIBE.

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, Epoch, Incarnation, QueueId};
use rookery_base::topics::name_hash;
use rookery_storage::messages::Key;

use super::append::{Addressed, Append, AppendRun, Item, Matching, Once, Publish, Receivers, Total};
use super::queue_limits::{Admission, Arrival, WhenFull};
use super::queued::{Delivery, Queued, QueuedMessage, UNREAD};
use crate::news::{Fate, Messages};
use crate::{ClaimKey, Effect, Gate, Outcome, Queue, Refusal, ShardState};

/// The queues that get a message, and how.
type Found = Vec<(QueueId, Delivery)>;

impl ShardState {
    /// Takes the items that are next in their worker's stream, until `out` is full. Adds their messages to `out`.
    pub fn append(&mut self, append: &Append<'_>, out: &mut Queued, effects: &mut Vec<Effect>) -> Outcome {
        let Append { head, runs } = append;
        let stream = (head.incarnation, head.worker);
        head.ended.iter().for_each(|ended| _ = self.expire(*ended, effects));
        if self.has_ended(head.incarnation) {
            return Outcome::Refused(Refusal::Expired);
        }
        let mut next = self.queues.streams.get(&stream).copied().unwrap_or(0);
        if head.first > next || !self.has_queues() {
            return Outcome::Appended { next };
        }
        self.end_earlier_incarnations(head.incarnation, effects);
        let (mut taken_before, mut found) = (next - head.first, Found::new());
        for run in runs {
            let skipped = taken_before.min(run.items.len() as u64);
            taken_before -= skipped;
            self.change_limits(run.broker, run.limits);
            let total = head.totals.get(&run.broker).filter(|_| self.has_work_queues()).copied().unwrap_or_default();
            let before = total.ceiling.map(|ceiling| (ceiling, self.queued_of(run.broker)));
            let is_frozen = self.gate(run.broker) == Gate::Frozen;
            for item in &run.items[skipped as usize..] {
                if out.is_full() {
                    break;
                }
                match item {
                    // Its publisher is gone, and has no acknowledgement.
                    Item::Publish(_) if is_frozen => {}
                    Item::Publish(publish) => {
                        self.find_receivers(run.broker, publish, &mut found);
                        self.enqueue((run, head.at), &total, publish, &found, out);
                    }
                    Item::Release(handshake) => self.queues.release(run.broker, handshake),
                    &Item::RetainedQueued { client, epoch, filter } => {
                        self.retained_queued(&ClaimKey { broker: run.broker, client: client.into() }, epoch, filter);
                    }
                }
                next += 1;
            }
            self.count_handshakes(run.broker);
            if let Some((ceiling, before)) = before {
                out.must_report_usage |= ceiling.must_report(before, self.queued_of(run.broker));
            }
        }
        self.queues.note_command();
        if self.queues.streams.insert(stream, next).is_none() {
            self.count(head.incarnation);
        }
        Outcome::Appended { next }
    }

    fn find_receivers(&mut self, broker: BrokerId, publish: &Publish<'_>, found: &mut Found) {
        found.clear();
        match publish.to {
            // No index is made for it, because nothing would remove that again.
            Receivers::Subscribers(_) | Receivers::SubscribersOfMoved(_) | Receivers::OfBirth(_)
                if !self.tally(broker).has_queues() => {}
            Receivers::Subscribers(matching)
            | Receivers::SubscribersOfMoved(matching)
            | Receivers::OfBirth(matching) => self.find_subscribers(broker, publish.topic, &matching, found),
            Receivers::Sessions(ids) => {
                let ids = ids.as_chunks().0.iter().map(|id| QueueId(u64::from_be_bytes(*id)));
                let known = ids.filter(|id| self.queue(*id).is_some_and(|queue| queue.owner.broker == broker));
                found.extend(known.map(|id| (id, Delivery::by(publish.qos.into()))));
            }
            Receivers::Session { client, options, reason } => {
                let queue = self.addressee(&ClaimKey { broker, client: client.into() }, reason);
                let is_stored_copy = matches!(reason, Addressed::Retained(_));
                found.extend(queue.map(|queue| (queue, Delivery { is_stored_copy, ..Delivery::by(options) })));
            }
        }
        found.retain_mut(|(queue, delivery)| {
            delivery.qos = delivery.qos.min(publish.qos);
            delivery.qos > 0 || delivery.is_shared && self.queue(*queue).is_some_and(Queue::is_named)
        });
        let Some(Matching { once: Some(once), .. }) = publish.to.matching() else { return };
        if let Once::Handshake(handshake) = once
            && let Some(have_it) = self.queues.had_before_move(broker, &handshake)
        {
            found.retain(|(queue, _)| !have_it.contains(*queue));
        }
        if !found.is_empty() && !self.queues.seen.is_new(broker, once) {
            found.clear();
        }
    }

    fn find_subscribers(&mut self, broker: BrokerId, topic: &str, matching: &Matching<'_>, found: &mut Found) {
        self.subscribers.of(broker, &self.sessions, &self.queues).find(topic, matching.publisher, found);
        if !self.restrictions.is_empty() {
            found.retain(|(queue, _)| self.may_queue(*queue, topic));
        }
        let was_served = |queue: &QueueId| {
            let name = self.queues.by_id.get(queue).map(|it| name_hash(&it.owner.client).to_be_bytes());
            name.is_some_and(|name| matching.served.chunks(name.len()).any(|served| served == name))
        };
        found.retain_mut(|(queue, delivery)| {
            if !delivery.is_shared {
                return true;
            }
            delivery.id = matching.share_key;
            !self.queue(*queue).is_some_and(Queue::is_closed) && (matching.served.is_empty() || !was_served(queue))
        });
    }

    /// The queue of the client's session, if that is to get the message.
    fn addressee(&mut self, key: &ClaimKey, reason: Addressed) -> Option<QueueId> {
        let id = self.sessions.get(key)?.id;
        let gets_it = match reason {
            Addressed::Private => true,
            // The next connection reads the retained messages again.
            Addressed::Retained(epoch) => self.holder(key).is_some_and(|held| held.epoch == epoch),
            Addressed::Assigned { session, from, number } => {
                session == id && self.queues.by_id.get_mut(&id.into())?.takes_assignment(from, number)
            }
        };
        gets_it.then_some(id.into())
    }

    fn enqueue(
        &mut self,
        (run, at): (&AppendRun<'_>, UnixMillis),
        total: &Total,
        publish: &Publish<'_>,
        to: &Found,
        out: &mut Queued,
    ) {
        let arrival = self.arrival(publish);
        let admission = Admission {
            limits: run.limits,
            fill: run.fill,
            arrival,
            has_reserve: self.has_work_queues(),
            is_at_ceiling: false,
        };
        let lifetime = run.limits.lifetime(publish.expiry);
        let message = QueuedMessage { queued_at: at, lifetime, topic: publish.topic, content: publish.content };
        let mut body = None;
        let taken = to.iter().filter_map(|&(queue, delivery)| {
            let (fill, ceiling) = total.for_queue(run.fill, || self.queue(queue)?.identity);
            let admission = Admission { fill, ..admission };
            let pushed = match ceiling {
                Some(ceiling) => self.push_within(ceiling, queue, &message, admission),
                None => self.push(queue, &message, admission),
            };
            match pushed {
                Ok(position) => Some((Key { queue, position }, delivery)),
                Err(fate) => {
                    let messages = || Messages::Body(body.get_or_insert_with(|| message.encode()).clone());
                    self.queues.report(queue, fate, 1, messages);
                    None
                }
            }
        });
        out.add(&message, taken);
        let sessions_may_refuse = run.limits.when_full == WhenFull::Refuse
            || self.queues.brokers.get(&run.broker).is_some_and(|extras| extras.has_refusing_session);
        for &(queue, delivery) in to {
            // A partition may have a policy of its own.
            let may_refuse = sessions_may_refuse || delivery.is_shared;
            if may_refuse || arrival == Arrival::Moved {
                self.announce_if_full(queue, run.limits, arrival == Arrival::Moved);
            }
        }
    }

    fn arrival(&self, publish: &Publish<'_>) -> Arrival {
        match publish.to {
            _ if publish.qos == 0 => Arrival::Unanswered,
            Receivers::Subscribers(Matching { once: Some(Once::Will(..) | Once::Event(..)), .. }) => {
                Arrival::Unanswered
            }
            Receivers::OfBirth(_) => Arrival::Unanswered,
            Receivers::SubscribersOfMoved(_) if self.has_work_queues() => Arrival::Moved,
            Receivers::Session { reason: Addressed::Assigned { .. }, .. } if self.has_work_queues() => {
                Arrival::Assigned
            }
            _ => Arrival::Published,
        }
    }

    /// Adds a message to a queue, and returns its position.
    ///
    /// # Errors
    /// Why the message is dropped.
    #[inline]
    pub(crate) fn push(&mut self, id: QueueId, message: &QueuedMessage<'_>, admission: Admission) -> Result<u64, Fate> {
        let (oldest, pushed) = self.queues.change(id, |queue| queue.push(message, admission)).ok_or(Fate::QueueFull)?;
        if pushed.is_ok() && oldest.is_empty() {
            return pushed;
        }
        if self.end_if_lossless(id) {
            return Err(Fate::SessionEnded);
        }
        let mut dropped = u64::from(pushed.is_err());
        for positions in oldest {
            let count = positions.end - positions.start;
            dropped += count;
            self.queues.report(id, Fate::Displaced, count, || Messages::Stored(id, positions));
        }
        self.count_drops(id, dropped, message.queued_at);
        pushed
    }

    pub(crate) fn retained_queued(&mut self, key: &ClaimKey, epoch: Epoch, filter: &str) {
        let session = self.sessions.get(key).filter(|_| self.holder(key).is_some_and(|held| held.epoch == epoch));
        if let Some(options) = session.and_then(|session| session.subscriptions.get(filter)) {
            self.change_subscriptions(key, &[(filter.into(), Some(options & !UNREAD))]);
        }
    }

    /// Forgets the streams of `incarnation` and of the earlier ones of its node.
    pub(crate) fn end_append_streams(&mut self, incarnation: Incarnation) {
        let has_ended = |of: &Incarnation| of.node == incarnation.node && of.number <= incarnation.number;
        let ended: Vec<_> = self.queues.streams.keys().filter(|(of, _)| has_ended(of)).copied().collect();
        for stream in ended {
            self.queues.streams.remove(&stream);
            self.discount(stream.0);
        }
    }
}
